/**
 * BFD control packets (RFC 5880 §4.1), without authentication:
 *
 *     0  version (3 bits), diagnostic (5)     4  my discriminator      12  desired min tx interval, us
 *     1  state (2 bits), flags (6)            8  your discriminator    16  required min rx interval, us
 *     2  detect multiplier                                             20  required min echo rx interval, us
 *     3  length
 */

export type BfdState = "admin-down" | "down" | "init" | "up";
const STATES: readonly BfdState[] = ["admin-down", "down", "init", "up"];

/** Reason why a session is down (RFC 5880 §4.1). */
export const DIAGNOSTIC = { none: 0, detectionTimeExpired: 1, neighbourDown: 3, forwardingPlaneReset: 4, adminDown: 7 };

export interface BfdPacket {
  readonly state: BfdState;
  readonly diagnostic: number;
  /** Requests an answer with `isFinal`. A change of timers applies from that answer on. */
  readonly isPoll: boolean;
  readonly isFinal: boolean;
  /** The sender wants no periodic packets while the session is up (RFC 5880 §6.6). */
  readonly isDemand: boolean;
  readonly detectMultiplier: number;
  readonly myDiscriminator: number;
  /** 0: not known yet. */
  readonly yourDiscriminator: number;
  readonly desiredMinTxMs: number;
  /** 0: the sender does not want periodic packets. */
  readonly requiredMinRxMs: number;
}

const VERSION = 1;
const PACKET_BYTES = 24;
const POLL = 0x20;
const FINAL = 0x10;
const AUTHENTICATION = 0x04;
const DEMAND = 0x02;
const MULTIPOINT = 0x01;

export function encodeBfd(packet: BfdPacket): Uint8Array {
  const view = new DataView(new ArrayBuffer(PACKET_BYTES));
  view.setUint8(0, (VERSION << 5) | packet.diagnostic);
  const flags = (packet.isPoll ? POLL : 0) | (packet.isFinal ? FINAL : 0) | (packet.isDemand ? DEMAND : 0);
  view.setUint8(1, (STATES.indexOf(packet.state) << 6) | flags);
  view.setUint8(2, packet.detectMultiplier);
  view.setUint8(3, PACKET_BYTES);
  view.setUint32(4, packet.myDiscriminator);
  view.setUint32(8, packet.yourDiscriminator);
  view.setUint32(12, packet.desiredMinTxMs * 1_000);
  view.setUint32(16, packet.requiredMinRxMs * 1_000);
  return new Uint8Array(view.buffer);
}

/** True if the packet has an authentication section. */
export const asksForAuthentication = (bytes: Uint8Array): boolean =>
  bytes.length > PACKET_BYTES && bytes[0]! >>> 5 === VERSION && (bytes[1]! & AUTHENTICATION) !== 0; // long enough

/** Returns null for packets that RFC 5880 §6.8.6 does not accept without authentication. */
export function parseBfd(bytes: Uint8Array): BfdPacket | null {
  if (bytes.length < PACKET_BYTES) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const flags = view.getUint8(1);
  const length = view.getUint8(3);
  const packet: BfdPacket = {
    state: STATES[flags >>> 6]!, // two bits
    diagnostic: view.getUint8(0) & 0x1f,
    isPoll: (flags & POLL) !== 0,
    isFinal: (flags & FINAL) !== 0,
    isDemand: (flags & DEMAND) !== 0,
    detectMultiplier: view.getUint8(2),
    myDiscriminator: view.getUint32(4),
    yourDiscriminator: view.getUint32(8),
    desiredMinTxMs: view.getUint32(12) / 1_000,
    requiredMinRxMs: view.getUint32(16) / 1_000,
  };
  const isWellFormed =
    view.getUint8(0) >>> 5 === VERSION &&
    length >= PACKET_BYTES &&
    length <= bytes.length &&
    (flags & (AUTHENTICATION | MULTIPOINT)) === 0;
  const isPlausible =
    packet.detectMultiplier !== 0 &&
    packet.myDiscriminator !== 0 &&
    (packet.yourDiscriminator !== 0 || packet.state === "down" || packet.state === "admin-down");
  return isWellFormed && isPlausible ? packet : null;
}
