/**
 * Grants a DIP its reserve of ports (snat/reserves.ts) in the entry that lets it use a VIP: the one that registers its
 * host, adds it to a pool, or activates the VIP. The host thus receives the VIP and its ports in one update, after
 * every MUX has the ports. There is no request and no answer, so the ports arrive only in the host's projection. Where
 * nothing can be granted, the host requests ports as it does later on.
 */
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { groupsOf } from "../../../lib/core/destinations.js";
import type { DipRecord } from "../dip-table.js";
import type { AnyStoredObject } from "../objects.js";
import { byNumber } from "../order.js";
import type { OutboundVip } from "../snat/outbound-index.js";
import { SNAT_PROTOCOLS, type SnatProtocol } from "../snat/port-ranges.js";
import { hasReserve, isSilent, powerOfTwoWithin, RESERVE_MIN, reserveRanges } from "../snat/reserves.js";
import type { State } from "../state.js";
import { isPool, isVip } from "../vip-map.js";
import { grantRanges } from "./grants.js";
import type { ApplyContext } from "./outcome.js";

/**
 * Maximum numbers of grants and of their ranges in one command, which is applied in one step: some tens of ms. Hosts
 * request the rest.
 */
const GRANTS_MAX = 512;
const RANGES_MAX = 4_096;

/** Grants each DIP a reserve at each group of its VIPs where it owns no port. `most`: maximum ranges of one grant. */
export function grantFirstPorts(context: ApplyContext, dips: readonly DipId[], most = Infinity): void {
  const { state } = context;
  if (!state.epoch.isSettled || state.muxes.liveCount === 0) return;
  const lacking: (readonly [DipRecord, readonly OutboundVip[], SnatProtocol])[] = [];
  for (const id of dips) {
    const dip = state.dips.must(id);
    // A silent host may be dead, and would keep the ports until it is fenced.
    if (!hasReserve(state, dip) || isSilent(state, dip)) continue;
    for (const vips of groupsOf(state.outbound.vipsFor(dip)))
      for (const protocol of SNAT_PROTOCOLS)
        if (lacksPorts(state, dip, vips, protocol)) lacking.push([dip, vips, protocol]);
    if (lacking.length >= GRANTS_MAX) break;
  }
  for (const [dip, vips, protocol] of lacking) {
    const share = Math.max(RESERVE_MIN, powerOfTwoWithin(RANGES_MAX / lacking.length));
    grantRanges(context, dip, vips, protocol, Math.min(most, share, reserveRanges(state, dip, vips, protocol)));
  }
}

/** Like `grantFirstPorts`, for the members of VIPs that are among the objects or name a pool among them. */
export function grantFirstPortsOf(context: ApplyContext, objects: readonly AnyStoredObject[]): void {
  const { state } = context;
  if (!state.has("portReserve")) return;
  const addresses = new Set<IpAddress>();
  for (const object of objects) {
    const vips = isVip(object) ? [object] : isPool(object) ? state.objects.usersOf(object.poolId) : [];
    for (const { spec } of vips) if (spec.outbound !== null) addresses.add(spec.address);
  }
  const members = [...addresses].flatMap((address) =>
    [...(state.outbound.lendingOf(address)?.members ?? [])].filter((id) =>
      SNAT_PROTOCOLS.some((protocol) => ownedAt(state, address, protocol, id) === 0),
    ),
  );
  grantFirstPorts(context, [...new Set(members)].sort(byNumber));
}

const lacksPorts = (state: State, dip: DipRecord, vips: readonly OutboundVip[], protocol: SnatProtocol): boolean =>
  vips.some(({ isActive }) => isActive) &&
  vips.every(({ address }) => ownedAt(state, address, protocol, dip.dipId) === 0);

const ownedAt = ({ snat }: State, vip: IpAddress, protocol: SnatProtocol, dip: DipId): number =>
  snat.space(vip, protocol)?.ownedBy(dip) ?? 0;
