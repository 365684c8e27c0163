/** Tells the kernel how to choose among DIPs that share a locator and a port of a VIP, as `dip-choice.ts` does. */
import type { HostEndpointItem } from "../../../lib/dataplane/host-items.js";
import type { MaglevParams } from "../../../lib/dataplane/offloaded-flow.js";
import type { MaglevTable } from "../../../lib/dataplane/maglev.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { HostTables } from "../tables/tables.js";

/** "alone": no other DIP of the locator has the port. "unknown": others have it, and the host has no table. */
type Params = MaglevParams | "alone" | "unknown";

/** Number that identifies the DIP in this slot to the kernel; never 0. */
export const backendNumber = (slot: number): number => slot + 1;

/** Builds the Maglev parameters of endpoints. An instance is valid until the tables change. */
export class KernelMaglev {
  readonly #tables: HostTables;
  /** Results of `of`, by locator, VIP, protocol and port. */
  readonly #cache = new Map<string, Params>();
  /** Backend number of each Maglev slot's owner, by locator and pool. */
  readonly #owners = new Map<string, Uint16Array>();

  constructor(tables: HostTables) {
    this.#tables = tables;
  }

  /** Returns the Maglev parameters of an endpoint. `slot`: the slot of its DIP. */
  of(item: HostEndpointItem, slot: number): Params {
    const tables = this.#tables;
    if (!tables.locators.isShared(slot)) return "alone";
    const key = `${tables.locator(slot)} ${item.vipId} ${item.protocol} ${item.port}`;
    return this.#cache.getOrInsertComputed(key, () => this.#params(item, slot));
  }

  #params({ vip: text, protocol, port }: HostEndpointItem, slot: number): Params {
    const tables = this.#tables;
    const { endpoints, locators, owners, hasher } = tables;
    const vip = tables.addresses.find(text);
    const takesFlows = (dipId: number): boolean => !endpoints.isClosed(endpoints.find(vip, protocol, port, dipId));
    const here = endpoints
      .dipsAt(vip, protocol, port)
      .filter((dipId) => locators.isSame(slot, tables.findDip(dipId)) && takesFlows(dipId));
    if (here.length === 1) return "alone";
    const rule = owners.findRule(vip, port, protocol);
    const table = rule === NOT_FOUND ? null : owners.newestTable(rule);
    if (table === null || hasher === null) return "unknown";
    const poolId = owners.poolId(rule);
    const key = `${tables.locator(slot)} ${poolId}`;
    const numbers = this.#owners.getOrInsertComputed(key, () => this.#numbers(table, poolId, slot));
    const readsTags = owners.usesTags(rule);
    return { hashKey: hasher.key, distribution: owners.distribution(rule), owners: numbers, readsTags };
  }

  #numbers({ slots, dipIds }: MaglevTable, poolId: number, slot: number): Uint16Array {
    const tables = this.#tables;
    const ofMembers = Uint16Array.from(dipIds, (dipId) => {
      const other = tables.findDip(dipId);
      return tables.locators.isSame(slot, other) && !tables.owners.isAvoided(poolId, dipId) ? backendNumber(other) : 0;
    });
    const numbers = new Uint16Array(slots.length);
    for (let at = 0; at < slots.length; at++) numbers[at] = ofMembers[slots[at]!]!; // indexes of members
    return numbers;
  }
}
