/** [pure] One capture at one MUX or host: which packets it keeps, and when it ends. */
import { parseFilter } from "../../packet/filter/parse-filter.js";
import type { PacketTest } from "../../packet/filter/primitives.js";
import type { CaptureScope } from "./capture-scope.js";
import { PacketStore } from "./packet-store.js";
import type { SeenPacket } from "./seen-packet.js";

/** Time in ms before and after an event in which packets are kept. */
export const AROUND_EVENT_MS = 60_000;

export interface CaptureSpec {
  readonly name: string;
  /** Subject of the capture, for display, such as "dip default/10.0.0.4". */
  readonly about: string;
  readonly scope: CaptureScope;
  /** In tcpdump's syntax; "": every packet. */
  readonly filter: string;
  readonly forMs: number;
  /** True: when there is no more room, new packets replace the oldest. Else the capture ends. */
  readonly isRing: boolean;
  /** Event around which packets are kept; null: all are kept. */
  readonly trigger: "rst" | null;
  /** Maximum number of bytes kept of a packet. */
  readonly packetBytes: number;
}

export type CaptureEnd = "stopped" | "time is over" | "no more room";

export class Capture {
  readonly spec: CaptureSpec;
  /** Current scope. It differs from `spec.scope` if a backend has moved since the capture began. */
  scope: CaptureScope;
  readonly startedMs: number;
  readonly store: PacketStore;
  /** Captured packets and their bytes on the wire, discarded ones included. */
  packets = 0;
  bytes = 0;
  /** Number of times that the trigger has fired. */
  events = 0;
  /** Why the capture has ended; null: it is running. */
  end: CaptureEnd | null = null;
  endedMs = 0;
  endsAtMs: number;
  readonly #test: PacketTest;

  /** Throws INVALID_ARGUMENT for a filter that is not supported. */
  constructor(spec: CaptureSpec, bytesMax: number, nowMs: number) {
    this.spec = spec;
    this.scope = spec.scope;
    this.startedMs = nowMs;
    this.endsAtMs = nowMs + spec.forMs;
    this.#test = parseFilter(spec.filter);
    const aroundMs = spec.trigger === null ? null : AROUND_EVENT_MS;
    this.store = new PacketStore({ bytesMax, isRing: spec.isRing, aroundMs });
  }

  /** True if `spec` selects the same packets as this capture. Its duration may differ. */
  isFor(spec: CaptureSpec): boolean {
    const { about, filter, isRing, trigger, packetBytes } = this.spec;
    return (
      spec.about === about &&
      spec.filter === filter &&
      spec.isRing === isRing &&
      spec.trigger === trigger &&
      spec.packetBytes === packetBytes
    );
  }

  /** Stores a packet's `forms` (as received, as sent) if any is in scope and any matches the filter. */
  take(forms: readonly SeenPacket[], count: number, timeMs: number): void {
    if (this.end !== null || !this.#isSelected(forms, count)) return;
    for (let at = 0; at < count; at++) {
      const form = forms[at]!; // at < count
      const kept = Math.min(form.length, this.spec.packetBytes);
      const packet = { timeMs, point: form.point, drop: form.drop, originalBytes: form.length };
      if (!this.store.add(packet, form.arena, form.offset, kept, form.flow)) {
        this.stop("no more room", timeMs);
        return;
      }
      this.packets++;
      this.bytes += form.length;
    }
    if (this.spec.trigger === null || !forms[0]!.isReset) return; // count > 0
    this.events++;
    this.store.mark(timeMs);
  }

  stop(end: CaptureEnd, nowMs: number): void {
    this.end ??= end;
    if (this.end === end && this.endedMs === 0) this.endedMs = nowMs;
  }

  tick(nowMs: number): void {
    if (this.end !== null) return;
    this.store.tick(nowMs);
    if (nowMs >= this.endsAtMs) this.stop("time is over", nowMs);
  }

  #isSelected(forms: readonly SeenPacket[], count: number): boolean {
    let isInScope = false;
    let matches = false;
    for (let at = 0; at < count; at++) {
      const form = forms[at]!; // at < count
      isInScope ||= form.isIn(this.scope);
      matches ||= form.isValid && this.#test(form.header);
    }
    return isInScope && (matches || this.spec.filter === "");
  }
}
