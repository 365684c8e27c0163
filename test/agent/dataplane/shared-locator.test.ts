// Three backends behind one locator, packet by packet. `test/site/shared-locators.test.ts` has whole sites.
import { describe, expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { cookieOfDip } from "../../../lib/dataplane/kernel-ports.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { buildUdpPacket } from "../../../lib/packet/build.js";
import { fragmentCount, writeFragment } from "../../../lib/packet/fragment.js";
import { createPacketHeader } from "../../../lib/packet/header.js";
import { unreachableBytes, writeUnreachable } from "../../../lib/packet/icmp.js";
import { parseIpHeader } from "../../../lib/packet/parse.js";
import { address, batchOf, encapsulate, read, tcp, udp } from "../../packet/packet-kit.js";
import * as kit from "./agent-kit.js";
import { AgentBench, dipItem, endpointItem, MUX, remove, upsert, VIP } from "./agent-kit.js";
import { Kernel } from "./fake-kernel.js";

const NODE = "10.0.0.100";
const CLIENT = "198.51.100.7";
const POOL = 1 as PoolId;
const DIPS = [1, 2, 3];

const table = (revision: number, ...dipIds: readonly number[]): HostItem => {
  const members = dipIds.map((dipId) => ({ dipId: dipId as DipId, weight: 1 }));
  return { kind: "table", poolId: POOL, revision, maxMembers: 5, members };
};
const owner = (dipId: number, locator = NODE) =>
  ({ kind: "owner", poolId: POOL, dipId: dipId as DipId, locator: locator as IpAddress }) as const;
const RULE = { kind: "rule", poolId: POOL, vipId: 1 as VipId, vip: VIP as IpAddress, port: 80 } as const;

/** DIP 2 has all slots. DIP 100 is the node itself. */
const ITEMS: readonly HostItem[] = [
  ...DIPS.flatMap((id) => [dipItem(id, `10.0.0.${id}`, NODE), owner(id)]),
  ...DIPS.flatMap((id) => [endpointItem(80, 8_080, id), endpointItem(80, 8_080, id, VIP, 17)]),
  ...[dipItem(100), kit.muxItem(), RULE, { ...RULE, udp: true as const }, table(1, 2)],
  { kind: "site", hashKey: new Uint8Array(8) },
  { kind: "internal", prefix: "10.0.0.0/8" },
];

/** Links by which packets from the wire leave: ids of DIPs, or 0 for the wire. */
function linksOf(bench: AgentBench, ...packets: readonly Uint8Array[]): readonly number[] {
  const out = new PacketBatch();
  bench.agent.processFromWire(batchOf(...packets), bench.nowMs, out);
  return [...out.links.subarray(0, out.count)];
}
const fromMux = (bench: AgentBench, ...packets: readonly Uint8Array[]): readonly number[] =>
  linksOf(bench, ...packets.map((packet) => encapsulate(packet, MUX, NODE)));
const segment = (flags: string, port = 40_000): Uint8Array => tcp(`${CLIENT}:${port}`, `${VIP}:80`, flags);
const answer = (bench: AgentBench, dipId: number, flags: string): readonly Uint8Array[] =>
  bench.fromBackendOf(dipId, tcp(`10.0.0.${dipId}:8080`, `${CLIENT}:40000`, flags)).toWire;
const DATAGRAM = udp(`${CLIENT}:40000`, `${VIP}:80`);

/** Opens a connection at DIP 2, and then gives all slots to DIP 3. */
function withOldConnection(): AgentBench {
  const bench = new AgentBench(ITEMS);
  expect(fromMux(bench, segment("S"))).toEqual([2]);
  answer(bench, 2, "SA");
  fromMux(bench, segment("A"));
  bench.change(upsert(table(2, 3)));
  return bench;
}

describe("a connection at a shared locator", () => {
  it("stays at its backend while it is open, also for a late SYN, and its successor goes to the slot's owner", () => {
    const bench = withOldConnection();
    expect(fromMux(bench, segment("A"), segment("S"), segment("S", 40_001))).toEqual([2, 2, 3]);
    answer(bench, 2, "RA");
    expect(fromMux(bench, segment("S"))).toEqual([3]);
    expect(answer(bench, 3, "SA")).toHaveLength(1);
    expect(answer(bench, 2, "A"), "the flow is another backend's").toEqual([]);
  });

  it("follows its first SYN while that member takes new connections", () => {
    const bench = new AgentBench(ITEMS);
    const ports = Array.from({ length: 20 }, (_, n) => 40_000 + n);
    const syns = (): ReadonlySet<number> => new Set(fromMux(bench, ...ports.map((port) => segment("S", port))));
    expect(syns()).toEqual(new Set([2]));
    bench.change(upsert(table(2, 1, 2, 3)));
    expect(syns()).toEqual(new Set([2]));
    bench.change(upsert(table(3, 1, 3)));
    expect(syns()).toEqual(new Set([1, 3]));
    expect(bench.agent.openConnections(), "one entry each").toBe(20);
  });

  it("lets a displaced backend with two VIPs repeat its SYN-ACK, and still resets other unknown segments", () => {
    const bench = new AgentBench([...ITEMS, endpointItem(80, 8_080, 2, "203.0.113.99")]);
    fromMux(bench, segment("S"));
    answer(bench, 2, "SA");
    bench.change(upsert(table(2, 3)));
    expect(fromMux(bench, segment("S"))).toEqual([3]);
    const refusalsOf = (flags: string, port: number) =>
      bench.fromBackendOf(2, tcp("10.0.0.2:8080", `${CLIENT}:${port}`, flags)).toBackend.length;
    expect([refusalsOf("SA", 40_000), refusalsOf("A", 40_001)]).toEqual([0, 1]);
  });

  it.each(["is open", "has ended"])("returns by its substitute port, if the other flow %s", (state) => {
    const otherVip = "203.0.113.99";
    const bench = new AgentBench([...ITEMS, endpointItem(80, 8_080, 2, otherVip)]);
    const deliver = (dipId: number, flags: string, sequence: number, acknowledgement = 0) => {
      const packet = tcp(`${CLIENT}:40000`, `${VIP}:80`, flags, { sequence, acknowledgement });
      return bench.wireTo(dipId, encapsulate(packet, MUX, NODE)).toBackend.map((sent) => read(sent).flow);
    };
    const [substitute, first] = [`${CLIENT}:56001`, "10.0.0.2:8080"];
    fromMux(bench, tcp(`${CLIENT}:40000`, `${otherVip}:80`, "S"));
    expect(deliver(2, "S", 100)).toEqual([`${substitute} > ${first}`]);
    bench.fromBackendOf(2, tcp(first, substitute, "SA", { sequence: 500, acknowledgement: 101 }));
    if (state === "has ended") answer(bench, 2, "RA");
    bench.change(upsert(table(2, 3)));
    const second = [`${CLIENT}:40000`, "10.0.0.3:8080"] as const;
    expect(deliver(3, "S", 100)).toEqual([second.join(" > ")]);
    bench.fromBackendOf(3, tcp(second[1], second[0], "SA", { sequence: 9_000_000, acknowledgement: 101 }));
    deliver(3, "A", 101, 501);
    bench.fromBackendOf(3, tcp(second[1], second[0], "R", { sequence: 501 }));
    expect(deliver(2, "A", 101, 501)).toEqual([`${substitute} > ${first}`]);
  });

  it("goes to a member that takes new connections if the slot's owner is on another host", () => {
    const bench = new AgentBench([...ITEMS, owner(9, "10.0.9.9"), table(2, 1, 3, 9)]);
    const syns = Array.from({ length: 100 }, (_, n) => segment("S", 40_000 + n));
    expect(new Set(fromMux(bench, ...syns))).toEqual(new Set([1, 3]));
  });

  it("belongs to the backend to which the kernel has sent its SYN, whatever the table says by now", () => {
    const bench = new AgentBench(ITEMS);
    const logged = batchOf(encapsulate(segment("S"), MUX, NODE));
    logged.tags[0] = cookieOfDip(1);
    bench.agent.track(logged, bench.nowMs);
    expect(fromMux(bench, segment("A"))).toEqual([1]);
  });

  it("is found at an older owner after a restart that has lost all flows", () => {
    const bench = new AgentBench([...ITEMS, table(2, 3)]);
    bench.agent.restarted();
    expect(fromMux(bench, segment("A"))).toEqual([3]);
    expect(answer(bench, 3, "R"), "the client gets no reset").toEqual([]);
    expect(fromMux(bench, segment("A"))).toEqual([2]);
    expect(answer(bench, 2, "A").map((packet) => read(packet).source)).toEqual([VIP]);
  });

  // A MUX may have dispatched it to any member, also to one that has never owned its slot.
  it.each([
    ["stays the same", []],
    ["changes in between", [table(2, 1), table(3, 3)]],
    ["changes back and forth", [table(2, 3), table(3, 2)]],
  ])("is offered to each backend once after such a restart, if their health %s", (_, tables) => {
    const bench = new AgentBench([...ITEMS, { ...RULE, dispatch: { redispatch: true } }]);
    bench.agent.restarted();
    const asked: number[] = [];
    for (const round of DIPS.keys()) {
      const [dipId = 0] = fromMux(bench, segment("A"));
      asked.push(dipId);
      if (round === DIPS.length - 1) break;
      expect(answer(bench, dipId, "R"), "the client gets no reset").toEqual([]);
      if (tables[round] !== undefined) bench.change(upsert(tables[round]));
    }
    expect(asked.toSorted((a, b) => a - b)).toEqual(DIPS);
    const last = asked.at(-1)!;
    answer(bench, last, "R");
    expect(fromMux(bench, segment("A")), "the search does not begin again").toEqual([last]);
    expect(answer(bench, last, "R").map((packet) => read(packet).flags)).toEqual(["R"]);
  });

  it("is taken over from the kernel by the next agent, also if another tenant has the backend's address", () => {
    const kernel = new Kernel();
    const items = [{ ...dipItem(7, "10.0.0.2", NODE), tenant: "other" }, ...ITEMS];
    const former = new AgentBench(items, { kernel });
    fromMux(former, segment("S"));
    answer(former, 2, "SA");
    fromMux(former, segment("A"));
    former.agent.offloadFlows(former.nowMs);
    expect(kernel.flows).toHaveLength(1);
    expect(fromMux(new AgentBench([...items, table(2, 3)], { kernel }), segment("A"))).toEqual([2]);
  });

  it("is passed on once to another host that has several owners, and never to this one", () => {
    const far = "10.0.9.9";
    const bench = new AgentBench([...ITEMS, owner(8, far), owner(9, far), table(2, 8), table(3, 9), table(4, 3)]);
    expect(bench.fromMux(segment("A"), NODE).toWire.map((packet) => read(packet).destination)).toEqual([far]);
    expect(linksOf(bench, encapsulate(segment("A"), far, NODE)), "no owner is left").toEqual([3]);
  });

  it("gets the ICMP errors about its packets", () => {
    const quoted = tcp(`${VIP}:80`, `${CLIENT}:40000`, "A");
    const error = new Uint8Array(unreachableBytes(20, quoted.length));
    const fields = { source: address("192.0.2.77"), destination: address(VIP), code: 4, nextHopMtu: 1_300 };
    writeUnreachable(error, 0, fields, quoted, 0, 20, quoted.length);
    expect(fromMux(withOldConnection(), error)).toEqual([2]);
  });

  it("of a backend to itself stays there", () => {
    const bench = new AgentBench(ITEMS);
    const own = (flags: string): Uint8Array => tcp("10.0.0.2:40000", `${VIP}:80`, flags);
    expect(fromMux(bench, own("S"))).toEqual([2]);
    bench.change(upsert(table(2, 3)));
    expect(fromMux(bench, own("A"))).toEqual([2]);
  });
});

describe("datagrams at a shared locator", () => {
  it("stay at a member that takes no new flows, until it is down", () => {
    const bench = new AgentBench(ITEMS);
    expect(fromMux(bench, DATAGRAM)).toEqual([2]);
    bench.change(upsert(table(2, 3)));
    bench.elapse(20);
    expect(fromMux(bench, DATAGRAM)).toEqual([2]);
    bench.change(upsert({ ...owner(2), down: true }));
    bench.elapse(20);
    expect(fromMux(bench, DATAGRAM)).toEqual([3]);
  });

  it("reach their backend in fragments of any order", () => {
    const ends = { source: address(CLIENT), destination: address(VIP), sourcePort: 40_000, destinationPort: 80 };
    const packet = buildUdpPacket({ ...ends, payload: new Uint8Array(1_200), id: 7, dontFragment: false });
    const view = new DataView(packet.buffer, packet.byteOffset, packet.length);
    const header = createPacketHeader();
    parseIpHeader(view, 0, packet.length, header);
    const pieces = Array.from({ length: fragmentCount(header, 576) }, (_, piece) => {
      const out = new DataView(new ArrayBuffer(576));
      return new Uint8Array(out.buffer, 0, writeFragment(view, header, piece, 576, out, 0));
    });
    expect(fromMux(new AgentBench(ITEMS), ...pieces)).toEqual([2, 2, 2]);
    expect(fromMux(new AgentBench(ITEMS), ...pieces.toReversed())).toEqual([2, 2, 2]);
  });

  it("reach the owner of a SNAT port, also from another port of the remote", () => {
    const bench = new AgentBench([...ITEMS, kit.outboundItem(3), kit.rangeItem(200, 3, 17)]);
    const [sent] = bench.fromBackendOf(3, udp("10.0.0.3:5000", `${CLIENT}:3478`)).toWire;
    const to = read(sent!).flow.split(" ")[0]!;
    expect(fromMux(bench, udp(`${CLIENT}:3478`, to), udp(`${CLIENT}:3479`, to))).toEqual([3, 3]);
  });
});

describe("other packets to a shared locator", () => {
  it("go to the backend of an inbound NAT port, before a rule for all ports", () => {
    const bench = new AgentBench([...ITEMS, endpointItem(2_203, 22, 3), endpointItem(0, 0, 1)]);
    const syn = (port: number): Uint8Array => tcp(`${CLIENT}:40000`, `${VIP}:${port}`, "S");
    expect(fromMux(bench, syn(2_203), syn(2_204))).toEqual([3, 1]);
  });

  it("go to the backend with this address if they have no tunnel, and else to none", () => {
    const bench = new AgentBench(ITEMS);
    const plain = udp("10.0.5.5:40000", `${NODE}:53`);
    expect(linksOf(bench, plain)).toEqual([100]);
    bench.change(remove("dip/100"));
    expect(linksOf(bench, plain)).toEqual([]);
  });

  it("go to the target of a mirror if they are copies for it", () => {
    const source = { kind: "mirror-source", dipId: 3 as DipId, locator: "10.0.9.9" as IpAddress } as const;
    const copy = (to: string): Uint8Array => encapsulate(udp("169.254.100.1:50000", `${to}:4789`), "10.0.9.9", NODE);
    expect(linksOf(new AgentBench([...ITEMS, source]), copy("10.0.0.3"), copy("10.0.0.2"))).toEqual([3]);
  });
});
