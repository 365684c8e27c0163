/**
 * VIPs by which the flows of each DIP may leave the site. A flow uses the group of VIPs (lib/core/destinations.ts) with
 * the longest prefix that contains its remote, then the one with the highest priority, then the one with the lowest id.
 */
import type { VipId } from "../../../lib/core/brands.js";
import { groupKey, groupsOf } from "../../../lib/core/destinations.js";
import { UDP_IDLE_SECONDS_MIN } from "../../../lib/core/ports.js";
import type { HostOutboundItem } from "../../../lib/dataplane/host-items.js";
import type { Addresses } from "./addresses.js";
import { DestinationFilter, NO_MATCH } from "./destination-filter.js";

export interface OutboundVip {
  readonly vipId: VipId;
  readonly vip: number;
  readonly groupKey: string;
  readonly filter: DestinationFilter;
  /** True if all flows of a DIP leave by the same VIP. */
  readonly isPaired: boolean;
  /** Idle times in ms; undefined: default of the data plane. */
  readonly tcpIdleMs: number | undefined;
  readonly udpIdleMs: number | undefined;
  readonly resetsWhenIdle: boolean;
  /** Datagrams of one port of the backend leave from one port of the VIP, whatever their destination. */
  readonly mapsEndpointIndependently: boolean;
  /** Time in s that a first packet waits for a port; undefined: default of the data plane. */
  readonly holdSeconds: number | undefined;
  /** The backend gets an error for a first packet that got no port in time. */
  readonly answersExhaustion: boolean;
}

const NO_VIPS: readonly OutboundVip[] = [];
const NO_GROUPS: readonly (readonly OutboundVip[])[] = [];

export class OutboundVips {
  readonly #addresses: Addresses;
  readonly #ofDip = new Map<number, readonly OutboundVip[]>();
  readonly #groupsOfDip = new Map<number, readonly (readonly OutboundVip[])[]>();
  /** Filters by the key of their group. They are shared, since all members of a pool have the same long lists. */
  readonly #filters = new Map<string, { readonly filter: DestinationFilter; users: number }>();

  constructor(addresses: Addresses) {
    this.#addresses = addresses;
  }

  /** VIPs of the DIP, ascending by id. */
  of(dipId: number): readonly OutboundVip[] {
    return this.#ofDip.get(dipId) ?? NO_VIPS;
  }

  /** Groups of the DIP's VIPs, by descending priority. None is empty. */
  groupsOf(dipId: number): readonly (readonly OutboundVip[])[] {
    return this.#groupsOfDip.get(dipId) ?? NO_GROUPS;
  }

  /** VIPs for the DIP's new flows to the remote, ascending by id. */
  towards(dipId: number, remote: number): readonly OutboundVip[] {
    const groups = this.groupsOf(dipId);
    let best = NO_VIPS;
    let longest = NO_MATCH;
    for (let i = 0; i < groups.length; i++) {
      const group = groups[i]!; // i < length
      const length = group[0]!.filter.match(this.#addresses, remote); // not empty
      if (length <= longest) continue;
      best = group;
      longest = length;
    }
    return best;
  }

  put(item: HostOutboundItem): void {
    const key = groupKey(item);
    const shared = this.#filters.getOrInsertComputed(key, () => ({ filter: new DestinationFilter(item), users: 0 }));
    shared.users++;
    const added = { ...optionsOf(item), vip: this.#addresses.take(item.vip), groupKey: key, filter: shared.filter };
    const vips = [...this.of(item.dipId), added].sort((a, b) => a.vipId - b.vipId);
    this.#set(item.dipId, vips);
  }

  remove(item: HostOutboundItem): void {
    const key = groupKey(item);
    if (--this.#filters.get(key)!.users === 0) this.#filters.delete(key); // `put` has counted it
    this.#addresses.release(this.#addresses.find(item.vip));
    const rest = this.of(item.dipId).filter((other) => other.vipId !== item.vipId);
    this.#set(item.dipId, rest);
  }

  #set(dipId: number, vips: readonly OutboundVip[]): void {
    if (vips.length === 0) {
      this.#ofDip.delete(dipId);
      this.#groupsOfDip.delete(dipId);
      return;
    }
    this.#ofDip.set(dipId, vips);
    this.#groupsOfDip.set(dipId, groupsOf([...vips].sort((a, b) => b.filter.priority - a.filter.priority)));
  }
}

function optionsOf(item: HostOutboundItem): Omit<OutboundVip, "vip" | "groupKey" | "filter"> {
  const {
    vipId,
    selection,
    tcpIdleSeconds: tcp,
    udpIdleSeconds: udp,
    idleReset,
    onExhaustion,
    udpMapping,
    queueSeconds,
  } = item;
  return {
    vipId,
    isPaired: selection === "paired",
    tcpIdleMs: tcp === undefined ? undefined : tcp * 1_000,
    udpIdleMs: udp === undefined ? undefined : Math.max(UDP_IDLE_SECONDS_MIN, udp) * 1_000,
    resetsWhenIdle: idleReset !== false,
    mapsEndpointIndependently: udpMapping === "endpointIndependent",
    holdSeconds: queueSeconds,
    answersExhaustion: onExhaustion !== "drop",
  };
}
