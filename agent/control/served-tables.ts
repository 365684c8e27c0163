/**
 * [pure] Puts a view into the data plane's tables, without the items of DIPs that map to no backend of this host
 * (`backends.ts`). A backend that leaves thus loses its flows, endpoints and ports at once, whether or not a Manager
 * can be reached. Its items are kept aside until the view drops them, so that the digest is that of the whole view.
 */
import type { DipId, LogIndex } from "../../lib/core/brands.js";
import type { ApplyResult, TableDelta, Tables } from "../../lib/dataplane/contract.js";
import { digestOf, formatDigest, parseDigest, xorDigests } from "../../lib/dataplane/digest.js";
import { type HostChange, type HostDipItem, type HostItem, hostItemKey } from "../../lib/dataplane/host-items.js";
import type { DipConfig } from "../config.js";

export interface ServedTablesOptions {
  readonly tables: Tables<HostItem, HostChange>;
  readonly backendOf: (dip: HostDipItem) => DipConfig | null;
  /** Called when a DIP in the tables is mapped to a backend for the first time, or to another backend. */
  readonly connect: (backend: DipConfig, dipId: DipId) => void;
}

export class ServedTables {
  readonly #options: ServedTablesOptions;
  /** All DIPs of the view by item key. `#backends`: the backend of each DIP that is in the tables. */
  #dips: ReadonlyMap<string, HostDipItem> = new Map();
  #backends: ReadonlyMap<DipId, DipConfig> = new Map();
  /** Items of the view that are not in the tables, by key. */
  #aside: ReadonlyMap<string, HostItem> = new Map();

  constructor(options: ServedTablesOptions) {
    this.#options = options;
  }

  backend(dipId: DipId): DipConfig | null {
    return this.#backends.get(dipId) ?? null;
  }

  apply(delta: TableDelta<HostItem, HostChange>, index: LogIndex): ApplyResult {
    if (delta.kind === "changes" && this.#aside.size === 0 && !delta.changes.some(isAboutDip))
      return this.#options.tables.apply(delta, index); // the usual case: ports and pools
    return this.#apply(delta, index);
  }

  /** Call it when results of `backendOf` may have changed. */
  refresh(): ApplyResult {
    return this.#apply({ kind: "changes", changes: [] }, this.#options.tables.index());
  }

  digest(): string {
    let digest = parseDigest(this.#options.tables.digest());
    for (const [key, item] of this.#aside) digest = xorDigests(digest, digestOf(key, item));
    return formatDigest(digest);
  }

  #apply(delta: TableDelta<HostItem, HostChange>, index: LogIndex): ApplyResult {
    const { tables, backendOf, connect } = this.#options;
    const isWhole = delta.kind === "snapshot";
    // Null removes the key. For duplicate keys the last item wins.
    const wanted = new Map<string, HostItem | null>(isWhole ? [] : this.#aside);
    if (isWhole) for (const item of delta.items) wanted.set(hostItemKey(item), item);
    else
      for (const change of delta.changes)
        if (change.op === "remove") wanted.set(change.key, null);
        else wanted.set(hostItemKey(change.item), change.item);

    const dips = new Map(isWhole ? [] : this.#dips);
    for (const [key, item] of wanted) {
      if (item === null) dips.delete(key);
      else if (item.kind === "dip") dips.set(key, item);
    }
    const backends = new Map<DipId, DipConfig>();
    const unserved = new Set<DipId>();
    for (const dip of dips.values()) {
      const backend = backendOf(dip);
      if (backend === null) unserved.add(dip.dipId);
      else backends.set(dip.dipId, backend);
    }
    const isUnserved = (item: HostItem): boolean => "dipId" in item && unserved.has(item.dipId);
    if (!isWhole && [...unserved].some((dipId) => this.#backends.has(dipId)))
      for (const item of tables.items())
        if (isUnserved(item) && !wanted.has(hostItemKey(item))) wanted.set(hostItemKey(item), item);

    const aside = new Map<string, HostItem>();
    const changes = [...wanted].map(([key, item]): HostChange => {
      if (item !== null && !isUnserved(item)) return { op: "upsert", item };
      if (item !== null) aside.set(key, item);
      return { op: "remove", key };
    });
    const items = (): HostItem[] => changes.flatMap((change) => (change.op === "upsert" ? [change.item] : []));
    const result = tables.apply(isWhole ? { kind: "snapshot", items: items() } : { kind: "changes", changes }, index);
    if (result !== "in-force") return result;
    const before = this.#backends;
    this.#dips = dips;
    this.#backends = backends;
    this.#aside = aside;
    for (const { dipId, backendId, memberId } of dips.values()) {
      const backend = backends.get(dipId);
      if (backend !== undefined && backend !== before.get(dipId) && (backendId ?? memberId) === undefined)
        connect(backend, dipId);
    }
    return result;
  }
}

const isAboutDip = (change: HostChange): boolean =>
  change.op === "upsert" ? change.item.kind === "dip" : change.key.startsWith("dip/");
