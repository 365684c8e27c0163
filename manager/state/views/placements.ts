/** Which MUXes announce each VIP, and where. Derived from the state, and recomputed only when the inputs change. */
import type { VipId } from "../../../lib/core/brands.js";
import { isEqual } from "../../../lib/core/equal.js";
import { isOfAllRouted, type Placement } from "../../../lib/dataplane/placement.js";
import { mildestMisfit, type Misfit, type Misfits, misfitsOf } from "../addresses/misfit.js";
import { clientSubnets, placementOf } from "../addresses/placement.js";
import { type AddressPool, poolWith } from "../../../lib/objects/address-pool.js";
import type { MuxPool } from "../mux-pool.js";
import { byText } from "../order.js";
import type { VipMap } from "../vip-map.js";

export interface PlacedVip {
  readonly placement: Placement;
  /** Subnets whose clients reach the VIP on-link at a MUX's secondary interface; see `clientSubnets`. */
  readonly subnets: readonly { readonly mux: string; readonly subnet: string }[];
}

export class Placements {
  /** Grows when the status of a VIP may have changed. */
  revision = 0;
  readonly #objects: VipMap;
  readonly #muxes: MuxPool;
  readonly #placed = new Map<VipId, PlacedVip>();
  readonly #misfits = new Map<VipId, Misfits>();
  /** AddressPools with `spec.announce`. */
  #pools: readonly AddressPool[] = [];
  /** All that placements depend on; null: no VIP can have one. */
  #inputs: unknown = null;
  #hadUnsentRoutes = false;

  constructor({ objects, muxes }: { readonly objects: VipMap; readonly muxes: MuxPool }) {
    this.#objects = objects;
    this.#muxes = muxes;
  }

  /** Returns where the VIP is announced; null: by every MUX, as the MUX's settings say. */
  of(id: VipId): PlacedVip | null {
    return this.#placed.get(id) ?? null;
  }

  misfit(id: VipId): Misfit | null {
    const misfits = this.#misfits.get(id);
    return misfits === undefined ? null : mildestMisfit(misfits, this.#muxes.all());
  }

  /** Reads the MUXes and AddressPools again after a change. Returns true if all VIPs need `update`. */
  readInputs(): boolean {
    const hasUnsentRoutes = this.#muxes.all().some(({ networks }) => networks?.faults.some(isOfAllRouted));
    if (this.#placed.size + this.#misfits.size > 0 || hasUnsentRoutes || this.#hadUnsentRoutes) this.revision++;
    this.#hadUnsentRoutes = hasUnsentRoutes;
    this.#pools = [...this.#objects.all("AddressPool")]
      .flatMap(({ ref: { name }, spec, deleting }) => (spec.announce && !deleting ? { name, spec } : []))
      .sort((a, b) => byText(a.name, b.name));
    const muxes = this.#muxes.all().map(({ name, networks }) => ({ name, ...networks, faults: null }));
    const before = this.#inputs;
    this.#inputs =
      this.#pools.length > 0 || muxes.some(({ routes }) => routes === "layer2") ? [this.#pools, muxes] : null;
    return !isEqual(before, this.#inputs);
  }

  /** Recomputes the VIP's placement. Returns true if its `subnets` have changed. */
  update(id: VipId): boolean {
    const before = this.of(id)?.subnets ?? [];
    const address = this.#inputs === null ? undefined : this.#objects.vipById(id)?.spec.address;
    const placement = address && placementOf(address, this.#muxes.all(), poolWith(this.#pools, address)?.spec.announce);
    const misfits = address ? misfitsOf(address, placement || null, this.#muxes.all()) : null;
    const formerMisfit = this.misfit(id);
    if (misfits === null) this.#misfits.delete(id);
    else this.#misfits.set(id, misfits);
    if (!isEqual(formerMisfit, this.misfit(id))) this.revision++;
    if (!address || !placement) return this.#placed.delete(id) && before.length > 0;
    const subnets = placement.places.flatMap((place) => {
      const mux = this.#muxes.named(place.mux)!; // `placementOf` names only these MUXes
      return clientSubnets(address, place, mux).map((subnet) => ({ mux: mux.name, subnet }));
    });
    this.#placed.set(id, { placement, subnets });
    return !isEqual(before, subnets);
  }

  /** Sorted subnets of a MUX's secondary interfaces that have VIPs. O(placed VIPs). */
  subnetsAt(name: string): readonly string[] {
    const own = this.#placed.values().flatMap(({ subnets }) => subnets.filter(({ mux }) => mux === name));
    return [...new Set(own.map(({ subnet }) => subnet))].sort();
  }
}
