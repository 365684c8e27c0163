/**
 * Users of the SNAT ranges whose grant or release a restore has undone. The log no longer says who sends from such a
 * range. It must not get a second user before the host of the first has declared its ranges.
 */
import { mustHold } from "./violation.js";

export interface RangeUser {
  /** Names, because a restore may give ids to others. */
  readonly dip: string;
  readonly host: string;
}

const ONE_USER = "a range has one user across a restore";

export class RangeUsers {
  /** Ranges whose user may differ from the log's owner. Null: nobody uses it. */
  readonly #users = new Map<string, RangeUser | null>();
  readonly #carriedOver = new Set<string>();

  /** Returns undefined if the log is right. */
  of(key: string): RangeUser | null | undefined {
    return this.#users.get(key);
  }

  wasCarriedOver(key: string): boolean {
    return this.#carriedOver.has(key);
  }

  carryOver(key: string, user: RangeUser | null): void {
    this.#users.set(key, user);
    this.#carriedOver.add(key);
  }

  /** Call it when the log gives a host a range that it has declared. `user` is the one before. */
  takeOver(key: string, host: string, user: RangeUser | null): void {
    mustHold(user === null || user.host === host, ONE_USER, () => `${host} takes ${key} from ${user?.host}`);
    this.#users.delete(key);
    this.#carriedOver.add(key);
  }

  /** Call it after a hello. The host goes on using exactly the ranges that it owns now. */
  declared(host: string, owns: (key: string) => boolean): void {
    for (const [key, user] of this.#users) {
      if (user !== null && user.host !== host) continue;
      if (owns(key)) this.#users.delete(key);
      else this.#users.set(key, null);
    }
  }

  /** Call it for each ordinary grant. */
  grant(key: string, dip: number): void {
    const user = this.#users.get(key) ?? null;
    mustHold(user === null, ONE_USER, () => `${key} is granted to DIP ${dip}, and ${user?.host} may still use it`);
    this.#users.delete(key);
    this.#carriedOver.delete(key);
  }
}
