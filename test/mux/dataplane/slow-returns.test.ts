// Members that have lately been slow get half a second for their answer, and an idle host returns the SYN later still.
import { expect, it } from "vitest";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import { LAST_TRY } from "../../../lib/packet/backend-tag.js";
import { readEncapsulated, tcp } from "../../packet/packet-kit.js";
import { dispatchItems, portReport } from "./dispatch-kit.js";
import { equalMembers, MuxBench, poolItem, SITE, upsert, VIP } from "./mux-kit.js";

it.each([540, 940])("a SYN that hosts return after %i ms has its last try after four members", (waitMs) => {
  const mux = new MuxBench(SITE);
  mux.change(...dispatchItems({ redispatch: true }, [1, 2, 3, 4, 5, 6]).map(upsert));
  mux.elapse(100);
  const syn = tcp("198.51.100.7:2000", `${VIP}:80`, "S", { sequence: 100 });
  const tried: number[] = [];
  let sent = mux.send(syn)[0]!;
  while (((sent[4]! << 8) & LAST_TRY) === 0 && tried.length < 20) {
    const dipId = Number(readEncapsulated(sent).outer.destination.split(".")[3]);
    tried.push(dipId);
    mux.elapse(waitMs);
    sent = mux.send(portReport(dipId, { syn, state: "silent" }))[0]!;
  }
  expect([tried.length, new Set(tried).size]).toEqual([4, 4]);
});

it.each(["A", "FA", "R"])(
  "a late SYN is not sent again after its copy has connected elsewhere and sent %s",
  (flags) => {
    const mux = new MuxBench(SITE);
    mux.change(...dispatchItems({ redispatch: true }).map(upsert));
    const segment = (letters: string, sequence: number) => tcp("198.51.100.7:2000", `${VIP}:80`, letters, { sequence });
    const syn = segment("S", 100);
    const silent = Number(readEncapsulated(mux.send(syn)[0]!).outer.destination.split(".")[3]);
    const members = equalMembers(1, 2, 3, 4).map((one) => (one.dipId === silent ? { ...one, weight: 0 } : one));
    mux.change(upsert({ ...poolItem(...members), dispatch: { redispatch: true } } as MuxItem));
    expect(mux.send(syn, segment("A", 101), segment(flags, 101))).toHaveLength(3);
    expect(mux.send(portReport(silent, { syn, state: "silent" }))).toEqual([]);
    expect(mux.drops()).toEqual({ redispatched: 1 });
  },
);
