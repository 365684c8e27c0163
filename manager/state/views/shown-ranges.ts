/**
 * The SNAT ranges in the views of MUXes and hosts. They are read from the allocator, and not stored again.
 *
 * A range is in the MUX view as long as its VIP is: from the VIP's first activation until its deletion is
 * activated. It is in a host's view when it is in the MUX view and the host runs the DIP. Ownership does not depend on
 * either: if a VIP returns with the same address, its ranges return to the views.
 */
import type { DipId, HostId, IpAddress, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import type { DipRecord } from "../dip-table.js";
import type { ItemSources } from "./item-sources.js";
import { SNAT_PROTOCOLS, type RangeBlock } from "../snat/port-ranges.js";
import { rangeItems, rangesOfDip } from "./range-items.js";
import type { PortSpace } from "../snat/port-space.js";

export class ShownRanges {
  readonly #sources: ItemSources;
  /** VIPs that are in the MUX view. */
  readonly #vips = new Map<IpAddress, VipId>();
  readonly #addresses = new Map<VipId, IpAddress>();

  constructor(sources: ItemSources) {
    this.#sources = sources;
  }

  show(id: VipId, address: IpAddress): void {
    this.#vips.set(address, id);
    this.#addresses.set(id, address);
  }

  hide(id: VipId, address: IpAddress): void {
    this.#vips.delete(address);
    this.#addresses.delete(id);
  }

  vipAt(address: IpAddress): VipId | undefined {
    return this.#vips.get(address);
  }

  addressOf(id: VipId): IpAddress | undefined {
    return this.#addresses.get(id);
  }

  /** Visits the owned ranges of an address, whether it is shown or not. */
  visit(vip: IpAddress, visit: (block: RangeBlock, dip: DipRecord) => void): void {
    for (const protocol of SNAT_PROTOCOLS) {
      this.#sources.snat.space(vip, protocol)?.visitAllOwned((range, count, dip) => {
        visit({ vip, protocol, range, count }, this.#sources.dips.must(dip));
      });
    }
  }

  /** Returns the port spaces of the shown VIPs. */
  spaces(): readonly { readonly vipId: VipId; readonly space: PortSpace }[] {
    return [...this.#addresses].flatMap(([vipId, vip]) =>
      SNAT_PROTOCOLS.flatMap((protocol) => {
        const space = this.#sources.snat.space(vip, protocol);
        return space === null ? [] : [{ vipId, space }];
      }),
    );
  }

  *ofMuxes(): Iterable<MuxItem> {
    for (const { vipId, space } of this.spaces()) yield* rangeItems(vipId, space);
  }

  *ofHost(id: HostId): Iterable<HostItem> {
    for (const dip of this.#sources.hosts.must(id).dips) yield* this.ofDip(dip);
  }

  ofDip(dipId: DipId): readonly HostItem[] {
    return this.#sources.snat.spacesOf(dipId).flatMap((space) => {
      const vipId = this.#vips.get(space.vip);
      return vipId === undefined ? [] : rangesOfDip(vipId, space, dipId);
    });
  }
}
