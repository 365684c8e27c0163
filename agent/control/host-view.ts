/**
 * [pure] The part of the host's view that the control side needs: DIPs, MUXes, outbound VIPs and ranges. It also has
 * the *early* ranges, which are in the tables before the view shows them.
 *
 * An early range comes from an answer that arrived before the projection, because the active replica was slow and the
 * other one answered. All live MUXes know it already, so the host uses it at once.
 *
 * (V1) The tables have the view and the early ranges. If the view has reached the position of an early range and does
 *      not show it, the range is no longer ours, and the same update removes it from the tables. After a restore the
 *      log index may be lower, but the cluster epoch is higher.
 */
import type { DipId, IpAddress, VipId } from "../../lib/core/brands.js";
import type { TableDelta } from "../../lib/dataplane/contract.js";
import {
  digestOf,
  EMPTY_DIGEST,
  formatDigest,
  parseDigest,
  xorDigests,
  type Digest,
} from "../../lib/dataplane/digest.js";
import {
  hostItemKey,
  type HostChange,
  type HostDipItem,
  type HostItem,
  type HostOutboundItem,
  type HostRangeItem,
} from "../../lib/dataplane/host-items.js";
import { comparePositions, type Position, type ReceivedDelta } from "../../lib/dataplane/projection-receiver.js";
import { rangeName, type HeldRange } from "./held-range.js";

type RangeName = Pick<HeldRange, "vip" | "protocol" | "range">;

export class HostView {
  readonly #dips = new Map<DipId, HostDipItem>();
  /** Keys of the items of live MUXes. */
  readonly #muxes = new Set<string>();
  /** Outbound rules by item key. */
  readonly #outbounds = new Map<string, HostOutboundItem>();
  /** Ranges in the tables, by item key. */
  readonly #ranges = new Map<string, HostRangeItem>();
  /** Item keys by address, protocol and range, since ids mean nothing outside the view. */
  readonly #keys = new Map<string, string>();
  readonly #early = new Map<string, { readonly item: HostRangeItem; readonly position: Position }>();

  get rangeCount(): number {
    return this.#ranges.size;
  }

  /** True if a MUX is live. */
  get hasMux(): boolean {
    return this.#muxes.size > 0;
  }

  dip(dipId: DipId): HostDipItem | null {
    return this.#dips.get(dipId) ?? null;
  }

  allDips(): Iterable<HostDipItem> {
    return this.#dips.values();
  }

  /** Null while the view shows no outbound rule with this VIP. */
  vipId(vip: IpAddress): VipId | null {
    for (const item of this.#outbounds.values()) if (item.vip === vip) return item.vipId;
    return null;
  }

  /** True if the range is in the tables. */
  hasRange(range: RangeName): boolean {
    return this.#keys.has(rangeName(range));
  }

  /** DIP that owns the range according to the tables, or null. */
  ownerOf(range: RangeName): HostDipItem | null {
    const item = this.#ranges.get(this.#keys.get(rangeName(range)) ?? "");
    return item === undefined ? null : this.dip(item.dipId);
  }

  keyOfRange(range: RangeName): string | null {
    return this.#keys.get(rangeName(range)) ?? null;
  }

  /** Converts an update of the view into an update of the tables (V1). */
  tableDelta({ delta, position }: ReceivedDelta<HostItem>): TableDelta<HostItem, HostChange> {
    if (this.#early.size === 0) return delta;
    const stays = [...this.#early.values()]
      .filter((early) => isAfter(early.position, position))
      .map(({ item }) => item);
    // for duplicate keys the last item wins
    if (delta.kind === "snapshot") return { kind: "snapshot", items: [...stays, ...delta.items] };
    const due = [...this.#early].filter(([, early]) => !isAfter(early.position, position));
    const gone = due.map(([key]): HostChange => ({ op: "remove", key }));
    return { kind: "changes", changes: [...gone, ...delta.changes] };
  }

  /** Applies an update to this view. Call it after the tables have applied its `tableDelta`. */
  follow(received: ReceivedDelta<HostItem>): void {
    const { position } = received;
    const applied = this.tableDelta(received);
    if (applied.kind === "snapshot") {
      this.#dips.clear();
      this.#muxes.clear();
      this.#outbounds.clear();
      this.#ranges.clear();
      this.#keys.clear();
      for (const item of applied.items) this.#put(item);
    } else {
      for (const change of applied.changes) {
        if (change.op === "upsert") this.#put(change.item);
        else this.#remove(change.key);
      }
    }
    const shown = received.delta.kind === "snapshot" ? received.delta.items : upserts(received.delta.changes);
    for (const item of shown) if (item.kind === "range") this.#early.delete(hostItemKey(item));
    for (const [key, early] of this.#early) if (!isAfter(early.position, position)) this.#early.delete(key);
  }

  /** Adds ranges that are in the tables before the view shows them at `position`. */
  putEarly(items: readonly HostRangeItem[], position: Position): void {
    for (const item of items) {
      const key = hostItemKey(item);
      this.#put(item);
      this.#early.set(key, { item, position });
    }
  }

  /** Removes ranges that were removed from the tables, whatever the view shows. */
  removeRanges(keys: readonly string[]): void {
    for (const key of keys) {
      this.#remove(key);
      this.#early.delete(key);
    }
  }

  /** Returns the digest of the view: that of the tables, without the early ranges. */
  viewDigest(tables: string): string {
    let digest: Digest = EMPTY_DIGEST;
    for (const [key, { item }] of this.#early) digest = xorDigests(digest, digestOf(key, item));
    return formatDigest(xorDigests(parseDigest(tables), digest));
  }

  #put(item: HostItem): void {
    if (item.kind === "dip") this.#dips.set(item.dipId, item);
    else if (item.kind === "mux" && item.stopped === true) this.#muxes.delete(hostItemKey(item));
    else if (item.kind === "mux") this.#muxes.add(hostItemKey(item));
    else if (item.kind === "outbound") this.#outbounds.set(hostItemKey(item), item);
    else if (item.kind === "range") {
      const key = hostItemKey(item);
      this.#ranges.set(key, item);
      this.#keys.set(rangeName(item), key);
    }
  }

  #remove(key: string): void {
    const range = this.#ranges.get(key);
    if (range !== undefined) {
      this.#ranges.delete(key);
      this.#keys.delete(rangeName(range));
    }
    this.#muxes.delete(key);
    this.#outbounds.delete(key);
    if (key.startsWith("dip/")) this.#dips.delete(Number(key.slice("dip/".length)) as DipId);
  }
}

const isAfter = (a: Position, b: Position): boolean => comparePositions(a, b) > 0;

function* upserts(changes: readonly HostChange[]): Iterable<HostItem> {
  for (const change of changes) if (change.op === "upsert") yield change.item;
}
