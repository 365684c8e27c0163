/** DIPs behind one port. It finds the DIP that a packet from this port belongs to. */
import { familyOf } from "../../lib/core/address.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { IPV4_SOURCE } from "../../lib/packet/ipv4.js";
import { IPV6_SOURCE } from "../../lib/packet/ipv6.js";

interface Dip {
  readonly dipId: DipId;
  readonly isIpv6: boolean;
  readonly isRouted: boolean;
  readonly words: readonly number[];
}

interface Index {
  /** By the last word of their address. */
  readonly byWord: ReadonlyMap<number, readonly Dip[]>;
  /** Link of the only machine of each family that may have a floating VIP, or `NO_LINK`. */
  readonly onlyIpv4: number;
  readonly onlyIpv6: number;
}

/** Link that belongs to no DIP. */
const NO_LINK = 0;

export class DipsOfPort {
  #dips: readonly Dip[] = [];
  /** Null: not built since the last change. */
  #index: Index | null = null;

  set(address: IpAddress, dipId: DipId, isRouted = false): void {
    const words = [...(addressWords(address) ?? [])];
    const others = this.#dips.filter((dip) => dip.dipId !== dipId && !isSame(dip.words, words));
    this.#dips = [...others, { dipId, isIpv6: familyOf(address) === "ipv6", isRouted, words }];
    this.#index = null;
  }

  delete(dipId: DipId): void {
    this.#dips = this.#dips.filter((dip) => dip.dipId !== dipId);
    this.#index = null;
  }

  /** True if the address at `at` is that of a routed machine. */
  isRouted(view: DataView, at: number, isIpv6: boolean): boolean {
    return this.#find(view, at, isIpv6)?.isRouted === true;
  }

  /**
   * Sets the link of each packet from the port to its DIP, beginning with packet `first`. Packets of unknown DIPs get
   * `NO_LINK`; their number is returned.
   */
  link(batch: PacketBatch, first = 0): number {
    let unknown = 0;
    for (let index = first; index < batch.count; index++) {
      const link = this.#dipOf(batch.view, batch.offsets[index]!); // index < count
      if (link === NO_LINK) unknown++;
      batch.links[index] = link;
    }
    return unknown;
  }

  /**
   * Finds the DIP by the packet's source address. An unknown source may be a VIP that the machine holds with floating
   * IP, if there is only one machine.
   */
  #dipOf(view: DataView, offset: number): number {
    const isIpv6 = view.getUint8(offset) >>> 4 === 6;
    const { onlyIpv4, onlyIpv6 } = (this.#index ??= indexOf(this.#dips));
    const dip = this.#find(view, offset + (isIpv6 ? IPV6_SOURCE : IPV4_SOURCE), isIpv6);
    return dip?.dipId ?? (isIpv6 ? onlyIpv6 : onlyIpv4);
  }

  #find(view: DataView, at: number, isIpv6: boolean): Dip | null {
    const dips = (this.#index ??= indexOf(this.#dips)).byWord.get(view.getInt32(isIpv6 ? at + 12 : at));
    if (dips === undefined) return null;
    for (const dip of dips) if (dip.isIpv6 === isIpv6 && (!isIpv6 || hasPrefix(view, at, dip))) return dip;
    return null;
  }
}

function indexOf(dips: readonly Dip[]): Index {
  const byWord = new Map<number, readonly Dip[]>();
  for (const dip of dips) byWord.set(dip.words[3]!, [...(byWord.get(dip.words[3]!) ?? []), dip]); // four words
  const only = (isIpv6: boolean): number => {
    const [first, second] = dips.filter((dip) => dip.isIpv6 === isIpv6 && !dip.isRouted);
    return first !== undefined && second === undefined ? first.dipId : NO_LINK;
  };
  return { byWord, onlyIpv4: only(false), onlyIpv6: only(true) };
}

const isSame = (a: readonly number[], b: readonly number[]): boolean => a.every((word, index) => word === b[index]);

const hasPrefix = (view: DataView, at: number, { words }: Dip): boolean =>
  view.getInt32(at) === words[0] && view.getInt32(at + 4) === words[1] && view.getInt32(at + 8) === words[2];
