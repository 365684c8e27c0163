/**
 * [pure] Chooses the changes that leave a full audit log: the oldest ones of the account that has most. An account
 * therefore never loses a change while it has less than an equal share, and one alone may use the whole log.
 *
 * Each tenant has two accounts: changes by its own operators, and changes by others. A tenant thus cannot push out what
 * the operators of the site did to it. Changes that concern no tenant have one account.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import type { Change } from "./changes.js";

export type ChangeId = Pick<Change, "index" | "position">;

/** Ids of changes, the oldest first. Two lists of numbers need a third of the memory of objects. */
interface Account {
  readonly indexes: LogIndex[];
  readonly positions: number[];
}

export class AuditShares {
  readonly #accounts = new Map<string, Account>();

  /** Changes must be added in the order of the log. */
  add({ actor, tenant, index, position }: Change): void {
    const name = `${actor.startsWith("tenant/") ? "by" : "to"} ${tenant}`;
    const account = this.#accounts.get(name) ?? { indexes: [], positions: [] };
    this.#accounts.set(name, account);
    account.indexes.push(index);
    account.positions.push(position);
  }

  /** Removes the change and all older ones. */
  removeThrough({ index, position }: ChangeId): void {
    for (const [name, { indexes, positions }] of this.#accounts) {
      const kept = indexes.findIndex((other, at) => other > index || (other === index && positions[at]! > position));
      this.#removeOldest(name, kept === -1 ? indexes.length : kept);
    }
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
