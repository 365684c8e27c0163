/**
 * Rows about DIPs in the views of hosts, in little memory. Most rows about the members of a pool differ only by the id
 * of the DIP: a site with 100,000 DIPs has millions of endpoints, but only some thousand different ones. They are
 * stored once, for all members, and become items of a DIP when they are read.
 */
import type { DipId } from "../../../lib/core/brands.js";
import type {
  HostEndpointItem,
  HostItem,
  HostOutboundItem,
  HealthCheckItem,
} from "../../../lib/dataplane/host-items.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import type { PackedItems } from "./item-group.js";

/** A row for all members of a pool, with `ANY_MEMBER` instead of the id of the DIP. */
export type MemberRow = HostEndpointItem | HostOutboundItem | HealthCheckItem;

export const ANY_MEMBER = 0 as DipId;

/** All items about one DIP, except for port ranges: its own ones, and lists of rows that it shares. */
export class DipItems implements PackedItems<HostItem> {
  // Not private: `ItemGroup` compares the fields of two instances to find out whether anything has changed.
  readonly dipId: DipId;
  readonly rows: readonly (HostItem | readonly MemberRow[])[];
  /** See `EndpointCounts`. */
  readonly endpointCount: number;

  constructor(dipId: DipId, rows: readonly (HostItem | readonly MemberRow[])[], endpointCount: number) {
    this.dipId = dipId;
    this.endpointCount = endpointCount;
    this.rows = rows.slice(); // without the spare room of an array that has grown
  }

  unpack(): readonly HostItem[] {
    const { dipId } = this;
    const items: HostItem[] = [];
    for (const row of this.rows) {
      if (isOwn(row)) items.push(row);
      else for (const one of row) items.push({ ...one, dipId });
    }
    return items;
  }
}

const isOwn = (row: HostItem | readonly MemberRow[]): row is HostItem => !Array.isArray(row);

/** Number of lists kept per version and name. Members rarely have more than two different ports. */
const VARIANTS_MAX = 4;

interface Variant {
  readonly variant: number | string;
  readonly rows: readonly MemberRow[];
}

/** Finds the rows that were created before for the same version of an object. */
export class MemberRows {
  /** Cache of rows by spec. Specs are immutable, so an entry never becomes stale. */
  readonly #byVersion = new WeakMap<VipSpec | BackendPoolSpec, Map<string, Variant[]>>();

  /**
   * Returns the result of `create`, which must depend only on the first three arguments. Beyond `VARIANTS_MAX` variants
   * it creates equal lists again.
   */
  of(
    version: VipSpec | BackendPoolSpec,
    name: string,
    variant: number | string,
    create: () => readonly MemberRow[],
  ): readonly MemberRow[] {
    const lists = this.#byVersion.getOrInsertComputed(version, () => new Map());
    const variants = lists.getOrInsertComputed(name, () => []);
    for (const known of variants) if (known.variant === variant) return known.rows;
    if (variants.length === VARIANTS_MAX) variants.shift();
    const rows = create();
    variants.push({ variant, rows });
    return rows;
  }
}
