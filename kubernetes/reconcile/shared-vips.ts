/**
 * [pure] Decides which Services are served at which address, in one family. There is one rule:
 *
 *     A Service is served at the address in its status, until its status has another one.
 *
 * A Service that asks for another address is therefore in two frontends: its *current* one and its *target*. If the
 * Managers accept the target, the status changes, and a later pass removes the Service from the former address. If they
 * refuse, nothing has to be undone.
 *
 * 1. `claimantsOf` finds the rights of the Services that have an address in their status, which may have been copied.
 * 2. `currentFrontends` gives each address to one sharing key, and each group to one address. A Service that loses
 *    there because it has changed its key is a *guest*: it is still served, and asks for another address.
 * 3. `chooseTargets` finds a frontend for guests, new Services, and groups whose oldest Service requests another
 *    address or pool. The others follow it, unless one of them requests something else.
 */
import { groupBy } from "../../lib/core/group-by.js";
import { admits, poolOf } from "../translate/address-pools.js";
import { type FrontendInput, vipNameOf } from "../translate/frontend.js";
import { groupOf } from "../translate/owner.js";
import {
  type Addresses,
  formerAddress,
  fulfils,
  isTakenIn,
  listedPorts,
  place,
  type Placement,
  type Problem,
  type Request,
  requestOf,
} from "../translate/placement.js";
import type { Service } from "../translate/resources.js";
import { keyOfSharing, sharingIdOf } from "../translate/sharing.js";
import { hasDetail } from "../translate/status.js";
import type { StoredVip } from "./site-view.js";

export interface SharingInput extends Pick<FrontendInput, "owner" | "family">, Omit<Addresses, "stored" | "nameFor"> {
  /** With each Service, all that have the same key or the same address in their status. */
  readonly services: readonly Service[];
  /** The Vips that are labelled with the group of one of `services`, or have the address in its status. */
  readonly vips: readonly StoredVip[];
  readonly hasVip: (name: string) => boolean;
}

/** The Services of one frontend, each list in the order in which they get their ports. */
export interface Sharers extends Request, Placement {
  /** The Service whose group and key are in the Vip's labels. */
  readonly labelled: Service;
  readonly vip: StoredVip | undefined;
  /** Services that have the address in their status. */
  readonly present: readonly Service[];
  readonly joining: Service[];
}

export interface Assignment {
  /** The frontend of the address in the status, or the reason why the Service may not use that address. */
  readonly current: Sharers | Problem | undefined;
  /** The frontend that the Service asks for, or why it cannot have one. Undefined: it asks for none but `current`. */
  readonly target: Sharers | Problem | undefined;
  readonly isGuest: boolean;
  /** True if `current` is all that the Service asks for. It then has a target only to follow its group. */
  readonly isContent: boolean;
}

/** A Service with an address in its status. */
interface Claimant {
  readonly service: Service;
  readonly group: string;
  readonly address: string;
  /** Undefined also if the Vip at the address is none of its claimants' concern. */
  readonly vip: StoredVip | undefined;
  /** True if the Vip has its ports. Without a Vip: if its status does not say that another Service has the address. */
  readonly isServed: boolean;
  /** False if the address belongs to another namespace, and its pool forbids sharing it. */
  readonly isAdmitted: boolean;
  /** True if it has shared the address, or has been left out only for a conflict. */
  readonly wasSharing: boolean;
  /** True if it has another key than the one with which it came to the address. */
  readonly hasNewKey: boolean;
  /** True if its key may become that of the address. */
  readonly mayOwn: boolean;
  /** True unless it requests another address or pool. */
  readonly acceptsAddress: boolean;
}

/** Returns the assignments by the key of the Service. */
export function assignAddresses(input: SharingInput): ReadonlyMap<string, Assignment> {
  const { family } = input;
  const services = input.services.toSorted(byAge);
  const vipAt = new Map(input.vips.map((vip) => [vip.address, vip]));
  const claimants = [...groupBy(services, (service) => formerAddress(service, family))].flatMap(([address, all]) =>
    address === undefined ? [] : claimantsOf(input, address, all, vipAt.get(address)),
  );
  const current = currentFrontends(input, claimants);
  const targets = chooseTargets(input, services, current);
  const content = new Set(
    [...current.settled.values()].flat().flatMap((one) => (one.acceptsAddress ? one.service : [])),
  );
  const assignmentOf = (one: Service): Assignment => ({
    current: current.frontends.get(one),
    target: targets.get(one),
    isGuest: current.guests.has(one),
    isContent: content.has(one),
  });
  return new Map(services.map((one) => [one.key, assignmentOf(one)]));
}

function claimantsOf(input: SharingInput, address: string, all: readonly Service[], vip?: StoredVip): Claimant[] {
  const { owner, family, pools } = input;
  const pool = poolOf(pools, address);
  const wasGuest = (service: Service): boolean => hasDetail(service, owner.loadBalancerClass, "SharingKeyChanged");
  const hasLabel = (service: Service): boolean => groupOf(owner, service) === vip?.group;
  const hasKey = (service: Service): boolean =>
    vip === undefined || (vip.sharingId === null ? hasLabel(service) : sharingIdOf(owner, service) === vip.sharingId);
  // Each port of the Vip counts for one Service only, so that a copy of a status gives no right to the address.
  const free = new Set(vip?.ports);
  const served = ranked(all, (one) => [hasLabel(one) && hasKey(one), wasGuest(one), hasKey(one)]).filter((one) => {
    if (isTakenIn(one, family)) return false;
    const listed = listedPorts(one, family);
    const ports = (listed.length > 0 ? listed : portsOf(one)).filter((port) => free.delete(port));
    return vip === undefined || wasGuest(one) || ports.length > 0;
  });
  const namespace = served[0]?.namespace ?? vip?.namespace ?? all[0]?.namespace;
  const claimants = all.map((service): Claimant => {
    const isServed = served.includes(service);
    const isAdmitted = service.namespace === namespace || pool?.isSharedAcrossNamespaces !== false;
    const isLeftOut = !isServed && service.conditions.some(({ reason }) => reason === "SharingConflict");
    const wasSharing = isAdmitted && ((isServed && vip !== undefined) || wasGuest(service) || isLeftOut);
    const request = requestOf(service, family);
    // An address that is in no pool is reported, and not replaced by one of the requested pool (P6 in placement.ts).
    const accepts = (wanted: Request): boolean =>
      fulfils(vip ?? { address, addressPool: (pool ?? { name: wanted.addressPool }).name }, wanted, input);
    return {
      service,
      group: groupOf(owner, service),
      address,
      vip,
      isServed,
      isAdmitted,
      wasSharing,
      // A Service may be a guest only in the other family, so the Vip's key decides if it has one.
      hasNewKey: wasSharing && (!hasKey(service) || (wasGuest(service) && !vip?.sharingId)),
      mayOwn: wasSharing || (isAdmitted && (vip === undefined ? isServed : hasKey(service))),
      acceptsAddress: !("reason" in request) && accepts(request),
    };
  });
  if (claimants.some(({ mayOwn }) => mayOwn)) return claimants;
  // No Service has a right to the address, so the Managers decide whether it is free.
  return vip ? claimantsOf(input, address, all) : claimants.map((one) => ({ ...one, mayOwn: one.isAdmitted }));
}

interface Current {
  readonly frontends: ReadonlyMap<Service, Sharers | Problem>;
  readonly guests: ReadonlySet<Service>;
  /** For each group, its Services at the group's address. They are no guests. */
  readonly settled: ReadonlyMap<string, readonly Claimant[]>;
}

function currentFrontends(input: SharingInput, claimants: readonly Claimant[]): Current {
  // The first claimant decides the key of its address, and the address of its group.
  const owners = new Map<string, Service>();
  const addresses = new Map<string, string>();
  const isAtGroup = ({ group, address }: Claimant): boolean => (addresses.get(group) ?? address) === address;
  const hasOwnersKey = ({ service, address }: Claimant): boolean => mayShare(service, owners.get(address) ?? service);
  const oldestFirst = claimants.toSorted((a, b) => byAge(a.service, b.service));
  const members = groupBy(
    ranked(oldestFirst, (one) => [!one.hasNewKey, one.isServed]),
    ({ group }) => group,
  );
  // The statuses of a group that moves are written one after the other, so its oldest Service shows the direction.
  const isLeftBehind = ({ group, vip, address }: Claimant): boolean => {
    const [oldest, ...younger] = members.get(group) ?? [];
    if (!oldest || !conflictWith(input, vip ?? { address, addressPool: "" }, oldest.service)) return false;
    const movers = [oldest, ...younger.filter((one) => one.hasNewKey === oldest.hasNewKey)].map((one) => one.service);
    const isHolder = (one: Claimant) => one.address === oldest.address && one.group !== group && one.isServed;
    const holders = claimants.filter(isHolder).map((one) => one.service);
    return speakerOf(input, movers) !== undefined && portConflict(holders, movers, oldest.address) === null;
  };
  const byRight = ranked(claimants, (one) => [
    !one.hasNewKey,
    one.mayOwn && one.vip !== undefined,
    one.isServed,
    !isLeftBehind(one),
    one.group === one.vip?.group,
  ]);
  for (const one of byRight) {
    if (!isAtGroup(one) || (one.wasSharing && !hasOwnersKey(one))) continue;
    addresses.set(one.group, one.address);
    if (one.mayOwn && !owners.has(one.address)) owners.set(one.address, one.service);
  }
  const stays = (one: Claimant) => one.isAdmitted && owners.has(one.address) && hasOwnersKey(one) && isAtGroup(one);
  const isGuest = (one: Claimant) => !stays(one) && (one.wasSharing || (one.mayOwn && one.isServed && !isAtGroup(one)));
  const frontends = new Map<Service, Sharers | Problem>();
  for (const [address, all] of groupBy(claimants, (one) => one.address)) {
    const present = all.filter((one) => stays(one) || (isGuest(one) && one.isServed));
    const sharers = sharersOf(input, present, present.filter(stays));
    for (const one of all)
      frontends.set(
        one.service,
        sharers && present.includes(one) ? sharers : takenBy(input, sharers?.labelled, address, one.service),
      );
  }
  const settled = claimants.filter((one) => !isGuest(one) && isAtGroup(one));
  const guests = new Set(claimants.filter(isGuest).map(({ service }) => service));
  return { frontends, guests, settled: groupBy(settled, ({ group }) => group) };
}

function sharersOf(input: SharingInput, all: readonly Claimant[], staying: readonly Claimant[]): Sharers | undefined {
  const listed = ({ service, isServed }: Claimant) => (isServed ? listedPorts(service, input.family) : []);
  const taken = new Set(all.flatMap(listed));
  const takesPort = (one: Claimant) =>
    portsOf(one.service).some((port) => taken.has(port) && !listed(one).includes(port));
  const present = ranked(all, (one) => [one.isServed, !takesPort(one)]).map(({ service }) => service);
  const [[first], [any]] = [present, all];
  if (first === undefined || any === undefined) return undefined;
  const { address, vip } = any;
  const owner = staying.find(({ group }) => group === vip?.group) ?? staying[0];
  // A Vip with only guests gets no key, because it would then look like the address of that key.
  const labelled = owner?.service ?? { ...first, sharingKey: null, optionalSharingKey: null };
  // The Vip keeps its pool during a request for another address: nothing else may show the pool of its address.
  const unchanged = { addresses: [], addressPool: vip?.addressPool || null };
  const accepted = vip && { addressPool: poolToName(vip, staying) };
  const requester = { ...labelled, ingress: first.ingress, ...(owner?.acceptsAddress ? accepted : unchanged) };
  const placement = placeFor(input, requester, vip ? [vip] : []);
  return { ...placement, address, addressPool: vip?.addressPool ?? "", labelled, vip, present, joining: [] };
}

/** A Vip that names a pool fulfils requests for that pool even after its address has been taken out of it. */
function poolToName(vip: StoredVip, staying: readonly Claimant[]): string | null {
  const requested = staying.flatMap(({ acceptsAddress, service }) => (acceptsAddress && service.addressPool) || []);
  return requested.includes(vip.addressPool) ? vip.addressPool : (requested[0] ?? null);
}

function chooseTargets(input: SharingInput, services: readonly Service[], current: Current) {
  const { owner, family } = input;
  const frontends = [...new Set(current.frontends.values())].filter((one) => "present" in one);
  const used = new Set(frontends.map(({ vip }) => vip));
  // A status is written after the Vip, so a Vip that no status names yet is offered to the group in its label.
  const unused = groupBy(
    input.vips.filter((vip) => !used.has(vip)),
    ({ group }) => group,
  );
  const byKey = new Map<string | null, Sharers[]>(groupBy(frontends, ({ labelled }) => keyOfSharing(labelled)));
  const targets = new Map<Service, Sharers | Problem>();

  const find = (service: Service, group: readonly Service[]): Sharers | Problem => {
    const request = requestOf(service, family);
    if ("reason" in request) return request;
    const stored = (unused.get(groupOf(owner, service)) ?? []).filter((vip) => fulfils(vip, request, input));
    const key = keyOfSharing(service);
    const peers = key === null ? [] : (byKey.get(key) ?? []).filter((one) => one !== current.frontends.get(service));
    const shared = stored.length > 0 ? undefined : peers.find((one) => mayJoin(input, one, request, group));
    if (shared !== undefined) return shared;
    const [vip] = stored;
    const { candidates, problem } = placeFor(input, { ...service, ingress: [] }, stored);
    if (problem !== null) return problem;
    const foreign = peers.find((one) => isAt(one, request) && one.labelled.namespace !== service.namespace);
    if (foreign !== undefined) return takenBy(input, foreign.labelled, request.address, service);
    const { address, addressPool } = vip ?? request;
    const sharers = { address, addressPool, candidates, problem, labelled: service, vip, present: [], joining: [] };
    if (key !== null) byKey.set(key, [...(byKey.get(key) ?? []), sharers]);
    return sharers;
  };

  /** Gives all Services of a group one target. Without `sharers`, the first one with a valid request chooses it. */
  const send = (group: readonly Service[], sharers?: Sharers): void => {
    for (const service of group) {
      const target = sharers === undefined ? find(service, group) : (conflictWith(input, sharers, service) ?? sharers);
      targets.set(service, target);
      if ("present" in target) (sharers = target).joining.push(service);
    }
  };

  const groups = [...groupBy(services, (service) => groupOf(owner, service))];
  for (const [name, all] of ranked(groups, ([group]) => [unused.has(group)])) {
    const settled = current.settled.get(name) ?? [];
    const others = all.filter((service) => !settled.some((one) => one.service === service));
    const [first] = settled;
    const sharers = first && current.frontends.get(first.service);
    const present = settled.map(({ service }) => service);
    const asking = settled.filter((one) => !one.acceptsAddress).map(({ service }) => service);
    const speaker = first?.acceptsAddress === false ? speakerOf(input, present) : undefined;
    const target = speaker && forAll(find(speaker, present), present);
    if (target !== undefined && "present" in target) send(present, target);
    else for (const one of asking) targets.set(one, target ?? disagreement(input, one, first?.address ?? ""));
    if (sharers === undefined || "present" in sharers) send(others, sharers);
    else for (const service of others) targets.set(service, sharers);
  }
  return targets;
}

/** Returns the Service whose request fulfils those of all others, which is the most specific one. */
const speakerOf = (input: SharingInput, group: readonly Service[]): Service | undefined =>
  group.find((service) => {
    const request = requestOf(service, input.family);
    return !("reason" in request) && group.every((other) => conflictWith(input, request, other) === null);
  });

/** Returns the target if the whole group has room there. A port conflict at the target would split the group. */
function forAll(target: Sharers | Problem, group: readonly Service[]): Sharers | Problem {
  if ("reason" in target || group.length === 1) return target;
  return portConflict([...target.present, ...target.joining], group, target.address) ?? target;
}

/** Returns the first port of the group that one of `holders`, or an earlier Service of the group, has too. */
function portConflict(holders: readonly Service[], group: readonly Service[], address: string): Problem | null {
  const holderOf = new Map(holders.flatMap((holder) => portsOf(holder).map((port) => [port, holder] as const)));
  for (const service of group)
    for (const port of portsOf(service)) {
      const { key } = holderOf.get(port) ?? service;
      const [what, where] = [port.replace(" ", " port "), address || "the requested address"];
      const message = `Services ${key} and ${service.key} would both have ${what} of ${where}`;
      if (key !== service.key) return { reason: "SharingConflict", message };
      holderOf.set(port, service);
    }
  return null;
}

const isAt = (sharers: Sharers, { address }: Request): boolean => address !== "" && address === sharers.address;

/** True if a group may join the frontend of other groups with its key. */
function mayJoin(input: SharingInput, sharers: Sharers, request: Request, group: readonly Service[]): boolean {
  const all = [...sharers.present, ...sharers.joining];
  const agreeIn = (field: "namespace" | "addressPool"): boolean =>
    new Set([...all, ...group].map((one) => one[field])).size === 1;
  if (!fulfils(sharers, request, input)) return false;
  if (isAt(sharers, request)) {
    const pool = poolOf(input.pools, request.address);
    const isShared = pool?.isSharedAcrossNamespaces === true;
    return agreeIn("namespace") || (isShared && group.every(({ namespace }) => admits(pool, namespace)));
  }
  // Any address will do, so the group does not wait for one that the Managers may refuse.
  const isAvailable = sharers.vip !== undefined || sharers.address === "";
  const hasRoom = group.every((service) => portConflict(all, [service], sharers.address) === null);
  return isAvailable && hasRoom && agreeIn("namespace") && agreeIn("addressPool");
}

function conflictWith(input: SharingInput, offer: Request, service: Service): Problem | null {
  const request = requestOf(service, input.family);
  return "reason" in request || !fulfils(offer, request, input) ? disagreement(input, service, offer.address) : null;
}

function disagreement({ family }: SharingInput, service: Service, address: string): Problem {
  const request = requestOf(service, family);
  if ("reason" in request) return request;
  const wanted = `${request.address || "an address"}${request.addressPool && ` of AddressPool ${request.addressPool}`}`;
  const message = `the Services with its sharing key share ${address || "an address"}, and not all request ${wanted}`;
  return { reason: "SharingConflict", message };
}

function takenBy({ pools }: SharingInput, owner: Service | undefined, address: string, service: Service): Problem {
  const pool = poolOf(pools, address)?.name ?? "";
  if (owner === undefined) return { reason: "Refused", message: `another Service has ${address}` };
  if (!mayShare(service, owner)) return sharedWithoutKey(owner, address);
  const message =
    owner.namespace === service.namespace
      ? `the other Services with its sharing key do not have ${address}`
      : `another namespace has ${address}, and AddressPool ${pool} lacks shareAcrossNamespaces`;
  return { reason: "SharingConflict", message };
}

export const sharedWithoutKey = (owner: Service, address: string): Problem => ({
  reason: "Refused",
  message: `Service ${owner.key} has ${address}, too; give both the same ananta/sharing-key`,
});

const byAge = (a: Service, b: Service): number => (`${a.createdAt} ${a.key}` < `${b.createdAt} ${b.key}` ? -1 : 1);

const placeFor = (input: SharingInput, service: Service, stored: readonly StoredVip[]): Placement =>
  place(service, input.family, { ...input, stored, nameFor: (request) => vipNameOf(input, service, request) });

const mayShare = (a: Service, b: Service): boolean =>
  a.key === b.key || (keyOfSharing(a) !== null && keyOfSharing(a) === keyOfSharing(b));

const portsOf = ({ ports }: Service): readonly string[] => ports.map(({ protocol, port }) => `${protocol} ${port}`);

/** Sorts by the merits, the most important one first. Equal items keep their order. */
function ranked<Item>(items: readonly Item[], meritsOf: (item: Item) => readonly boolean[]): readonly Item[] {
  const rankOf = (item: Item): number => meritsOf(item).reduce((rank, merit) => 2 * rank + Number(merit), 0);
  return items.toSorted((a, b) => rankOf(b) - rankOf(a));
}
