/**
 * Limits the open SNAT requests of each tenant, on all streams of agents to this replica together. Windows that need
 * more (stream-windows.ts) wait in the tenant's queue, and get their turns in order as answers make room.
 *
 * The limit is the number of answers that the tenant recently got per 150 ms. It therefore follows the leader's speed
 * and the tenant's share of it. On a follower it also limits the tenant's requests on the stream to the leader.
 */
import type { Clock } from "../../lib/runtime/env.js";
import { QueueShares, type SharePolicy } from "../seda/queue-shares.js";

/**
 * Policy for a tenant's limit of open requests. The target wait is below the 200 ms at which the leader refuses
 * requests, and the 300 ms at which an agent repeats them. `lengthMin` is twice a tenant's part of a batch.
 */
const OPEN_REQUESTS: SharePolicy = { waitTargetMs: 150, lengthMin: 256, retryAfterMaxMs: 30_000 };
/** Minimum retry time in ms of a refused request. */
const RETRY_MIN_MS = 200;

export interface TurnTaker {
  /** Called when this window may send, because the tenant is below its limit. `isContended`: other windows wait. */
  takeTurn(isContended: boolean): void;
}

/** State of a tenant, which exists as long as one of its windows does. */
export interface TenantLoad {
  readonly name: string;
  /** Number of requests that are unanswered, or expected because a window was opened for them. */
  requestCount: number;
  windowCount: number;
  /** Windows that wait for a turn, the oldest first. */
  readonly queue: Set<TurnTaker>;
}

export class TenantTurns {
  /** Number of requests that were refused because they were beyond their window. */
  refusedCount = 0;
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #shares = new QueueShares(OPEN_REQUESTS);
  readonly #tenants = new Map<string, TenantLoad>();

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#clock = clock;
  }

  get tenantCount(): number {
    return this.#tenants.size;
  }

  /** Number of windows that wait for a turn. */
  get waitingCount(): number {
    return this.#tenants.values().reduce((sum, { queue }) => sum + queue.size, 0);
  }

  /** Counts a new window of the tenant. `leave` must follow. */
  join(name: string): TenantLoad {
    const tenant = this.#tenants.getOrInsert(name, { name, requestCount: 0, windowCount: 0, queue: new Set() });
    tenant.windowCount++;
    return tenant;
  }

  leave(tenant: TenantLoad): void {
    if (--tenant.windowCount > 0) return;
    this.#tenants.delete(tenant.name);
    this.#shares.forget(tenant.name);
  }

  /** True if the tenant is at its limit, or has windows that wait. */
  isCongested(tenant: TenantLoad): boolean {
    return tenant.queue.size > 0 || !this.#hasRoom(tenant);
  }

  /** Grants turns to the waiting windows, in order, until the tenant reaches its limit. */
  serve(tenant: TenantLoad): void {
    for (const window of tenant.queue) {
      if (!this.#hasRoom(tenant)) return;
      tenant.queue.delete(window);
      window.takeTurn(tenant.queue.size > 0);
    }
  }

  /** Counts an executed request towards the tenant's rate. */
  executed({ name, queue }: TenantLoad): void {
    this.#shares.served(name, 1, { left: queue.size, nowMs: this.#clock.nowMs() });
  }

  /** Counts a refusal, and returns its retry time in ms. The retry times of successive refusals are staggered. */
  refuse({ name, requestCount }: TenantLoad): number {
    this.refusedCount++;
    const nowMs = this.#clock.nowMs();
    return this.#shares.returnAfterMs(name, { length: requestCount, leastMs: RETRY_MIN_MS, nowMs });
  }

  #hasRoom({ name, requestCount }: TenantLoad): boolean {
    return requestCount < this.#shares.lengthMax(name);
  }
}
