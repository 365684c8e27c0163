/**
 * Stage 3, route management: decides when MUXes begin to use a change of configuration. Host Agents must know new
 * endpoints before a MUX sends them packets, so every change has a second entry (`activate`). It is proposed
 * (S1) when all hosts concerned have acknowledged the first entry. They must also have health-checked its new members,
 * or a change that replaces all members would leave none that is up. Of several changes, it covers those that are
 * ready.
 * (S2) or 500 ms after the hosts could have acknowledged it, so that a dead host does not delay the others. Hosts see
 * only log entries that every live MUX has in force (up to muxSafeIndex), so this time begins when no MUX lags behind
 * the change.
 * (S3) or 10 s after the change, whatever the MUXes do. A MUX that is dead or lags is declared lost long before that,
 * except the last one, which is never declared lost. While that one is silent no packets are forwarded, but operators
 * can continue.
 *
 * A later change does not restart the time of an earlier one.
 */
import type { HostId, LogIndex } from "../../lib/core/brands.js";
import type { Clock, Timer } from "../../lib/runtime/env.js";
import type { StateMachine } from "../state/state-machine.js";

/** Maximum time in ms to wait for hosts (S2). Agents acknowledge within a few ms unless they are dead or paused. */
const AGENTS_WAIT_MAX_MS = 500;
/**
 * Maximum time in ms to wait for MUXes (S3). A MUX without renewals is lost after 3.5 s. One that lags stops renewing
 * after 2 s. A new leader must first listen for 3.5 s.
 */
const MUXES_WAIT_MAX_MS = 10_000;

/** A wait for the acknowledgements of hosts. */
interface Wait {
  /** Index of the newest change when the wait began. */
  readonly upToIndex: LogIndex;
  readonly sinceMs: number;
  /** Time in ms since which no MUX lags behind the change, so that hosts can receive it; null: a MUX lags. */
  muxesReadySinceMs: number | null;
}

interface Options {
  readonly clock: Clock;
  readonly state: Pick<StateMachine, "pendingActivation">;
  /** Returns the index that the host has in force, or 0 if it is unknown. */
  readonly hostIndex: (host: HostId) => LogIndex;
  /** Returns the highest log index that every live MUX has in force. Hosts receive no entry above it. */
  readonly muxSafeIndex: () => LogIndex;
  readonly activate: (upToIndex: LogIndex) => void;
}

export class RouteManagement {
  readonly #options: Options;
  #wait: Wait | null = null;
  #asked = 0 as LogIndex;
  #timer: { readonly dueMs: number; readonly timer: Timer } | null = null;

  constructor(options: Options) {
    this.#options = options;
  }

  /** Proposes due activations. The leader calls it after applied entries, hosts' acks and advances of muxSafeIndex. */
  consider(): void {
    const pending = this.#options.state.pendingActivation();
    if (pending === null) {
      this.stop();
      return;
    }
    if (this.#asked >= pending.upToIndex) return;
    const known = this.#knownToAll(pending);
    if (known >= pending.fromIndex && known > this.#asked) this.#ask(known); // (S1)
    if (this.#asked < pending.upToIndex) this.#await(pending.upToIndex);
  }

  /** Notes that the activation was not committed. The next `consider` proposes it again. */
  refused(): void {
    this.stop();
  }

  /** Stops waiting, because leadership has ended or nothing is pending. */
  stop(): void {
    this.#timer?.timer.cancel();
    this.#timer = null;
    this.#wait = null;
    this.#asked = 0 as LogIndex;
  }

  /**
   * Returns the highest index that all hosts have acknowledged and health-checked. Below `fromIndex` the value is not
   * exact, because the first host below it ends the search.
   */
  #knownToAll({
    fromIndex,
    checkedIndex,
    hosts,
  }: NonNullable<ReturnType<StateMachine["pendingActivation"]>>): LogIndex {
    let known = checkedIndex;
    for (const host of hosts) {
      const index = this.#options.hostIndex(host);
      if (index < known) known = index;
      if (known < fromIndex) break;
    }
    return known;
  }

  /** Proposes the activation after the times of (S2) and (S3). */
  #await(upToIndex: LogIndex): void {
    const nowMs = this.#options.clock.nowMs();
    const wait = (this.#wait ??= { upToIndex, sinceMs: nowMs, muxesReadySinceMs: null });
    if (wait.muxesReadySinceMs === null && this.#options.muxSafeIndex() >= wait.upToIndex)
      wait.muxesReadySinceMs = nowMs;
    const hostsMs = wait.muxesReadySinceMs === null ? Infinity : wait.muxesReadySinceMs + AGENTS_WAIT_MAX_MS;
    const dueMs = Math.min(hostsMs, wait.sinceMs + MUXES_WAIT_MAX_MS);
    if (nowMs >= dueMs) {
      this.#ask(wait.upToIndex);
      if (this.#asked < upToIndex) this.#await(upToIndex);
    } else if (this.#timer?.dueMs !== dueMs) {
      this.#timer?.timer.cancel();
      const timer = this.#options.clock.setTimer(dueMs - nowMs, () => {
        this.#timer = null;
        this.consider();
      });
      this.#timer = { dueMs, timer };
    }
  }

  #ask(upToIndex: LogIndex): void {
    this.#asked = upToIndex;
    if (this.#wait !== null && this.#wait.upToIndex <= upToIndex) {
      this.#timer?.timer.cancel();
      this.#timer = null;
      this.#wait = null;
    }
    this.#options.activate(upToIndex);
  }
}
