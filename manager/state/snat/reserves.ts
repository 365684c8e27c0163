/**
 * Port reserves: ports that a DIP owns before it needs them, so that its connections do not wait for the Managers.
 * This file computes the *reserve size*. The Host Agent keeps between half of it and all of it free, and more for a
 * busy DIP (agent/control/port-reserve.ts).
 *
 * A DIP has a reserve for each group of its VIPs. It is the largest power of two of ranges within all of these bounds:
 *
 *   1. `RESERVE_MAX`, and half of the DIP's `maxPorts`.
 *   2. The reserves of all DIPs of the site take a quarter of the MUXes' table.
 *   3. The reserves of a VIP's members take half of its ports, without those that are quarantined and those that busy
 *      DIPs own beyond a reserve. Idle DIPs thus make room for a busy one. The ports of the reserves themselves do not
 *      count, so that releasing them does not raise the bound again.
 *   4. `CONTAINER_RESERVE_MAX` for a DIP with an identity.
 *
 * The first grant of a DIP depends on this (apply/first-ports.ts), so a change needs a new feature level.
 */
import type { DipId, HostId } from "../../../lib/core/brands.js";
import { groupId, groupsOf } from "../../../lib/core/destinations.js";
import { answersProbes } from "../../../lib/dataplane/host-probe.js";
import type { DipRecord } from "../dip-table.js";
import type { State } from "../state.js";
import type { OutboundVip } from "./outbound-index.js";
import { PORTS_PER_RANGE, RANGES_PER_SPACE, SNAT_PROTOCOLS, type SnatProtocol } from "./port-ranges.js";

/** Largest reserve in ranges (8,192 ports). At 5,000 connections/s to one destination it outlasts an election. */
const RESERVE_MAX = 1_024;
/** Smallest reserve in ranges: the 32 ports that a Host Agent requests for an idle DIP by itself. */
export const RESERVE_MIN = 4;
/**
 * Largest reserve in ranges (64 ports) of a backend with an identity, a container. These come and go, and their ports
 * are quarantined for 120 s. With reserves of half the free ports, a few dozen would exhaust their VIP.
 */
const CONTAINER_RESERVE_MAX = 8;
/** Fractions of the MUXes' table and of a VIP's ports that reserves may take (bounds 2 and 3 above). */
const TABLE_SHARE = 1 / 4;
const VIP_SHARE = 1 / 2;

/**
 * True if the DIP has a port reserve: the boot id of its host is a Host Agent's. Other clients of the SNAT service
 * would not learn of ports that they did not request.
 */
export const hasReserve = (state: State, { hostId }: DipRecord): boolean =>
  state.has("portReserve") && hostId !== null && answersProbes(state.hosts.must(hostId).bootId);

export const isSilent = (state: State, { hostId }: DipRecord): boolean =>
  hostId === null || state.hosts.must(hostId).isExpired;

/** Size in ranges of the DIP's reserve at a group of VIPs, at least `RESERVE_MIN`. O(DIPs at its VIPs). */
export function reserveRanges(
  state: State,
  dip: DipRecord,
  vips: readonly OutboundVip[],
  protocol: SnatProtocol,
): number {
  const { dips, muxes } = state;
  if (muxes.liveCount === 0) return RESERVE_MIN; // the size of the table is not known
  const inTable = (muxes.smallestCapacity.snatRanges * TABLE_SHARE) / (SNAT_PROTOCOLS.length * dips.size);
  if (inTable < 2 * RESERVE_MIN) return RESERVE_MIN; // a large site
  const most = Math.min(dip.identity === undefined ? RESERVE_MAX : CONTAINER_RESERVE_MAX, inTable);
  return Math.max(RESERVE_MIN, ...vips.map((vip) => reserveAt(state, vip, protocol, most)));
}

export interface PortReserveSize {
  readonly dipId: DipId;
  readonly protocol: SnatProtocol;
  readonly ports: number;
  readonly groupId: number;
}

/** Reserves of the host's DIPs that exceed `RESERVE_MIN`. */
export function reservesOf(state: State, host: HostId): readonly PortReserveSize[] {
  const dips = (state.hosts.get(host)?.dips ?? []).map((id) => state.dips.must(id));
  const sizes: PortReserveSize[] = [];
  for (const dip of dips.filter((one) => hasReserve(state, one)))
    for (const vips of groupsOf(state.outbound.vipsFor(dip)))
      for (const protocol of SNAT_PROTOCOLS) {
        const ranges = reserveRanges(state, dip, vips, protocol);
        if (ranges > RESERVE_MIN)
          sizes.push({ dipId: dip.dipId, protocol, ports: ranges * PORTS_PER_RANGE, groupId: groupId(vips) });
      }
  return sizes;
}

function reserveAt({ snat, outbound }: State, vip: OutboundVip, protocol: SnatProtocol, most: number): number {
  const space = snat.space(vip.address, protocol);
  const members = (space ?? outbound.lendingOf(vip.address))?.members.size ?? 1;
  const shareOf = (ranges: number): number =>
    powerOfTwoWithin(Math.min(most, vip.maxRanges / 2, (ranges * VIP_SHARE) / members));
  const stock = RANGES_PER_SPACE - (space?.excludedCount ?? snat.rangesOfRules(vip.address, protocol));
  const whenIdle = shareOf(stock);
  let taken = space?.quarantinedCount ?? 0;
  for (const owned of space?.ownedByDip.values() ?? []) taken += Math.max(0, owned - whenIdle);
  return shareOf(stock - taken);
}

/** Largest power of two up to `count`; 0 below 1. */
export const powerOfTwoWithin = (count: number): number => (count < 1 ? 0 : 1 << (31 - Math.clz32(count)));
