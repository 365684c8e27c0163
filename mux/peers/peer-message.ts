/**
 * [pure] The status message between MUXes of a pool: index in force, whether the lease is held, and whether the MUX
 * announces. Each peer gets one message every 500 ms, by UDP.
 *
 *     0   4  "APS1"
 *     4   1  1: the lease is held, else 0
 *     5   1  1: the sender announces VIPs, else 0
 *     6   1  number of the sender's latest lapse of its lease (cover.ts)
 *     7   1  number of the receiver's latest lapse, as far as the sender knows
 *     8  56  ids of sender and receiver, incarnation, sequence, log position, receiver's mark: see `writePeerMessage`
 *    64 512  only if the sender cannot serve some VIPs: a bitmap, see `vipBit`. Older builds drop these longer
 *            messages, and so take over the sender's VIPs. The last 16 bytes of every message are its signature
 *
 * Invariants
 * (C1) The key is derived from the master key that only MUXes and Managers have. It differs from every host's key
 * (FastPath), and a message signed with it is no valid FastPath message.
 * (C2) One process accepts a message, and only once: the message names the receiver and its process, and (incarnation,
 * sequence) of the sender only grows, see `ReplayWindow`.
 */
import { getLong, setLong } from "../../lib/dataplane/long.js";
import { isEqualTag, SIP_KEY_BYTES, SIP_TAG_BYTES, sipHash128 } from "../../lib/dataplane/sip-hash.js";
import type { PeerStatus } from "./staleness.js";

/** UDP source and destination port. */
export const PEER_PORT = 46_802;

const BODY_BYTES = 64;
export const PEER_MESSAGE_BYTES = BODY_BYTES + SIP_TAG_BYTES;
const UNSERVED_BYTES = 512;
export const LONG_PEER_MESSAGE_BYTES = PEER_MESSAGE_BYTES + UNSERVED_BYTES;
/** Returns a VIP's index in the bitmap of unserved VIPs. VIPs that share a bit fail over together. */
export const vipBit = (vipId: number): number => vipId % (UNSERVED_BYTES * 8);
const MAGIC = 0x41505331; // "APS1"
const MARK_AT = 48;

interface PeerMessage extends Omit<PeerStatus, "heardAtMs"> {
  readonly from: number;
  readonly to: number;
  /** Integers up to 2^53 - 1, as are `sequence`, `clusterEpoch` and `index`. */
  readonly incarnation: number;
  readonly sequence: number;
}

/** Derives the channel's key from the master key (C1). Both have 16 bytes. */
export function peerChannelKey(masterKey: Uint8Array): Uint8Array {
  const key = new Uint8Array(SIP_KEY_BYTES);
  sipHash128(masterKey, new TextEncoder().encode("ananta mux peer channel key"), key, 0);
  return key;
}

/** Returns the mark of a process: a short hash of its boot id. It is not secret. */
export function processMark(bootId: string): Uint8Array {
  const mark = new Uint8Array(SIP_TAG_BYTES);
  sipHash128(new Uint8Array(SIP_KEY_BYTES), new TextEncoder().encode(bootId), mark, 0);
  return mark;
}

/** Fills `bytes`, which needs `LONG_PEER_MESSAGE_BYTES` if VIPs are unserved. `mark`: the receiver's `processMark`. */
export function writePeerMessage(bytes: Uint8Array, message: PeerMessage, mark: Uint8Array, key: Uint8Array): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, PEER_MESSAGE_BYTES);
  view.setUint32(0, MAGIC);
  view.setUint8(4, message.isLeased ? 1 : 0);
  view.setUint8(5, message.isAnnouncing ? 1 : 0);
  view.setUint8(6, message.lapse);
  view.setUint8(7, message.knownLapse);
  view.setUint32(8, message.from);
  view.setUint32(12, message.to);
  setLong(view, 16, message.incarnation);
  setLong(view, 24, message.sequence);
  setLong(view, 32, message.clusterEpoch);
  setLong(view, 40, message.index);
  bytes.set(mark, MARK_AT);
  const tagAt = bytes.length - SIP_TAG_BYTES;
  bytes.fill(0, BODY_BYTES, tagAt);
  for (const bit of message.unserved ?? []) bytes[BODY_BYTES + (bit >> 3)]! |= 1 << (bit & 7);
  sipHash128(key, bytes.subarray(0, tagAt), bytes, tagAt);
}

const tag = new Uint8Array(SIP_TAG_BYTES);

/** Returns null if the bytes are malformed or not signed with this key. */
export function readPeerMessage(bytes: Uint8Array, key: Uint8Array): PeerMessage | null {
  if (bytes.length !== PEER_MESSAGE_BYTES && bytes.length !== LONG_PEER_MESSAGE_BYTES) return null;
  const tagAt = bytes.length - SIP_TAG_BYTES;
  sipHash128(key, bytes.subarray(0, tagAt), tag, 0);
  if (!isEqualTag(bytes, tagAt, tag)) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (view.getUint32(0) !== MAGIC) return null;
  const unserved: number[] = [];
  for (let bit = 0; bit < (tagAt - BODY_BYTES) * 8; bit++)
    if (view.getUint8(BODY_BYTES + (bit >> 3)) & (1 << (bit & 7))) unserved.push(bit);
  return {
    unserved,
    isLeased: view.getUint8(4) === 1,
    isAnnouncing: view.getUint8(5) === 1,
    lapse: view.getUint8(6),
    knownLapse: view.getUint8(7),
    from: view.getUint32(8),
    to: view.getUint32(12),
    incarnation: getLong(view, 16),
    sequence: getLong(view, 24),
    clusterEpoch: getLong(view, 32),
    index: getLong(view, 40),
  };
}

/** True if the message says that its sender has a lease and announces. The signature is not checked. */
export const claimsToServe = (bytes: Uint8Array): boolean => bytes[4] === 1 && bytes[5] === 1;

/** True if the message is for the process with this mark (C2). */
export function isForProcess(bytes: Uint8Array, mark: Uint8Array): boolean {
  return isEqualTag(bytes, MARK_AT, mark);
}
