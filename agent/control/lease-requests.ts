/**
 * Asks the Managers for the leases of this host's active members in fenced pools, on both streams, so that a replica
 * that hangs does not end them. A lease counts from the sending of its request (`manager/stages/handovers.ts`).
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { LEASE_MS } from "../../lib/dataplane/member-facts.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { MemberGates } from "../dataplane/tables/member-gates.js";

/** Interval of requests in ms. A lease outlasts four lost ones, which is longer than an election takes. */
const RENEW_MS = 400;

export class LeaseRequests {
  readonly #gates: Pick<MemberGates, "version" | "wantedLeases" | "grant">;
  readonly #send: (leases: ananta.v1.Leases.$Properties) => void;
  /** Times in ms of the requests whose leases would still run, by id. */
  readonly #sentAtMs = new Map<number, number>();
  #lastId = 0;
  #version = -1;
  #dueMs = 0;

  constructor(gates: MemberGates, send: (leases: ananta.v1.Leases.$Properties) => void) {
    this.#gates = gates;
    this.#send = send;
  }

  tick(nowMs: number): void {
    if (nowMs < this.#dueMs && this.#version === this.#gates.version) return;
    this.#version = this.#gates.version;
    const terms = [...this.#gates.wantedLeases()];
    this.#dueMs = terms.length === 0 ? Infinity : nowMs + RENEW_MS;
    for (const [id, atMs] of this.#sentAtMs) if (nowMs - atMs >= LEASE_MS) this.#sentAtMs.delete(id);
    if (terms.length === 0) return;
    this.#sentAtMs.set(++this.#lastId, nowMs);
    this.#send({ id: this.#lastId, terms });
  }

  granted({ id, terms }: ananta.v1.Leases): void {
    const sentAtMs = this.#sentAtMs.get(id);
    if (sentAtMs === undefined) return;
    for (const { poolId, epoch, dipId } of terms)
      this.#gates.grant({ poolId: poolId as PoolId, epoch, dipId: dipId as DipId }, sentAtMs + LEASE_MS);
  }
}
