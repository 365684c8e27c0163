/** Measures the writes of a replica, and the round trips of a leader's heartbeats, for metrics. */
import type { NodeId } from "../../lib/core/brands.js";
import type { Clock } from "../../lib/runtime/env.js";
import type { SendNow } from "./core/ready.js";
import type { RaftEvents } from "./raft-node.js";
import type { PeerMessage } from "./transport/transport.js";

export class Timings {
  readonly #clock: Clock;
  readonly #events: Pick<RaftEvents, "synced" | "answered">;
  /** One unanswered heartbeat of each peer. */
  readonly #open = new Map<NodeId, { readonly term: number; readonly round: number; readonly sentAtMs: number }>();

  constructor(clock: Clock, events: Pick<RaftEvents, "synced" | "answered">) {
    this.#clock = clock;
    this.#events = events;
  }

  written(sinceMs: number): void {
    this.#events.synced?.(this.#clock.nowMs() - sinceMs);
  }

  sent({ to, message }: SendNow): void {
    if (message.kind !== "heartbeat" || message.round === 0 || this.#open.get(to)?.term === message.term) return;
    this.#open.set(to, { term: message.term, round: message.round, sentAtMs: this.#clock.nowMs() });
  }

  /** Reports a heartbeat's round trip. An answer to a later round means that the measured heartbeat was lost. */
  received(message: PeerMessage): void {
    if (message.kind !== "heartbeat-response") return;
    const open = this.#open.get(message.from);
    if (open?.term !== message.term || message.round < open.round) return;
    this.#open.delete(message.from);
    if (message.round === open.round) this.#events.answered?.(message.from, this.#clock.nowMs() - open.sentAtMs);
  }
}
