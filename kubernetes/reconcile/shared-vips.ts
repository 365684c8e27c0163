/**
 * Decides which frontend keeps a Vip when Services of several frontends have its address in their status. Neither
 * source is enough alone: the group in the Vip's label may have left, and a status may have been copied.
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { groupBy } from "../../lib/core/group-by.js";
import type { FrontendInput } from "../translate/frontend.js";
import { formerAddress, fulfils, isTakenIn, requestOf, servedPorts } from "../translate/placement.js";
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

type Planning = Pick<FrontendInput, "owner" | "pools"> & { readonly site: SiteView };

interface Claimant {
  readonly vip: StoredVip;
  readonly sharers: Sharers;
  readonly service: Service;
}

export function sharedVipsOf(planning: Planning, joined: readonly Sharers[], family: AddressFamily): SharedVip[] {
  const { owner, site } = planning;
  const byGroup = new Map(joined.flatMap((sharers) => sharers.groups.map((group) => [group, sharers] as const)));
  const claimants = joined.flatMap((sharers) =>
    sharers.services.flatMap((service): Claimant | [] => {
      const vip = site.vipAt(formerAddress(service, family) ?? "");
      return vip === undefined ? [] : { vip, sharers, service };
    }),
  );
  return [...groupBy(claimants, ({ vip }) => vip)].flatMap(([vip, all]) => {
    const holder = byGroup.get(vip.group);
    if (holder === undefined || all.every(({ sharers }) => sharers === holder)) return [];
    const hasKey = ({ service }: Claimant): boolean => sharingIdOf(owner, service) === vip.sharingId;
    const rankOf = (one: Claimant): string =>
      `${Number(one.sharers !== holder)} ${Number(!hasKey(one))} ${one.service.createdAt} ${one.service.key}`;
    // Each port of the Vip is credited to the first Service that lists it. Only Services with a port count as served.
    const ports = new Set(vip.ports);
    const served = all
      .sort((a, b) => (rankOf(a) < rankOf(b) ? -1 : 1))
      .filter(({ service }) => servedPorts(service, family).filter((port) => ports.delete(port)).length > 0);
    const hasNoOther = ({ groups }: Sharers): boolean =>
      groups.flatMap((group) => site.vipsOf(group)).every((one) => one === vip || !isOfFamily(one, family));
    const wanting = served.filter(({ sharers }) => sharers.address === vip.address);
    const others = served.filter(({ sharers }) => hasNoOther(sharers));
    const isContent = ({ service }: Claimant): boolean => {
      const request = requestOf(service, family);
      return "reason" in request || fulfils(vip, request, planning);
    };
    // A status is written after the Vip, so the labelled group may own the Vip without showing its address yet.
    const isNew = holder.services.length > 0 && hasNoOther(holder) && served[0]?.sharers !== holder;
    const heir = holder.address === vip.address || isNew ? null : (wanting[0] ?? others.find(isContent) ?? others[0]);
    const recipient = (wanting.find(hasKey) ?? heir)?.sharers ?? holder;
    const key = recipient.services.map(keyOfSharing)[0] ?? null;
    const leftOut = all.filter((one) => isLeftOut(one.service, family) && !hasKey(one) && hasNoOther(one.sharers));
    const leavers = [...others, ...leftOut].filter(
      (one) => one.sharers !== recipient && (!key || keyOfSharing(one.service) !== key),
    );
    return { vip, recipient, leavers: leavers.map(({ service }) => service) };
  });
}

const isLeftOut = (service: Service, family: AddressFamily): boolean =>
  isTakenIn(service, family) && service.conditions.some(({ reason }) => reason === "SharingConflict");

export const isOfFamily = ({ address }: StoredVip, family: AddressFamily): boolean =>
  address.includes(":") === (family === "ipv6");
