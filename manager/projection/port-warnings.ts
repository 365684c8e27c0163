/** Warns operators before a backend runs out of SNAT ports. */
import type { HostId } from "../../lib/core/brands.js";
import type { Dip } from "../state/objects.js";
import type { PortCeiling } from "../state/snat/ceiling.js";
import { protocolName, type SnatProtocol } from "../state/snat/port-ranges.js";
import type { StateMachine } from "../state/state-machine.js";
import type { PortReports } from "./port-reports.js";

/** Fraction of its obtainable SNAT ports that a backend must use to cause a warning. */
const WARNING_SHARE = 0.8;

const REMEDIES: Readonly<Record<PortCeiling["limit"], (vips: string) => string>> = {
  maxPorts: (vips) => `raise outbound.maxPorts of VIP ${vips}`,
  vip: (vips) => `name its pool in outbound of another VIP besides ${vips}, or let it reuse connections`,
  muxTable: () => "raise capacity.snatRanges of the MUXes",
};

/** A backend whose open flows to one destination have most of the ports that it can get. */
export interface PortWarning {
  readonly dip: Dip;
  readonly protocol: SnatProtocol;
  readonly destination: string;
  readonly usedPorts: number;
  readonly possiblePorts: number;
  readonly remedy: string;
}

/** Warnings from the host's newest report, the most urgent first. */
export function portWarnings(state: StateMachine, reports: PortReports, host: HostId): readonly PortWarning[] {
  const warnings: PortWarning[] = [];
  const busy = reports.busyDips(host);
  const own = new Set(busy.length === 0 ? [] : state.host(host)?.dips);
  for (const { dipId, protocol, busiest } of busy) {
    const dip = state.dip(dipId);
    const enoughPorts = 1 + [...busiest.values()].reduce((sum, { ports }) => sum + ports, 0) / WARNING_SHARE;
    if (dip === null || !own.has(dipId)) continue;
    for (const ceiling of state.snatCeilings(dipId, protocol, enoughPorts)) {
      // Sum over the VIPs, because flows to one destination spill over to the next VIP when one has no port left.
      const inUse = ceiling.vips.flatMap(({ address }) => busiest.get(address) ?? []).sort((a, b) => b.ports - a.ports);
      const destination = inUse[0]?.destination ?? "";
      const usedPorts = inUse.reduce((sum, one) => sum + (one.destination === destination ? one.ports : 0), 0);
      if (ceiling.ports === 0 || usedPorts < WARNING_SHARE * ceiling.ports) continue;
      const remedy = REMEDIES[ceiling.limit](ceiling.vips.map(({ name }) => name).join(", "));
      const possiblePorts = ceiling.ports;
      warnings.push({ dip, protocol, destination: destination || "any destination", usedPorts, possiblePorts, remedy });
    }
  }
  return warnings.sort((a, b) => b.usedPorts / b.possiblePorts - a.usedPorts / a.possiblePorts);
}

/** `10.0.0.1 uses 900 of its 1024 possible SNAT ports for tcp to 192.0.2.1:443: raise outbound.maxPorts ...` */
export const portWarningText = ({
  dip,
  protocol,
  destination,
  usedPorts,
  possiblePorts,
  remedy,
}: PortWarning): string =>
  `${dip.address} uses ${usedPorts} of its ${possiblePorts} possible SNAT ports for ${protocolName(protocol)} to ${destination}: ${remedy}`;
