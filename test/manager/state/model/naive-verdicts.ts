/**
 * Members that are down by their health checks, or were down by their spec when they left. They are removed when they
 * no longer matter.
 */
import type { BackendPoolSpec, PoolMember } from "../../../../lib/objects/backend-pool.js";
import type { NaiveDrains } from "./naive-drains.js";
import type { NaiveDip } from "./naive-dips.js";

export class NaiveVerdicts {
  /** Keys "pool id/dip id". */
  readonly down = new Set<string>();
  readonly #drains: NaiveDrains;

  constructor(drains: NaiveDrains) {
    this.#drains = drains;
  }

  /** True when the DIP has left the pool and its flows continue for some time. */
  drains(pool: number, { address }: NaiveDip): boolean {
    return this.#drains.all.get(`${pool}/${address}`)?.hasLeft === true;
  }

  /**
   * Records that MUXes use the pool without some of these members from now on. A member that leaves while it is down
   * stays down while it drains.
   */
  left(pool: number, former: readonly PoolMember[], dipOf: (address: PoolMember["dip"]) => NaiveDip): void {
    for (const { dip: address, adminState } of former) {
      const dip = dipOf(address);
      if (!this.drains(pool, dip)) continue;
      if (adminState === "up") this.down.delete(`${pool}/${dip.id}`);
      if (adminState === "down") this.down.add(`${pool}/${dip.id}`);
    }
  }

  /** Removes records of members that are not checked, and of former members that do not drain. */
  settle(
    pool: number,
    members: ReadonlySet<number>,
    specs: readonly BackendPoolSpec[],
    dips: readonly NaiveDip[],
  ): void {
    const unchecked = specs.every(({ probe }) => probe === null);
    for (const key of this.down) {
      const [of, id = 0] = key.split("/").map(Number);
      if (of !== pool) continue;
      if (members.has(id) ? unchecked : !this.drains(pool, dips[id - 1]!)) this.down.delete(key); // ids begin with 1
    }
  }
}
