/**
 * [pure] Keeps the few items of the projection that the control side of a MUX needs: the VIPs to announce with their
 * rules, and the members of the pool. All other items are stored in the tables only.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { TableDelta } from "../../lib/dataplane/contract.js";
import {
  muxItemKey,
  type MuxChange,
  type MuxItem,
  type MuxPeerItem,
  type MuxRuleItem,
  type MuxVipItem,
} from "../../lib/dataplane/mux-items.js";

export class WatchedItems {
  /** VIPs that have had ports of SNAT or inbound NAT. */
  readonly natVips = new Set<number>();
  readonly #name: string;
  readonly #vips = new Map<string, MuxVipItem>();
  readonly #rules = new Map<string, MuxRuleItem>();
  readonly #peers = new Map<string, MuxPeerItem>();
  #announced: readonly IpAddress[] | null = null;

  /** `name` is that of this MUX. */
  constructor(name: string) {
    this.#name = name;
  }

  /** Applies a delta that is in force. */
  follow(delta: TableDelta<MuxItem, MuxChange>): void {
    if (delta.kind === "snapshot") {
      this.#vips.clear();
      this.#rules.clear();
      this.natVips.clear();
      this.#announced = null;
      this.#peers.clear();
      for (const item of delta.items) this.#put(item);
      return;
    }
    for (const change of delta.changes) {
      if (change.op === "upsert") this.#put(change.item);
      else this.#remove(change.key);
    }
  }

  /** Returns the VIPs that this MUX may announce. Returns the same array until a VIP or a rule changes. */
  announcedVips(): readonly IpAddress[] {
    return (this.#announced ??= [...this.vips()]
      .filter(
        ({ announced, placement }) => announced && placement?.places.some(({ mux }) => mux === this.#name) !== false,
      )
      .map(({ address }) => address));
  }

  vips(): Iterable<MuxVipItem> {
    return this.#vips.values();
  }

  rules(): Iterable<MuxRuleItem> {
    return this.#rules.values();
  }

  peerNamed(name: string): MuxPeerItem | null {
    return this.#peers.values().find((peer) => peer.name === name) ?? null;
  }

  /** Names of the pool's members. */
  get pool(): string[] {
    return [...this.#peers.values()].map(({ name }) => name);
  }

  #put(item: MuxItem): void {
    if (item.kind === "vip") this.#vips.set(muxItemKey(item), item);
    else if (item.kind === "rule") this.#rules.set(muxItemKey(item), item);
    else if (item.kind === "mux") this.#peers.set(muxItemKey(item), item);
    else if (item.kind === "snat" || item.kind === "nat") this.natVips.add(item.vipId);
    if (item.kind === "vip" || item.kind === "rule") this.#announced = null;
  }

  #remove(key: string): void {
    const vip = this.#vips.get(key);
    if (vip !== undefined) this.natVips.delete(vip.vipId);
    if (this.#vips.delete(key) || this.#rules.delete(key)) this.#announced = null;
    this.#peers.delete(key);
  }
}
