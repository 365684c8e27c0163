/**
 * Maps the owner's pools with short names (`translate/owner`) to their full names. Entries are never deleted, so a pool
 * keeps its name for as long as this replica is active.
 */
import type { ApiObject } from "../../lib/client/index.js";
import { FULL_NAME_LABEL, NAMESPACE_LABEL } from "../translate/owner.js";

export class ShortPools {
  readonly #pools = new Map<string, { readonly namespace: string | undefined; fullName: string | undefined }>();

  /** Call with each pool of a listing of the site. */
  note({ metadata }: ApiObject): void {
    const name = metadata?.name ?? "";
    const { [NAMESPACE_LABEL]: namespace, [FULL_NAME_LABEL]: fullName } = metadata?.labels ?? {};
    if (/-[0-9a-f]{12}$/.test(name) && !this.#pools.has(name)) this.#pools.set(name, { namespace, fullName });
  }

  /** Implements `ShortNames.keepsPool`. A pool without a full name gets the first `name` from its own namespace. */
  claim(short: string, name: string, namespace: string | undefined): boolean {
    const pool = this.#pools.get(short);
    if (pool === undefined || pool.namespace !== namespace) return false;
    return (pool.fullName ??= name) === name;
  }
}
