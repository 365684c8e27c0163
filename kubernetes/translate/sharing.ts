/**
 * [pure] Joins groups with the same sharing key and the same wanted address into one frontend. Such groups are in
 * different namespaces, if the address's pool allows that, or use MetalLB's key. That key only permits sharing: a
 * Service without an address joins the first one in its namespace whose ports differ, or else gets its own address.
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { type AddressPools, admits, poolOf } from "./address-pools.js";
import { nameOf, type Owner } from "./owner.js";
import { formerAddress, hasAddress, type Problem, requestOf } from "./placement.js";
import type { Service } from "./resources.js";

/** The groups of one frontend, which share its address, and their Services. */
export interface Sharers {
  readonly groups: readonly string[];
  readonly services: readonly Service[];
  /** The wanted address; null: any, or the Services have no sharing key. */
  readonly address: string | null;
}

export interface Group {
  readonly name: string;
  /** The group's Services that are to be served in the address family. */
  readonly services: readonly Service[];
  /** Address of its Vip. */
  readonly address: string | undefined;
}

export const keyOfSharing = (service: Service): string | null => service.sharingKey ?? service.optionalSharingKey;

/** The sharing key as the value of a label. */
export function sharingIdOf(owner: Owner, service: Service): string | null {
  const key = keyOfSharing(service);
  return key === null ? null : nameOf(owner, "key", key);
}

/** Partitions the groups into frontends. */
export function joinGroups(groups: readonly Group[], family: AddressFamily, pools: AddressPools): readonly Sharers[] {
  const byKey = new Map<string | null, Sharers[]>();
  const singles = groups.map((group): Sharers => {
    return { groups: [group.name], services: group.services, address: wantedBy(group, family, pools) };
  });
  const rankOf = ({ address, services: [first] }: Sharers): string =>
    `${address === null ? 1 : 0} ${first?.createdAt ?? ""} ${first?.key ?? ""}`;
  for (const single of singles.sort((a, b) => (rankOf(a) < rankOf(b) ? -1 : 1))) {
    const key = single.services.map(keyOfSharing)[0] ?? null;
    const others = byKey.get(key) ?? [];
    byKey.set(key, others);
    const host = key === null ? undefined : others.find((other) => mayJoin(single, other, pools));
    if (host === undefined) others.push(single);
    else
      others[others.indexOf(host)] = {
        address: host.address,
        groups: [...host.groups, ...single.groups],
        services: [...host.services, ...single.services],
      };
  }
  return [...byKey.values()].flat();
}

function wantedBy({ services, address }: Group, family: AddressFamily, pools: AddressPools): string | null {
  if (services.every((service) => keyOfSharing(service) === null)) return null;
  // If some Services of the group have an address, the requests of those without one are ignored.
  const served = services.filter((service) => formerAddress(service, family) !== undefined);
  const requests = (served.length > 0 ? served : services).flatMap((service) => {
    const request = requestOf(service, family);
    return "reason" in request ? [] : request;
  });
  const present = address ?? served.map((service) => formerAddress(service, family))[0] ?? null;
  const pool = poolOf(pools, present ?? "")?.name;
  const isWanted = requests.every(({ addressPool }) => [pool ?? addressPool, ""].includes(addressPool));
  return requests.find((request) => request.address !== "")?.address ?? (isWanted ? present : null);
}

function mayJoin(guest: Sharers, host: Sharers, pools: AddressPools): boolean {
  const all = [...guest.services, ...host.services];
  const agreeIn = (field: "namespace" | "addressPool"): boolean => new Set(all.map((one) => one[field])).size === 1;
  const { address } = guest;
  if (address === null) {
    const portsOf = ({ services }: Sharers) =>
      services.flatMap(({ ports }) => ports.map((p) => p.protocol + String(p.port)));
    const taken = new Set(portsOf(host));
    return agreeIn("namespace") && agreeIn("addressPool") && !portsOf(guest).some((port) => taken.has(port));
  }
  if (address !== host.address) return false;
  if (agreeIn("namespace")) return true;
  const pool = poolOf(pools, address);
  if (pool === undefined) return all.every((one) => hasAddress(one, address)); // e.g. during a pool's rename
  return pool.isSharedAcrossNamespaces && all.every((one) => admits(pool, one.namespace) || hasAddress(one, address));
}

/** Returns a problem if a peer in another namespace has the requested address, and the pool forbids sharing it. */
export function sharingProblem(
  service: Service,
  peers: readonly Service[],
  family: AddressFamily,
  pools: AddressPools,
): Problem | null {
  const request = requestOf(service, family);
  if ("reason" in request) return null;
  const pool = poolOf(pools, request.address);
  const isTaken = peers.some((peer) => peer.namespace !== service.namespace && hasAddress(peer, request.address));
  if (!isTaken || pool?.isSharedAcrossNamespaces !== false) return null;
  const message = `another namespace has ${request.address}, and AddressPool ${pool.name} lacks shareAcrossNamespaces`;
  return { reason: "SharingConflict", message };
}
