/** Large tables of a MUX. */
import { expect, it, vi } from "vitest";
import type { DipId, IpAddress, LogIndex, VipId } from "../../lib/core/brands.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { Metrics } from "../../lib/runtime/metrics.js";
import { muxConfig } from "../../mux/config.js";
import { muxMetrics } from "../../mux/metrics.js";
import { createMux, type Mux } from "../../mux/mux.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";

function muxWith(capacity: { readonly rules: number }): Mux {
  const world = new VirtualWorld({ seed: testSeed("capacity") });
  const config = muxConfig({
    name: "mux-1",
    clusterId: "00".repeat(16),
    managers: ["manager-1:7000"],
    address: "10.255.0.1" as IpAddress,
    io: { kind: "fabric", listen: "mux-1:4000", router: "router:4000" },
    capacity,
  });
  return createMux(world.env("mux-1"), config);
}

it("as many inbound NAT ports fit as the MUX has told the Managers for rules and these ports together", () => {
  const rules = 66_000;
  const ports = Array.from({ length: rules }, (_, at): MuxItem => {
    return { kind: "nat", vipId: (1 + (at & 1)) as VipId, protocol: 6, port: 1 + (at >>> 1), dipId: 1 as DipId };
  });
  const { tables } = muxWith({ rules }).dataplane;
  expect(tables.apply({ kind: "snapshot", items: ports }, 1 as LogIndex)).toBe("in-force");
});

it("reading all metrics walks over the VIPs and DIPs once, because packets wait meanwhile", async () => {
  const mux = muxWith({ rules: 16 });
  const counters = vi.spyOn(mux.dataplane.telemetry, "counters");
  const status = vi.spyOn(mux, "status");
  const metrics = new Metrics(muxMetrics(mux));
  for (let scrapes = 1; scrapes <= 2; scrapes++) {
    await metrics.text();
    expect([counters.mock.calls.length, status.mock.calls.length]).toEqual([scrapes, scrapes]);
  }
});
