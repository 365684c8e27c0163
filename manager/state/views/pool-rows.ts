/**
 * Rows about a pool's Maglev tables in the views of hosts: its rules, its sets of members, and the locators of their
 * owners. All hosts of owners and members see the same rows, one or more per member, so they are stored, compared and
 * hashed once per pool.
 *
 * Invariants
 * (H1) A change of a pool costs its rows once, and one step per host that sees them. Only a new host gets all rows, and
 * only a leaving host gets all keys.
 * (H2) The changes of a pool are relative to the rows that hosts had when changes were last taken. Several changes in
 * between are merged.
 */
import type { HostId, PoolId } from "../../../lib/core/brands.js";
import { addMember, deleteMember } from "../../../lib/core/maps.js";
import { type Digest, EMPTY_DIGEST, xorDigests } from "../../../lib/dataplane/digest.js";
import { type HostChange, type HostItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import { View } from "./view.js";

interface RowsOfPool {
  readonly view: View<HostItem>;
  readonly hosts: ReadonlySet<HostId>;
}

export class PoolRows {
  readonly #pools = new Map<PoolId, RowsOfPool>();
  readonly #poolsByHost = new Map<HostId, Set<PoolId>>();
  /** Changes not yet taken, by host. Hosts share the lists. */
  readonly #changes = new Map<HostId, (readonly HostChange[])[]>();

  /** Sets the pool's rows and the hosts that see them. Returns the hosts whose views change. */
  replace(pool: PoolId, items: readonly HostItem[], hosts: ReadonlySet<HostId>): Iterable<HostId> {
    const before = this.#pools.get(pool);
    const view = before?.view ?? new View<HostItem>(hostItemKey, false);
    const left = [...(before?.hosts ?? [])].filter((host) => !hosts.has(host));
    const entered = [...hosts].filter((host) => before?.hosts.has(host) !== true);
    const removals = left.length === 0 ? [] : [...view.walk([])].map(removalOf);
    view.replaceGroup("tables", hosts.size === 0 ? [] : items);
    const changes = view.takeChanges();
    const upserts = entered.length === 0 ? [] : [...view.walk([])].map(upsertOf);
    for (const host of left) {
      deleteMember(this.#poolsByHost, host, pool);
      this.#addChanges(host, removals);
    }
    if (hosts.size === 0) {
      this.#pools.delete(pool);
      return left;
    }
    this.#pools.set(pool, { view, hosts });
    if (changes.length > 0)
      for (const host of hosts) if (before?.hosts.has(host) === true) this.#addChanges(host, changes);
    for (const host of entered) {
      addMember(this.#poolsByHost, host, pool);
      this.#addChanges(host, upserts);
    }
    return changes.length > 0 ? [...hosts, ...left] : [...entered, ...left];
  }

  /** Changes for the host since the last call, in lists that are shared with other hosts. */
  takeChanges(host: HostId): readonly (readonly HostChange[])[] {
    const changes = this.#changes.get(host) ?? [];
    this.#changes.delete(host);
    return changes;
  }

  *walk(host: HostId): Iterable<HostItem> {
    for (const pool of this.#poolsByHost.get(host) ?? []) yield* this.#rows(pool).walk([]);
  }

  /** Digest of the rows that the host sees. */
  digest(host: HostId): Digest {
    let sum = EMPTY_DIGEST;
    for (const pool of this.#poolsByHost.get(host) ?? [])
      sum = xorDigests(
        sum,
        this.#rows(pool).digest(() => []),
      );
    return sum;
  }

  #rows(pool: PoolId): View<HostItem> {
    return this.#pools.get(pool)!.view; // a host lists only existing pools
  }

  /** Forgets a host that was removed. */
  delete(host: HostId): void {
    this.#poolsByHost.delete(host);
  }

  #addChanges(host: HostId, changes: readonly HostChange[]): void {
    this.#changes.getOrInsertComputed(host, () => []).push(changes);
  }
}

const upsertOf = (item: HostItem): HostChange => ({ op: "upsert", item });
const removalOf = (item: HostItem): HostChange => ({ op: "remove", key: hostItemKey(item) });
