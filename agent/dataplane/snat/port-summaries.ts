/** Sums over all SNAT ports of the host, for requests of ports and for reports. Not for the packet path. */
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { bitCount } from "../../../lib/core/bytes.js";
import { RANGE_PORTS } from "../../../lib/dataplane/layouts.js";
import type { PortProtocol } from "../../../lib/dataplane/mux-items.js";
import { PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import type { RecordTable } from "../../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { type Addresses, NO_ADDRESS } from "../tables/addresses.js";
import type { PortSet } from "./port-set.js";

/** Demand for ports of a DIP and protocol. */
export interface PortDemand {
  readonly dipId: DipId;
  readonly protocol: PortProtocol;
  /** Ports that new flows may use. Ports of stopped ranges do not count. */
  portsOwned: number;
  /** Lower bound of the ports that are free for the busiest destination. Flows on recalled ranges lower it, too. */
  portsFree: number;
  /** Rate of new flows on free ports, smoothed over about a second. A burst counts at once. */
  newFlowsPerSecond: number;
}

/** DIP and protocol whose demand is queried, and the VIPs that its new flows use. */
export interface DemandQuery {
  readonly dipId: DipId;
  readonly protocol: PortProtocol;
  readonly vips: readonly number[];
}

/** Ports of a DIP at a VIP and protocol: number of those with a live flow, and of those with closed flows only. */
export interface PortUse {
  readonly dipId: DipId;
  readonly vip: IpAddress;
  readonly protocol: PortProtocol;
  readonly inUse: number;
  readonly onHold: number;
  /** Destination with the most flows that are not over, and their number; see `PortUse` in agent.proto. */
  readonly busiestAddress: string;
  readonly busiestPort: number;
  readonly busiestInUse: number;
}

/** The tables of `SnatPorts`, which this file only reads. */
interface PortRecords {
  readonly sets: readonly (PortSet | undefined)[];
  readonly ranges: RecordTable;
  readonly setOf: Uint32Array;
  readonly uses: RecordTable;
  readonly useCount: Uint32Array;
  readonly addresses: Addresses;
}

export class PortSummaries {
  readonly #records: PortRecords;

  constructor(records: PortRecords) {
    this.#records = records;
  }

  /**
   * Counts ports for each DIP, VIP and protocol. `live` and `closed` have a byte per range record, with one bit per
   * port. `open`: number of flows that are not over, by use.
   */
  countUse(live: Uint8Array, closed: Uint8Array, open: Uint32Array): readonly PortUse[] {
    const { sets, uses, ranges, setOf, addresses } = this.#records;
    const busiest = new Int32Array(sets.length).fill(NOT_FOUND);
    uses.visit((use) => {
      const set = uses.keyWord(use, 0);
      if (open[use]! > (open[busiest[set]!] ?? 0)) busiest[set] = use;
    });
    const inUse = new Uint32Array(sets.length);
    const onHold = new Uint32Array(sets.length);
    ranges.visit((record) => {
      inUse[setOf[record]!]! += bitCount(live[record]!); // one bit per port
      onHold[setOf[record]!]! += bitCount(closed[record]! & ~live[record]!);
    });
    return sets.flatMap((set, at) => {
      if (set === undefined) return [];
      const use = busiest[at]!;
      const remote = use === NOT_FOUND ? NO_ADDRESS : uses.keyWord(use, 1);
      return {
        dipId: set.dipId,
        vip: set.address,
        protocol: set.protocol,
        inUse: inUse[at]!,
        onHold: onHold[at]!,
        busiestInUse: Math.min(open[use] ?? 0, inUse[at]!),
        busiestAddress: remote === NO_ADDRESS ? "" : addresses.format(remote),
        busiestPort: remote === NO_ADDRESS || set.protocol === PROTOCOL_UDP ? 0 : uses.keyWord(use, 2),
      };
    });
  }

  /**
   * Demand of each (DIP, protocol) over the VIPs that new flows leave by. Ports of other VIPs serve no new flow. Walks
   * all destinations in use, and then all port sets.
   */
  demand(queries: readonly DemandQuery[], nowMs: number): PortDemand[] {
    const { sets, uses, useCount } = this.#records;
    const busiest = new Uint32Array(sets.length);
    uses.visit((use) => {
      const set = uses.keyWord(use, 0);
      busiest[set] = Math.max(busiest[set]!, useCount[use]!);
    });
    const demands = queries.map(({ dipId, protocol }): PortDemand => {
      return { dipId, protocol, portsOwned: 0, portsFree: 0, newFlowsPerSecond: 0 };
    });
    const indexes = new Map<string, number>();
    for (const [index, { dipId, protocol, vips }] of queries.entries())
      for (const vip of vips) indexes.set(`${dipId}/${protocol}/${vip}`, index);
    sets.forEach((set, setRecord) => {
      const index = set === undefined ? undefined : indexes.get(`${set.dipId}/${set.protocol}/${set.vip}`);
      if (set === undefined || index === undefined) return;
      const demand = demands[index]!; // one per query
      const ports = set.usable.length * RANGE_PORTS;
      demand.portsOwned += ports;
      demand.portsFree += Math.max(0, ports - busiest[setRecord]!);
      demand.newFlowsPerSecond += set.rate.sample(nowMs);
    });
    return demands;
  }
}
