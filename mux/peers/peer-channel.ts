/**
 * [pure] The channel between the MUXes of a pool: sends this MUX's status to the others (peer-message.ts), and
 * evaluates theirs.
 *
 *     control: index in force, lease, announcing --> report() --> one signed message per peer, every 500 ms --> out
 *     message to this MUX --> receive(): known sender? signed? for this process? new? --> Staleness
 *     control <-- isStale, cover;   relay <-- isLeased(peer)
 *
 * Nothing is sent or accepted without the master key of the site, or before control has reported a status. Packets that
 * peers relay are not signed: they can do no more than a client's own packet, and are not relayed again (P1 of the
 * pipeline).
 *
 * A message with a wrong signature still has one effect, because a process that has not joined yet may have missed a
 * new key. That process does not announce while a peer's address claims to serve: hosts would refuse its packets.
 */
import type { Ipv4 } from "../../lib/core/brands.js";
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import type { MuxPeerItem } from "../../lib/dataplane/mux-items.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { ReplayWindow } from "../../lib/dataplane/replay-window.js";
import { TokenBucket } from "../../lib/dataplane/token-bucket.js";
import { udpPacketBytes, writeUdpPacket } from "../../lib/packet/build.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { UDP_HEADER_BYTES } from "../../lib/packet/udp.js";
import { type Cover, coverOf, coverOfSuccessor, nextLapse, NO_LAPSE, NOT_A_MEMBER } from "./cover.js";
import {
  claimsToServe,
  isForProcess,
  LONG_PEER_MESSAGE_BYTES,
  PEER_MESSAGE_BYTES,
  PEER_PORT,
  peerChannelKey,
  processMark,
  readPeerMessage,
  writePeerMessage,
} from "./peer-message.js";
import { Staleness, STATUS_MS, type Progress } from "./staleness.js";

const REPORT_MS = 500;
/** Age in ms of a peer's status from which its next one is overdue. */
const OVERDUE_MS = REPORT_MS + 200;
/** Maximum number of former members that still get messages: as many as a pool may lose at once. */
const FORMER_MAX = 64;
/**
 * Maximum number of signatures checked per second: ten times what a pool of 50 sends, and little work. Any excess is
 * forged.
 */
const CHECKS_PER_SECOND = 1_000;

/** Status of this MUX. */
export interface OwnStatus extends Progress {
  /** Boot id of this process. The MUX's entry in the pool belongs to this process only if it has the same boot id. */
  readonly bootId: string;
  readonly isLeased: boolean;
  readonly isAnnouncing: boolean;
  /** `vipBit`s of the VIPs that this MUX cannot serve. Compared by identity, so a change must create a new array. */
  readonly unserved?: readonly number[];
}

/** The latest status of a peer. */
export interface HeardPeer {
  readonly name: string;
  readonly isAnnouncing: boolean;
  readonly unserved: readonly number[];
  /** True if the peer no longer has this MUX in its pool, and so has taken over this MUX's VIPs. */
  readonly hasReplaced: boolean;
}

/** State of this MUX relative to its peers. */
export interface Standing {
  /** True if this MUX lags behind its peers, and must not announce (staleness.ts). */
  readonly isStale: boolean;
  readonly cover: Cover;
}

/** The pool of MUXes, as the tables in force have it. */
export interface Pool {
  readonly muxKey: () => Uint8Array | null;
  /** Incremented with every change of `members`. */
  readonly generation: () => number;
  members(): readonly MuxPeerItem[];
  /** Returns this MUX's member, or null if it is not in the pool. */
  self(): MuxPeerItem | null;
  addressOf(item: MuxPeerItem): number;
}

interface Peer {
  readonly item: MuxPeerItem;
  readonly address: number;
  readonly mark: Uint8Array;
}

export interface PeerCounts {
  readonly sent: number;
  readonly received: number;
  /** Number of peers with a current status. */
  readonly heard: number;
}

export class PeerChannel {
  readonly #pool: Pool;
  readonly #address: Ipv4;
  readonly #staleness = new Staleness();
  readonly #window = new ReplayWindow();
  /** Latest accepted message of each peer. Older messages that arrive later are ignored. */
  readonly #newest = new Map<number, { readonly incarnation: number; readonly sequence: number }>();
  readonly #checks = new TokenBucket(CHECKS_PER_SECOND, CHECKS_PER_SECOND);
  readonly #payload = new Uint8Array(LONG_PEER_MESSAGE_BYTES);
  #own: OwnStatus | null = null;
  #peers: readonly Peer[] = [];
  /**
   * Former members, latest first. A MUX that the Managers have declared lost may only be cut off, and still announce.
   * It must learn that the others have newer state.
   */
  #former: readonly Peer[] = [];
  #self: Peer | null = null;
  /**
   * The pool entry for which this process accepts messages: its latest membership, or before its first join that of the
   * previous process. Only members send, but a non-member must also learn which peers announce.
   */
  #addressee: Peer | null = null;
  /** Time in ms from which silent peers mean that this MUX is alone. Peers must first learn of this process. */
  #listensFromMs = Number.POSITIVE_INFINITY;
  #listener: string | null = null;
  /** Time in ms of the last wrongly signed message from a peer's address that claimed to serve. */
  #otherKeyAtMs = Number.NEGATIVE_INFINITY;
  #lapse = nextLapse(NO_LAPSE);
  #generation = -1;
  #bootId: string | null = null;
  #master: Uint8Array | null = null;
  #key: Uint8Array | null = null;
  #sequence = 0;
  #reportAtMs = 0;
  #incarnation = 0;
  /** Time in ms before which no messages are sent: peers must first learn the new incarnation. */
  #quietUntilMs = 0;
  #sent = 0;
  #received = 0;

  /** `address` is the IPv4 address of this MUX. */
  constructor(pool: Pool, address: number) {
    this.#pool = pool;
    this.#address = (address >>> 0) as Ipv4;
  }

  /** Sets the current status of this MUX. Call with every tick. */
  report(own: OwnStatus, nowMs: number): Standing {
    const before = this.#own;
    if (before?.isLeased !== own.isLeased || before.isAnnouncing !== own.isAnnouncing) this.#reportAtMs = nowMs;
    if (before?.unserved !== own.unserved) this.#reportAtMs = nowMs;
    if (before?.isLeased === true && !own.isLeased) this.#lapse = nextLapse(this.#lapse);
    this.#own = own;
    this.#follow();
    return { isStale: this.#isStale(own, nowMs), cover: this.#cover(own, nowMs) };
  }

  #cover(own: OwnStatus, nowMs: number): Cover {
    if (this.#listener !== (this.#addressee?.item.bootId ?? null)) this.#listensFromMs = nowMs + STATUS_MS;
    this.#listener = this.#addressee?.item.bootId ?? null;
    const statuses = this.#peers.flatMap(({ item }) => this.#staleness.statusOf(item.muxId, nowMs) ?? []);
    if (this.#addressee !== null && this.#addressee.item.bootId !== own.bootId) {
      if (nowMs - this.#otherKeyAtMs <= STATUS_MS) return "relieved";
      return nowMs < this.#listensFromMs ? "covered" : coverOfSuccessor(statuses, own);
    }
    const cover = coverOf(statuses, this.#lapse);
    return cover === "alone" && this.#peers.length > 0 && nowMs < this.#listensFromMs ? "covered" : cover;
  }

  #isStale(own: OwnStatus, nowMs: number): boolean {
    if (this.#key === null || this.#self === null) return false;
    const { incarnation } = this.#self.item;
    if (this.#incarnation !== incarnation) this.#quietUntilMs = nowMs + REPORT_MS;
    this.#incarnation = incarnation;
    const poolSize = 1 + this.#peers.filter(({ item }) => item.drained !== true).length;
    return this.#staleness.step({ own, holdsLease: own.isLeased, poolSize }, nowMs);
  }

  /** Excludes a stall of this process of `ms` from the timeouts of all peers. */
  skip(ms: number): void {
    this.#staleness.skip(ms);
  }

  /** True while all peers hold their leases, and no status is overdue. */
  isSettled(nowMs: number): boolean {
    return this.#peers.every(({ item }) => {
      const status = this.#staleness.statusOf(item.muxId, nowMs);
      return status?.isLeased === true && nowMs - status.heardAtMs < OVERDUE_MS;
    });
  }

  /** Sends messages that are due, or will be within `earlyMs`. */
  tick(nowMs: number, out: PacketBatch, earlyMs = 0): void {
    const own = this.#own;
    this.#follow();
    if (
      own === null ||
      this.#self === null ||
      this.#key === null ||
      nowMs < Math.max(this.#reportAtMs - earlyMs, this.#quietUntilMs)
    )
      return;
    const { muxId, incarnation } = this.#self.item;
    const payload = own.unserved?.length ? this.#payload : this.#payload.subarray(0, PEER_MESSAGE_BYTES);
    for (const [index, { item, address, mark }] of [...this.#peers, ...this.#former].entries()) {
      const known = this.#staleness.statusOf(item.muxId, nowMs)?.lapse ?? NO_LAPSE;
      const lapses = { lapse: this.#lapse, knownLapse: index < this.#peers.length ? known : NOT_A_MEMBER };
      const message = { ...own, ...lapses, from: muxId, to: item.muxId, incarnation, sequence: ++this.#sequence };
      writePeerMessage(payload, message, mark, this.#key);
      const fields = {
        source: this.#address,
        destination: (address >>> 0) as Ipv4,
        sourcePort: PEER_PORT,
        destinationPort: PEER_PORT,
        payload,
      };
      const at = out.reserve(udpPacketBytes(fields), WIRE_LINK);
      if (at < 0) return; // the next tick sends all messages again
      writeUdpPacket(out.arena, at, fields);
      this.#sent++;
    }
    this.#reportAtMs = nowMs + REPORT_MS;
  }

  /**
   * Handles a UDP packet from a MUX's address to this MUX and `PEER_PORT`. Returns `NO_FAULT` or the number of a drop
   * reason.
   */
  receive(batch: PacketBatch, header: PacketHeader, nowMs: number): number {
    this.#follow();
    const payloadAt = header.transportOffset + UDP_HEADER_BYTES;
    const end = header.offset + header.totalBytes;
    if (this.#key === null || this.#addressee === null) return DROP.peer_early;
    if (end - payloadAt !== PEER_MESSAGE_BYTES && end - payloadAt !== LONG_PEER_MESSAGE_BYTES) return DROP.peer_forged;
    if (!this.#checks.take(nowMs)) return DROP.peer_limit;
    const bytes = batch.arena.subarray(payloadAt, end);
    const message = readPeerMessage(bytes, this.#key);
    if (message === null) {
      const isOfPeer = this.#peers.some(({ address }) => address === header.source3);
      if (isOfPeer && claimsToServe(bytes)) this.#otherKeyAtMs = nowMs;
      return DROP.peer_forged;
    }
    const { from, to, incarnation, sequence } = message;
    const peer = this.#peers.find(({ item }) => item.muxId === from);
    if (peer === undefined) return DROP.unknown_peer; // this MUX itself, or a member that the tables do not have yet
    if (peer.address !== header.source3) return DROP.peer_forged; // one MUX signed it, another one sent it
    // The sender may have a newer incarnation than this MUX knows, but never an older one.
    if (to !== this.#addressee.item.muxId || !isForProcess(bytes, this.#addressee.mark)) return DROP.peer_stale;
    if (incarnation < peer.item.incarnation) return DROP.peer_stale;
    const verdict = this.#window.admit(from, incarnation, sequence);
    if (verdict !== "fresh") return verdict === "replayed" ? DROP.peer_replayed : DROP.peer_stale;
    this.#received++;
    const { isLeased, isAnnouncing, lapse, knownLapse, clusterEpoch, index, unserved = [] } = message;
    const newest = this.#newest.get(from);
    const isOvertaken = newest?.incarnation === incarnation && newest.sequence > sequence;
    if (isOvertaken) return NO_FAULT;
    this.#newest.set(from, { incarnation, sequence });
    if (lapse !== (this.#staleness.statusOf(from, nowMs)?.lapse ?? lapse)) this.#reportAtMs = nowMs; // echo it at once
    const status = { isLeased, isAnnouncing, lapse, knownLapse, clusterEpoch, index, unserved, heardAtMs: nowMs };
    this.#staleness.received(from, status, this.#own ?? NOTHING);
    return NO_FAULT;
  }

  get holdsLease(): boolean {
    return this.#own?.isLeased === true;
  }

  /** True if the peer's current status says that it holds its lease. */
  isLeased(muxId: number, nowMs: number): boolean {
    return this.#staleness.statusOf(muxId, nowMs)?.isLeased === true;
  }

  /** True if the peer has sent its status before, but no longer does. */
  isSilent(muxId: number, nowMs: number): boolean {
    return this.#staleness.isSilent(muxId, nowMs);
  }

  /** Returns the peers that have sent their status within the last `withinMs`. */
  heard(nowMs: number, withinMs: number): readonly HeardPeer[] {
    return this.#peers.flatMap(({ item: { muxId, name } }) => {
      const status = this.#staleness.statusOf(muxId, nowMs);
      if (status === null || nowMs - status.heardAtMs > withinMs) return [];
      const { isAnnouncing, unserved = [], knownLapse } = status;
      return { name, isAnnouncing, unserved, hasReplaced: knownLapse === NOT_A_MEMBER };
    });
  }

  /** Number of other MUXes, including former members, which may still be running but cut off. */
  get knownCount(): number {
    return this.#peers.length + this.#former.length;
  }

  counts(nowMs: number): PeerCounts {
    const heard = this.#peers.filter(({ item }) => this.#staleness.statusOf(item.muxId, nowMs) !== null).length;
    return { sent: this.#sent, received: this.#received, heard };
  }

  /** Reads changes of the pool from the tables. */
  #follow(): void {
    const muxKey = this.#pool.muxKey();
    const generation = this.#pool.generation();
    if (this.#master !== muxKey) {
      this.#master = muxKey;
      this.#key = muxKey === null ? null : peerChannelKey(muxKey);
    }
    const bootId = this.#own?.bootId ?? null;
    if (this.#generation === generation && this.#bootId === bootId) return;
    this.#generation = generation;
    this.#bootId = bootId;
    const peerOf = (item: MuxPeerItem): Peer => {
      return { item, address: this.#pool.addressOf(item), mark: processMark(item.bootId) };
    };
    const before = this.#peers;
    const self = this.#pool.self();
    // This process sends nothing before its own join, or after another process has replaced it. Signed with the
    // other process's incarnation, its messages would make that process's messages look stale or replayed.
    this.#self = self === null || self.bootId !== bootId ? null : peerOf(self);
    const hasJoined = this.#addressee?.item.bootId === bootId;
    this.#addressee = this.#self ?? (hasJoined || self === null ? this.#addressee : peerOf(self));
    this.#peers = this.#pool
      .members()
      .filter((item) => item.muxId !== self?.muxId)
      .map(peerOf);
    const isMember = ({ item, address }: Peer): boolean =>
      address === (this.#address | 0) ||
      item.muxId === self?.muxId ||
      this.#peers.some((peer) => peer.item.muxId === item.muxId || peer.address === address);
    this.#former = [
      ...before,
      ...this.#former.filter((peer) => !before.some(({ item }) => item.muxId === peer.item.muxId)),
    ]
      .filter((peer) => !isMember(peer))
      .slice(0, FORMER_MAX);
    const isPeer = (muxId: number): boolean => this.#peers.some(({ item }) => item.muxId === muxId);
    this.#staleness.keepOnly(isPeer);
    this.#window.keepOnly(isPeer);
    for (const muxId of this.#newest.keys()) if (!isPeer(muxId)) this.#newest.delete(muxId);
  }
}

const NOTHING: Progress = { clusterEpoch: 0, index: 0 };
