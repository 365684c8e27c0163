/**
 * The kernel's summary of the ordinary TCP segments that followed a logged packet
 * (`agent/kernel/bpf/host-summaries.h`). Applying it gives the same flow state as tracking each segment.
 */
import { HOST_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import type { LoggedBatch } from "../../../lib/dataplane/logged-batch.js";

const { summary: AT } = HOST_BPF.structs;
/** The kernel's unit of time in ms. */
const SEEN_MS = 2 ** 20 / 1e6;

/** Reads the summary of one packet. `side` is `REMOTE` or `BACKEND`, and times are in ms of the pipeline's clock. */
export class SegmentSummary {
  #view: DataView = new DataView(new ArrayBuffer(0));
  #at = 0;
  /** Two values in ms: the time of the logged packet, and its age. */
  readonly #ms = new Float64Array(2);

  point(batch: LoggedBatch, index: number, loggedMs: number, nowMs: number): this {
    this.#view = batch.summaries;
    this.#at = index * AT.sizeof;
    this.#ms[0] = loggedMs;
    this.#ms[1] = nowMs - loggedMs;
    return this;
  }

  packets(side: number): number {
    return this.#byte(AT.packets + side);
  }

  bytes(side: number): number {
    return this.#word(AT.bytes + 4 * side);
  }

  /** Number of bytes that both sides have sent, with outer headers. */
  get receivedBytes(): number {
    return this.#word(AT.received_bytes);
  }

  /** Next sequence number of the side. Like `acknowledged` and `lastMs`, valid only if the side has packets. */
  next(side: number): number {
    return this.#word(AT.next + 4 * side);
  }

  acknowledged(side: number): number {
    return this.#word(AT.acknowledged + 4 * side);
  }

  lastMs(side: number): number {
    return this.#time(this.#byte(AT.last + side));
  }

  hasData(side: number): boolean {
    return this.#byte(AT.data_at + side) !== 0;
  }

  dataMs(side: number): number {
    return this.#time(this.#byte(AT.data_at + side) - 1);
  }

  /** Receive window in the backend's last segment, before scaling. */
  get window(): number {
    return this.#view.getUint16(this.#at + AT.window, true);
  }

  get firstMs(): number {
    return this.#time(this.#byte(AT.first));
  }

  /** Length of the final run of packets from one side: positive for the remote, negative for the backend. */
  get run(): number {
    return this.#view.getInt8(this.#at + AT.run);
  }

  /** Longest time without a packet. */
  get pauseMs(): number {
    return this.#duration(this.#byte(AT.pause));
  }

  get pauseEndMs(): number {
    return this.#time(this.#byte(AT.pause_end));
  }

  hasFin(side: number): boolean {
    return ((this.#byte(AT.fins) >> side) & 1) !== 0;
  }

  /** Side that sent the first FIN. `closedMs` and `pauseBeforeCloseMs` are valid only if `hasFin(closer)`. */
  get closer(): number {
    return this.#byte(AT.first_fin);
  }

  get closedMs(): number {
    return this.#time(this.#byte(AT.closed_at) - 1);
  }

  get pauseBeforeCloseMs(): number {
    return this.#duration(this.#byte(AT.pause_before_close));
  }

  /** TCP timestamp of the backend's FIN; 0: it has none. */
  get timestamp(): number {
    return this.#word(AT.timestamp);
  }

  #duration(seen: number): number {
    return Math.min(Math.round(seen * SEEN_MS), this.#ms[1]!) | 0;
  }

  #time(seen: number): number {
    return (this.#ms[0]! + this.#duration(seen)) | 0;
  }

  #byte(offset: number): number {
    return this.#view.getUint8(this.#at + offset);
  }

  #word(offset: number): number {
    return this.#view.getInt32(this.#at + offset, true);
  }
}
