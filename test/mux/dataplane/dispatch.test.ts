/** The choice of a MUX among candidates, and SYNs that hosts return. `test/site/` has both sides together. */
import { describe, expect, it } from "vitest";
import { ORPHANED_FLOWS, PORT_REPORT, PINNED_FLOWS } from "../../../lib/dataplane/host-message.js";
import type { PortState } from "../../../lib/dataplane/member-reports.js";
import type { Dispatch, MuxItem } from "../../../lib/dataplane/mux-items.js";
import { writeFlowList } from "../../../lib/dataplane/pinned-flows.js";
import { MAPPED_WORD } from "../../../lib/packet/header.js";
import { LAST_TRY } from "../../../lib/packet/backend-tag.js";
import { address, readEncapsulated, tcp } from "../../packet/packet-kit.js";
import { dispatchItems, fromHost, loadReport, portReport } from "./dispatch-kit.js";
import { locatorOf, MuxBench, ruleItem, SITE, SMALL_LAYOUT, upsert, VIP } from "./mux-kit.js";

const segment = (client: number, flags: string, sequence = flags === "S" ? 100 : 101, port = 80): Uint8Array =>
  tcp(`198.51.100.7:${2_000 + client}`, `${VIP}:${port}`, flags, { sequence });
const dipOf = (sent: Uint8Array): number => Number(readEncapsulated(sent).outer.destination.split(".")[3]);

class Mux extends MuxBench {
  constructor(dispatch: Dispatch, dipIds?: readonly number[]) {
    super([...SITE, ruleItem(1, 443)], { layout: { ...SMALL_LAYOUT, trustedFlows: 4_096, untrustedFlows: 4_096 } });
    this.change(...dispatchItems(dispatch, dipIds).map(upsert));
    this.elapse(100);
  }

  /** Returns the DIP that gets something for this packet; 0: none. */
  to(packet: Uint8Array): number {
    return this.send(packet).map(dipOf)[0] ?? 0;
  }

  /** Opens connections, and returns their numbers at the DIPs 1 to 4. */
  open(first: number, count: number, port = 80): readonly number[] {
    const counts = [0, 0, 0, 0];
    for (let client = first; client < first + count; client++) {
      counts[this.to(segment(client, "S", 100, port)) - 1]!++;
      this.send(segment(client, "A", 101, port));
    }
    return counts;
  }

  /** Lets every member return the SYN. Returns the DIPs that got it, that of a last try as a negative number. */
  triesOf(syn: Uint8Array, stateOf: (dipId: number) => PortState): readonly number[] {
    const tries: number[] = [];
    for (let [sent] = this.send(syn); sent !== undefined;) {
      const dipId = dipOf(sent);
      tries.push(((sent[4]! << 8) & LAST_TRY) === 0 ? dipId : -dipId);
      [sent] = this.send(portReport(dipId, { syn, state: stateOf(dipId) }));
    }
    return tries;
  }
}

describe("a returned SYN", () => {
  const syn = segment(0, "S");

  it.each([false, true])("takes its copies and its connection along; the port was in use: %s", (wasUsed) => {
    const mux = new Mux({ redispatch: true });
    if (wasUsed) mux.send(segment(0, "S", 7), segment(0, "A", 8), segment(0, "FA", 8));
    const first = mux.to(syn);
    const second = mux.to(portReport(first, { syn, avoidMs: 0 }));
    expect([0, first]).not.toContain(second);
    expect([mux.to(syn), mux.to(segment(0, "A")), mux.to(segment(0, "A", 900))]).toEqual([second, second, second]);
    mux.elapse(1_000);
    expect(mux.to(portReport(first, { syn })), "a late copy of the message").toBe(0);
    expect(mux.mux.redispatched()).toBe(1);
  });

  it("is not sent again for a host that does not have it", () => {
    const mux = new Mux({ redispatch: true });
    const first = mux.to(syn);
    const other = first === 1 ? 2 : 1;
    expect(mux.to(portReport(other, { syn }))).toBe(0);
    expect([mux.to(segment(0, "A")), mux.drops()]).toEqual([first, { redispatched: 1 }]);
  });

  it("visits four different members at most, and waits for its client while they restart", () => {
    const mux = new Mux({ redispatch: true }, [1, 2, 3, 4, 5, 6, 7]);
    const tries = mux.triesOf(syn, () => "restarting");
    expect([tries.length, new Set(tries).size, mux.drops()]).toEqual([4, 4, { no_backend_ready: 1 }]);
    expect(new Set([...tries, ...mux.triesOf(syn, () => "restarting")]).size, "its copy visits the others").toBe(7);
  });

  it("has a last try if all are closed, or at a member that was only silent", () => {
    const lastOf = (second: PortState): number | undefined =>
      new Mux({ redispatch: true }).triesOf(syn, (dipId) => (dipId === 2 ? second : "closed"))[4];
    expect(lastOf("closed")).toBeLessThan(0);
    expect([lastOf("silent"), lastOf("restarting"), lastOf("full")]).toEqual([-2, undefined, undefined]);
  });

  it("is not sent again above the pool's rate", () => {
    const mux = new Mux({ redispatch: true });
    for (let client = 0; client < 2_500; client++)
      mux.send(portReport(mux.to(segment(client, "S")), { syn: segment(client, "S"), avoidMs: 0 }));
    expect([mux.mux.redispatched(), mux.drops()]).toEqual([2_000, { peer_limit: 500 }]);
  });

  it.each([
    ["another host's signature", portReport(1, { syn }, 2)],
    ["a segment that is no SYN", portReport(1, { syn: segment(0, "A") })],
    ["a SYN to another port", portReport(1, { syn: segment(0, "S", 100, 443) })],
    ["half a SYN", portReport(1, { syn: syn.subarray(0, 30) })],
    ["half a report", fromHost({ kind: PORT_REPORT, dipId: 1, content: new DataView(new ArrayBuffer(5)) })],
  ])("is refused with %s", (_, message) => {
    const mux = new Mux({ redispatch: true });
    expect([mux.to(message), mux.drops()]).toEqual([0, { peer_forged: 1 }]);
  });
});

it("avoids a member for one rule, and for the time that its host names", () => {
  const mux = new Mux({ redispatch: true });
  mux.send(portReport(1, {}));
  expect(mux.open(0, 100)[0]).toBe(0);
  expect(mux.open(0, 100, 443)[0]).toBeGreaterThan(10);
  mux.elapse(1_000);
  expect(mux.open(100, 100)[0]).toBeGreaterThan(10);
});

describe("least connections", () => {
  it("counts the end of a connection once", () => {
    const mux = new Mux({ leastConnections: true });
    expect(mux.open(0, 40)).toEqual([10, 10, 10, 10]);
    const freed = mux.to(segment(0, "FA"));
    mux.send(segment(0, "FA"), segment(0, "R"));
    expect(mux.open(40, 5)).toEqual([1, 2, 3, 4].map((dipId) => (dipId === freed ? 2 : 1)));
  });

  it("believes at once that a member is idle, also if it has just had connections", () => {
    const mux = new Mux({ leastConnections: true });
    expect(mux.open(0, 12)).toEqual([3, 3, 3, 3]);
    mux.send(loadReport(1, 0), loadReport(2, 1));
    expect(mux.open(12, 3)).toEqual([3, 0, 0, 0]);
  });

  it("believes a host about its own members only", () => {
    const mux = new Mux({ leastConnections: true });
    mux.send(loadReport(1, 6), loadReport(2, 50, 3));
    expect(mux.open(0, 34)).toEqual([4, 10, 10, 10]);
  });
});

describe("a host that has the address of a MUX", () => {
  const peer = { kind: "mux", muxId: 2, name: "b", incarnation: 1, address: locatorOf(3), bootId: "b", joinedIndex: 1 };
  const [remote, vip] = [
    [0, 0, MAPPED_WORD, address("198.51.100.7")],
    [0, 0, MAPPED_WORD, address(VIP)],
  ] as const;
  const content = writeFlowList([{ remote, vip, remotePort: 2_000, vipPort: 80, protocol: 6 }]);

  it.each([
    ["pinned flows", fromHost({ kind: PINNED_FLOWS, dipId: 3, content })],
    ["orphaned flows", fromHost({ kind: ORPHANED_FLOWS, dipId: 3, content })],
    ["a port", portReport(3, {})],
  ])("is heard about %s", (_, message) => {
    const mux = new Mux({});
    mux.change(upsert(peer as MuxItem));
    mux.send(message);
    expect([mux.drops(), mux.mux.relayed().in]).toEqual([{}, 0]);
  });
});
