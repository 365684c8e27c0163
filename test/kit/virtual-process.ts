/**
 * One run of one simulated process. All events for the code under test pass through it.
 *
 *   running   events are delivered
 *   paused    (SIGSTOP) events are held and delivered in order on resume; the kernel still accepts and buffers for it
 *   crashed   nothing is delivered any more; calls into its env do nothing and their promises never settle
 *
 * All its open resources (except timers) are registered, so that a test can check that none is left.
 */
import type { Identity } from "../../lib/core/identity.js";
import type { ScheduledEvent, VirtualClock } from "./virtual-clock.js";

export type ResourceKind = "server" | "channel" | "stream" | "call" | "datagram socket" | "store" | "file";

export interface Resource {
  readonly kind: ResourceKind;
  readonly label: string;
}

/** Returns a promise that never settles, for calls of a crashed process. */
export function never<T>(): Promise<T> {
  return new Promise<T>(() => {});
}

export class VirtualProcess {
  readonly name: string;
  /** Number of the start of this name, from 1. */
  readonly incarnation: number;
  readonly clock: VirtualClock;
  readonly resources = new Set<Resource>();
  /** Identity that servers see; null: none, as in plain text. */
  identity: Identity | null = null;
  /** One item per pending timer of the env. */
  readonly timers = new Set<object>();
  #state: "running" | "paused" | "crashed" = "running";
  #held: (() => void)[] = [];
  #pausedSinceMs = 0;
  /** Called when an event was delivered to the process, whose state may have changed. */
  onDelivered: (() => void) | null = null;

  constructor(name: string, incarnation: number, clock: VirtualClock) {
    this.name = name;
    this.incarnation = incarnation;
    this.clock = clock;
  }

  get state(): "running" | "paused" | "crashed" {
    return this.#state;
  }

  get crashed(): boolean {
    return this.#state === "crashed";
  }

  /** Time since which it is paused; null: it is not. */
  get pausedSinceMs(): number | null {
    return this.#state === "paused" ? this.#pausedSinceMs : null;
  }

  /** Delivers `run` to this process after `delayMs`: later if it is paused then, never if it has crashed. */
  schedule(delayMs: number, run: () => void): ScheduledEvent {
    let cancelled = false;
    const event = this.clock.schedule(delayMs, () => {
      this.deliver(() => {
        if (!cancelled) run();
      });
    });
    return {
      cancel: () => {
        cancelled = true;
        event.cancel();
      },
    };
  }

  /** Runs `run` at once, or holds it while the process is paused. Only events of the world call it. */
  deliver(run: () => void): void {
    if (this.#state === "running") {
      this.onDelivered?.();
      run();
    } else if (this.#state === "paused") this.#held.push(run);
  }

  /** Result of an operation of the kernel that takes `delayMs`. `effect` runs when it completes. */
  operation<T>(delayMs: number, effect: () => T): Promise<T> {
    if (this.crashed) return never();
    return new Promise<T>((resolve, reject) => {
      this.schedule(delayMs, () => {
        try {
          resolve(effect());
        } catch (caught) {
          reject(caught);
        }
      });
    });
  }

  pause(): void {
    if (this.#state !== "running") return;
    this.#state = "paused";
    this.#pausedSinceMs = this.clock.nowMs;
  }

  /** Delivers the held events now, in their order, before anything that becomes due later. */
  resume(): void {
    if (this.#state !== "paused") return;
    this.#state = "running";
    const held = this.#held;
    this.#held = [];
    for (const run of held) this.clock.schedule(0, () => this.deliver(run));
  }

  crash(): void {
    if (this.#state === "crashed") return;
    this.#state = "crashed";
    this.#held = [];
    this.resources.clear();
    this.timers.clear();
  }

  /** Registers an open resource. Call the returned function when it is closed. */
  hold(kind: ResourceKind, label: string): () => void {
    const resource: Resource = { kind, label };
    if (!this.crashed) this.resources.add(resource);
    return () => this.resources.delete(resource);
  }
}
