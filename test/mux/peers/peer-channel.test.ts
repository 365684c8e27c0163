/** Status messages between MUXes: each is accepted once, only from its real sender, and only by its addressee. */
import { describe, expect, it } from "vitest";
import type { IpAddress, LogIndex, MuxId } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { DropReason } from "../../../lib/dataplane/drop-reasons.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import { createMuxDataplane, type MuxDataplane } from "../../../mux/dataplane/mux-dataplane.js";
import { processMark, PEER_MESSAGE_BYTES, peerChannelKey, writePeerMessage } from "../../../mux/peers/peer-message.js";
import { PEER_PORT } from "../../../mux/peers/peer-message.js";
import type { OwnStatus } from "../../../mux/peers/peer-channel.js";
import { testSeed } from "../../kit/virtual-world.js";
import { batchOf, packetsOf, udp } from "../../packet/packet-kit.js";
import { SITE, SMALL_LAYOUT } from "../dataplane/mux-kit.js";

const MASTER = Uint8Array.from({ length: 16 }, (_, i) => 0x30 + i);
const HEADERS = 28;
const STATUS: Omit<OwnStatus, "bootId"> = { clusterEpoch: 1, index: 10, isLeased: true, isAnnouncing: true };

const addressOf = (muxId: number): IpAddress => `192.0.2.${muxId}` as IpAddress;
const muxItem = (muxId: number, more: { incarnation?: number; bootId?: string } = {}): MuxItem => ({
  kind: "mux",
  muxId: muxId as MuxId,
  name: `mux-${muxId}`,
  incarnation: 1,
  address: addressOf(muxId),
  bootId: `boot-${muxId}`,
  joinedIndex: 1 as LogIndex,
  ...more,
});

class Pool {
  nowMs = 1_000;
  /** Boot ids of processes that are not the first of their MUX. */
  readonly boots = new Map<number, string>();
  readonly muxes: readonly MuxDataplane[];
  #index = 1;

  constructor(count: number, master: Uint8Array | null = MASTER) {
    this.muxes = Array.from({ length: count }, (_, at) => this.#make(at + 1));
    const site = SITE.map((item) => (item.kind === "site" && master !== null ? { ...item, muxKey: master } : item));
    const members = Array.from({ length: count }, (_, at) => muxItem(at + 1));
    for (const mux of this.muxes) mux.tables.apply({ kind: "snapshot", items: [...site, ...members] }, 1 as LogIndex);
  }

  #make(muxId: number): MuxDataplane {
    return createMuxDataplane({ address: addressOf(muxId), layout: SMALL_LAYOUT });
  }

  mux(muxId: number): MuxDataplane {
    return this.muxes[muxId - 1]!;
  }

  change(muxId: number, item: MuxItem): void {
    this.mux(muxId).tables.apply({ kind: "changes", changes: [{ op: "upsert", item }] }, ++this.#index as LogIndex);
  }

  /** Messages that it sends now, by receiver. */
  messagesOf(muxId: number, status: Partial<OwnStatus> = {}): ReadonlyMap<number, Uint8Array> {
    const out = new PacketBatch();
    this.#report(muxId, status); // the process may have started just now
    this.nowMs += 600;
    this.#report(muxId, status);
    this.mux(muxId).tick(this.nowMs, out);
    return new Map(packetsOf(out).map((packet) => [packet[19]!, packet]));
  }

  /** Sets the status of this MUX, as its control plane does. */
  #report(muxId: number, status: Partial<OwnStatus> = {}): void {
    const bootId = this.boots.get(muxId) ?? `boot-${muxId}`;
    this.mux(muxId).peers.report({ ...STATUS, bootId, ...status }, this.nowMs);
  }

  /** Passes the packet to the MUX, which must send nothing. Returns the drop reason, or "accepted". */
  takes(muxId: number, packet: Uint8Array): DropReason | "accepted" {
    const mux = this.mux(muxId);
    this.#report(muxId);
    const before = { ...mux.telemetry.counters().drops };
    const { received } = mux.peers.counts(this.nowMs);
    const out = new PacketBatch();
    mux.process(batchOf(packet), this.nowMs, out);
    expect(out.count).toBe(0);
    const { drops } = mux.telemetry.counters();
    const reasons = (Object.keys(drops) as DropReason[]).filter((reason) => drops[reason] > before[reason]);
    expect(reasons.length + mux.peers.counts(this.nowMs).received - received).toBe(1);
    return reasons[0] ?? "accepted";
  }
}

/** A packet with other bytes in its payload and an ignored UDP checksum. */
const altered = (packet: Uint8Array, at: number): Uint8Array =>
  packet.map((byte, place) => (place === HEADERS + at ? byte ^ 1 : byte));

/** MUXes to which mux-1 relays packets for unknown ports. */
function relayedTo(pool: Pool): ReadonlySet<number> {
  const to = new Set<number>();
  for (let port = 2_000; port < 2_060; port++) {
    const out = new PacketBatch();
    pool.mux(1).process(batchOf(udp(`198.51.100.7:${port}`, "203.0.113.10:5000")), pool.nowMs, out);
    for (const packet of packetsOf(out)) {
      expect([...packet.subarray(4, 6)], "the mark of a relay").toEqual([0xa1, 0x7a]);
      to.add(packet[19]!);
    }
  }
  return to;
}

describe("MUXes of a pool", () => {
  it("tell each other which VIPs they cannot serve, under their signature", () => {
    const pool = new Pool(2);
    for (const unserved of [[0, 9, 4_095], [], [7]]) {
      const message = pool.messagesOf(1, { unserved }).get(2)!;
      expect([pool.takes(2, altered(message, 70)), pool.takes(2, message)]).toEqual(["peer_forged", "accepted"]);
      expect(pool.mux(2).peers.heard(pool.nowMs, 1_000)).toMatchObject([{ name: "mux-1", unserved }]);
    }
  });

  it("send their status to each peer twice a second, and accept each message once", () => {
    const pool = new Pool(3);
    const messages = pool.messagesOf(1);
    expect([...messages.keys()]).toEqual([2, 3]);
    expect(messages.get(2)).toHaveLength(HEADERS + PEER_MESSAGE_BYTES);
    expect(pool.takes(2, messages.get(2)!)).toBe("accepted");
    expect(pool.takes(2, messages.get(2)!)).toBe("peer_replayed");
    expect(pool.mux(2).telemetry.counters().drops).toMatchObject({ peer_replayed: 1, peer_forged: 0 });
    expect(pool.mux(2).peers.counts(pool.nowMs)).toEqual({ sent: 0, received: 1, heard: 1 });
    pool.nowMs += 3_000;
    expect(pool.mux(2).peers.counts(pool.nowMs).heard).toBe(0);
    const out = new PacketBatch();
    for (let ms = 0; ms < 10_000; ms += 100) pool.mux(1).tick((pool.nowMs += 100), out);
    expect(out.count / 2).toBe(20);
  });

  it("send it at once when they stop or begin to announce", () => {
    const pool = new Pool(2);
    pool.messagesOf(1);
    const out = new PacketBatch();
    pool.nowMs += 50;
    pool.mux(1).peers.report({ ...STATUS, bootId: "boot-1", isAnnouncing: false }, pool.nowMs);
    pool.mux(1).tick(pool.nowMs, out);
    expect(out.count).toBe(1);
  });

  // It was declared lost but does not know it yet, so it must get the status of the others.
  it("keep sending it to one that left the pool, until its place is taken", () => {
    const pool = new Pool(3);
    const receivers = (): number[] => [...pool.messagesOf(1).keys()].sort();
    expect(receivers()).toEqual([2, 3]);
    const gone = { kind: "changes", changes: [{ op: "remove", key: "mux/3" }] } as const;
    pool.mux(1).tables.apply(gone, 9 as LogIndex);
    expect(receivers()).toEqual([2, 3]);
    expect(pool.takes(3, pool.messagesOf(1).get(3)!)).toBe("accepted");
    expect(pool.takes(1, pool.messagesOf(3).get(1)!)).toBe("unknown_peer");
    pool.change(1, muxItem(4));
    expect(receivers()).toEqual([2, 3, 4]);
    const successor = { ...muxItem(5), address: addressOf(3) } as MuxItem;
    pool.change(1, successor);
    expect(pool.takes(3, pool.messagesOf(1).get(3)!)).toBe("peer_stale"); // the message is for the successor
    pool.mux(1).tables.apply({ kind: "changes", changes: [{ op: "remove", key: "mux/5" }] }, 99 as LogIndex);
    expect(receivers()).toEqual([2, 3, 4]);
  });

  // The old process does not know yet that it is replaced, or the new one starts before the Managers let it join.
  it("send nothing for another process of the same MUX: its successor's first message is accepted", () => {
    const pool = new Pool(2);
    expect(pool.takes(2, pool.messagesOf(1).get(2)!)).toBe("accepted");
    const successor = muxItem(1, { incarnation: 2, bootId: "boot-1-again" });
    for (const mux of [1, 2]) pool.change(mux, successor);
    for (let round = 0; round < 5; round++) expect(pool.messagesOf(1).size, "the old process").toBe(0);
    const toItself = new Pool(2);
    toItself.boots.set(1, "boot-1-again");
    expect(toItself.messagesOf(1).size, "the new one, before its join").toBe(0);
    toItself.change(1, successor);
    expect(pool.takes(2, toItself.messagesOf(1).get(2)!)).toBe("accepted");
  });

  it("send nothing without the site's key, before their own status is known, and to themselves", () => {
    expect(new Pool(2, null).messagesOf(1).size).toBe(0);
    expect(new Pool(1).messagesOf(1).size).toBe(0);
    const out = new PacketBatch();
    new Pool(2).mux(1).tick(10_000, out);
    expect(out.count).toBe(0);
  });
});

describe("a MUX that cannot join, and has missed a new key", () => {
  function coverBeside(peer: Partial<OwnStatus>, { hasJoined = false, silenceMs = 0 } = {}): string {
    const [site, own] = [new Pool(2, MASTER.toReversed()), new Pool(2)];
    const status = { ...STATUS, isLeased: false, isAnnouncing: false, bootId: hasJoined ? "boot-1" : "boot-1-again" };
    own.boots.set(1, status.bootId);
    for (let round = 0; round < 6; round++) {
      own.nowMs += 500;
      expect(own.takes(1, site.messagesOf(2, peer).get(1)!)).toBe("peer_forged");
    }
    return own.mux(1).peers.report(status, own.nowMs + silenceMs).cover;
  }

  it("leaves the VIPs to a peer for as long as that claims to serve", () => {
    expect(coverBeside({})).toBe("relieved");
    expect(coverBeside({}, { silenceMs: 2_100 })).toBe("alone");
  });

  it("does not leave them to a peer without a lease, or to one that does not announce", () => {
    expect([coverBeside({ isLeased: false }), coverBeside({ isAnnouncing: false })]).toEqual(["alone", "alone"]);
  });

  it("is the only one that believes such a message", () => {
    expect(coverBeside({}, { hasJoined: true })).toBe("alone");
  });
});

describe("an invalid message is refused, and counted by reason", () => {
  const good = () => {
    const pool = new Pool(3);
    return { pool, message: pool.messagesOf(1).get(2)! };
  };

  it("forged: every bit is signed with the pool's key", () => {
    const { pool, message } = good();
    for (let at = 0; at < PEER_MESSAGE_BYTES; at++)
      expect(pool.takes(2, altered(message, at)), `byte ${at}`).toBe("peer_forged");
    const other = new Pool(
      3,
      MASTER.map((byte) => byte ^ 1),
    )
      .messagesOf(1)
      .get(2)!;
    expect(pool.takes(2, other)).toBe("peer_forged");
    expect(pool.takes(2, udp(`192.0.2.1:${PEER_PORT}`, `192.0.2.2:${PEER_PORT}`, new Uint8Array(3)))).toBe(
      "peer_forged",
    );
    expect(pool.takes(2, message)).toBe("accepted");
  });

  it("forged: signed by one MUX in the name of another", () => {
    const { pool } = good();
    const bytes = new Uint8Array(PEER_MESSAGE_BYTES);
    const claim = { ...STATUS, lapse: 1, knownLapse: 0, from: 3, to: 2, incarnation: 1, sequence: 1 };
    writePeerMessage(bytes, claim, processMark("boot-2"), peerChannelKey(MASTER));
    expect(pool.takes(2, udp(`192.0.2.1:${PEER_PORT}`, `192.0.2.2:${PEER_PORT}`, bytes))).toBe("peer_forged");
    expect(pool.takes(2, udp(`192.0.2.3:${PEER_PORT}`, `192.0.2.2:${PEER_PORT}`, bytes))).toBe("accepted");
  });

  it("early: a starting MUX has neither the key nor its own id yet, and no message is forged", () => {
    const { message } = good();
    expect(new Pool(3, null).takes(2, message)).toBe("peer_early");
    const { pool, message: toTwo } = good();
    pool.mux(2).tables.apply({ kind: "changes", changes: [{ op: "remove", key: "mux/2" }] }, 9 as LogIndex);
    expect(pool.takes(2, toTwo)).toBe("peer_early");
    expect(pool.mux(2).telemetry.counters().drops).toMatchObject({ peer_early: 1, peer_forged: 0 });
  });

  it("from a MUX outside the pool", () => {
    const { pool, message } = good();
    pool.mux(2).tables.apply({ kind: "changes", changes: [{ op: "remove", key: "mux/1" }] }, 9 as LogIndex);
    expect(pool.takes(2, message)).toBe("unknown_peer");
  });

  it("stale: for another MUX, or for an earlier start of this one", () => {
    const { pool, message } = good();
    const toThree = message.slice();
    toThree[19] = 3; // forwarded to mux-3 by an attacker
    toThree.set([0, 0], 10);
    let sum = 0;
    for (let at = 0; at < 20; at += 2) sum += toThree[at]! * 256 + toThree[at + 1]!;
    const folded = ~((sum & 0xffff) + (sum >>> 16)) & 0xffff;
    toThree.set([folded >>> 8, folded & 255], 10);
    expect(pool.takes(3, toThree)).toBe("peer_stale");
    pool.change(2, muxItem(2, { incarnation: 2, bootId: "boot-2-again" }));
    pool.boots.set(2, "boot-2-again");
    expect(pool.takes(2, message)).toBe("peer_stale");
    expect(pool.mux(2).telemetry.counters().drops).toMatchObject({ peer_stale: 1, peer_forged: 0 });
  });

  it("stale: of an earlier start of its sender; one of a later start than in the tables is accepted", () => {
    const { pool, message } = good();
    pool.change(1, muxItem(1, { incarnation: 2 }));
    const next = pool.messagesOf(1).get(2)!;
    expect(pool.takes(2, next)).toBe("accepted");
    expect(pool.takes(2, message)).toBe("peer_stale");
    const { pool: other, message: old } = good();
    other.change(2, muxItem(1, { incarnation: 2 }));
    expect(other.takes(2, old)).toBe("peer_stale");
  });

  it("odd: with extreme numbers or any length it is counted once, and other peers are still heard", () => {
    const { pool, message } = good();
    const random = createRandom(testSeed("odd peer messages"));
    const odd = (): number => [0, 1, 2, 2 ** 31, 2 ** 32, 2 ** 53, 2 ** 63][random.below(7)]!;
    for (let count = 0; count < 2_000; count++, pool.nowMs++) {
      const bytes = new Uint8Array(2 * PEER_MESSAGE_BYTES);
      const numbers = { incarnation: odd(), sequence: odd(), clusterEpoch: odd(), index: odd() };
      writePeerMessage(
        bytes,
        { ...STATUS, from: 3, to: 2, lapse: odd(), knownLapse: odd(), ...numbers },
        processMark("boot-2"),
        peerChannelKey(MASTER),
      );
      const length = random.below(4) === 0 ? random.below(bytes.length) : PEER_MESSAGE_BYTES;
      pool.takes(2, udp(`192.0.2.3:${PEER_PORT}`, `192.0.2.2:${PEER_PORT}`, bytes.subarray(0, length)));
    }
    expect(pool.takes(2, message)).toBe("accepted");
  });

  it("too many: signatures are checked at most a thousand times a second", () => {
    const { pool, message } = good();
    const reasons = Array.from({ length: 1_100 }, () => pool.takes(2, altered(message, 40)));
    expect(reasons.filter((reason) => reason === "peer_forged")).toHaveLength(1_000);
    expect(reasons.filter((reason) => reason === "peer_limit")).toHaveLength(100);
    expect(pool.mux(2).telemetry.counters().drops).toMatchObject({ peer_forged: 1_000, peer_limit: 100 });
    pool.nowMs += 1_000;
    expect(pool.takes(2, message)).toBe("accepted");
  });

  it("outdated: it is ignored, and the newer status stays", () => {
    const pool = new Pool(3);
    const first = pool.messagesOf(2).get(1)!;
    const second = pool.messagesOf(2, { isLeased: false }).get(1)!;
    expect(pool.takes(1, second)).toBe("accepted");
    expect(pool.takes(1, first)).toBe("accepted");
    expect(pool.takes(1, pool.messagesOf(3).get(1)!)).toBe("accepted");
    expect([...relayedTo(pool)], "the last message of mux-2 reports an expired lease").toEqual([3]);
  });
});

describe("a packet for a port without an entry here", () => {
  it("is relayed to peers with a recent status that their lease is valid, or to any if there are none", () => {
    const pool = new Pool(4);
    expect([...relayedTo(pool)].sort()).toEqual([2, 3, 4]);
    expect(pool.takes(1, pool.messagesOf(2).get(1)!)).toBe("accepted");
    expect(pool.takes(1, pool.messagesOf(3).get(1)!)).toBe("accepted");
    expect(pool.takes(1, pool.messagesOf(4, { isLeased: false }).get(1)!)).toBe("accepted");
    expect([...relayedTo(pool)].sort()).toEqual([2, 3]);
    pool.nowMs += 1_000;
    expect(pool.takes(1, pool.messagesOf(2).get(1)!)).toBe("accepted");
    pool.nowMs += 1_200; // mux-3 has been silent for more than 2 s
    expect([...relayedTo(pool)]).toEqual([2]);
  });
});

/** MUXes to which mux-1 relays later fragments of many clients. */
function collectors(pool: Pool): readonly number[] {
  const to = new Set<number>();
  for (let client = 1; client < 60; client++) {
    const fragment = udp(`198.51.100.${client}:2000`, "203.0.113.10:5000");
    fragment.set([0x3f, 0xff, 0, 1], 4); // id and offset have the same sum as before: the checksum stays right
    const out = new PacketBatch();
    pool.mux(1).process(batchOf(fragment), pool.nowMs, out);
    for (const packet of packetsOf(out)) to.add(packet[19]!);
  }
  return [...to].sort();
}

describe("fragments", () => {
  it("are not relayed to a MUX that has died, although the Managers are down and leave it in the pool", () => {
    const pool = new Pool(3);
    expect(collectors(pool), "no status yet").toEqual([2, 3]);
    for (const peer of [2, 3]) expect(pool.takes(1, pool.messagesOf(peer).get(1)!)).toBe("accepted");
    expect(collectors(pool)).toEqual([2, 3]);
    pool.nowMs += 1_800;
    expect(pool.takes(1, pool.messagesOf(3).get(1)!)).toBe("accepted"); // mux-2 has been silent for more than 2 s
    expect(collectors(pool)).toEqual([3]);
  });
});
