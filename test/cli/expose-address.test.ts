/** `ananta expose` believes the MUXes about the address, also when the Vip's own status is good. */
import { expect, test } from "vitest";
import type { ClusterView } from "../../cli/status/cluster-view.js";
import { isInDoubt, unreachable } from "../../cli/expose/facts.js";
import { ananta } from "../../proto/gen/wire.js";
import { decoded } from "../kit/decoded.js";
import { ip, vip } from "../manager/state/fixture.js";

const web = { ...vip("web", "10.0.0.50"), status: new ananta.v1.ObjectStatus() };
const viewOf = (...all: readonly ananta.v1.MuxCounters.$Properties[]) =>
  ({
    muxes: all.map((counters, at) => ({
      mux: decoded(ananta.v1.MuxStatus, { name: `web${at + 1}`, state: "live", counters }),
    })),
  }) as unknown as ClusterView;

test("an address that another machine has is in doubt first, and then not reachable", () => {
  const at = (doubtedVips: Record<string, string>) => {
    const view = viewOf({}, { doubtedVips });
    return [isInDoubt(ip("10.0.0.50"), view), unreachable(web, view)];
  };
  expect(at({ "10.0.0.51": "" })).toEqual([false, null]);
  expect(at({ "10.0.0.50": "" })).toEqual([true, null]);
  expect(at({ "10.0.0.50": "02:00:00:00:00:99" })).toEqual([false, expect.stringContaining("00:99 has 10.0.0.50 too")]);
});

test("an address is not reachable if no MUX is ready", () => {
  const notReady = ["no BGP session is up"];
  expect(unreachable(web, viewOf({ notReady }, {}))).toBeNull();
  expect(unreachable(web, viewOf({ notReady }))).toBe("MUX web1: no BGP session is up");
});
