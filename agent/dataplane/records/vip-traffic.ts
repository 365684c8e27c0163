/**
 * Traffic by VIP, backend and client for operators (docs/reference/diagnostics.md). Packets only increase
 * `HostCounters`. Open flows, rates and clients are computed on request, from two readings:
 *
 *     begin: read the kernel's and the host's counters --window--> finish: read them again, count open flows
 */
import type { DipId, VipId } from "../../../lib/core/brands.js";
import { addCounts, type Counts, countsOf, noCounts } from "../../../lib/dataplane/traffic-counts.js";
import { NO_COUNTER, OF_SNAT } from "../counters.js";
import type { FlowOffload } from "../offload/flow-offload.js";
import { HALF_OPEN } from "../flows/nat-queues.js";
import { type ClientCounts, ClientSample } from "./client-sample.js";
import type { RecordParts } from "./flow-record.js";

export interface TrafficFilter {
  readonly has: (vipId: VipId, dipId: DipId) => boolean;
  readonly withClients: boolean;
}

interface Flows {
  readonly vipId: VipId;
  /** True: backends opened the flows, by SNAT. */
  readonly isOutbound: boolean;
  open: number;
  /** Increase within the window. */
  readonly recent: Counts;
}

/** Traffic of one counter. A VIP and a backend may have several counters, which add up. */
export interface MemberTraffic extends Flows {
  readonly dipId: DipId;
  /** Counts since the start of this process. */
  readonly total: Counts;
}

export interface ClientTraffic extends Flows, Pick<ClientCounts, "remote"> {}

/** Ends a window. Call it exactly once. */
export type FinishWindow = (nowMs: number) => {
  readonly members: readonly MemberTraffic[];
  readonly clients: readonly ClientTraffic[];
};

interface TrafficParts extends RecordParts {
  readonly offload: FlowOffload;
}

export class VipTraffic {
  readonly #parts: TrafficParts;
  #samples: readonly ClientSample[] = [];

  constructor(parts: TrafficParts) {
    this.#parts = parts;
  }

  /** Counts that the entry's flow has begun or was reset. `event`: see `counters.ts`. */
  count(entry: number, event: number): void {
    const { nat, counters } = this.#parts;
    counters.countEvents(nat.counter[entry]!, event, 1); // an entry in use
    const samples = this.#samples;
    for (let at = 0; at < samples.length; at++) samples[at]!.countEvent(entry, event);
  }

  /** Call this before an entry is removed, or begins a new connection. */
  flowEnds(entry: number): void {
    const samples = this.#samples;
    for (let at = 0; at < samples.length; at++) samples[at]!.addFlow(entry);
  }

  /** Begins a measurement window. Beginning and finishing each scan all flows, which takes some ms. */
  begin({ has, withClients }: TrafficFilter, beginMs: number): FinishWindow {
    const { nat, addresses, counters } = this.#parts;
    const isWanted = (counter: number): boolean =>
      counter !== NO_COUNTER && has(counters.vipId(counter), counters.dipId(counter));
    const before = this.#totals(isWanted, beginMs);
    const sample = withClients ? new ClientSample(nat, addresses, isWanted) : null;
    if (sample !== null) this.#samples = [...this.#samples, sample];
    return (nowMs) => {
      const members = this.#members(before, this.#totals(isWanted, nowMs));
      this.#samples = this.#samples.filter((other) => other !== sample);
      return { members, clients: this.#byVip(sample?.finish((entry) => this.#isOpen(entry)) ?? []) };
    };
  }

  #totals(isWanted: (counter: number) => boolean, nowMs: number): ReadonlyMap<number, Counts> {
    const { tables, offload, counters } = this.#parts;
    tables.beforeChange(); // reads the kernel's log
    offload.readAll(nowMs);
    const wanted = counters.all().filter(isWanted);
    return new Map(wanted.map((counter) => [counter, counters.counts(counter)]));
  }

  #members(before: ReadonlyMap<number, Counts>, totals: ReadonlyMap<number, Counts>): readonly MemberTraffic[] {
    const { nat, counters } = this.#parts;
    const members = new Map<number, MemberTraffic>();
    for (const [counter, total] of totals) {
      const old = before.get(counter) ?? noCounts();
      // A counter that was freed and reused within the window has restarted at 0.
      const recent = countsOf((name) => Math.max(0, total[name] - old[name]));
      members.set(counter, { ...this.#flowsOf(counter), dipId: counters.dipId(counter), open: 0, total, recent });
    }
    for (let entry = 0; entry < nat.end; entry++) {
      const member = this.#isOpen(entry) ? members.get(nat.counter[entry]!) : undefined;
      if (member !== undefined) member.open++;
    }
    return [...members.values()];
  }

  /** Adds up the flows that a client has with several backends. */
  #byVip(clients: readonly ClientCounts[]): readonly ClientTraffic[] {
    const sums = new Map<string, ClientTraffic>();
    for (const { counter, remote, open, counts } of clients) {
      const { vipId, isOutbound } = this.#flowsOf(counter);
      const key = `${vipId} ${isOutbound} ${remote}`;
      const sum = sums.get(key);
      if (sum === undefined) sums.set(key, { vipId, isOutbound, remote, open, recent: counts });
      else {
        sum.open += open;
        addCounts(sum.recent, counts);
      }
    }
    return [...sums.values()];
  }

  #flowsOf(counter: number): Pick<Flows, "vipId" | "isOutbound"> {
    const { counters } = this.#parts;
    return { vipId: counters.vipId(counter), isOutbound: counters.kind(counter) === OF_SNAT };
  }

  /** True for a TCP connection from its handshake to its end, and for other flows until they expire. */
  #isOpen(entry: number): boolean {
    const { nat } = this.#parts;
    return nat.isLive(entry) && !nat.isClosed(entry) && nat.state(entry) !== HALF_OPEN;
  }
}
