/**
 * [pure] Chooses the changes to evict from a full audit log: the oldest ones of the largest account. An account
 * therefore never loses a change while it has less than an equal share, and one alone may use the whole log.
 *
 * Each tenant has two accounts: changes by its own operators, and changes by others. A tenant thus cannot push out what
 * the operators of the site did to it. Changes that concern no tenant have one account.
 */
import { bisect } from "../../lib/core/bisect.js";
import type { LogIndex } from "../../lib/core/brands.js";
import type { Change } from "./changes.js";

export type ChangeId = Pick<Change, "index" | "position">;

/** Ids of changes, the oldest first. Two lists of numbers need a third of the memory of objects. */
interface Account {
  readonly indexes: LogIndex[];
  readonly positions: number[];
}

/** Binary search: number of the account's changes up to and including this one. */
function countThrough({ indexes, positions }: Account, { index, position }: ChangeId): number {
  return bisect(0, indexes.length, (at) => (indexes[at]! - index || positions[at]! - position) <= 0); // in range
}

export class AuditShares {
  readonly #accounts = new Map<string, Account>();

  /** Inserts a change in log order, because changes that fill a gap arrive late. Returns false for a duplicate. */
  add({ actor, tenant, index, position }: Change): boolean {
    const name = `${actor.startsWith("tenant/") ? "by" : "to"} ${tenant}`;
    const account = this.#accounts.getOrInsertComputed(name, () => ({ indexes: [], positions: [] }));
    const at = countThrough(account, { index, position });
    if (account.indexes[at - 1] === index && account.positions[at - 1] === position) return false;
    account.indexes.splice(at, 0, index);
    account.positions.splice(at, 0, position);
    return true;
  }

  /** Removes the change and all older ones. */
  removeThrough(change: ChangeId): void {
    for (const [name, account] of this.#accounts) this.#removeOldest(name, countThrough(account, change));
  }

  /** Removes `count` changes, or all if there are fewer, and returns them. */
  evict(count: number): ChangeId[] {
    const all = [...this.#accounts].map(([name, account]) => ({ name, ...account, taken: 0 }));
    type Candidate = (typeof all)[number];
    const left = ({ indexes, taken }: Candidate): number => indexes.length - taken;
    const oldest = ({ indexes, taken }: Candidate): number => indexes[taken] ?? 0;
    const inOrder = (a: Candidate, b: Candidate): number => left(b) - left(a) || oldest(a) - oldest(b);
    const largest = all.sort(inOrder).slice(0, count);
    const evicted: ChangeId[] = [];
    for (let first = largest[0]; first !== undefined && left(first) > 0 && evicted.length < count;) {
      evicted.push({ index: first.indexes[first.taken]!, position: first.positions[first.taken]! }); // some are left
      first.taken++;
      first = largest.sort(inOrder)[0];
    }
    for (const { name, taken } of largest) this.#removeOldest(name, taken);
    return evicted;
  }

  #removeOldest(name: string, count: number): void {
    const account = this.#accounts.get(name);
    if (account === undefined || count === 0) return;
    account.indexes.splice(0, count);
    account.positions.splice(0, count);
    if (account.indexes.length === 0) this.#accounts.delete(name);
  }
}
