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
 * (T2) Bytes reach the application once and in order. Out-of-order segments are buffered, up to one window, until the
 * gap is filled. After a time-out, the sender retransmits everything from sndUna (go-back-N).
 * (T3) `deadlineMs` is set exactly while something is unacknowledged, or a closed connection lingers.
 * (T4) "broken" is reported at most once, and nothing after it.
 */
import type { Random } from "../../lib/core/random.js";
import { assertNever } from "../../lib/core/assert.js";
import {
  ACK,
  breakOff,
  distance,
  enterClosed,
  FIN,
  GIVE_UP_MS,
  isSynUnacked,
  NO_BYTES,
  plus,
  PSH,
  RST,
  RTO_MAX_MS,
  segmentLength,
  SYN,
  TCP_SETTINGS,
  type TcpConnection,
  type TcpEvent,
  type TcpSegment,
  type TcpSettings,
  type TcpState,
  WINDOW_BYTES,
} from "./tcp-connection.js";

export * from "./tcp-connection.js";
export { receive } from "./tcp-input.js";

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
 * Returns the reset for a segment that acknowledges anything but this side's SYN during the handshake, or null
 * (RFC 9293 §3.10.7.3 and §3.10.7.4). That segment belongs to an older connection, or to one with another peer.
 */
export function refusalOf(connection: TcpConnection, segment: TcpSegment): TcpSegment | null {
  const { state, iss, rcvNxt } = connection;
  if (!isSynchronising(state) || (segment.flags & ACK) === 0 || segment.ack === plus(iss, 1)) return null;
  const offset = distance(segment.seq, rcvNxt);
  return state === "syn-sent" || (offset >= 0 && offset < WINDOW_BYTES) ? resetFor(segment) : null;
}

const isSynchronising = (state: TcpState): boolean => state === "syn-sent" || state === "syn-received";
const maySend = (state: TcpState): boolean =>
  isSynchronising(state) || state === "established" || state === "close-wait";

/** Queues bytes; false when this side has closed already. */
export function send(connection: TcpConnection, bytes: Uint8Array): boolean {
  if (!maySend(connection.state) || connection.finQueued) return false;
  const joined = new Uint8Array(connection.unacked.length + bytes.length);
  joined.set(connection.unacked);
  joined.set(bytes, connection.unacked.length);
  connection.unacked = joined;
  return true;
}

/** Closes this side: the FIN follows the queued data. Safe to call twice. */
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

/** Handles an expired timer: retransmits from sndUna, gives up, or ends TIME-WAIT or FIN-WAIT-2. */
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

/** True in the states after this side's FIN was acknowledged. sndUna is then past the FIN, and nothing is sent. */
const isFinAcknowledged = (connection: TcpConnection): boolean =>
  connection.state === "fin-wait-2" || connection.state === "time-wait";
