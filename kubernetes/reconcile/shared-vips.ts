/**
 * Decides which frontend keeps an address that Services of several frontends have in their status. Neither the Vip nor
 * the statuses are enough alone: the group in the Vip's label may have left, and a status may have been copied.
 *
 * 1. `servedAt` finds the Services that the Vip serves.
 * 2. `recipientOf` chooses the frontend that keeps the Vip.
 * 3. `leaversOf` finds the Services that need another address. Until they have one, their condition says so,
 *    and those that were served stay in the recipient's frontend as *guests*.
 *
 * If the site has lost the Vip, `formerHostsOf` finds the guests by their statuses alone.
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { groupBy } from "../../lib/core/group-by.js";
import { poolOf } from "../translate/address-pools.js";
import type { FrontendInput } from "../translate/frontend.js";
import {
  formerAddress,
  fulfils,
  hasAddress,
  isTakenIn,
  listedPorts,
  type Place,
  type Problem,
  requestOf,
} from "../translate/placement.js";
import type { Service } from "../translate/resources.js";
import { keyOfSharing, type Sharers, sharingIdOf } from "../translate/sharing.js";
import type { SiteView, StoredVip } from "./site-view.js";

export interface SharedVip {
  readonly vip: StoredVip;
  readonly recipient: Sharers;
  /**
   * Services that shared the Vip, but lack the recipient's sharing key. They need another address, and have none yet.
   */
  readonly leavers: readonly Service[];
}

type Planning = Pick<FrontendInput, "owner" | "pools" | "family"> & { readonly site: SiteView };

/** A Service with an address in its status, and its frontend. */
interface Claimant {
  readonly service: Service;
  readonly sharers: Sharers;
}

interface Dispute extends Planning {
  readonly vip: StoredVip;
  /** The frontend of the group in the Vip's label. */
  readonly holder: Sharers;
  readonly claimants: readonly Claimant[];
}

export function sharedVipsOf(planning: Planning, joined: readonly Sharers[]): SharedVip[] {
  const byGroup = new Map(joined.flatMap((sharers) => sharers.groups.map((group) => [group, sharers] as const)));
  return claimantsByAddress(planning, joined).flatMap(([address, claimants]) => {
    const vip = planning.site.vipAt(address);
    const holder = vip && byGroup.get(vip.group);
    if (vip === undefined || holder === undefined || claimants.every(({ sharers }) => sharers === holder)) return [];
    const dispute = { ...planning, vip, holder, claimants };
    const served = servedAt(dispute);
    const recipient = recipientOf(dispute, served);
    return { vip, recipient, leavers: leaversOf(dispute, served, recipient) };
  });
}

function claimantsByAddress({ family }: Planning, joined: readonly Sharers[]) {
  const all = joined.flatMap((sharers) => sharers.services.map((service): Claimant => ({ service, sharers })));
  return [...groupBy(all, ({ service }) => formerAddress(service, family) ?? "")].filter(([address]) => address !== "");
}

/** Each port of the Vip is credited to the first Service that lists it. Only Services with a port count as served. */
function servedAt(dispute: Dispute): readonly Claimant[] {
  const { vip, holder, claimants, family } = dispute;
  const ports = new Set(vip.ports);
  return ranked(claimants, (one) => [one.sharers === holder, hasKey(dispute, one)]).filter(
    ({ service }) => listedPorts(service, family).filter((port) => ports.delete(port)).length > 0,
  );
}

function recipientOf(dispute: Dispute, served: readonly Claimant[]): Sharers {
  const { vip, holder } = dispute;
  const wanting = served.filter(({ sharers }) => sharers.address === vip.address);
  const others = served.filter(({ sharers }) => hasNoOtherVip(dispute, sharers, vip));
  const heir = keepsByLabel(dispute, served)
    ? undefined
    : (wanting[0] ?? others.find((one) => isContent(dispute, one, vip)) ?? others[0]);
  return (wanting.find((one) => hasKey(dispute, one)) ?? heir)?.sharers ?? holder;
}

function keepsByLabel(dispute: Dispute, served: readonly Claimant[]): boolean {
  const { vip, holder } = dispute;
  // The group of a sharing key may consist of Services that have joined it, and have never had the address.
  if (holder.services.every((one) => one.sharingKey !== null && !hasAddress(one, vip.address))) return false;
  // A status is written after the Vip, so the labelled group may own the Vip without showing its address yet.
  const isNew = hasNoOtherVip(dispute, holder, vip) && served[0]?.sharers !== holder;
  return isNew || holder.address === vip.address;
}

function leaversOf(dispute: Dispute, served: readonly Claimant[], recipient: Sharers): readonly Service[] {
  const { vip, claimants, family } = dispute;
  const leftOut = claimants.filter(
    (one) => isTakenIn(one.service, family) && isInConflict(one) && (vip.sharingId === null || !hasKey(dispute, one)),
  );
  return [...served, ...leftOut]
    .filter((one) => one.sharers !== recipient && !hasKeyOf(recipient, one) && hasNoOtherVip(dispute, one.sharers, vip))
    .map(({ service }) => service);
}

/**
 * For addresses without a Vip, maps the frontends that were guests there to their host. They get the Vip back together,
 * because the Managers would give it to only one. The guests try to move in a later pass.
 */
export function formerHostsOf(planning: Planning, joined: readonly Sharers[]): ReadonlyMap<Sharers, Sharers> {
  const { site, pools, family } = planning;
  const hosts = new Map<Sharers, Sharers>();
  for (const [address, claimants] of claimantsByAddress(planning, joined)) {
    if (site.vipAt(address) !== undefined) continue;
    const served = ranked(claimants, (one) => [!isInConflict(one)]).filter(
      ({ service, sharers }) => listedPorts(service, family).length > 0 && hasNoOtherVip(planning, sharers),
    );
    const host = served.find((one) => isContent(planning, one, { name: "", address, addressPool: "" }));
    if (host === undefined || hosts.has(host.sharers)) continue;
    const pool = poolOf(pools, address);
    // An address that is refused or in no pool may never return, so it must not hold back a Service that asks to move.
    const mayNeverReturn = pool === undefined || host.service.conditions.some(({ reason }) => reason === "Refused");
    for (const one of served) {
      const wasGuest = one.sharers !== host.sharers && (isInConflict(one) || hasKeyOf(host.sharers, one));
      const mayShare = one.service.namespace === host.service.namespace || pool?.isSharedAcrossNamespaces !== false;
      const requested = requestedBy(one.service, family);
      const canLeave = mayNeverReturn && requested !== address && poolOf(pools, requested) !== undefined;
      const hasOther = one.sharers.services.some((other) => (formerAddress(other, family) ?? address) !== address);
      const isHost = [...hosts.values()].includes(one.sharers);
      if (wasGuest && mayShare && !canLeave && !hasOther && !isHost) hosts.set(one.sharers, host.sharers);
    }
  }
  return hosts;
}

/** Start of the message by which later passes recognize a Service that cannot leave a shared address. */
const CANNOT_LEAVE = "it needs an address of its own";

export const cannotLeave = (cause: Problem | undefined): Problem => ({
  reason: cause?.reason ?? "Pending",
  message: cause === undefined ? CANNOT_LEAVE : `${CANNOT_LEAVE}: ${cause.message}`,
});

const isInConflict = ({ service }: Claimant): boolean =>
  service.conditions.some(({ reason, message }) => reason === "SharingConflict" || message.startsWith(CANNOT_LEAVE));

/** Sorts by the merits, the most important one first, and then by age. */
function ranked(claimants: readonly Claimant[], meritsOf: (one: Claimant) => readonly boolean[]): readonly Claimant[] {
  const rankOf = (one: Claimant): string =>
    [...meritsOf(one).map((merit) => Number(!merit)), one.service.createdAt, one.service.key].join(" ");
  return [...claimants].sort((a, b) => (rankOf(a) < rankOf(b) ? -1 : 1));
}

/** True if the Service has the sharing key with which the Vip was written, or both have none. */
const hasKey = ({ owner, vip }: Dispute, { service }: Claimant): boolean =>
  sharingIdOf(owner, service) === vip.sharingId;

const hasKeyOf = ({ services: [first] }: Sharers, { service }: Claimant): boolean =>
  first !== undefined && keyOfSharing(first) !== null && keyOfSharing(first) === keyOfSharing(service);

const hasNoOtherVip = ({ site, family }: Planning, { groups }: Sharers, vip?: StoredVip): boolean =>
  groups.flatMap((group) => site.vipsOf(group)).every((one) => one === vip || !isOfFamily(one, family));

/** True if the Service makes no valid request for another address or pool. */
function isContent(planning: Planning, { service }: Claimant, vip: Place): boolean {
  const request = requestOf(service, planning.family);
  return "reason" in request || fulfils(vip, request, planning);
}

function requestedBy(service: Service, family: AddressFamily): string {
  const request = requestOf(service, family);
  return "reason" in request ? "" : request.address;
}

export const isOfFamily = ({ address }: StoredVip, family: AddressFamily): boolean =>
  address.includes(":") === (family === "ipv6");
