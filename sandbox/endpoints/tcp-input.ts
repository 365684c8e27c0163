/** [pure] Processes arriving segments (RFC 9293 §3.10.7) for `mini-tcp.ts`, whose header has the invariants. */
import {
  ACK,
  breakOff,
  distance,
  enterClosed,
  FIN,
  GIVE_UP_MS,
  isSynUnacked,
  plus,
  RST,
  RTO_MAX_MS,
  segmentLength,
  SYN,
  type TcpConnection,
  type TcpEvent,
  type TcpSegment,
  type TcpState,
  TIME_WAIT_MS,
  WINDOW_BYTES,
} from "./tcp-connection.js";

/** Maximum number of buffered out-of-order segments. A full window has fewer full-sized segments. */
const EARLY_MAX = 64;

const mayReceive = (state: TcpState): boolean =>
  state === "established" || state === "fin-wait-1" || state === "fin-wait-2";

/** Processes one segment of this connection and appends the events for the application. */
export function receive(connection: TcpConnection, segment: TcpSegment, nowMs: number, events: TcpEvent[]): void {
  if (connection.state === "closed") return;
  if (connection.state === "syn-sent") {
    receiveInSynSent(connection, segment, nowMs, events);
    return;
  }
  const offset = distance(segment.seq, connection.rcvNxt);
  const length = segmentLength(segment);
  // An old duplicate is answered with an ACK. A duplicate of the peer's SYN is answered with the SYN-ACK again.
  if (offset >= WINDOW_BYTES || (offset < 0 && offset + length <= 0)) {
    if ((segment.flags & RST) !== 0) return;
    if (connection.state === "syn-received" && (segment.flags & SYN) !== 0) connection.sndNxt = connection.iss;
    else connection.ackPending = true;
    if (connection.state === "time-wait") connection.deadlineMs = nowMs + TIME_WAIT_MS;
    return;
  }
  if ((segment.flags & RST) !== 0) {
    // RFC 5961 §3.2: only an RST at exactly rcvNxt resets. Any other RST in the window gets a challenge ACK.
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

function progress(connection: TcpConnection, ack: number, nowMs: number): void {
  connection.sndUna = ack;
  if (distance(connection.sndNxt, ack) < 0) connection.sndNxt = ack;
  sampleRoundTrip(connection, ack, nowMs);
  connection.progressMs = nowMs;
  connection.deadlineMs = connection.sndUna === connection.sndMax ? null : nowMs + connection.rtoMs;
}

/**
 * Updates the estimate by RFC 6298 §2 and §3. Only a segment that was sent once is a sample, and a doubled time-out
 * stays until the next sample. Without this rule, every request would be retransmitted repeatedly on a busy machine.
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

/** Delivers payload and FIN in order, and buffers segments that arrive out of order (T2). */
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

/** Delivers a segment that begins at or before rcvNxt. */
function takeNext(connection: TcpConnection, segment: TcpSegment, nowMs: number, events: TcpEvent[]): void {
  const end = distance(plus(segment.seq, segmentLength(segment)), connection.rcvNxt);
  if (end <= 0) return; // the whole segment is a duplicate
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
