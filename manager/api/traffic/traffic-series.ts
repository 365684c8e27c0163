/**
 * Traffic by VIP and member for the leader's metrics (docs/reference/diagnostics.md#traffic). At each scrape it asks
 * all hosts, and adds what their counters have gained since its last reading. The sums therefore only increase, also
 * when an agent restarts, misses a reading, or loses a member. The work is done in slices: in a large site it takes
 * longer than the followers wait for a heartbeat.
 */
import type { DipId, HostId } from "../../../lib/core/brands.js";
import { addCounts, type Counts, countsOf, noCounts } from "../../../lib/dataplane/traffic-counts.js";
import { BoundedSeries, type Series } from "../../bounded-series.js";
import { inSlices, resultInSlices } from "../../slices.js";
import type { Parts } from "../parts.js";
import { askHosts, countsFromWire, type HostReadings, type MissingHost } from "./ask-hosts.js";
import { countedAs, findingScope, type Service, serviceKey } from "./traffic-scope.js";
import { memberName } from "../../../lib/objects/member-names.js";

/** Maximum numbers of label sets. Each has about ten series. */
export const VIP_SERIES_MAX = 1_000;
export const MEMBER_SERIES_MAX = 2_000;
/** Time in ms for which a reading is cached for further scrapes. */
const FRESH_MS = 1_000;

export interface VipFacts {
  readonly countByHealth: Readonly<Record<string, number>>;
  readonly countByCause: Readonly<Record<string, number>>;
  readonly failing: number;
  readonly missingHosts: number;
}

export interface MemberFacts {
  readonly isUp: boolean;
}

interface Flows {
  open: number;
  readonly counts: Counts;
}

/** Flows by `serviceKey` and DIP. */
type ByMember = Map<number, Map<DipId, Flows>>;

/** One reading of all hosts. */
interface Round {
  readonly services: ReadonlyMap<number, Service>;
  /** Open flows, and what the counters have gained. */
  readonly increases: ByMember;
  readonly missing: ReadonlySet<string>;
}

export class TrafficSeries {
  readonly #parts: Pick<Parts, "replica" | "agentStreams">;
  readonly #last = new Map<HostId, { readonly sinceMs: number; readonly totals: ByMember }>();
  #vips = new BoundedSeries<VipFacts>(VIP_SERIES_MAX);
  #members = new BoundedSeries<MemberFacts>(MEMBER_SERIES_MAX);
  #missing: readonly MissingHost[] | null = null;
  #reading: Promise<void> | null = null;
  #readAtMs = -Infinity;

  constructor(parts: Pick<Parts, "replica" | "agentStreams">) {
    this.#parts = parts;
  }

  get vips(): readonly Series<VipFacts>[] {
    return this.#vips.all();
  }

  get members(): readonly Series<MemberFacts>[] {
    return this.#members.all();
  }

  /** Hosts whose numbers are missing in the newest reading; null: this replica does not lead. */
  get missing(): readonly MissingHost[] | null {
    return this.#missing;
  }

  /** Reads the hosts, which takes at most 1.5 s. Other replicas than the leader have no series. */
  refresh(): Promise<void> {
    return (this.#reading ??= this.#read().finally(() => (this.#reading = null)));
  }

  async #read(): Promise<void> {
    const { replica } = this.#parts;
    const { clock } = replica.env;
    if (replica.raft().status().role !== "leader") {
      this.#last.clear(); // another leader counts what happens from here on
      this.#vips = new BoundedSeries(VIP_SERIES_MAX);
      this.#members = new BoundedSeries(MEMBER_SERIES_MAX);
      this.#missing = null;
      this.#readAtMs = -Infinity;
      return;
    }
    if (clock.nowMs() - this.#readAtMs < FRESH_MS) return;
    const { services, hosts } = await resultInSlices(
      clock,
      findingScope(replica.state, { tenant: "", vip: "", pool: "" }),
    );
    const readings = await askHosts(this.#parts, hosts, {});
    for (const hostId of this.#last.keys()) if (replica.state.host(hostId) === null) this.#last.delete(hostId);
    this.#readAtMs = clock.nowMs();
    this.#missing = readings.missing;
    const missing = new Set(readings.missing.map(({ host }) => host));
    const round = { services, increases: await resultInSlices(clock, this.#increases(readings)), missing };
    await inSlices(clock, this.#vips.updating(vipReadings(round), this.#readAtMs));
    await inSlices(clock, this.#members.updating(memberReadings(round), this.#readAtMs));
  }

  *#increases({ counted }: HostReadings): Generator<void, ByMember> {
    const increases: ByMember = new Map();
    for (const { host, traffic } of counted) {
      const totals: ByMember = new Map();
      for (const { vipId, outbound, dipId, open, total } of traffic.members)
        add(flowsIn(totals, serviceKey(vipId, outbound), countedAs(this.#parts.replica.state, dipId)), {
          open,
          counts: countsFromWire(total),
        });
      const last = this.#last.get(host.hostId);
      this.#last.set(host.hostId, { sinceMs: traffic.sinceMs, totals });
      // The first reading of a host is only the baseline. After an agent restarts, its counters begin at 0.
      const before = last === undefined ? totals : last.sinceMs === traffic.sinceMs ? last.totals : undefined;
      for (const [service, members] of totals)
        for (const [dipId, { open, counts }] of members) {
          const gained = gain(counts, before?.get(service)?.get(dipId)?.counts);
          add(flowsIn(increases, service, dipId), { open, counts: gained });
        }
      yield;
    }
    return increases;
  }
}

function* vipReadings({ services, increases, missing }: Round): Iterable<Series<VipFacts>> {
  for (const [key, service] of services) {
    const counted = increases.get(key);
    if (!service.isConfigured && counted === undefined) continue;
    const sum = noFlows();
    for (const flows of counted?.values() ?? []) add(sum, flows);
    const { hosts, countByHealth, countByCause, failing } = service.members;
    const missingHosts = [...missing].filter((host) => hosts.has(host)).length;
    const open = missingHosts > 0 && missingHosts === hosts.size ? null : sum.open;
    yield {
      labels: labelsOf(service),
      open,
      counts: sum.counts,
      facts: { countByHealth, countByCause, failing, missingHosts },
    };
  }
}

function* memberReadings({ services, increases, missing }: Round): Iterable<Series<MemberFacts>> {
  for (const [key, service] of services) {
    const { tenant, vip, flows } = labelsOf(service);
    for (const [dipId, { dip, port, hosts, health }] of service.members.byId) {
      const { open, counts } = increases.get(key)?.get(dipId) ?? NO_FLOWS;
      const labels = { tenant, vip, flows, member: memberName({ dip, port }) };
      yield {
        labels,
        open: hosts.length > 0 && hosts.every((host) => missing.has(host)) ? null : open,
        counts,
        facts: { isUp: health === "up" },
      };
    }
  }
}

const labelsOf = ({ vip, isOutbound }: Service) => ({
  tenant: vip.ref.tenant,
  vip: vip.ref.name,
  flows: isOutbound ? "outbound" : "inbound",
});

const noFlows = (): Flows => ({ open: 0, counts: noCounts() });
const NO_FLOWS = noFlows();

function add(sum: Flows, { open, counts }: Flows): void {
  sum.open += open;
  addCounts(sum.counts, counts);
}

function flowsIn(all: ByMember, service: number, dipId: DipId): Flows {
  const members = all.getOrInsertComputed(service, () => new Map());
  return members.getOrInsertComputed(dipId, noFlows);
}

/** Increase of a counter that may have begun again at 0. */
function gain(now: Counts, before: Counts | undefined): Counts {
  if (before === undefined || now.packetsIn < before.packetsIn || now.packetsOut < before.packetsOut) return now;
  return countsOf((name) => Math.max(0, now[name] - before[name]));
}
