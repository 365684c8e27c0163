/**
 * Invariants of the workload of `pools.ts`. They compare packets and Maglev tables with what the simulator knows about
 * services, processes and links.
 *
 * (P1) The members of the fenced pool get clients' packets in the order of the log's epochs. None gets one after a
 *      later member has, unless the log has made it active again.
 * (P2) While no Manager runs, and `FOLLOW_MS` after the last change, each MUX that announces the VIP gives new flows to
 *      exactly the members that work and that it reaches. In the available pool it gives them to one of those, and
 *      keeps it, unless the MUXes reach different hosts and prefer members that others do not reach. The fenced pool
 *      gets no packets.
 * (P3) After the faults, Managers, MUXes and hosts agree on members and epochs, and a member that works serves.
 * (P4) The epoch in which a member of the fenced pool gets packets never goes back, and no restore uses it again. Nor
 *      does the epoch of the available pool go back within a MUX.
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { decodeFrame } from "../../lib/dataplane/fabric-frame.js";
import type { ActiveTerm } from "../../lib/dataplane/member-facts.js";
import type { MuxPoolItem } from "../../lib/dataplane/mux-items.js";
import type { StateMachine } from "../../manager/state/state-machine.js";
import type { MuxTables } from "../../mux/dataplane/tables.js";
import type { Mux } from "../../mux/mux.js";
import { RST } from "../../sandbox/endpoints/mini-tcp.js";
import { WINDOW_BYTES } from "../../sandbox/endpoints/tcp-connection.js";
import { readPacket } from "../../sandbox/endpoints/packets.js";
import { DEMO_VIP } from "../../sandbox/site.js";
import type { FaultKind } from "./fault-script.js";
import type { Pool, Pools, Service } from "./pools.js";
import type { Process, SimSite } from "./site.js";
import { mustHold } from "./violation.js";

/** Time in ms from a change until all MUXes follow it. It includes the interval of the members' health checks. */
const FOLLOW_MS = 3_000;
/** Time in ms for which the eBPF programs answer probes for a paused agent: `HUNG_SEEN` in host-probes.h. */
const KERNEL_ANSWERS_MS = (4_800 * 2 ** 20) / 1e6;
const LOOK_MS = 20;
/** Interval in ms at which tables are compared once they must have followed. */
const COMPARE_MS = 100;
const AGREE_MS = 15_000;
/** Faults that lose or delay packets, or make them seem late. Each moment of them counts as a change. */
const UNSTEADY: ReadonlySet<FaultKind> = new Set<FaultKind>(["loss", "clogged link", "clock jump"]);

export interface PoolCounts {
  fencedPackets: number;
  /** Number of times that another member of the fenced pool has begun to get packets. */
  handovers: number;
  looksWithoutManagers: number;
}

export const NO_POOL_COUNTS: Readonly<PoolCounts> = { fencedPackets: 0, handovers: 0, looksWithoutManagers: 0 };

export class PoolWatch {
  readonly counts: PoolCounts = { ...NO_POOL_COUNTS };
  readonly #site: SimSite;
  readonly #pools: Pools;
  readonly #poolIds = new Map<Pool, PoolId>();
  readonly #dips = new Map<DipId, string>();
  /** Terms of the fenced pool in the log, from that of the member that has got the last packet. */
  #terms: readonly ActiveTerm[] = [];
  /** Latest term of the fenced pool in which a host has delivered a packet. */
  #servedTerm: ActiveTerm | null = null;
  readonly #availableEpochs = new WeakMap<Mux, number>();
  #startMs = Infinity;
  #nextLookMs = 0;
  #nextCompareMs = 0;
  /** Everything that decides who is up, as text, and the time in ms of the last look before its change. */
  #facts = "";
  #changedMs = 0;
  /** Term of the available pool on each MUX since the facts are steady. */
  readonly #kept = new Map<string, ActiveTerm | null>();

  constructor(site: SimSite, pools: Pools) {
    this.#site = site;
    this.#pools = pools;
  }

  /** Call it when the script of faults begins. */
  start(): void {
    this.#startMs = this.#site.world.nowMs;
  }

  /** Call it with the state after each new entry. */
  applied(state: StateMachine): void {
    for (const pool of this.#pools.all) {
      const item = this.#poolIds.has(pool) ? undefined : itemOf(state, pool);
      if (item === undefined) continue;
      this.#poolIds.set(pool, item.poolId);
      for (const { endpoint } of pool.services)
        this.#dips.set(state.dipAt("default", endpoint.address)!.dipId, endpoint.address); // the pool has named it
    }
    for (const { isFenced, epoch, dipId } of state.activeMembers())
      // A backup may have a term that is over. Its member must get no packets.
      if (isFenced && epoch > (this.#terms[0]?.epoch ?? -1) && !isEqual({ epoch, dipId }, this.#terms.at(-1)))
        this.#terms = [...this.#terms, { epoch, dipId }];
  }

  /** (P1) Resets do not count, and neither does the keepalive after one: hosts send them in the name of clients. */
  hostDelivers(bytes: Uint8Array): void {
    const frame = decodeFrame(bytes);
    const packet = frame?.kind === "packet" ? readPacket(frame.packet) : null;
    if (packet?.kind !== "tcp" || (packet.segment.flags & RST) !== 0) return;
    if (packet.segment.payload.length === 0 && packet.segment.window !== WINDOW_BYTES) return; // no client has made it
    const { source, destination, destinationPort } = packet.tuple;
    if (destinationPort !== this.#pools.named("fenced").port || !this.#site.layout.clients.includes(source)) return;
    this.counts.fencedPackets++;
    const at = this.#terms.findIndex(({ dipId }) => this.#dips.get(dipId) === destination);
    mustHold(at >= 0, "one member of a fenced pool gets data", () => {
      const terms = this.#terms.map(({ epoch, dipId }) => `${this.#dips.get(dipId)} in epoch ${epoch}`);
      return `${destination} gets a packet after ${terms.join(", then ")}`;
    });
    mustHold(!this.#isSteady, "a fenced pool stops without Managers", () => `${destination} gets a packet`);
    this.#mustServeInLatestTerm(destination);
    if (at === 0) return;
    this.counts.handovers++;
    this.#terms = this.#terms.slice(at);
  }

  /** (P4) */
  #mustServeInLatestTerm(dip: string): void {
    const pool = this.#pools.named("fenced");
    const host = pool.services.find(({ endpoint }) => endpoint.address === dip)?.host;
    const items = [...(this.#site.agents.find(({ name }) => name === host)?.unit?.dataplane.tables.items() ?? [])];
    const gate = items.filter((item) => item.kind === "gate").find(({ poolId }) => poolId === this.#poolIds.get(pool));
    if (gate?.active === undefined || this.#dips.get(gate.active.dipId) !== dip) return;
    const term = { epoch: gate.active.epoch, dipId: gate.active.dipId };
    mustNotGoBack(this.#servedTerm, term);
    this.#servedTerm = term;
  }

  /** (P4) */
  #mustKeepAvailableEpoch(name: string, mux: Mux): void {
    const poolId = this.#poolIds.get(this.#pools.named("available"));
    const epoch = poolId === undefined ? undefined : mux.dataplane.tables.termOf(poolId)?.epoch;
    if (epoch === undefined) return;
    const before = this.#availableEpochs.get(mux) ?? 0;
    mustHold(epoch >= before, EPOCH_RISES, () => `the available pool on ${name}: ${before} -> ${epoch}`);
    this.#availableEpochs.set(mux, epoch);
  }

  /** (P2) Call it after each event. */
  look(): void {
    const { world, managers, muxes } = this.#site;
    const { nowMs } = world;
    if (nowMs < this.#nextLookMs) return;
    for (const one of muxes) if (this.#runs(one)) this.#mustKeepAvailableEpoch(one.name, one.unit);
    const isUnsteady = this.#isUnsteady() || this.#answersForPausedAgent();
    const facts = isUnsteady || managers.some(({ unit }) => unit !== null) ? "" : this.#factsNow();
    if (facts === "" || facts !== this.#facts) {
      this.#changedMs = this.#nextLookMs - LOOK_MS;
      this.#kept.clear();
    }
    this.#facts = facts;
    this.#nextLookMs = nowMs + LOOK_MS;
    if (!this.#isSteady || nowMs < this.#nextCompareMs) return;
    this.#nextCompareMs = nowMs + COMPARE_MS;
    for (const one of muxes)
      if (this.#runs(one) && one.unit.status().announced.includes(DEMO_VIP)) this.#compare(one.name, one.unit);
  }

  /** (P3) Services stay as the faults have left them, unless none of a pool works. */
  async mustAgree(): Promise<void> {
    const { world } = this.#site;
    const sinceMs = world.nowMs;
    for (const { services, primary } of this.#pools.all)
      if (!services.some(({ works }) => works)) (primary ?? services.at(-1))?.start();
    const difference = (): string | undefined =>
      this.#pools.all.flatMap((pool) => this.#difference(pool, sinceMs) ?? [])[0];
    while (difference() !== undefined && world.nowMs < sinceMs + AGREE_MS) await world.advance(COMPARE_MS);
    mustHold(difference() === undefined, "all agree on who serves", () => `${difference()} after ${AGREE_MS} ms`);
  }

  get #isSteady(): boolean {
    return this.#facts !== "" && this.#site.world.nowMs - this.#changedMs >= FOLLOW_MS;
  }

  #isUnsteady(): boolean {
    const nowMs = this.#site.world.nowMs - this.#startMs;
    return this.#site.plan.faults.some(
      ({ kind, atMs, forMs }) => UNSTEADY.has(kind) && nowMs >= atMs && nowMs <= atMs + forMs + LOOK_MS,
    );
  }

  /** True while a host's kernel keeps it in its pools. Its silence, and so the change, begins afterwards. */
  #answersForPausedAgent(): boolean {
    const { agents, world, hasKernels } = this.#site;
    const pausedMs = (name: string): number => world.nowMs - (world.process(name).pausedSinceMs ?? -Infinity);
    return hasKernels && agents.some(({ name, unit }) => unit !== null && pausedMs(name) <= KERNEL_ANSWERS_MS);
  }

  #factsNow(): string {
    const { muxes, agents, world } = this.#site;
    const processes: readonly Process<unknown>[] = [...muxes, ...agents];
    return [
      processes.map((one) => this.#runs(one) && one.starts),
      muxes.map(({ unit }) => unit?.dataplane.tables.index()), // a MUX begins to serve with its stored view
      muxes.map((mux) => processes.map(({ name }) => cuts(world.links, mux.name, name))),
      this.#pools.all.map(({ services }) => services.map(({ isRunning, works }) => [isRunning, works])),
    ].join();
  }

  #runs<Unit>(one: Process<Unit>): one is Process<Unit> & { readonly unit: Unit } {
    return one.unit !== null && one.ready && this.#site.world.process(one.name).state === "running";
  }

  #compare(name: string, mux: Mux): void {
    const reached = this.#reachedBy(name);
    if (reached.length === 0) return; // the MUX cannot tell dead hosts from a fault of its own
    this.counts.looksWithoutManagers++;
    const isContested = this.#isContested(name);
    for (const pool of [this.#pools.named("shared"), this.#pools.named("available")]) {
      const wanted = addresses(candidates(pool, reached));
      const served = this.#served(mux, pool);
      const counts = pool.name === "shared" ? [wanted.length] : isContested ? [0, 1] : [Math.min(1, wanted.length)];
      mustHold(
        counts.includes(served.length) && served.every((dip) => wanted.includes(dip)),
        "without Managers, MUXes serve the members that are up",
        () => `${name} serves [${served.join()}] of the pool ${pool.name}, in which [${wanted.join()}] can serve`,
      );
    }
    if (isContested) return;
    const term = mux.dataplane.tables.termOf(this.#poolIds.get(this.#pools.named("available"))!); // it is in force
    const kept = this.#kept.get(name) ?? term;
    this.#kept.set(name, kept);
    mustHold(isEqual(term, kept), "an active member stays", () => `${name}: ${JSON.stringify([kept, term])}`);
  }

  #reachedBy(mux: string): readonly string[] {
    const { agents, world } = this.#site;
    return agents.flatMap((one) => (this.#runs(one) && cuts(world.links, mux, one.name) === 0 ? one.name : []));
  }

  /**
   * True if the available pool has no active member that suits this MUX and all with which it shares terms through
   * hosts: each of them prefers a member that another one would replace.
   */
  #isContested(name: string): boolean {
    const pool = this.#pools.named("available");
    const views = this.#site.muxes.flatMap((one) => (this.#runs(one) ? [this.#reachedBy(one.name)] : []));
    const hosts = new Set(this.#reachedBy(name));
    for (const host of hosts) for (const other of views.filter((view) => view.includes(host)).flat()) hosts.add(other);
    const choices = views
      .filter((view) => view.some((host) => hosts.has(host)))
      .map((view) => candidates(pool, view))
      .filter((choice) => choice.length > 0);
    return choices.length > 0 && !choices.some(([first]) => choices.every((choice) => choice.includes(first!)));
  }

  /** Members in the Maglev table of the MUX. */
  #served(mux: Mux, pool: Pool): readonly string[] {
    const tables = mux.dataplane.tables as MuxTables;
    const poolId = this.#poolIds.get(pool)!; // it is in force
    const isServed = (dipId: DipId): boolean => tables.pools.takesFlows(poolId, tables.members.find(poolId, dipId));
    return [...this.#dips].flatMap(([dipId, address]) => (isServed(dipId) ? address : []));
  }

  #difference(pool: Pool, sinceMs: number): string | null {
    const { muxes, agents } = this.#site;
    const state = this.#site.leading()?.unit?.state;
    const item = state && itemOf(state, pool);
    if (item === undefined) return "there is no leader";
    const { poolId, active } = item;
    const up = addresses(pool.services.filter(({ works }) => works));
    const wanted = active === undefined ? up : up.filter((dip) => dip === this.#dips.get(active.dipId));
    const term = active === undefined || active.fenced ? null : { epoch: active.epoch, dipId: active.dipId };
    const of = `${pool.name} with [${up.join()}] up and the term ${JSON.stringify(active)}`;
    for (const { name, unit } of muxes) {
      const served = unit === null ? [] : this.#served(unit, pool);
      if (served.length === 0 || !isEqual(served, wanted)) return `${of}: ${name} serves [${served.join()}]`;
      if (!isEqual(unit?.dataplane.tables.termOf(poolId), term)) return `${of}: ${name} has another term`;
    }
    for (const { name, unit } of agents) {
      const gates = [...(unit?.dataplane.tables.items() ?? [])].filter((one) => one.kind === "gate");
      const isSame = isEqual(gates.find((gate) => gate.poolId === poolId)?.active, active);
      if (!isSame || unit?.dataplane.gates.heardTerms.length !== 0) return `${of}: ${name} has another term`;
    }
    const { dip = "nobody", openedMs = 0 } = pool.reached ?? {};
    return openedMs >= sinceMs && wanted.includes(dip) ? null : `${of}: ${dip} has answered last, at ${openedMs} ms`;
  }
}

const EPOCH_RISES = "the epoch of a pool never goes back";

export function mustNotGoBack(before: ActiveTerm | null, next: ActiveTerm): void {
  const isLater = before === null || next.epoch > before.epoch || isEqual(before, next);
  mustHold(isLater, EPOCH_RISES, () => `${JSON.stringify(next)} serves after ${JSON.stringify(before)}`);
}

const addresses = (services: readonly Service[]): readonly string[] => services.map(({ endpoint }) => endpoint.address);

/** Members on the hosts that can serve, in the order of the pool. */
function candidates(pool: Pool, hosts: readonly string[]): readonly Service[] {
  const alive = pool.services.filter(({ host }) => hosts.includes(host));
  const up = alive.filter(({ works }) => works);
  return up.length === 0 && pool.primary === null ? alive : up; // it fails open
}

/** A bit for each direction that is cut. */
const cuts = (links: SimSite["world"]["links"], a: string, b: string): number =>
  Number(links.isCut(a, b)) + 2 * Number(links.isCut(b, a));

const itemOf = (state: StateMachine, { name }: Pool): MuxPoolItem | undefined =>
  state.muxItemsOf({ kind: "BackendPool", tenant: "default", name }).find((item) => item.kind === "pool");
