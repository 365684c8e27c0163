/**
 * Checks whether a VIP has enough ports for the `minPorts` of all members of its pools. A quarter of the ports is left
 * for DIPs that need more than their minimum, and for quarantined ranges.
 */
import {
  FIRST_RANGE,
  PORTS_PER_RANGE,
  portsIn,
  RANGES_PER_SPACE,
  rangeOfPort,
  type SnatProtocol,
} from "../core/ports.js";
import { type BackendPoolSpec, plannedMembers } from "./backend-pool.js";
import { lastPortOf } from "../core/rule-ports.js";
import { protocolNumber, protocolsOf, type VipSpec } from "./vip.js";

/** Maximum fraction of the ports that may be guaranteed. */
const PROMISED_SHARE_MAX = 0.75;

export interface SnatArithmetic {
  /** Number of VIP ports that rules and inbound NAT leave free for SNAT, for TCP or UDP, whichever has fewer. */
  readonly stockPorts: number;
  /** Maximum number of DIPs that may own ports: the sum of each pool's `maxMembers`, or its size if that is larger. */
  readonly dipsMax: number;
  /** Current number of members. */
  readonly dips: number;
  readonly promisedPorts: number;
  /** Ports per DIP when all own the same number of ranges; 0 without DIPs. */
  readonly portsPerDip: number;
  /** Number of VIPs like this one that the guaranteed `minPorts` need. At most 1: this VIP suffices. */
  readonly vipsNeeded: number;
}

/** `pools`: the pools that the VIP's `outbound` names, without duplicates. */
export function snatArithmetic(vip: VipSpec, pools: readonly BackendPoolSpec[]): SnatArithmetic {
  const stockPorts = Math.min(stockOf(vip, 6), stockOf(vip, 17));
  const dipsMax = pools.reduce((sum, pool) => sum + plannedMembers(pool), 0);
  const dips = new Set(pools.flatMap((pool) => pool.members.map(({ dip }) => dip))).size;
  const promisedPorts = (vip.outbound?.minPorts ?? 0) * dipsMax;
  const promisable = stockPorts * PROMISED_SHARE_MAX;
  return {
    stockPorts,
    dipsMax,
    dips,
    promisedPorts,
    portsPerDip: dips === 0 ? 0 : Math.floor(stockPorts / PORTS_PER_RANGE / dips) * PORTS_PER_RANGE,
    vipsNeeded: promisable <= 0 ? Infinity : Math.ceil(promisedPorts / promisable),
  };
}

const stockOf = (vip: VipSpec, protocol: SnatProtocol): number =>
  (RANGES_PER_SPACE - heldRanges(vip, protocol).size) * PORTS_PER_RANGE;

/** SNAT port ranges that contain a port of the Vip's rules or inbound NAT, and so cannot be granted. */
export function heldRanges(vip: VipSpec, protocol: SnatProtocol): ReadonlySet<number> {
  const held = new Set<number>();
  const hold = (first: number, last: number): void => {
    for (let range = Math.max(FIRST_RANGE, rangeOfPort(first)); range <= rangeOfPort(last); range++) held.add(range);
  };
  for (const rule of vip.rules)
    if (rule.port > 0 && protocolsOf(rule.protocol).includes(protocol)) hold(rule.port, lastPortOf(rule));
  for (const nat of vip.inboundNat) {
    const { first, last } = portsIn(nat.ports);
    if (protocolNumber(nat.protocol) === protocol) hold(first, last);
  }
  return held;
}
