/**
 * Flows that keep their DIP although the rules have changed: from the MUX's own flow table, and from messages of their
 * hosts.
 */
import { beforeEach, describe, expect, it } from "vitest";
import type { IpAddress, Ipv4, PoolId } from "../../../lib/core/brands.js";
import { FASTPATH_ADDRESS, fastpathHostKey } from "../../../lib/dataplane/fastpath-message.js";
import { tenantTag } from "../../../lib/dataplane/digest.js";
import { MEMBER_DOWN, MEMBER_ENDED, type MuxItem, type MuxPoolMember } from "../../../lib/dataplane/mux-items.js";
import { OPENED_FLOWS, ORPHANED_FLOWS, PINNED_FLOWS, writeHostMessage } from "../../../lib/dataplane/host-message.js";
import { HOST_MESSAGE_PORT, writeFlowList } from "../../../lib/dataplane/pinned-flows.js";
import { buildUdpPacket } from "../../../lib/packet/build.js";
import { MAPPED_WORD } from "../../../lib/packet/header.js";
import { address, encapsulate, read, readEncapsulated, tcp, udp } from "../../packet/packet-kit.js";
import {
  dipItem,
  equalMembers,
  locatorOf,
  MUX_ADDRESS,
  MuxBench,
  poolItem,
  remove,
  ruleItem,
  SITE,
  siteItem,
  upsert,
  VIP,
} from "./mux-kit.js";

const CLIENT = "198.51.100.7:40000";
const MUX_KEY = Uint8Array.from({ length: 16 }, (_, at) => at);
/** DIP n runs on host n. */
const ofHost = (n: number): MuxItem => ({ ...dipItem(n), hostId: n }) as MuxItem;

/** Message from the host of DIP `dipId` about the client's connection to port 80 of the VIP. */
function message(dipId: number, signedBy = dipId, { protocol = 6, kind = PINNED_FLOWS } = {}): Uint8Array {
  const flow = {
    remote: [0, 0, MAPPED_WORD, address("198.51.100.7")] as const,
    vip: [0, 0, MAPPED_WORD, address(VIP)] as const,
    remotePort: 40_000,
    vipPort: 80,
    protocol,
  };
  const nobody = (FASTPATH_ADDRESS >>> 0) as Ipv4;
  const ports = { sourcePort: HOST_MESSAGE_PORT, destinationPort: HOST_MESSAGE_PORT };
  const payload = writeHostMessage({ kind, dipId, content: writeFlowList([flow]) }, fastpathHostKey(MUX_KEY, signedBy));
  const inner = buildUdpPacket({ source: nobody, destination: nobody, ...ports, payload });
  return encapsulate(inner, locatorOf(dipId), MUX_ADDRESS);
}

let bench: MuxBench;
beforeEach(() => {
  const hosts = [1, 2, 3, 4].map(ofHost);
  bench = new MuxBench([{ ...siteItem, muxKey: MUX_KEY } as MuxItem, ...SITE.slice(1), ...hosts]);
});

const segmentTo = (port: number, flags = "A"): readonly string[] =>
  bench.send(tcp(CLIENT, `${VIP}:${port}`, flags)).map((packet) => readEncapsulated(packet).outer.destination);

describe("a flow whose rule has been removed", () => {
  it("gets a reset, and the port accepts no new flow", () => {
    const [first] = segmentTo(80, "S");
    segmentTo(80);
    bench.change(remove("rule/1/6/80"), upsert(ruleItem(1, 8_000)));
    const answers = bench.send(tcp(CLIENT, `${VIP}:80`, "A"));
    expect(answers.map(read)).toMatchObject([{ flow: `${VIP}:80 > ${CLIENT}`, flags: "R" }]);
    expect(segmentTo(80, "R"), "the backend learns of it").toEqual([first]);
    expect(segmentTo(80, "S")).toEqual([]);
    expect(bench.drops()).toMatchObject({ rule_removed: 1, no_rule: 1 });
  });
});

describe("a report of a connection whose ports have an entry for another member", () => {
  /** Gives the ports an entry whose last segment has these flags. Returns the members that it does not name. */
  function connect(lastFlags: string, silentMs: number): readonly number[] {
    const [first] = segmentTo(80, "S");
    segmentTo(80);
    segmentTo(80, lastFlags);
    bench.nowMs += silentMs;
    return [1, 2, 3].filter((dipId) => locatorOf(dipId) !== first);
  }

  it.each([
    ["replaces a closed entry if the connection has just opened", OPENED_FLOWS, "FA", 0, true],
    ["replaces a silent entry if the connection has just opened", OPENED_FLOWS, "A", 1_000, true],
    ["leaves an entry in use, whose connection may be newer than the report", OPENED_FLOWS, "A", 499, false],
    ["leaves a half-closed, silent entry if the connection may be old", PINNED_FLOWS, "FA", 60_000, false],
  ])("%s", (_, kind, lastFlags, silentMs, isReplaced) => {
    const [other = 0] = connect(lastFlags, silentMs);
    bench.send(message(other, other, { kind }));
    expect(segmentTo(80).includes(locatorOf(other))).toBe(isReplaced);
  });

  it("replaces the entry of a member whose drain has ended, also at the slot's owner", () => {
    const [other = 0] = connect("FA", 0);
    const ended = [1, 2, 3].find((dipId) => locatorOf(dipId) === segmentTo(80)[0])!;
    const [left, staying] = equalMembers(ended, other) as [MuxPoolMember, MuxPoolMember];
    bench.change(upsert(poolItem({ ...left, state: MEMBER_ENDED }, staying)));
    bench.send(message(other, other, { kind: OPENED_FLOWS }));
    expect(segmentTo(80)).toEqual([locatorOf(other)]);
  });

  it("gives way to the next one, which a late MUX reads at the same time", () => {
    const others = connect("FA", 0);
    for (const other of others) bench.send(message(other, other, { kind: OPENED_FLOWS }));
    expect(segmentTo(80)).toEqual([locatorOf(others[1]!)]);
  });
});

it("an opened connection gets an entry only if the tables lead to another member", () => {
  const [owner] = segmentTo(80);
  const entries = [1, 2, 3]
    .toSorted((a, b) => Number(locatorOf(b) === owner) - Number(locatorOf(a) === owner))
    .map((dipId) => {
      bench.send(message(dipId, dipId, { kind: OPENED_FLOWS }));
      const ends = { source: "198.51.100.7" as IpAddress, sourcePort: 40_000, destination: VIP as IpAddress };
      const { why } = bench.mux.explain({ protocol: 6, ...ends, destinationPort: 80 }, { nowMs: bench.nowMs });
      return why.startsWith("the flow table has it");
    });
  expect(entries).toEqual([false, true, true]);
});

describe("an explanation", () => {
  const explained = () => {
    const ends = { source: "198.51.100.7" as IpAddress, sourcePort: 40_000, destination: VIP as IpAddress };
    return bench.mux.explain({ protocol: 6, ...ends, destinationPort: 80 }, { nowMs: bench.nowMs });
  };
  const natTo = (dipId: number): MuxItem =>
    ({ kind: "nat", vipId: 1, protocol: 6, port: 80, dipId }) as unknown as MuxItem;

  it("names the backend that an open connection keeps when its inbound NAT leads to another one", () => {
    bench.change(remove("rule/1/6/80"), upsert(natTo(1)));
    segmentTo(80, "S");
    segmentTo(80);
    bench.change(upsert(natTo(2)));
    expect(segmentTo(80)).toEqual([locatorOf(1)]);
    expect(explained()).toMatchObject({ locator: locatorOf(1), why: "the flow table has it, trusted" });
    expect(segmentTo(80, "S")).toEqual([locatorOf(2)]);
    expect(explained()).toMatchObject({ locator: locatorOf(1) }); // a SYN alone does not move it
  });

  it("says that the rule of a known connection was removed", () => {
    segmentTo(80, "S");
    segmentTo(80);
    bench.change(remove("rule/1/6/80"));
    expect(explained()).toMatchObject({ locator: null, drop: "rule_removed" });
  });
});

describe("a flow that the MUX does not know, whose rule gets another pool", () => {
  const GREEN = 6 as PoolId;
  const toGreen = () => {
    bench.change(upsert({ ...poolItem(...equalMembers(4)), poolId: GREEN } as MuxItem));
    bench.change(upsert(ruleItem(1, 80, 6, GREEN)));
  };

  it("waits for a second, in which its host may report it", () => {
    toGreen();
    expect(segmentTo(80)).toEqual([]);
    expect(bench.drops()).toMatchObject({ rule_moved: 1 });
    bench.send(message(2));
    expect(segmentTo(80)).toEqual([locatorOf(2)]);
  });

  it("goes on at a DIP that once left that pool after a drain", () => {
    const green = (...members: MuxPoolMember[]) => upsert({ ...poolItem(...members), poolId: GREEN } as MuxItem);
    const [two, four] = equalMembers(2, 4) as [MuxPoolMember, MuxPoolMember];
    bench.change(green(two, four));
    bench.change(green({ ...two, state: MEMBER_ENDED }, four));
    toGreen();
    bench.send(message(2));
    expect(segmentTo(80)).toEqual([locatorOf(2)]);
  });

  it("goes to the new pool after that, and new connections do at once", () => {
    toGreen();
    expect(segmentTo(80, "S")).toEqual([locatorOf(4)]);
    bench.elapse(100); // the second begins with a tick
    bench.elapse(900);
    const other = (): number => bench.send(tcp("198.51.100.8:40000", `${VIP}:80`, "A")).length;
    expect(other()).toBe(0);
    bench.elapse(100);
    expect(other()).toBe(1);
  });
});

describe("a message about pinned flows", () => {
  /** A DIP to which the tables do not lead the client's connection. */
  let pinned: number;
  beforeEach(() => {
    const [mapped] = segmentTo(80);
    pinned = [1, 2, 3, 4].find((n) => locatorOf(n) !== mapped)!; // there are four
  });

  it("leads the flow to the DIP that has it, and no new connection", () => {
    bench.send(message(pinned));
    expect(segmentTo(80)).toEqual([locatorOf(pinned)]);
    const [syn] = bench.send(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 1_000 }));
    expect(readEncapsulated(syn!).outer.destination).not.toBe(locatorOf(pinned));
  });

  it("is accepted only from the host of the DIP", () => {
    bench.send(message(pinned, pinned === 1 ? 2 : 1));
    expect(segmentTo(80)).not.toEqual([locatorOf(pinned)]);
    expect(bench.drops()).toMatchObject({ peer_forged: 1 });
  });

  it("is refused if the VIP belongs to another tenant than the DIP, and accepted if either tenant is unknown", () => {
    const ofTenant = (item: MuxItem, tenant: string): MuxItem => ({ ...item, tenantTag: tenantTag(tenant) }) as MuxItem;
    const vip = SITE.find(({ kind }) => kind === "vip")!;
    bench.change(upsert(ofTenant(vip, "shop")), upsert(ofTenant(ofHost(pinned), "bank")));
    bench.send(message(pinned));
    expect(segmentTo(80)).not.toEqual([locatorOf(pinned)]);
    expect(bench.drops()).toMatchObject({ peer_forged: 1 });
    bench.change(upsert(vip));
    bench.send(message(pinned));
    expect(segmentTo(80)).toEqual([locatorOf(pinned)]);
  });

  it("does not keep a connection at a member that is down, if its pool resets those", () => {
    const members = equalMembers(1, 2, 3, 4).map((one) =>
      one.dipId === pinned ? { ...one, state: MEMBER_DOWN } : one,
    );
    const resetting = (...all: MuxPoolMember[]) => upsert({ ...poolItem(...all), resetOnProbeDown: true } as MuxItem);
    bench.change(resetting(...equalMembers(1, 2, 3, 4)));
    bench.send(message(pinned));
    bench.change(resetting(...(members as MuxPoolMember[])));
    bench.send(message(pinned));
    expect(bench.send(tcp(CLIENT, `${VIP}:80`, "A")).map(read)).toMatchObject([{ flags: "R" }]);
  });

  it("replaces an earlier report of a flow that has had no packet since", () => {
    bench.send(message([1, 2, 3, 4].find((n) => n !== pinned)!));
    bench.send(message(pinned));
    expect(segmentTo(80)).toEqual([locatorOf(pinned)]);
  });

  it("does not move a flow that the MUX has forwarded", () => {
    bench.send(message(pinned));
    segmentTo(80);
    bench.send(message([1, 2, 3, 4].find((n) => n !== pinned)!));
    expect(segmentTo(80)).toEqual([locatorOf(pinned)]);
  });
});

describe("a connection that the MUX has seen begin", () => {
  const orphan = (dipId: number) => bench.send(message(dipId, dipId, { kind: ORPHANED_FLOWS }));
  /** The DIP that got the SYN, and another one. */
  let first: number, other: number;
  beforeEach(() => {
    const [mapped] = segmentTo(80, "S");
    segmentTo(80);
    first = [1, 2, 3, 4].find((n) => locatorOf(n) === mapped)!; // there are four
    other = (first % 4) + 1;
  });

  it("goes to the DIP that reports it only after its own has orphaned it", () => {
    bench.send(message(other));
    expect(segmentTo(80)).toEqual([locatorOf(first)]);
    orphan(first);
    bench.send(message(other));
    expect(segmentTo(80)).toEqual([locatorOf(other)]);
    orphan(first);
    expect(segmentTo(80), "a late copy of the message").toEqual([locatorOf(other)]);
  });

  it.each([
    ["goes to the DIP that reports a newer handshake, once it is closed", false],
    ["stays at its DIP despite such a report, if it is half-closed and has had segments since", true],
  ])("%s", (_, goesOn) => {
    segmentTo(80, "FA");
    bench.change(upsert(poolItem(...equalMembers(other))));
    bench.send(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 9_000_000 }));
    if (goesOn) segmentTo(80);
    bench.send(tcp(CLIENT, `${VIP}:80`, "S", { sequence: 9_000_000 })); // a copy changes nothing
    bench.elapse(1_000);
    bench.send(message(first)); // renews the entry, but is no segment
    bench.send(message(other));
    expect(segmentTo(80)).toEqual([locatorOf(goesOn ? first : other)]);
  });

  it("keeps its entry if its port now belongs to inbound NAT, which has no second chance", () => {
    const nat = { kind: "nat", vipId: 1, protocol: 6, port: 80, dipId: other } as unknown as MuxItem;
    bench.change(remove("rule/1/6/80"), upsert(ruleItem(1, 0)), upsert(nat));
    orphan(first);
    expect(segmentTo(80)).toEqual([locatorOf(first)]);
  });

  it("cannot be orphaned by another host", () => {
    orphan(other);
    bench.send(message(other));
    expect(segmentTo(80)).toEqual([locatorOf(first)]);
  });
});

it("a segment of an open connection reaches a member while no member accepts new connections", () => {
  const pool = SITE.find((item) => item.kind === "pool")!;
  const members = pool.kind === "pool" ? pool.members.map((member) => ({ ...member, weight: 0 })) : [];
  bench.change(upsert({ ...pool, members }));
  expect(segmentTo(80, "S")).toEqual([]);
  expect(segmentTo(80)).toHaveLength(1);
});

describe("a flow to one of two DIPs with one locator", () => {
  const pool = (...members: readonly MuxPoolMember[]) => upsert(poolItem(...members));
  const [one, two, three] = equalMembers(1, 2, 3) as [MuxPoolMember, MuxPoolMember, MuxPoolMember];
  beforeEach(() => {
    bench.change(upsert({ ...ofHost(1), dipId: 2 } as MuxItem), pool(one));
  });

  it.each([
    { over: "the member that the MUX has chosen", members: [{ ...one, state: MEMBER_ENDED }, two], isReset: false },
    { over: "the member that its host reports", members: [one, { ...two, state: MEMBER_ENDED }], isReset: true },
  ] as const)("is reset: $isReset, when the drain of $over is over", ({ members, isReset }) => {
    segmentTo(80, "S");
    segmentTo(80);
    bench.change(pool(one, two));
    bench.send(message(2, 1));
    bench.change(pool(...members));
    const [sent] = bench.send(tcp(CLIENT, `${VIP}:80`, "A"));
    expect(read(sent!).flags === "R").toBe(isReset);
  });

  it("leaves a former member when the host orphans it in the name of the other DIP", () => {
    bench.change(upsert(ruleItem(1, 80, 17)));
    const datagram = (): string => readEncapsulated(bench.send(udp(CLIENT, `${VIP}:80`))[0]!).outer.destination;
    datagram();
    bench.change(pool(three));
    expect(datagram()).toBe(locatorOf(1));
    bench.send(message(2, 1, { protocol: 17, kind: ORPHANED_FLOWS }));
    expect(datagram()).toBe(locatorOf(3));
  });
});
