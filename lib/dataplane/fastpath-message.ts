/**
 * FastPath (Ananta §3.2.4): the messages from a MUX to the two hosts of a flow between VIPs, after which the hosts send
 * to each other without MUXes.
 *
 *     DIP1 --host A: source VIP1:p1--> MUX --> host B: DIP2           before
 *     MUX --message, key of A--> host A,   MUX --message, key of B--> host B
 *     DIP1 --host A--encapsulated--> host B: DIP2, and back alike     after
 *
 * The message is a UDP packet from the MUX to `FASTPATH_ADDRESS`, which no backend has. It is encapsulated
 * from the MUX to the locator of the receiver's DIP. Numbers are big-endian. Addresses are four words, IPv4 as
 * ::ffff:a.b.c.d.
 *
 *     0   4  "AFP1"
 *     4   1  kind: 1 redirect, 2 revoke
 *     5   1  receiver's end: 0 initiator, 1 responder
 *     6   1  protocol of the flow
 *     7   1  0
 *     8  16  source, as the initiator's packets have it; then the other fields, see `writeFastpathMessage`
 *
 * Invariants
 * (F1) A host's key is derived from its id and the master key, which only MUXes and Managers have. No host can
 * therefore send messages to another host in the name of a MUX.
 * (F2) (incarnation, sequence) of a MUX only grows, see `ReplayWindow`, so each message is accepted once.
 * (F3) A redirect is about one flow, and expires at the receiver after its lifetime. The flow then uses the VIP's path
 * again, and a MUX redirects it to the current hosts.
 * (F4) A host sends to the peer only after the peer has confirmed its own redirect, by a message or by a packet of the
 * flow. If one of the two redirects is lost, the flow stays on the MUXes and is redirected again.
 *
 * The receiver also checks that its own NAT state has the flow with that DIP. When FastPath ends, the flow returns to
 * the VIP's path, where second chance finds its host.
 *
 * The confirmation between hosts for (F4) is the message "ready". It is a UDP packet to `FASTPATH_ADDRESS`,
 * encapsulated from locator to locator. It has the first 44 bytes of a redirect, with kind 3 and the receiver's end.
 * Byte 7 is 1 in a message that requests a confirmation in return, and 0 in the reply. It is not signed, because a host
 * has no key of another host. The receiver accepts it, like the packets of the flow, only from the outer source that a
 * MUX has named as the peer of this flow.
 */
import { readAddress, writeAddress } from "../packet/address-words.js";
import { getLong, setLong } from "./long.js";
import { SIP_KEY_BYTES, SIP_TAG_BYTES, isEqualTag, sipHash128 } from "./sip-hash.js";
import type { AddressWords } from "../packet/ipv6.js";

/** A link-local address (RFC 3927), which no backend has and which appears only inside tunnels. */
export const FASTPATH_ADDRESS = (169 << 24) | (254 << 16) | (255 << 8) | 4 | 0;
export const FASTPATH_PORT = 46_801;

const READY = 3;
export const FASTPATH_READY_BYTES = 44;
const BODY_BYTES = 104;
export const FASTPATH_MESSAGE_BYTES = BODY_BYTES + SIP_TAG_BYTES;
const MAGIC = 0x41465031; // "AFP1"

export const REDIRECT = 1;
export const REVOKE = 2;
export const INITIATOR = 0;
export const RESPONDER = 1;

/** A flow, and the receiver's end of it. */
export interface FastpathFlow {
  /** The receiver's end of the flow. */
  readonly end: typeof INITIATOR | typeof RESPONDER;
  readonly protocol: number;
  readonly source: AddressWords;
  readonly sourcePort: number;
  readonly destination: AddressWords;
  readonly destinationPort: number;
}

export interface FastpathMessage extends FastpathFlow {
  /** After `REVOKE` the flow uses the VIP's path again; `peerLocator` and `lifetimeMs` are then ignored. */
  readonly kind: typeof REDIRECT | typeof REVOKE;
  /** Outer destination of the flow's packets from now on. */
  readonly peerLocator: AddressWords;
  readonly dipId: number;
  readonly peerDipId: number;
  readonly muxId: number;
  /** Integers up to 2^53 - 1, as are `sequence` and `index`. */
  readonly incarnation: number;
  readonly sequence: number;
  readonly index: number;
  readonly lifetimeMs: number;
}

/** Derives a host's key from the master key (F1). Both have 16 bytes. */
export function fastpathHostKey(masterKey: Uint8Array, hostId: number): Uint8Array {
  const label = new TextEncoder().encode("ananta fastpath host key....");
  new DataView(label.buffer).setUint32(label.length - 4, hostId);
  const key = new Uint8Array(SIP_KEY_BYTES);
  sipHash128(masterKey, label, key, 0);
  return key;
}

/** Writes `FASTPATH_MESSAGE_BYTES` at `at`, signed with the receiver's key. */
export function writeFastpathMessage(
  arena: Uint8Array,
  at: number,
  message: FastpathMessage,
  hostKey: Uint8Array,
): void {
  const view = new DataView(arena.buffer, arena.byteOffset + at, FASTPATH_MESSAGE_BYTES);
  writeFlow(view, message.kind, message, 0);
  writeAddress(view, 44, message.peerLocator);
  view.setUint32(60, 0);
  view.setUint32(64, message.dipId);
  view.setUint32(68, message.peerDipId);
  view.setUint32(72, message.muxId);
  setLong(view, 76, message.incarnation);
  setLong(view, 84, message.sequence);
  setLong(view, 92, message.index);
  view.setUint32(100, message.lifetimeMs);
  sipHash128(hostKey, arena.subarray(at, at + BODY_BYTES), arena, at + BODY_BYTES);
}

const tag = new Uint8Array(SIP_TAG_BYTES);

/** Returns null if the bytes are malformed or not signed with this key. */
export function readFastpathMessage(bytes: Uint8Array, hostKey: Uint8Array): FastpathMessage | null {
  if (bytes.length !== FASTPATH_MESSAGE_BYTES) return null;
  sipHash128(hostKey, bytes.subarray(0, BODY_BYTES), tag, 0);
  if (!isEqualTag(bytes, BODY_BYTES, tag)) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const kind = view.getUint8(4);
  const flow = readFlow(view);
  if (flow === null || (kind !== REDIRECT && kind !== REVOKE)) return null;
  return {
    kind,
    ...flow,
    peerLocator: readAddress(view, 44),
    dipId: view.getUint32(64),
    peerDipId: view.getUint32(68),
    muxId: view.getUint32(72),
    incarnation: getLong(view, 76),
    sequence: getLong(view, 84),
    index: getLong(view, 92),
    lifetimeMs: view.getUint32(100),
  };
}

/** Writes `FASTPATH_READY_BYTES` at the start of `bytes`. */
export function writeFastpathReady(bytes: Uint8Array, flow: FastpathFlow, asks: boolean): void {
  writeFlow(new DataView(bytes.buffer, bytes.byteOffset, FASTPATH_READY_BYTES), READY, flow, asks ? 1 : 0);
}

/** Returns null if the bytes are not a valid "ready" message. */
export function readFastpathReady(bytes: Uint8Array): { readonly flow: FastpathFlow; readonly asks: boolean } | null {
  if (bytes.length !== FASTPATH_READY_BYTES) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const flow = readFlow(view);
  return flow === null || view.getUint8(4) !== READY ? null : { flow, asks: view.getUint8(7) === 1 };
}

function writeFlow(view: DataView, kind: number, flow: FastpathFlow, asks: number): void {
  view.setUint32(0, MAGIC);
  view.setUint8(4, kind);
  view.setUint8(5, flow.end);
  view.setUint8(6, flow.protocol);
  view.setUint8(7, asks);
  writeAddress(view, 8, flow.source);
  writeAddress(view, 24, flow.destination);
  view.setUint16(40, flow.sourcePort);
  view.setUint16(42, flow.destinationPort);
}

function readFlow(view: DataView): FastpathFlow | null {
  const end = view.getUint8(5);
  if (view.getUint32(0) !== MAGIC || (end !== INITIATOR && end !== RESPONDER)) return null;
  return {
    end,
    protocol: view.getUint8(6),
    source: readAddress(view, 8),
    sourcePort: view.getUint16(40),
    destination: readAddress(view, 24),
    destinationPort: view.getUint16(42),
  };
}
