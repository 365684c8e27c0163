/**
 * [pure] A minimal TCP (RFC 9293), enough to tell whether a load balancer keeps a connection alive: handshake, data in
 * order both ways, cumulative acknowledgements, retransmission with exponential back-off, FIN and RST. It has no
 * congestion control, selective acknowledgement or window scaling, because flows here are small requests and answers.
 *
 * A connection is a plain record, which these functions change. `nowMs` is the current time. The order of use is always
 *
 *     receive / send / close / tick  ->  events to the application  ->  flush
 *
 * because only `flush` emits segments. An answer that the application writes while it handles an event therefore
 * carries the acknowledgement of the request, as real stacks do with delayed acknowledgements.
 *
 * (T1) sndUna <= sndNxt <= sndMax, modulo 2^32; `unacked[0]` is the byte at sndUna once the SYN is acknowledged.
 * (T2) Bytes reach the application once and in order. Segments behind a gap wait until it is filled, at most a window
 * of them. After a time-out, the sender repeats everything from sndUna (go-back-N).
 * (T3) `deadlineMs` is set exactly while something is unacknowledged, or a closed connection lingers.
 * (T4) "broken" is reported at most once, and nothing after it.
 */
import type { Random } from "../../lib/core/random.js";
import { assertNever } from "../../lib/core/assert.js";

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

/** States of RFC 9293 §3.3.2. LISTEN belongs to the endpoint, and CLOSED is only the end. */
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
  /** Segments that arrived before the one at rcvNxt, in any order. */
  early: TcpSegment[];
  readonly settings: TcpSettings;
  /** Largest payload in bytes that the peer accepts. */
  mss: number;
  /** Unacknowledged bytes from sndUna on, sent or not. */
  unacked: Uint8Array;
  finQueued: boolean;
  ackPending: boolean;
  /** Present retransmission time-out in ms: the estimate, doubled with each repetition. */
  rtoMs: number;
  /** Smoothed round trip and its variation (RFC 6298 §2); null before the first sample. */
  rtt: { smoothedMs: number; variationMs: number } | null;
  /**
   * Segment that is timed: its end and the time it was sent. Null when none is, or when it was repeated (Karn's
   * algorithm).
   */
  timed: { readonly end: number; readonly sentMs: number } | null;
  /** Time in ms at which `tick` has something to do, or null. */
  deadlineMs: number | null;
  /** Time in ms of the last acknowledgement, or at which the oldest outstanding byte was sent. */
  progressMs: number;
  retransmissions: number;
}

/** Upper bound of the time-out, so that a path that returns is noticed within a few seconds. */
const RTO_MAX_MS = 5_000;
/** A connection is broken when data is outstanding without progress for this time. */
export const GIVE_UP_MS = 30_000;
/** Length of TIME-WAIT. RFC 9293 asks for two MSL; ports are reused slowly here, and the peer repeats its FIN less. */
const TIME_WAIT_MS = 2 * RTO_MAX_MS;
/** Receive window, and the limit of bytes sent ahead of an acknowledgement. */
const WINDOW_BYTES = 32_768;
/** Maximum number of early segments; a full window of usual ones is less. */
const EARLY_MAX = 64;
/** Largest payload over IPv4 without options on a 1,500-byte link. A Host Agent clamps it. */
export const MSS_BYTES = 1_460;
/** Largest payload over IPv6. */
export const MSS_IPV6_BYTES = 1_440;

const NO_BYTES = new Uint8Array(0);

/** a - b in sequence space, as a signed 32-bit distance (RFC 9293 §3.4). */
const distance = (a: number, b: number): number => (a - b) | 0;
const plus = (seq: number, bytes: number): number => (seq + bytes) >>> 0;

/** For `rtoMinMs`, RFC 6298 says 1 s; on one machine a lost packet would hide a failover. */
export const TCP_SETTINGS: TcpSettings = { ownMss: MSS_BYTES, rtoMinMs: 200 };

function newConnection(state: TcpState, iss: number, settings: TcpSettings, nowMs: number): TcpConnection {
  return {
    settings,
    state,
    iss,
    sndUna: iss,
    sndNxt: iss,
    sndMax: iss,
    rcvNxt: 0,
    early: [],
    mss: settings.ownMss,
    unacked: NO_BYTES,
    finQueued: false,
    ackPending: false,
    rtoMs: settings.rtoMinMs,
    rtt: null,
    timed: null,
    deadlineMs: null,
    progressMs: nowMs,
    retransmissions: 0,
  };
}

/** Opens a connection; `flush` sends the SYN. */
export const connect = (random: Random, nowMs: number, settings = TCP_SETTINGS): TcpConnection =>
  newConnection("syn-sent", random.nextUint32(), settings, nowMs);

/** Answers a SYN; `flush` sends the SYN-ACK. */
export function accept(syn: TcpSegment, random: Random, nowMs: number, settings = TCP_SETTINGS): TcpConnection {
  const connection = newConnection("syn-received", random.nextUint32(), settings, nowMs);
  connection.rcvNxt = plus(syn.seq, 1);
  connection.mss = Math.min(settings.ownMss, syn.mss ?? 536);
  return connection;
}

/** Returns the answer to a segment without a connection (RFC 9293 §3.10.7.1), or null when there must be none. */
export function resetFor(segment: TcpSegment): TcpSegment | null {
  if ((segment.flags & RST) !== 0) return null;
  if ((segment.flags & ACK) !== 0)
    return { seq: segment.ack, ack: 0, flags: RST, window: 0, mss: null, payload: NO_BYTES };
  return {
    seq: 0,
    ack: plus(segment.seq, segmentLength(segment)),
    flags: RST | ACK,
    window: 0,
    mss: null,
    payload: NO_BYTES,
  };
}

/**
 * Returns the reset for a segment that acknowledges something else than this side's SYN during the handshake, or null
 * (RFC 9293 §3.10.7.3 and §3.10.7.4). One of both ends then knows an older connection, or one with another machine.
 */
export function refusalOf(connection: TcpConnection, segment: TcpSegment): TcpSegment | null {
  const { state, iss, rcvNxt } = connection;
  if (!isSynchronising(state) || (segment.flags & ACK) === 0 || segment.ack === plus(iss, 1)) return null;
  const offset = distance(segment.seq, rcvNxt);
  return state === "syn-sent" || (offset >= 0 && offset < WINDOW_BYTES) ? resetFor(segment) : null;
}

/** Length in sequence space: SYN and FIN count one each. */
function segmentLength(segment: TcpSegment): number {
  return segment.payload.length + ((segment.flags & SYN) !== 0 ? 1 : 0) + ((segment.flags & FIN) !== 0 ? 1 : 0);
}

const isSynchronising = (state: TcpState): boolean => state === "syn-sent" || state === "syn-received";
const maySend = (state: TcpState): boolean =>
  isSynchronising(state) || state === "established" || state === "close-wait";
const mayReceive = (state: TcpState): boolean =>
  state === "established" || state === "fin-wait-1" || state === "fin-wait-2";

/** Queues bytes; false when this side has closed already. */
export function send(connection: TcpConnection, bytes: Uint8Array): boolean {
  if (!maySend(connection.state) || connection.finQueued) return false;
  const joined = new Uint8Array(connection.unacked.length + bytes.length);
  joined.set(connection.unacked);
  joined.set(bytes, connection.unacked.length);
  connection.unacked = joined;
  return true;
}

/** Ends this side in order, after what was queued. Safe to call twice. */
export function close(connection: TcpConnection): void {
  switch (connection.state) {
    case "syn-sent":
      enterClosed(connection);
      return;
    case "syn-received":
    case "established":
      connection.finQueued = true;
      connection.state = "fin-wait-1";
      return;
    case "close-wait":
      connection.finQueued = true;
      connection.state = "last-ack";
      return;
    case "fin-wait-1":
    case "fin-wait-2":
    case "closing":
    case "time-wait":
    case "last-ack":
    case "closed":
      return;
    default:
      assertNever(connection.state);
  }
}

/** Ends the connection at once. Returns the reset for the peer, or null when it needs none. */
export function abort(connection: TcpConnection): TcpSegment | null {
  const { state, sndMax } = connection;
  enterClosed(connection);
  return state === "syn-sent" || state === "time-wait" || state === "closed"
    ? null
    : { seq: sndMax, ack: connection.rcvNxt, flags: RST | ACK, window: 0, mss: null, payload: NO_BYTES };
}

function enterClosed(connection: TcpConnection): void {
  connection.state = "closed";
  connection.deadlineMs = null;
  connection.unacked = NO_BYTES;
  connection.early = [];
  connection.ackPending = false;
}

/** Processes one segment of this connection and appends the events for the application. */
export function receive(connection: TcpConnection, segment: TcpSegment, nowMs: number, events: TcpEvent[]): void {
  if (connection.state === "closed") return;
  if (connection.state === "syn-sent") {
    receiveInSynSent(connection, segment, nowMs, events);
    return;
  }
  const offset = distance(segment.seq, connection.rcvNxt);
  const length = segmentLength(segment);
  // An old duplicate is answered with the present state. When it is the peer's SYN, the handshake is repeated.
  if (offset >= WINDOW_BYTES || (offset < 0 && offset + length <= 0)) {
    if ((segment.flags & RST) !== 0) return;
    if (connection.state === "syn-received" && (segment.flags & SYN) !== 0) connection.sndNxt = connection.iss;
    else connection.ackPending = true;
    if (connection.state === "time-wait") connection.deadlineMs = nowMs + TIME_WAIT_MS;
    return;
  }
  if ((segment.flags & RST) !== 0) {
    // RFC 5961 §3.2: only the exact next byte resets; others are asked to confirm.
    if (offset !== 0) connection.ackPending = true;
    else if (connection.state === "time-wait" || connection.state === "last-ack" || connection.state === "closing")
      finish(connection, events);
    else breakOff(connection, "reset", events);
    return;
  }
  if ((segment.flags & SYN) !== 0) {
    connection.ackPending = true; // RFC 5961 §4.2
    return;
  }
  if ((segment.flags & ACK) === 0) return;
  if (!acknowledge(connection, segment.ack, nowMs, events)) return;
  take(connection, segment, nowMs, events);
}

function receiveInSynSent(connection: TcpConnection, segment: TcpSegment, nowMs: number, events: TcpEvent[]): void {
  const acknowledgesSyn = (segment.flags & ACK) !== 0 && segment.ack === plus(connection.iss, 1);
  if (!acknowledgesSyn) return;
  if ((segment.flags & RST) !== 0) {
    breakOff(connection, "reset", events);
    return;
  }
  if ((segment.flags & SYN) === 0) return;
  connection.rcvNxt = plus(segment.seq, 1);
  connection.mss = Math.min(connection.settings.ownMss, segment.mss ?? 536);
  connection.state = "established";
  connection.ackPending = true;
  progress(connection, segment.ack, nowMs);
  events.push({ kind: "connected" });
}

/** Processes the acknowledgement. Returns false when the rest of the segment must be ignored. */
function acknowledge(connection: TcpConnection, ack: number, nowMs: number, events: TcpEvent[]): boolean {
  if (distance(ack, connection.sndMax) > 0) {
    connection.ackPending = true;
    return false;
  }
  const newly = distance(ack, connection.sndUna);
  if (newly <= 0) return connection.state !== "syn-received";
  const synCounts = connection.sndUna === connection.iss && isSynUnacked(connection) ? 1 : 0;
  const data = Math.min(newly - synCounts, connection.unacked.length);
  connection.unacked = connection.unacked.subarray(data);
  const finAcknowledged = newly - synCounts > data;
  if (connection.state === "syn-received") {
    connection.state = "established";
    events.push({ kind: "connected" });
  } else if (synCounts === 1) {
    events.push({ kind: "connected" }); // closed by the application before the handshake ended
  }
  progress(connection, ack, nowMs);
  if (!finAcknowledged) return true;
  if (connection.state === "fin-wait-1") {
    connection.state = "fin-wait-2";
    connection.deadlineMs = nowMs + GIVE_UP_MS; // a peer that never closes must not keep the connection for ever
  } else if (connection.state === "closing") {
    events.push({ kind: "closed" });
    linger(connection, nowMs);
  } else if (connection.state === "last-ack") {
    finish(connection, events);
    return false;
  }
  return true;
}

/** True while sndUna is at the SYN, which is then unacknowledged. */
const isSynUnacked = (connection: TcpConnection): boolean => connection.sndUna === connection.iss;

function progress(connection: TcpConnection, ack: number, nowMs: number): void {
  connection.sndUna = ack;
  if (distance(connection.sndNxt, ack) < 0) connection.sndNxt = ack;
  sampleRoundTrip(connection, ack, nowMs);
  connection.progressMs = nowMs;
  connection.deadlineMs = connection.sndUna === connection.sndMax ? null : nowMs + connection.rtoMs;
}

/**
 * Updates the estimate by RFC 6298 §2 and §3. Only a segment that was sent once is a sample, and a doubled time-out
 * stays until there is one. Without this rule a busy machine would get every request again and again.
 */
function sampleRoundTrip(connection: TcpConnection, ack: number, nowMs: number): void {
  const { timed, rtt, settings } = connection;
  if (timed === null || distance(ack, timed.end) < 0) return;
  connection.timed = null;
  const sampleMs = nowMs - timed.sentMs;
  const next =
    rtt === null
      ? { smoothedMs: sampleMs, variationMs: sampleMs / 2 }
      : {
          smoothedMs: rtt.smoothedMs + (sampleMs - rtt.smoothedMs) / 8,
          variationMs: rtt.variationMs + (Math.abs(sampleMs - rtt.smoothedMs) - rtt.variationMs) / 4,
        };
  connection.rtt = next;
  connection.rtoMs = Math.min(RTO_MAX_MS, Math.max(settings.rtoMinMs, next.smoothedMs + 4 * next.variationMs));
}

/** Takes payload and FIN, in order only (T2). */
function take(connection: TcpConnection, segment: TcpSegment, nowMs: number, events: TcpEvent[]): void {
  if (segment.payload.length === 0 && (segment.flags & FIN) === 0) return;
  connection.ackPending = true;
  const { early } = connection;
  if (distance(segment.seq, connection.rcvNxt) > 0) {
    const isKnown = early.some(({ seq, payload }) => seq === segment.seq && payload.length >= segment.payload.length);
    if (!isKnown && early.length < EARLY_MAX) early.push({ ...segment, payload: segment.payload.slice() });
    return;
  }
  takeNext(connection, segment, nowMs, events);
  for (;;) {
    const at = early.findIndex(({ seq }) => distance(seq, connection.rcvNxt) <= 0);
    if (at < 0) return;
    for (const next of early.splice(at, 1)) takeNext(connection, next, nowMs, events);
  }
}

/** Takes a segment that begins at rcvNxt or before it. */
function takeNext(connection: TcpConnection, segment: TcpSegment, nowMs: number, events: TcpEvent[]): void {
  const end = distance(plus(segment.seq, segmentLength(segment)), connection.rcvNxt);
  if (end <= 0) return; // all of it was taken before
  const offset = distance(segment.seq, connection.rcvNxt);
  const fresh = segment.payload.subarray(Math.min(-offset, segment.payload.length));
  if (fresh.length > 0) {
    connection.rcvNxt = plus(connection.rcvNxt, fresh.length);
    if (mayReceive(connection.state)) events.push({ kind: "received", payload: fresh.slice() });
  }
  if ((segment.flags & FIN) === 0) return;
  if (mayReceive(connection.state)) {
    connection.rcvNxt = plus(connection.rcvNxt, 1);
    events.push({ kind: "peer-closed" });
  }
  if (connection.state === "established") connection.state = "close-wait";
  else if (connection.state === "fin-wait-1") connection.state = "closing";
  else if (connection.state === "fin-wait-2") {
    events.push({ kind: "closed" });
    linger(connection, nowMs);
  }
}

/** Enters TIME-WAIT, which only acknowledges a repeated FIN. The application has been informed. */
function linger(connection: TcpConnection, nowMs: number): void {
  connection.state = "time-wait";
  connection.deadlineMs = nowMs + TIME_WAIT_MS;
}

function finish(connection: TcpConnection, events: TcpEvent[]): void {
  const wasReported = connection.state === "time-wait";
  enterClosed(connection);
  if (!wasReported) events.push({ kind: "closed" });
}

function breakOff(connection: TcpConnection, reason: BrokenReason, events: TcpEvent[]): void {
  enterClosed(connection); // (T4): a closed connection takes and emits nothing
  events.push({ kind: "broken", reason });
}

/** Does what is due at `nowMs`: repeats from sndUna, gives up, or ends TIME-WAIT. */
export function tick(connection: TcpConnection, nowMs: number, events: TcpEvent[]): void {
  if (connection.deadlineMs === null || nowMs < connection.deadlineMs) return;
  connection.deadlineMs = null;
  if (connection.state === "time-wait" || connection.state === "fin-wait-2") {
    const wasReported = connection.state === "time-wait";
    enterClosed(connection);
    if (!wasReported) events.push({ kind: "closed" });
    return;
  }
  if (nowMs - connection.progressMs >= GIVE_UP_MS) {
    breakOff(connection, "no-progress", events);
    return;
  }
  connection.sndNxt = connection.sndUna;
  connection.timed = null;
  connection.rtoMs = Math.min(connection.rtoMs * 2, RTO_MAX_MS);
  connection.retransmissions++;
}

/** Emits what may be sent now: SYN, data within the window, FIN, or a bare acknowledgement. */
export function flush(connection: TcpConnection, nowMs: number, emit: (segment: TcpSegment) => void): void {
  if (connection.state === "closed") return;
  const idle = connection.sndUna === connection.sndMax;
  const sendSegment = (flags: number, payload: Uint8Array, length: number, mss: number | null): void => {
    const acknowledging = connection.state !== "syn-sent";
    emit({
      seq: connection.sndNxt,
      ack: acknowledging ? connection.rcvNxt : 0,
      flags: flags | (acknowledging ? ACK : 0),
      window: WINDOW_BYTES,
      mss,
      payload,
    });
    connection.sndNxt = plus(connection.sndNxt, length);
    if (connection.timed === null && connection.sndNxt === plus(connection.sndMax, length)) {
      connection.timed = { end: connection.sndNxt, sentMs: nowMs };
    }
    if (distance(connection.sndNxt, connection.sndMax) > 0) connection.sndMax = connection.sndNxt;
    connection.ackPending = false;
  };
  if (isSynUnacked(connection)) {
    if (connection.sndNxt === connection.iss) sendSegment(SYN, NO_BYTES, 1, connection.settings.ownMss);
  } else {
    for (;;) {
      const sent = distance(connection.sndNxt, connection.sndUna);
      const size = Math.min(connection.unacked.length - sent, connection.mss, WINDOW_BYTES - sent);
      if (size <= 0) break;
      sendSegment(PSH, connection.unacked.subarray(sent, sent + size), size, null);
    }
    const finAt = plus(connection.sndUna, connection.unacked.length);
    if (connection.finQueued && connection.sndNxt === finAt && !isFinAcknowledged(connection))
      sendSegment(FIN, NO_BYTES, 1, null);
  }
  if (connection.ackPending && !isSynUnacked(connection)) {
    connection.ackPending = false;
    emit({
      seq: connection.sndMax,
      ack: connection.rcvNxt,
      flags: ACK,
      window: WINDOW_BYTES,
      mss: null,
      payload: NO_BYTES,
    });
  }
  if (connection.sndUna !== connection.sndMax && connection.deadlineMs === null) {
    if (idle) connection.progressMs = nowMs;
    connection.deadlineMs = nowMs + connection.rtoMs;
  }
}

/** States after the own FIN was acknowledged. sndUna is then behind the FIN, and nothing is sent. */
const isFinAcknowledged = (connection: TcpConnection): boolean =>
  connection.state === "fin-wait-2" || connection.state === "time-wait";
