/**
 * Runs one world from one seed: builds the site, injects the script of faults under a workload, ends all faults, and
 * checks that everything recovers. All log lines are included in the trace hash.
 */
import { formatLine } from "../kit/capture-log.js";
import { VirtualWorld } from "../kit/virtual-world.js";
import { replayLedger } from "../models/ledger-trace.js";
import { DEMO_VIP, SERVER_PORT, exampleObjects } from "../../sandbox/site.js";
import { FlowGenerator } from "../../sandbox/flow-generator.js";
import { type ApiObject, ManagerApi } from "../../sandbox/control/manager-api.js";
import { type CallCounts, NO_CALL_COUNTS } from "./backend-watch.js";
import { Backends } from "./backends.js";
import { type BurstCounts, Bursts, NEWCOMERS, SPARE_DIPS } from "./bursts.js";
import { Operators, OUTBOUND, POOL, SnatRequesters, requesterDips, type ClientCounters } from "./clients.js";
import type { FaultKind } from "./fault-script.js";
import { Injector } from "./inject.js";
import { NO_POOL_COUNTS, type PoolCounts, PoolWatch } from "./pool-watch.js";
import { Pools } from "./pools.js";
import { SET_BACK, SimSite } from "./site.js";
import { hashText } from "./trace-hash.js";
import { Violation, mustHold } from "./violation.js";
import { Watch } from "./watch.js";
import { type WatchCounts, Watchers } from "./watchers.js";
import type { WorldPlan } from "./world-plan.js";

export interface WorldReport extends Readonly<BurstCounts & PoolCounts & CallCounts & WatchCounts> {
  readonly seed: number;
  readonly virtualMs: number;
  readonly events: number;
  readonly traceHash: string;
  readonly faults: Readonly<Partial<Record<FaultKind, number>>>;
  readonly checks: number;
  readonly fullChecks: number;
  readonly grants: number;
  readonly releases: number;
  readonly requests: number;
  readonly answered: number;
  readonly reads: number;
  readonly packets: number;
  readonly violation: { readonly invariant: string; readonly message: string; readonly atMs: number } | null;
}

/** Time in ms in which agents and MUXes store their first view. Without it they need Managers after a restart. */
const STORED_MS = 1_300;
/** Time limit for a new leader, in election timeouts. */
const ELECTIONS = 10;
/**
 * Time in ms for processes to start again. Supervisors take up to a second, and a disk that hung for five seconds must
 * catch up.
 */
const START_MS = 8_000;
/**
 * Time in ms for the rest of the recovery: restarts, reconnections with back-off, a MUX's lease, the last request's
 * answer.
 */
const SETTLE_MS = 30_000;

export async function runWorld(plan: WorldPlan, onLine: ((line: string) => void) | null = null): Promise<WorldReport> {
  const world = new VirtualWorld({ seed: plan.seed, logLevel: "info", disk: plan.disk, link: plan.link });
  let hash = 0x811c9dc5;
  world.log.onLine = (line) => {
    const text = formatLine(line);
    hash = hashText(text, hash);
    onLine?.(text);
  };
  const watch = new Watch();
  const site = new SimSite(world, plan, watch);
  watch.site = site;
  const counters: ClientCounters = { requests: 0, answered: 0, refused: new Map(), reads: 0 };
  const requesters = new SnatRequesters(site, counters, watch);
  const operators = new Operators(site, counters, watch.vips);
  const watchers = new Watchers(site, counters, watch.vips);
  const bursts = new Bursts(site, counters);
  if (plan.hasBursts === true) watch.bursts = bursts;
  const injector = new Injector(site, requesters);
  world.clock.afterEvent = () => {
    watch.afterEvent();
    injector.operations.triggers.look();
  };
  let violation: WorldReport["violation"] = null;
  try {
    await site.startNetwork();
    const pools = plan.pools === undefined ? null : new Pools(site, counters);
    injector.pools = pools;
    watch.pools = pools && new PoolWatch(site, pools);
    injector.backends = plan.backends === undefined ? null : new Backends(site, plan.backends, counters);
    if (injector.backends !== null) injector.backends.watch.onLine = onLine;
    const services = pools ?? injector.backends;
    await build(site, services?.objects ?? snatObjects(site));
    site.builtIndex = site.leading()?.unit?.raftStatus().commitIndex ?? 0;
    if (services !== null) await world.advance(STORED_MS);
    const clients = services === null ? [requesters, operators] : [services];
    for (const client of clients) client.start();
    if (plan.hasWatchers === true) watchers.start();
    watch.pools?.start();
    startFlows(site);
    watch.bursts?.start();
    injector.start();
    await world.advance(plan.faultMs);
    injector.stop();
    for (const client of clients) client.stop();
    await comeBack(site, [...clients, bursts, injector.changes], watchers);
    await watch.pools?.mustAgree();
    watch.fullCheck();
    const forbidden = await replayLedger(watch.ledger.events);
    mustHold(forbidden === null, "the ledger follows its model", () => forbidden ?? "");
  } catch (caught) {
    const found =
      caught instanceof Violation
        ? caught
        : new Violation(
            "no unexpected exception",
            caught instanceof Error ? (caught.stack ?? caught.message) : String(caught),
          );
    violation = { invariant: found.invariant, message: found.message, atMs: world.nowMs };
  }
  world.clock.afterEvent = null;
  site.close();
  hash = hashText(`${world.clock.events} ${world.nowMs} ${watch.checks}`, hash);
  return {
    seed: plan.seed,
    virtualMs: world.nowMs,
    events: world.clock.events,
    traceHash: hash.toString(16).padStart(8, "0"),
    faults: Object.fromEntries(injector.counts),
    checks: watch.checks,
    fullChecks: watch.fullChecks,
    grants: watch.ledger.grants,
    releases: watch.ledger.releases,
    requests: counters.requests,
    answered: counters.answered,
    reads: counters.reads,
    packets: watch.packets,
    ...bursts.counts,
    ...watchers.counts,
    ...(watch.pools?.counts ?? NO_POOL_COUNTS),
    ...(injector.backends?.watch.counts ?? NO_CALL_COUNTS),
    violation,
  };
}

async function build(site: SimSite, objects: readonly ApiObject[]): Promise<void> {
  const { world } = site;
  for (const one of site.managers) site.startManager(one, "bootstrap");
  await within(site, 10_000, "a first leader", () => site.leading() !== null);
  for (const one of site.muxes) site.startMux(one);
  for (const one of site.agents) site.startAgent(one);
  await within(site, 10_000, "the MUXes join", () => liveMuxes(site) === site.muxes.length);
  const api = new ManagerApi(world.env("operator"), site.apiAddresses);
  await world.run(api.apply(api.newSession(), objects, { deadlineMs: 20_000, hedgeMs: 3_000 }));
  api.close();
}

function snatObjects(site: SimSite): readonly ApiObject[] {
  const pool = {
    metadata: { name: POOL },
    backendPool: { members: requesterDips(site.plan.clients.requesters).map((dip) => ({ dip })) },
  };
  const vip = { metadata: { name: "grants" }, vip: { address: "203.0.113.11", outbound: OUTBOUND } };
  return [...demoObjects(site), pool, vip];
}

/** With bursts, the last backends join the pool later. */
function demoObjects({ plan, layout }: SimSite): readonly ApiObject[] {
  if (plan.hasBursts !== true) return exampleObjects(layout);
  const spare = { metadata: { name: "spare" }, backendPool: { members: SPARE_DIPS.map((dip) => ({ dip })) } };
  const withoutNewcomers = ({ backendPool, ...object }: ApiObject): ApiObject =>
    backendPool ? { ...object, backendPool: { members: (backendPool.members ?? []).slice(0, -NEWCOMERS) } } : object;
  return [...exampleObjects(layout).map(withoutNewcomers), spare];
}

function startFlows(site: SimSite): void {
  const { fabric, world } = site;
  const { flows } = site.plan.clients;
  if (fabric === null || flows === 0) return;
  const common = { flows, opensMax: null, opensPerSecond: 20, requestIntervalMs: 400, lifetimeMs: 1_500 };
  const random = world.env("fabric").random.fork();
  fabric.add(
    new FlowGenerator(
      {
        ...common,
        direction: "outbound",
        sources: fabric.backends,
        destinations: fabric.servers.map(({ address }) => ({ address, port: SERVER_PORT })),
      },
      random,
    ),
  );
  fabric.add(
    new FlowGenerator(
      {
        ...common,
        flows: 1,
        direction: "inbound",
        sources: fabric.clients,
        destinations: [{ address: DEMO_VIP, port: 80 as typeof SERVER_PORT }],
      },
      random.fork(),
    ),
  );
}

/**
 * Checks liveness: there is a leader, every request is answered, all digests are equal, and every MUX is live and up to
 * date. So is the view of each watcher.
 */
async function comeBack(
  site: SimSite,
  clients: readonly { readonly running: number }[],
  watchers: Watchers,
): Promise<void> {
  const { plan, world } = site;
  const mayFail = plan.budget === "beyond" && site.managers.some(({ damaged }) => damaged !== null);
  const timeoutMs = plan.raft.electionTimeoutMaxMs ?? 250;
  try {
    await within(site, START_MS, "replicas start", () =>
      site.managers.every((one) => one.retired || one.ready || one.damaged !== null),
    );
    await within(
      site,
      ELECTIONS * timeoutMs + (plan.recoveryMs ?? 0),
      "a leader within ten election timeouts",
      () => site.leader() !== null,
    );
    await within(site, SETTLE_MS, "every request is answered", () => clients.every(({ running }) => running === 0));
    await within(
      site,
      SETTLE_MS,
      "all MUXes are live and in step",
      () => liveMuxes(site) === site.muxes.length && muxesInStep(site),
    );
    await within(site, SETTLE_MS, "all replicas agree", () => replicasAgree(site));
    await within(site, SETTLE_MS, "watchers have the site's view", () => watchers.areInStep);
  } catch (caught) {
    if (!(caught instanceof Violation) || caught.invariant !== LIVENESS || !mayFail) throw caught;
    world.log.note(world.nowMs, `beyond the fault budget: ${caught.message}`);
  }
}

const LIVENESS = "liveness";

async function within(site: SimSite, limitMs: number, what: string, holds: () => boolean): Promise<void> {
  const tookMs = await site.world.clock.runUntil(holds, limitMs);
  mustHold(tookMs !== null, LIVENESS, () => `${what}: not within ${limitMs} ms; ${site.ended.slice(-3).join("; ")}`);
}

function liveMuxes(site: SimSite): number {
  const state = site.leading()?.unit?.state;
  return (state?.muxes() ?? []).filter((mux) => mux.state === "live").length;
}

function muxesInStep(site: SimSite): boolean {
  const state = site.leading()?.unit?.state;
  if (state === undefined) return false;
  return site.muxes.every(({ unit }) => unit !== null && unit.dataplane.tables.digest() === state.muxDigest());
}

function replicasAgree(site: SimSite): boolean {
  const leader = site.leading()?.unit;
  if (leader === null || leader === undefined) return false;
  const { members } = leader.raftStatus();
  const running = site.runningManagers.filter(
    ({ id, damaged }) =>
      (damaged === null || damaged === SET_BACK) && members.some((member) => Number(member.id) === id),
  );
  const { appliedIndex } = leader.state;
  if (!running.every(({ unit }) => unit.state.appliedIndex === appliedIndex)) return false;
  const digest = leader.state.digest();
  return running.every(({ unit }) => unit.state.digest() === digest);
}
