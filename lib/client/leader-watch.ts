/** Finds the leader's endpoint, so that changes need not pass through a follower. */
import type { Channel, Clock } from "../runtime/env.js";
import { operator } from "./methods.js";

/**
 * Time in ms for which a found leader is used without asking again. A former leader forwards changes, so an outdated
 * answer costs little.
 */
const KNOWN_MS = 5_000;
const DEADLINE_MS = 1_000;

export interface Replicas {
  readonly clock: Clock;
  readonly endpoints: readonly string[];
  channel(endpoint: string): Channel;
}

export class LeaderWatch {
  readonly #replicas: Replicas;
  #endpoint: string | null = null;
  #askedMs = -Infinity;
  /** Index of the endpoint that is asked next. */
  #next = 0;

  constructor(replicas: Replicas) {
    this.#replicas = replicas;
  }

  /** Returns the leader's cached endpoint, or null. Refreshes the cache in the background after `KNOWN_MS`. */
  endpoint(): string | null {
    const nowMs = this.#replicas.clock.nowMs();
    if (nowMs - this.#askedMs > KNOWN_MS) {
      this.#askedMs = nowMs;
      void this.#ask();
    }
    return this.#endpoint;
  }

  /** Call it when a replica refused or did not answer: there may be a new leader. */
  forget(): void {
    this.#endpoint = null;
    this.#askedMs = -Infinity;
  }

  async #ask(): Promise<void> {
    const { endpoints } = this.#replicas;
    const asked = endpoints[this.#next % endpoints.length] ?? "";
    try {
      const channel = this.#replicas.channel(asked);
      const { leader, replicas } = await channel.call(operator.clusterStatus, {}, { deadlineMs: DEADLINE_MS });
      const address = replicas.find(({ nodeId }) => nodeId === leader)?.address ?? "";
      // Replicas may know each other by addresses that this program cannot reach.
      this.#endpoint = endpoints.includes(address) ? address : null;
    } catch {
      this.#next++; // the next change asks another replica
      this.#askedMs = -Infinity;
    }
  }
}
