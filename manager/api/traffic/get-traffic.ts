/**
 * `ananta top` and `describe`: adds up the traffic that hosts count, by VIP, member and client
 * (docs/reference/diagnostics.md).
 */
import type { DipId } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { addCounts, type Counts, noCounts } from "../../../lib/dataplane/traffic-counts.js";
import { busiestFirst, TRAFFIC_WINDOW_MS_MAX } from "../../../lib/control/traffic-order.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { resultInSlices } from "../../slices.js";
import type { StateMachine } from "../../state/state-machine.js";
import { placeText } from "../objects/pool-status.js";
import type { Parts } from "../parts.js";
import { askHosts, countsFromWire, type HostReadings } from "./ask-hosts.js";
import {
  countedAs,
  countingHosts,
  findingScope,
  type Member,
  type Service,
  serviceKey,
  type TrafficScope,
} from "./traffic-scope.js";

type Request = ananta.v1.GetTrafficRequest;
type Response = ananta.v1.GetTrafficResponse.$Properties;
type WireRow = ananta.v1.TrafficRow.$Properties;

const LIMIT_DEFAULT = 100;
/** Maximum length of a list in the answer. Three such lists fit into a message. */
const LIMIT_MAX = 5_000;
/** Maximum numbers of concurrent traffic queries: in total, and for one tenant. */
const READS_MAX = 32;
const TENANT_READS_MAX = 12;
const RETRY_AFTER_MS = 500;

export async function getTraffic(parts: Parts, request: Request): Promise<Response> {
  const { replica, trafficReads: reads } = parts;
  const { tenant, clients, order } = request;
  const own = reads.filter((other) => other === tenant).length;
  if (reads.length >= READS_MAX || (tenant !== "" && own >= TENANT_READS_MAX))
    throw new AnantaError("STAGE_OVERLOADED", `${reads.length} questions about traffic are in progress; try again`, {
      retryAfterMs: RETRY_AFTER_MS,
    });
  const windowMs = Math.min(request.windowMs, TRAFFIC_WINDOW_MS_MAX);
  reads.push(tenant);
  try {
    const scope = await resultInSlices(replica.env.clock, findingScope(replica.state, request));
    const query = { vipIds: [...scope.vipIds], dipIds: [...scope.dipIds], windowMs, clients, order };
    const readings = await askHosts(parts, scope.hosts, query);
    return new Report(replica.state, scope, readings, request).toWire(windowMs);
  } finally {
    reads.splice(reads.indexOf(tenant), 1);
  }
}

/** Sum of the flows of a VIP, or of one of its members or clients. */
class Row {
  readonly service: Service;
  readonly total = noCounts();
  /** Rates per second in the measurement window. */
  readonly recent = noCounts();
  open = 0;
  sinceMs = 0;
  member: Member | null = null;
  remote = "";

  constructor(service: Service) {
    this.service = service;
  }

  add({ open, total, perSecond }: ananta.v1.CountedFlows, sinceMs: number): void {
    this.open += open;
    this.sinceMs = Math.max(this.sinceMs, sinceMs);
    addCounts(this.total, countsFromWire(total));
    addCounts(this.recent, countsFromWire(perSecond));
  }

  get isActive(): boolean {
    return this.open + this.recent.packetsIn + this.recent.packetsOut > 0;
  }
}

class Report {
  readonly #state: StateMachine;
  readonly #scope: TrafficScope;
  readonly #readings: HostReadings;
  readonly #request: Request;
  readonly #limit: number;
  readonly #missing: ReadonlySet<string>;
  /** Time in ms at which each host began to count, by host name. */
  readonly #sinceMs: ReadonlyMap<string, number>;

  constructor(state: StateMachine, scope: TrafficScope, readings: HostReadings, request: Request) {
    this.#state = state;
    this.#scope = scope;
    this.#readings = readings;
    this.#request = request;
    this.#limit = Math.min(request.limit || LIMIT_DEFAULT, LIMIT_MAX);
    this.#missing = new Set(readings.missing.map(({ host }) => host));
    this.#sinceMs = new Map(readings.counted.map(({ host, traffic }) => [host.name, traffic.sinceMs]));
  }

  toWire(windowMs: number): Response {
    const { members, clients, order } = this.#request;
    const lists = [this.#vips(), members ? this.#members() : [], clients ? this.#clients() : []];
    const [vipRows = [], memberRows = [], clientRows = []] = lists.map((rows) =>
      rows
        .sort(busiestFirst(order))
        .slice(0, this.#limit)
        .map((row) => this.#rowToWire(row, windowMs > 0)),
    );
    const ofServices = [...new Set([...this.#scope.services.values()].map((service) => service.members))];
    return {
      vips: vipRows,
      members: memberRows,
      clients: clientRows,
      hasMore: lists.some((rows) => rows.length > this.#limit),
      missingHosts: this.#readings.missing.filter(({ host }) => ofServices.some(({ hosts }) => hosts.has(host))),
      windowMs,
    };
  }

  /** Sums the traffic counts that the hosts reported in `list`, into one row per service and `keyOf` value. */
  #sum<Key>(list: "members" | "clients", keyOf: (flows: ananta.v1.CountedFlows) => Key): Map<Service, Map<Key, Row>> {
    const sums = new Map([...this.#scope.services.values()].map((service) => [service, new Map<Key, Row>()]));
    for (const { traffic } of this.#readings.counted)
      for (const flows of traffic[list]) {
        const service = this.#scope.services.get(serviceKey(flows.vipId, flows.outbound));
        if (service === undefined) continue; // the VIP was deleted, or was not asked for
        const rows = sums.get(service)!; // `sums` has every service
        rows.getOrInsertComputed(keyOf(flows), () => new Row(service)).add(flows, traffic.sinceMs);
      }
    return sums;
  }

  #vips(): Row[] {
    const all = [...this.#sum("members", () => 0)].map(([service, rows]) => rows.get(0) ?? new Row(service));
    return all.filter((row) => row.service.isConfigured || row.isActive);
  }

  #members(): Row[] {
    const found: Row[] = [];
    let withoutTraffic = 0;
    for (const [service, rows] of this.#sum("members", ({ dipId }) => countedAs(this.#state, dipId))) {
      for (const [dipId, row] of rows) {
        row.member = service.members.byId.get(dipId) ?? (row.isActive ? this.#formerMember(dipId) : null);
        if (row.member !== null) found.push(row);
      }
      for (const [dipId, member] of service.members.byId) {
        if (withoutTraffic > this.#limit) break; // members without traffic sort last, so more would be cut off
        if (rows.has(dipId)) continue;
        withoutTraffic++;
        found.push(Object.assign(new Row(service), { member }));
      }
    }
    return found;
  }

  #formerMember(dipId: DipId): Member | null {
    const dip = this.#state.dip(dipId);
    if (dip === null) return null;
    return {
      dip: dip.address,
      ...(dip.portOf && { port: dip.portOf.port }),
      host: placeText(dip, this.#state),
      hosts: countingHosts(this.#state, dipId),
      health: "left",
      reason: "it is in no pool of the VIP, and still has flows",
      standby: false,
    };
  }

  #clients(): Row[] {
    return [...this.#sum("clients", ({ remote }) => remote).values()].flatMap((rows) =>
      [...rows].map(([remote, row]) => Object.assign(row, { remote })),
    );
  }

  #rowToWire(row: Row, hasRates: boolean): WireRow {
    const { service, member, remote, open } = row;
    const { ref, spec } = service.vip;
    const named = { tenant: ref.tenant, vip: ref.name, address: spec.address, outbound: service.isOutbound };
    const perSecond: Counts | null = hasRates ? row.recent : null;
    if (remote !== "") return { ...named, remote, open, perSecond };
    const hosts = [...(member ?? service.members).hosts];
    const missingHosts = hosts.filter((host) => this.#missing.has(host)).length;
    const sinceMs = hosts.reduce((newest, host) => Math.max(newest, this.#sinceMs.get(host) ?? 0), row.sinceMs);
    const isUnknown = missingHosts > 0 && sinceMs === 0;
    return {
      ...named,
      ...(member ?? { memberHealth: { ...service.members.countByHealth }, standbys: service.members.standbys }),
      ...(isUnknown ? {} : { open, total: row.total, perSecond, sinceMs }),
      missingHosts,
    };
  }
}
