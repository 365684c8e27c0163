/**
 * Requests the leases of this host's active members in fenced pools. Requests go out on both streams, so that a hung
 * replica does not let a lease expire. A lease counts from the sending of its request (`manager/stages/handovers.ts`).
 *
 * A host with gates also sends a request, even an empty one, whenever a health verdict changes. Health reports go only
 * to the active replica, which may have died with the former member, and heartbeats take 7 s to detect that. If only
 * the standby answers, it becomes active. During a handover, regular requests show the leader that `demote` may finish.
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { LEASE_MAX_MS, LEASE_MS } from "../../lib/core/lease-time.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { MemberGates } from "../dataplane/tables/member-gates.js";

/** Interval of requests in ms. A lease survives four lost requests, which is longer than an election takes. */
const RENEW_MS = 400;
/** Time in ms for which the active replica may lag behind the standby's answer before the standby replaces it. */
const LAG_MS = 300;

export class LeaseRequests {
  readonly #gates: Pick<MemberGates, "size" | "version" | "wantedLeases" | "hasHandover" | "grant">;
  readonly #send: (leases: ananta.v1.Leases.$Properties) => void;
  readonly #switchOver: () => void;
  /** Send times in ms of the requests whose leases may not have expired yet, by id. */
  readonly #sentAtMs = new Map<number, number>();
  #lastId = 0;
  #version = -1;
  #dueMs = 0;
  /** Id of the newest request that the active replica has answered. `#awaited`: one that only the standby answered. */
  #answeredId = 0;
  #awaited: { readonly id: number; readonly untilMs: number } | null = null;

  constructor(gates: MemberGates, send: (leases: ananta.v1.Leases.$Properties) => void, switchOver: () => void) {
    this.#switchOver = switchOver;
    this.#gates = gates;
    this.#send = send;
  }

  tick(nowMs: number): void {
    if (this.#awaited !== null && nowMs >= this.#awaited.untilMs) {
      this.#awaited = null;
      this.#switchOver();
    }
    if (nowMs < this.#dueMs && this.#version === this.#gates.version) return;
    this.#version = this.#gates.version;
    const terms = [...this.#gates.wantedLeases()];
    this.#dueMs = terms.length === 0 && !this.#gates.hasHandover() ? Infinity : nowMs + RENEW_MS;
    for (const [id, atMs] of this.#sentAtMs) if (nowMs - atMs >= LEASE_MAX_MS) this.#sentAtMs.delete(id);
    if (this.#gates.size === 0) return;
    this.#sentAtMs.set(++this.#lastId, nowMs);
    this.#send({ id: this.#lastId, terms });
  }

  /** Call it when another stream has become the active one. Earlier requests may not have been sent on it. */
  activated(): void {
    this.#answeredId = this.#lastId;
    this.#awaited = null;
  }

  granted({ id, terms, leaseMs }: ananta.v1.Leases, isActive: boolean, nowMs: number): void {
    if (isActive) this.#answeredId = Math.max(this.#answeredId, id);
    else this.#awaited ??= { id, untilMs: nowMs + LAG_MS };
    if (this.#awaited !== null && this.#awaited.id <= this.#answeredId) this.#awaited = null;
    const sentAtMs = this.#sentAtMs.get(id);
    if (sentAtMs === undefined) return;
    for (const [at, { poolId, epoch, dipId }] of terms.entries()) {
      const untilMs = sentAtMs + (leaseMs[at] ?? LEASE_MS);
      this.#gates.grant({ poolId: poolId as PoolId, epoch, dipId: dipId as DipId }, untilMs);
    }
  }
}
