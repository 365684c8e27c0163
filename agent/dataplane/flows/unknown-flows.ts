/** Says when backends may have flows without a NAT entry: after a restart of the agent, and after a lack of room. */
import { MUX_TIMEOUTS, NAT_TIMEOUTS } from "../../../lib/dataplane/layouts.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import type { KernelStats } from "../offload/kernel-stats.js";

/**
 * Time in ms after a restart in which backends may have flows without an entry. MUXes forget flows that are silent for
 * longer.
 */
const UNKNOWN_FLOWS_MS = MUX_TIMEOUTS.trustedMs;
/** Replaces `UNKNOWN_FLOWS_MS` if the former process saved its flows. Only those of its last second are missing. */
const UNSAVED_FLOWS_MS = 15_000;

/** Time in ms after a restart without saved flows in which quiet TCP connections may lack an entry. */
const UNKNOWN_CONNECTIONS_MS = NAT_TIMEOUTS.establishedMs;

/** Age in ms at which the kernel's stats are read again. The ticks of a busy host read them more often. */
const STATS_AGE_MS = 100;

/** Time in ms in which a flow may return to the backend from which a copy of its SYN has moved it. */
export const DISPLACED_MS = 10_000;

export class UnknownFlows {
  /** Time in ms at which a flow was last displaced (`dip-choice.ts`, L5). */
  displacedAtMs = -Infinity;
  readonly #kernel: KernelStats;
  /** Time in ms at which a TCP flow, and a UDP flow, last got no entry for lack of room. */
  #refusedAtMs = -Infinity;
  #refusedUdpAtMs = -Infinity;
  /** Time in ms after a restart in which flows may lack an entry. `#quietForMs`: the time for quiet connections. */
  #unknownForMs = 0;
  #quietForMs = 0;
  /** Time in ms of the first tick. */
  #startedMs = Infinity;

  constructor(kernel: KernelStats) {
    this.#kernel = kernel;
  }

  /**
   * Call this before the first tick if the host had an agent before: its backends may have flows that this one does not
   * know. `tookOver`: the former process saved its flows, except the newest.
   */
  restarted(tookOver: boolean): void {
    this.#unknownForMs = tookOver ? UNSAVED_FLOWS_MS : UNKNOWN_FLOWS_MS;
    this.#quietForMs = tookOver ? UNSAVED_FLOWS_MS : UNKNOWN_CONNECTIONS_MS;
  }

  tick(nowMs: number): void {
    if (this.#startedMs === Infinity) this.#startedMs = nowMs;
    this.follow(nowMs);
  }

  /** Checks for flows that the kernel has not logged. Call it before each batch too, which may precede the tick. */
  follow(nowMs: number): void {
    const kernel = this.#kernel;
    if (nowMs - kernel.takenAtMs > STATS_AGE_MS) kernel.take(nowMs);
    this.#refusedAtMs = Math.max(this.#refusedAtMs, kernel.untrackedTcpAtMs);
    this.#refusedUdpAtMs = Math.max(this.#refusedUdpAtMs, kernel.untrackedUdpAtMs);
  }

  /** Notes that a flow got no entry. */
  refused(protocol: number, nowMs: number): void {
    if (protocol === PROTOCOL_TCP) this.#refusedAtMs = nowMs;
    else this.#refusedUdpAtMs = nowMs;
  }

  /** Backends may have flows from before a restart of the agent. */
  isAfterRestart(nowMs: number): boolean {
    return Math.max(0, nowMs - this.#startedMs) < this.#unknownForMs;
  }

  /** Backends may have TCP connections from before a restart that have been quiet since. */
  hasQuietConnections(nowMs: number): boolean {
    return Math.max(0, nowMs - this.#startedMs) < this.#quietForMs;
  }

  /** A TCP flow recently got no entry for lack of room, so backends have flows that this host does not know. */
  hasRefused(nowMs: number): boolean {
    return nowMs - this.#refusedAtMs < UNKNOWN_FLOWS_MS;
  }

  hasDisplaced(nowMs: number): boolean {
    return nowMs - this.displacedAtMs < DISPLACED_MS;
  }

  /** Backends may have inbound flows without an entry. */
  hasInbound(protocol: number, nowMs: number): boolean {
    const refusedAtMs = protocol === PROTOCOL_TCP ? this.#refusedAtMs : this.#refusedUdpAtMs;
    return this.isAfterRestart(nowMs) || nowMs - refusedAtMs < UNKNOWN_FLOWS_MS;
  }
}
