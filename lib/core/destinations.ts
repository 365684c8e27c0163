/** Destinations for which a backend's flows use an outbound VIP. */

export const DESTINATIONS_MAX = 256;
/** Maximum length of `except`: enough for each node of a large cluster. Hosts search the list once per new flow. */
export const EXCEPTIONS_MAX = 1_024;
export const PRIORITY_MAX = 65_535;

/** Fields with their default are absent. */
export interface Destinations {
  /** Destination prefixes; absent: all addresses. Prefixes of another family than the VIP's match nothing. */
  readonly destinations?: readonly string[];
  /** Prefixes for which the VIP is not used. */
  readonly except?: readonly string[];
  /** Among VIPs that match with equally long prefixes, the highest wins. Absent: 0. */
  readonly priority?: number;
}

/**
 * Key by which the outbound VIPs of a DIP are grouped. The VIPs of a *group* share the flows to their destinations, and
 * the DIP needs SNAT ports in each group. The key is "" if all three fields have their defaults.
 */
export function groupKey({ destinations = [], except = [], priority = 0 }: Destinations): string {
  if (destinations.length + except.length + priority === 0) return "";
  return `${[...destinations].sort().join()} ${[...except].sort().join()} ${priority}`;
}

/** Returns the groups, each in the order of `vips`. */
export function groupsOf<Vip extends { readonly groupKey: string }>(vips: readonly Vip[]): readonly (readonly Vip[])[] {
  return [...new Set(vips.map((vip) => vip.groupKey))].map((key) => vips.filter((vip) => vip.groupKey === key));
}

/** Number by which hosts and Managers name a group: the id of its first VIP, or 0 for the group with the key "". */
export const groupId = ([first]: readonly { readonly groupKey: string; readonly vipId: number }[]): number =>
  first === undefined || first.groupKey === "" ? 0 : first.vipId;
