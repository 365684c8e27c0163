/**
 * Keeps the newest report on the use of SNAT ports from each host with a stream to this replica. The reports are for
 * operators only. They are not in the log, and no decision uses them.
 */
import { endpointText } from "../../lib/core/address.js";
import type { DipId, HostId, IpAddress, VipId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Clock } from "../../lib/runtime/env.js";
import { PORTS_PER_RANGE, RANGES_PER_SPACE } from "../state/snat/port-ranges.js";
import { checkAddress } from "./address-wire.js";
import { checkProtocol } from "./range-wire.js";
import { checkCount } from "./snat-requests.js";

const LINES_MAX = 4_096;
const PROBLEM_CHARACTERS_MAX = 400;
const WARNINGS_MAX = 32;
/** Age in ms at which a report expires. Hosts report every 9 s. */
const FRESH_MS = 20_000;
const PORTS_MAX = RANGES_PER_SPACE * PORTS_PER_RANGE;

/** Ports of one DIP at one VIP and protocol. */
export interface ReportedUse {
  readonly inUse: number;
  readonly onHold: number;
  readonly ageMs: number;
}

/** A DIP that cannot open outbound connections. */
export interface DipWithoutPorts {
  readonly dipId: DipId;
  /** Number of connections that found no port within `forMs`; 0: the DIP owns no port, and has opened no connection. */
  readonly connections: number;
  readonly forMs: number;
}

/** Destination for which a DIP uses the most ports of a VIP. `destination` "": the ports serve any destination. */
export interface Busiest {
  readonly destination: string;
  readonly ports: number;
}

/** A DIP with open flows of a protocol, and its busiest destination by VIP. */
export interface BusyDip {
  readonly dipId: DipId;
  readonly protocol: 6 | 17;
  readonly busiest: Map<IpAddress, Busiest>;
}

interface Report {
  /** Stream that the report arrived on. */
  readonly source: object;
  readonly atMs: number;
  readonly lines: ReadonlyMap<string, { readonly inUse: number; readonly onHold: number }>;
  readonly busyDips: readonly BusyDip[];
  readonly withoutPorts: readonly DipWithoutPorts[];
  readonly certificateExpiresAtMs: number;
  readonly problem: string;
  readonly warnings: readonly string[];
  readonly certificateLifetimeMs: number;
  readonly otherRegion: readonly { readonly vipId: VipId; readonly bytes: number }[];
}

interface Place {
  readonly vip: IpAddress;
  readonly protocol: 6 | 17;
  readonly dipId: DipId;
}

const keyOf = ({ vip, protocol, dipId }: Place): string => `${vip}/${protocol}/${dipId}`;

const oneLine = (text: string): string => text.slice(0, PROBLEM_CHARACTERS_MAX).replace(/\p{Cc}/gu, " ");

function busiestOf({ busiestAddress, busiestPort, busiestInUse: ports }: ananta.v1.PortUse, where: string): Busiest {
  if (busiestAddress === "") return { destination: "", ports };
  const address = checkAddress(busiestAddress, `${where}.busiest_address`);
  return { destination: busiestPort > 0 ? endpointText(address, busiestPort) : address, ports };
}

export class PortReports {
  readonly #clock: Clock;
  readonly #reports = new Map<HostId, Report>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Stores a report. Throws INVALID_ARGUMENT if a field is out of range. */
  receive(source: object, host: HostId, report: ananta.v1.PortsInUse): void {
    const { ports, withoutPorts, certificateExpiresAtMs, otherRegion } = report;
    checkCount(ports, LINES_MAX, "ports");
    checkCount(withoutPorts, LINES_MAX, "without_ports");
    checkCount(otherRegion, LINES_MAX, "other_region");
    const busy = new Map<string, BusyDip>();
    const parsed = ports.map((line, at) => {
      const where = `ports[${at}]`;
      const vip = checkAddress(line.vip, `${where}.vip`);
      const protocol = checkProtocol(line.protocol, `${where}.protocol`);
      const { inUse, onHold } = line;
      if (!(inUse + onHold <= PORTS_MAX))
        throw new AnantaError("INVALID_ARGUMENT", `${where}: ${inUse + onHold} ports; a VIP has ${PORTS_MAX}`);
      const dipId = line.dipId as DipId;
      if (line.busiestInUse > 0) {
        const dip = busy.getOrInsertComputed(`${dipId}/${protocol}`, () => ({ dipId, protocol, busiest: new Map() }));
        dip.busiest.set(vip, busiestOf(line, where));
      }
      return [keyOf({ vip, protocol, dipId }), { inUse, onHold }] as const;
    });
    this.#reports.set(host, {
      source,
      atMs: this.#clock.nowMs(),
      lines: new Map(parsed),
      busyDips: [...busy.values()],
      withoutPorts: withoutPorts.map(({ dipId, connections, forMs }) => {
        return { dipId: dipId as DipId, connections, forMs };
      }),
      certificateExpiresAtMs,
      problem: oneLine(report.problem),
      warnings: report.warnings.slice(0, WARNINGS_MAX).map(oneLine),
      certificateLifetimeMs: report.certificateLifetimeMs,
      otherRegion: otherRegion.map(({ vipId, bytes }) => ({ vipId: vipId as VipId, bytes })),
    });
  }

  /** Removes the reports of a stream that has ended. */
  gone(source: object): void {
    for (const [host, report] of this.#reports) if (report.source === source) this.#reports.delete(host);
  }

  #recent(host: HostId): Report | null {
    const report = this.#reports.get(host);
    return report === undefined || this.#clock.nowMs() - report.atMs > FRESH_MS ? null : report;
  }

  /** Returns the host's DIPs without ports; empty if there is no recent report. */
  withoutPorts(host: HostId): readonly DipWithoutPorts[] {
    return this.#recent(host)?.withoutPorts ?? [];
  }

  /** Returns the host's DIPs with open flows; empty if there is no recent report. */
  busyDips(host: HostId): readonly BusyDip[] {
    return this.#recent(host)?.busyDips ?? [];
  }

  /** Returns the reason why the host cannot forward packets; empty if it can, or there is no recent report. */
  problem(host: HostId): string {
    return this.#recent(host)?.problem ?? "";
  }

  /** Returns the other faults that the host reports; empty if there is no recent report. */
  warnings(host: HostId): readonly string[] {
    return this.#recent(host)?.warnings ?? [];
  }

  /** Returns the time in ms since 1970 when the certificate of the host's agent expires; 0: none, or no report. */
  certificateExpiresAtMs(host: HostId): number {
    return this.#reports.get(host)?.certificateExpiresAtMs ?? 0;
  }

  /** Returns the total validity period in ms of the certificate of the host's agent; 0: not known. */
  certificateLifetimeMs(host: HostId): number {
    return this.#reports.get(host)?.certificateLifetimeMs ?? 0;
  }

  /** Returns the traffic of the host with clients of other regions, by VIP. */
  otherRegion(host: HostId): Report["otherRegion"] {
    return this.#reports.get(host)?.otherRegion ?? [];
  }

  /** Returns the reported use of the ports, or null if the host has not reported it. */
  find(host: HostId, place: Place): ReportedUse | null {
    const report = this.#reports.get(host);
    const line = report?.lines.get(keyOf(place));
    if (report === undefined || line === undefined) return null;
    return { ...line, ageMs: this.#clock.nowMs() - report.atMs };
  }
}
