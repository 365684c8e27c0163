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
  readonly words: readonly number[];
}

/** Link that belongs to no DIP. */
const NO_LINK = 0;

export class DipsOfPort {
  #dips: readonly Dip[] = [];

  set(address: IpAddress, dipId: DipId): void {
    const words = [...(addressWords(address) ?? [])];
    const others = this.#dips.filter((dip) => dip.dipId !== dipId && !isSame(dip.words, words));
    this.#dips = [...others, { dipId, isIpv6: familyOf(address) === "ipv6", words }];
  }

  delete(dipId: DipId): void {
    this.#dips = this.#dips.filter((dip) => dip.dipId !== dipId);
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
    let only = NO_LINK;
    let count = 0;
    for (const dip of this.#dips) {
      if (dip.isIpv6 !== isIpv6) continue;
      if (isSource(view, offset, dip)) return dip.dipId;
      only = dip.dipId;
      count++;
    }
    return count === 1 ? only : NO_LINK;
  }
}

const isSame = (a: readonly number[], b: readonly number[]): boolean => a.every((word, index) => word === b[index]);

function isSource(view: DataView, offset: number, { isIpv6, words }: Dip): boolean {
  if (!isIpv6) return view.getInt32(offset + IPV4_SOURCE) === words[3];
  for (let word = 0; word < 4; word++) if (view.getInt32(offset + IPV6_SOURCE + word * 4) !== words[word]) return false;
  return true;
}
