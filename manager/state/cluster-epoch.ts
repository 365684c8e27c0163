/**
 * Blocks grants after a restore from a snapshot file until port ownership is known again. The restored state is older
 * than the site: agents own ranges that were granted after the snapshot, and have released others.
 *
 * The epoch is settled when both hold: (1) every host known when the epoch began has declared its ranges or was fenced
 * by an operator; (2) 120 s of cluster time have passed. In that time unknown hosts, which registered after the
 * snapshot, can return. Ranges that were released after the snapshot, and look as if they had long been free, complete
 * their quarantine (RFC 6888 REQ-8). Until the epoch is settled, the first registration of a host overrides a restored
 * owner whose host has not declared its ranges yet.
 */
import type { HostId, LogIndex } from "../../lib/core/brands.js";
import { byNumber } from "./order.js";
import { QUARANTINE_MS } from "./snat/quarantine.js";

/** Minimum time in ms without grants after a restore. Ranges released after the snapshot need their quarantine. */
export const EPOCH_SETTLES_MS = QUARANTINE_MS;

/** Reason why no ports are granted at present. */
export interface UnsettledEpoch {
  readonly clusterEpoch: number;
  /** Hosts that have neither declared their ranges nor been fenced, in order of id. */
  readonly missing: readonly HostId[];
  /** Earliest cluster time at which ports are granted. */
  readonly notBeforeMs: number;
}

export class ClusterEpoch {
  #began: { readonly atMs: number; readonly index: LogIndex } | null = null;
  readonly #missing = new Set<HostId>();

  begin(atMs: number, index: LogIndex, hosts: readonly HostId[]): void {
    this.#began = { atMs, index };
    this.#missing.clear();
    for (const host of hosts) this.#missing.add(host);
  }

  /** True while the first registration of `host` may still change the ownership of ranges. Null: a new host. */
  hears(host: HostId | null): boolean {
    return this.#began !== null && (host === null || this.#missing.has(host));
  }

  /** Time and log entry of a restore within the last 120 s of cluster time, or null. `endMs`: end of those 120 s. */
  recent(nowMs: number): { readonly atMs: number; readonly index: LogIndex; readonly endMs: number } | null {
    if (this.#began === null) return null;
    const endMs = this.#began.atMs + EPOCH_SETTLES_MS;
    return nowMs < endMs ? { ...this.#began, endMs } : null;
  }

  mustStillDeclare(host: HostId): boolean {
    return this.#missing.has(host);
  }

  get missingCount(): number {
    return this.#missing.size;
  }

  /** Records that the host has declared its ranges or is fenced. */
  settle(host: HostId): void {
    this.#missing.delete(host);
  }

  /** Called once per entry: the epoch may have become settled. */
  advance(nowMs: number): void {
    if (this.#began !== null && this.#missing.size === 0 && nowMs >= this.#began.atMs + EPOCH_SETTLES_MS)
      this.#began = null;
  }

  /** Cluster time at which a `tick` would settle the epoch, or null. An idle site writes no other log entries. */
  nextDueMs(): number | null {
    return this.#began === null || this.#missing.size > 0 ? null : this.#began.atMs + EPOCH_SETTLES_MS;
  }

  get isSettled(): boolean {
    return this.#began === null;
  }

  unsettled(clusterEpoch: number): UnsettledEpoch | null {
    if (this.#began === null) return null;
    return {
      clusterEpoch,
      missing: [...this.#missing].sort(byNumber),
      notBeforeMs: this.#began.atMs + EPOCH_SETTLES_MS,
    };
  }

  /** Content for snapshots. */
  record(): { readonly atMs: number; readonly index: LogIndex; readonly missing: readonly HostId[] } | null {
    return this.#began === null ? null : { ...this.#began, missing: [...this.#missing].sort(byNumber) };
  }
}
