/** [pure] Segments and the state of a connection of `mini-tcp.ts`, whose header has the invariants. */

export const FIN = 0x01;
export const SYN = 0x02;
export const RST = 0x04;
export const PSH = 0x08;
export const ACK = 0x10;

export interface TcpSegment {
  /** Sequence number of the first byte, unsigned 32 bits. */
  readonly seq: number;
  /** Acknowledgement number; valid with the ACK flag. */
  readonly ack: number;
  readonly flags: number;
  readonly window: number;
  /** MSS option; only on SYN segments, null elsewhere. */
  readonly mss: number | null;
  readonly payload: Uint8Array;
}

/** States of RFC 9293 §3.3.2. `Endpoint` implements LISTEN, and CLOSED occurs only as the final state. */
export type TcpState =
  | "syn-sent"
  | "syn-received"
  | "established"
  | "fin-wait-1"
  | "fin-wait-2"
  | "closing"
  | "time-wait"
  | "close-wait"
  | "last-ack"
  | "closed";

export type BrokenReason = "reset" | "no-progress";

export type TcpEvent =
  | { readonly kind: "connected" }
  | { readonly kind: "received"; readonly payload: Uint8Array }
  | { readonly kind: "peer-closed" }
  /** Both sides closed in order. */
  | { readonly kind: "closed" }
  | { readonly kind: "broken"; readonly reason: BrokenReason };

export interface TcpSettings {
  /** Largest payload in bytes that this side accepts. */
  readonly ownMss: number;
  /** First value and lower bound of the retransmission time-out in ms. */
  readonly rtoMinMs: number;
}

export interface TcpConnection {
  state: TcpState;
  /** Initial sequence number of this side. */
  readonly iss: number;
  sndUna: number;
  sndNxt: number;
  /** Sequence number after the highest one ever sent, the upper limit of an acknowledgement. */
  sndMax: number;
  rcvNxt: number;
  /** Buffered out-of-order segments (beyond rcvNxt), unsorted. */
  early: TcpSegment[];
  readonly settings: TcpSettings;
  /** Largest payload in bytes that the peer accepts. */
  mss: number;
  /** Unacknowledged bytes from sndUna on, sent or not. */
  unacked: Uint8Array;
  finQueued: boolean;
  ackPending: boolean;
  /** Current retransmission time-out in ms: the estimate, doubled with each retransmission. */
  rtoMs: number;
  /** Smoothed round trip and its variation (RFC 6298 §2); null before the first sample. */
  rtt: { smoothedMs: number; variationMs: number } | null;
  /**
   * Segment whose round trip is being measured: its end and its send time. Null if there is none, or if it was
   * retransmitted (Karn's algorithm).
   */
  timed: { readonly end: number; readonly sentMs: number } | null;
  /** Time in ms at which `tick` has something to do, or null. */
  deadlineMs: number | null;
  /** Time in ms of the last acknowledgement, or at which the oldest outstanding byte was sent. */
  progressMs: number;
  retransmissions: number;
}

/** Upper bound of the retransmission time-out, so that a restored path is noticed within a few seconds. */
export const RTO_MAX_MS = 5_000;
/** A connection is broken when data is outstanding without progress for this time. */
export const GIVE_UP_MS = 30_000;
/** Length of TIME-WAIT. RFC 9293 asks for two MSL; less is enough here: ports are reused slowly, and RTOs are short. */
export const TIME_WAIT_MS = 2 * RTO_MAX_MS;
/** Receive window, and the limit of bytes sent ahead of an acknowledgement. */
export const WINDOW_BYTES = 32_768;
/** Largest payload over IPv4 without options on a 1,500-byte link. A Host Agent clamps it. */
export const MSS_BYTES = 1_460;
/** Largest payload over IPv6. */
export const MSS_IPV6_BYTES = 1_440;

export const NO_BYTES = new Uint8Array(0);

/** a - b in sequence space, as a signed 32-bit distance (RFC 9293 §3.4). */
export const distance = (a: number, b: number): number => (a - b) | 0;
export const plus = (seq: number, bytes: number): number => (seq + bytes) >>> 0;

/** Default settings. RFC 6298 asks for an `rtoMinMs` of 1 s, but one lost packet would then mask a failover's time. */
export const TCP_SETTINGS: TcpSettings = { ownMss: MSS_BYTES, rtoMinMs: 200 };

/** Length in sequence space: SYN and FIN count one each. */
export function segmentLength(segment: TcpSegment): number {
  return segment.payload.length + ((segment.flags & SYN) !== 0 ? 1 : 0) + ((segment.flags & FIN) !== 0 ? 1 : 0);
}

/** True while sndUna is at the SYN, which is then unacknowledged. */
export const isSynUnacked = (connection: TcpConnection): boolean => connection.sndUna === connection.iss;

export function enterClosed(connection: TcpConnection): void {
  connection.state = "closed";
  connection.deadlineMs = null;
  connection.unacked = NO_BYTES;
  connection.early = [];
  connection.ackPending = false;
}

export function breakOff(connection: TcpConnection, reason: BrokenReason, events: TcpEvent[]): void {
  enterClosed(connection); // (T4): a closed connection neither receives nor sends
  events.push({ kind: "broken", reason });
}
