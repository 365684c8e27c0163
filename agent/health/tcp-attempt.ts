/**
 * [pure] Minimal TCP client for one health check. It sends little, and keeps received bytes in order up to a limit. Its
 * last segment is a reset, so that the backend keeps no state of the connection. The service first gets a FIN and time
 * to close, because many services log an error for each connection that is reset while it is open.
 *
 *     SYN --> SYN-ACK --> open: `send` transmits, `received` grows --> FIN or RST of the backend --> ended
 *
 * Unacknowledged segments are retransmitted after `RETRY_MS`, so that one lost packet does not fail a check. Resets are
 * not acknowledged, so their loss is handled in two ways:
 *
 * - A backend that has sent a SYN-ACK or a FIN repeats it, and `resetOf` answers that.
 * - A backend that has not closed may stay silent for ever. It gets the reset `RESETS` times.
 */
import { joined } from "../../lib/core/bytes.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { buildSegment } from "../dataplane/segment.js";
import {
  TCP_ACK,
  TCP_ACKNOWLEDGEMENT,
  TCP_FIN,
  TCP_PSH,
  TCP_RST,
  TCP_SEQUENCE,
  TCP_SYN,
} from "../../lib/packet/tcp.js";

const RETRY_MS = 1_000;
/** Time in ms that the service has to close its side. */
const LINGER_MS = 500;
/** Number of resets, `LINGER_MS` apart, for a service that has not closed its side. */
const RESETS = 3;
/** Maximum number of received bytes that wait to be read. The status line and headers of an answer are shorter. */
export const RECEIVED_MAX = 16_384;
const SEGMENT_BYTES = 1_200;

export interface TcpPath {
  /** Addresses as four words each, both of the same family. */
  readonly source: Int32Array;
  readonly sourcePort: number;
  readonly destination: Int32Array;
  readonly destinationPort: number;
}

export interface TcpAttemptOptions {
  readonly path: TcpPath;
  /** Initial sequence number: 32 bits, unpredictable. */
  readonly firstSequence: number;
  readonly transmit: (packet: Uint8Array) => void;
  /** True leaves the SYN-ACK unacknowledged, so that the backend's program never gets the connection. */
  readonly isSynOnly: boolean;
}

/** Returns the answer to a segment that belongs to no connection (RFC 9293 §3.10.7.1); null: it gets none. */
export function resetOf(view: DataView, header: PacketHeader): Uint8Array | null {
  if ((header.tcpFlags & (TCP_ACK | TCP_RST)) !== TCP_ACK) return null;
  return buildSegment({
    source: Int32Array.of(header.destination0, header.destination1, header.destination2, header.destination3),
    sourcePort: header.destinationPort,
    destination: Int32Array.of(header.source0, header.source1, header.source2, header.source3),
    destinationPort: header.sourcePort,
    flags: TCP_RST,
    sequence: view.getUint32(header.transportOffset + TCP_ACKNOWLEDGEMENT),
    acknowledgement: 0,
    mss: null,
  });
}

export class TcpAttempt {
  state: "opening" | "open" | "closing" | "refused" | "closed" = "opening";
  /** Bytes from the backend, in order. */
  received = new Uint8Array(0);
  readonly #path: TcpPath;
  readonly #transmit: (packet: Uint8Array) => void;
  readonly #isSynOnly: boolean;
  #unacknowledged = new Uint8Array(0);
  /** Sequence number of the first byte in `#unacknowledged`, or of the SYN (SND.UNA of RFC 9293). */
  #sendFirst: number;
  /** 1 while a FIN is unacknowledged, because a FIN consumes one sequence number; else 0. */
  #finBytes = 0;
  #receiveNext = 0;
  #resetsLeft = RESETS;
  #sentMs: number;

  constructor({ path, firstSequence, transmit, isSynOnly }: TcpAttemptOptions, nowMs: number) {
    this.#isSynOnly = isSynOnly;
    this.#path = path;
    this.#transmit = transmit;
    this.#sendFirst = firstSequence >>> 0;
    this.#sentMs = nowMs;
    this.#put(TCP_SYN, this.#sendFirst, 0);
  }

  send(bytes: Uint8Array, nowMs: number): void {
    this.#unacknowledged = joined([this.#unacknowledged, bytes]);
    this.#flush(nowMs);
  }

  receive(view: DataView, header: PacketHeader, nowMs: number): void {
    const at = header.transportOffset;
    const sequence = view.getUint32(at + TCP_SEQUENCE);
    const acknowledgement = view.getUint32(at + TCP_ACKNOWLEDGEMENT);
    const flags = header.tcpFlags;
    if (this.state === "refused" || this.state === "closed") return;
    if (this.state === "opening") {
      const isOurs = (flags & TCP_ACK) !== 0 && acknowledgement === (this.#sendFirst + 1) >>> 0;
      if (!isOurs) this.#resetFormer(view, header);
      else if ((flags & TCP_RST) !== 0) this.state = "refused";
      else if ((flags & TCP_SYN) !== 0) {
        this.state = "open";
        this.#sendFirst = acknowledgement;
        this.#receiveNext = (sequence + 1) >>> 0;
        if (!this.#isSynOnly) this.#put(TCP_ACK, this.#sendFirst, this.#receiveNext);
        this.#flush(nowMs);
      }
      return;
    }
    if ((flags & TCP_RST) !== 0) {
      if (sequence === this.#receiveNext) this.state = "closed";
      return;
    }
    if ((flags & TCP_SYN) !== 0) {
      this.#put(TCP_ACK, this.#sendNext, this.#receiveNext); // the backend did not receive the last ACK
      return;
    }
    const acknowledged = (acknowledgement - this.#sendFirst) | 0;
    if (acknowledged > 0 && acknowledged <= this.#unacknowledged.length + this.#finBytes) {
      if (acknowledged > this.#unacknowledged.length) this.#finBytes = 0;
      this.#unacknowledged = this.#unacknowledged.slice(acknowledged);
      this.#sendFirst = acknowledgement;
      this.#flush(nowMs);
    }
    this.#take(view, header, sequence, (flags & TCP_FIN) !== 0);
  }

  /** Removes and returns the received bytes, for a reader that keeps them itself. */
  takeReceived(): Uint8Array {
    const { received } = this;
    this.received = new Uint8Array(0);
    return received;
  }

  tick(nowMs: number): void {
    if (nowMs - this.#sentMs < (this.state === "closing" ? LINGER_MS : RETRY_MS)) return;
    this.#sentMs = nowMs;
    if (this.state === "opening") this.#put(TCP_SYN, this.#sendFirst, 0);
    else if (this.state === "open") this.#flush(nowMs);
    else if (this.state === "closing" && --this.#resetsLeft > 0) this.#reset();
    else if (this.state === "closing") this.end();
  }

  /** Sends a FIN if the service has the connection, else a reset. The close is done once `state` is not "closing". */
  close(nowMs: number): void {
    if (this.state !== "open" || this.#isSynOnly) {
      this.end();
      return;
    }
    this.#put(TCP_FIN | TCP_ACK, this.#sendNext, this.#receiveNext);
    this.#finBytes = 1;
    this.#sentMs = nowMs;
    this.state = "closing";
  }

  /** Ends the connection with a reset, so that neither the backend nor its NAT state keeps it. */
  end(): void {
    if (this.state === "open" || this.state === "closing") this.#reset();
    else if (this.state === "opening") this.#put(TCP_RST, (this.#sendFirst + 1) >>> 0, 0);
    this.state = "closed";
  }

  /** Sequence number after all that was sent (SND.NXT). */
  get #sendNext(): number {
    return (this.#sendFirst + this.#unacknowledged.length + this.#finBytes) >>> 0;
  }

  /**
   * The backend accepts a reset only with the next sequence number that it expects (RFC 5961 §3.2): `#sendNext` if all
   * data has arrived, and `#sendFirst` if none has. In between, it replies with a challenge ACK that has the number.
   */
  #reset(): void {
    for (const sequence of new Set([this.#sendNext, this.#sendFirst]))
      this.#put(TCP_RST | TCP_ACK, sequence, this.#receiveNext);
  }

  /** Resets a half-open connection with the same ports that a previous agent process has left (RFC 9293 §3.5.1). */
  #resetFormer(view: DataView, header: PacketHeader): void {
    const reset = resetOf(view, header);
    if (reset === null) return;
    this.#transmit(reset);
    this.#sentMs = -Infinity; // the next tick repeats the SYN
  }

  #take(view: DataView, header: PacketHeader, sequence: number, isLast: boolean): void {
    const bytes = header.offset + header.totalBytes - header.payloadOffset;
    if (bytes === 0 && !isLast) return;
    const skip = (this.#receiveNext - sequence) | 0; // bytes that were received before
    if (skip >= 0 && skip <= bytes) {
      const fresh = new Uint8Array(view.buffer, view.byteOffset + header.payloadOffset + skip, bytes - skip);
      const room = Math.min(fresh.length, RECEIVED_MAX - this.received.length);
      this.received = joined([this.received, fresh.subarray(0, room)]);
      this.#receiveNext = (this.#receiveNext + fresh.length + (isLast ? 1 : 0)) >>> 0;
      if (isLast) {
        this.end();
        return;
      }
    }
    // An out-of-order FIN does not end the connection yet: the backend retransmits the data and the FIN.
    this.#put(TCP_ACK, this.#sendNext, this.#receiveNext);
  }

  #flush(nowMs: number): void {
    if (this.state !== "open" || this.#unacknowledged.length === 0) return;
    this.#sentMs = nowMs;
    for (let at = 0; at < this.#unacknowledged.length; at += SEGMENT_BYTES) {
      const payload = this.#unacknowledged.subarray(at, at + SEGMENT_BYTES);
      this.#put(TCP_ACK | TCP_PSH, (this.#sendFirst + at) >>> 0, this.#receiveNext, payload);
    }
  }

  #put(flags: number, sequence: number, acknowledgement: number, payload?: Uint8Array): void {
    const mss = (flags & TCP_SYN) !== 0 ? SEGMENT_BYTES : null;
    this.#transmit(
      buildSegment({ ...this.#path, flags, sequence, acknowledgement, mss, ...(payload ? { payload } : {}) }),
    );
  }
}
