/** The DIPs behind one `Port` (an interface or the server's stack). Finds the DIP that has sent a packet. */
import { familyOf } from "../../lib/core/address.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { IPV4_SOURCE } from "../../lib/packet/ipv4.js";
import { IPV6_SOURCE } from "../../lib/packet/ipv6.js";
import type { BackendPort } from "../kernel/ports/backend-port.js";

/** An address of a DIP: its own, or a floating VIP. */
interface Dip {
  readonly dipId: DipId;
  readonly isIpv6: boolean;
  readonly isRouted: boolean;
  readonly words: readonly number[];
}

interface Index {
  /** DIPs by the last 32-bit word of their address. */
  readonly byWord: ReadonlyMap<number, readonly Dip[]>;
  /** DIPs by the last word of their floating VIPs. Several DIPs may have the same VIP. */
  readonly floatingByWord: ReadonlyMap<number, readonly Dip[]>;
  /** DIP id of the family's only non-routed backend; `NO_LINK` if it has none or several. */
  readonly onlyIpv4: number;
  readonly onlyIpv6: number;
}

/** Value in `batch.links` for a packet that belongs to no DIP. */
const NO_LINK = 0;

export class DipsOfPort {
  readonly #senders: Pick<BackendPort, "isSender"> | null;
  readonly #floating = new Map<DipId, ReadonlySet<IpAddress>>();
  #dips: readonly Dip[] = [];
  /** Null: not built since the last change. */
  #index: Index | null = null;

  /** `senders` tells backends apart that hold the same floating VIP. */
  constructor(senders: Pick<BackendPort, "isSender"> | null = null) {
    this.#senders = senders;
  }

  set(address: IpAddress, dipId: DipId, isRouted = false): void {
    const added = dipAt(address, dipId, isRouted);
    const others = this.#dips.filter((dip) => dip.dipId !== dipId && !isSame(dip.words, added.words));
    this.#dips = [...others, added];
    this.#index = null;
  }

  setFloating(dipId: DipId, vips: ReadonlySet<IpAddress> | undefined): void {
    if (vips === this.#floating.get(dipId)) return;
    if (vips === undefined) this.#floating.delete(dipId);
    else this.#floating.set(dipId, vips);
    this.#index = null;
  }

  delete(dipId: DipId): void {
    this.#floating.delete(dipId);
    this.#dips = this.#dips.filter((dip) => dip.dipId !== dipId);
    this.#index = null;
  }

  /** True if the address at `at` is that of a routed backend. */
  isRouted(view: DataView, at: number, isIpv6: boolean): boolean {
    return this.#find(view, at, isIpv6)?.isRouted === true;
  }

  /**
   * Sets `batch.links` to the id of the DIP that sent each packet, from index `first` on. Packets of unknown senders
   * get `NO_LINK`; their number is returned.
   */
  link(batch: PacketBatch, first = 0): number {
    let unknown = 0;
    for (let index = first; index < batch.count; index++) {
      const link = this.#dipOf(batch.view, batch.offsets[index]!, batch.tags[index]!); // index < count
      if (link === NO_LINK) unknown++;
      batch.links[index] = link;
    }
    return unknown;
  }

  /** Finds the DIP by the packet's source address. Any other source belongs to the only backend, if there is one. */
  #dipOf(view: DataView, offset: number, macEnd: number): number {
    const isIpv6 = view.getUint8(offset) >>> 4 === 6;
    const at = offset + (isIpv6 ? IPV6_SOURCE : IPV4_SOURCE);
    const dip = this.#find(view, at, isIpv6) ?? this.#findHolder(view, at, isIpv6, macEnd);
    return dip?.dipId ?? (isIpv6 ? this.#indexed.onlyIpv6 : this.#indexed.onlyIpv4);
  }

  #find(view: DataView, at: number, isIpv6: boolean): Dip | null {
    const dips = this.#indexed.byWord.get(view.getInt32(isIpv6 ? at + 12 : at));
    if (dips === undefined) return null;
    for (const dip of dips) if (isAt(view, at, isIpv6, dip)) return dip;
    return null;
  }

  /** Finds the DIP that holds the floating VIP at `at`. Among several, the sender's hardware address decides. */
  #findHolder(view: DataView, at: number, isIpv6: boolean, macEnd: number): Dip | null {
    let first: Dip | null = null;
    for (const dip of this.#indexed.floatingByWord.get(view.getInt32(isIpv6 ? at + 12 : at)) ?? []) {
      if (!isAt(view, at, isIpv6, dip)) continue;
      if (this.#senders?.isSender(dip.dipId, isIpv6, macEnd) === true) return dip;
      first ??= dip;
    }
    return first;
  }

  get #indexed(): Index {
    return (this.#index ??= indexOf(this.#dips, this.#floating));
  }
}

function dipAt(address: IpAddress, dipId: DipId, isRouted: boolean): Dip {
  return { dipId, isIpv6: familyOf(address) === "ipv6", isRouted, words: [...(addressWords(address) ?? [])] };
}

function indexOf(dips: readonly Dip[], floating: ReadonlyMap<DipId, ReadonlySet<IpAddress>>): Index {
  const attached = dips.filter(({ isRouted }) => !isRouted);
  const holders = attached.flatMap(({ dipId }) =>
    [...(floating.get(dipId) ?? [])].map((vip) => dipAt(vip, dipId, false)),
  );
  const only = (isIpv6: boolean): number => {
    const [first, second] = attached.filter((dip) => dip.isIpv6 === isIpv6);
    return first !== undefined && second === undefined ? first.dipId : NO_LINK;
  };
  return { byWord: byLastWord(dips), floatingByWord: byLastWord(holders), onlyIpv4: only(false), onlyIpv6: only(true) };
}

function byLastWord(dips: readonly Dip[]): ReadonlyMap<number, readonly Dip[]> {
  return Map.groupBy(dips, ({ words }) => words[3]!); // four words
}

/** True if the address at `at` is that of the DIP, given that their last words are equal. */
const isAt = (view: DataView, at: number, isIpv6: boolean, dip: Dip): boolean =>
  dip.isIpv6 === isIpv6 && (!isIpv6 || hasPrefix(view, at, dip));

const isSame = (a: readonly number[], b: readonly number[]): boolean => a.every((word, index) => word === b[index]);

const hasPrefix = (view: DataView, at: number, { words }: Dip): boolean =>
  view.getInt32(at) === words[0] && view.getInt32(at + 4) === words[1] && view.getInt32(at + 8) === words[2];
