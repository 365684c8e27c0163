/**
 * The demo of `npm start -- --demo`. It keeps flows open in both directions and ports being granted while it kills the
 * leader, starts it again, and kills a MUX. It prints each step, and ends at the first one that fails.
 *
 * The last line, RESULT, has the numbers:
 *   a flow is broken when it is reset, answered by another DIP, or 30 s without progress;
 *   a UDP flow may move to another DIP only after the site has taken a backend out;
 *   a grant is lost when its owner changed without a release;
 *   a range is doubly owned when any replica, or the answers to clients, give it to two DIPs.
 */
import type { Port } from "../lib/core/brands.js";
import { messageOf } from "../lib/core/errors.js";
import { groupBy } from "../lib/core/group-by.js";
import { BulkCheck } from "./bulk-check.js";
import { countsText } from "./data-path.js";
import type { ApiObject, OwnedPorts, ReplicaView } from "./control/manager-api.js";
import type { EmbeddedSite } from "./embedded-site.js";
import type { Fabric } from "./fabric.js";
import { finalOwnership, listPorts } from "./final-ownership.js";
import { FlowGenerator, type FlowPlan } from "./flow-generator.js";
import { GrantWorkload } from "./grant-workload.js";
import { hostDies } from "./host-death.js";
import { clockText } from "./live-view.js";
import { longestGapMs, portsWithoutOwner } from "./ownership.js";
import { bulkObjects, DEMO_VIP, exampleObjects, IPV6_VIP, SERVER_PORT } from "./site.js";
import { leaderOf, muxesOf } from "./site-status.js";
import { watchTakenOut } from "./launcher/taken-out.js";
import { UdpProber } from "./udp-prober.js";

export interface DemoOptions {
  /** Number of flows per direction. */
  readonly flows: number;
  readonly print: (line: string) => void;
  /** Time in ms since the launcher started. */
  readonly elapsedMs: () => number;
}

/** Fields of the RESULT line. The name of a measure ends with its unit; null: not measured. */
export interface DemoResult {
  readonly passed: boolean;
  readonly [measure: string]: number | boolean | null;
}

/** Error of a step that failed. */
export class StepFailed extends Error {
  override readonly name = "StepFailed";
}

const DEMO_VIPS = [DEMO_VIP, IPV6_VIP];
const HTTP = 80 as Port;
const DNS = 53 as Port;
const GRANT_HOST = "demo-client";
const GRANT_VIP = "203.0.113.11";
const GRANT_POOL = "grant-pool";
const GRANT_DIPS: readonly string[] = Array.from({ length: 16 }, (_, n) => `10.9.0.${n + 1}`);
/** Rate of new flows per direction: a thousand in five seconds. */
const OPENS_PER_SECOND = 200;
/** Maximum number of unanswered new flows. More would delay packets on a slow machine until host probes time out. */
const OPENING_MAX = 20;
/** Requests per second of all flows together, and the shortest interval in ms of one flow. */
const REQUESTS_PER_SECOND = 250;
const REQUEST_INTERVAL_MIN_MS = 2_000;
/** Times in ms that grants are observed: before any kill, and after a kill. Both far exceed the expected gap. */
const GRANTS_WATCH_MS = 2_000;
const KILL_WATCH_MS = 4_000;

type FlowEnds = Pick<FlowPlan, "direction" | "sources" | "destinations">;

/** Flows from all clients to the example's VIPs. */
export const inboundEnds = ({ clients, clientsIpv6 }: Fabric): FlowEnds => ({
  direction: "inbound",
  sources: [...clients, ...clientsIpv6],
  destinations: DEMO_VIPS.map((address) => ({ address, port: HTTP })),
});

/** Flows from all backends to the servers outside. */
export const outboundEnds = ({ backends, servers, serversIpv6 }: Fabric): FlowEnds => ({
  direction: "outbound",
  sources: backends,
  destinations: [...servers, ...serversIpv6].map(({ address }) => ({ address, port: SERVER_PORT })),
});

export class Demo {
  readonly #site: EmbeddedSite;
  readonly #options: DemoOptions;
  readonly #requestIntervalMs: number;
  readonly #inbound: FlowGenerator;
  readonly #outbound: FlowGenerator;
  readonly #udp: UdpProber;
  readonly #grants: GrantWorkload;
  readonly #stalls: { readonly step: string; readonly inboundMs: number; readonly outboundMs: number }[] = [];
  #leaderKillGapMs = Number.NaN;
  #electionMs = Number.NaN;
  #catchUpMs = Number.NaN;
  #muxKillGapMs = Number.NaN;
  #failedAfterHostDeath = Number.NaN;
  readonly #bulk = new BulkCheck();
  #ownedByHosts: readonly OwnedPorts[] = [];
  #lostByHosts: readonly string[] = [];
  #wereBackendsTakenOut = (): boolean => false;

  constructor(site: EmbeddedSite, options: DemoOptions) {
    this.#site = site;
    this.#options = options;
    this.#requestIntervalMs = Math.max(REQUEST_INTERVAL_MIN_MS, (2_000 * options.flows) / REQUESTS_PER_SECOND);
    const { fabric, env } = site;
    const clients = [...fabric.clients, ...fabric.clientsIpv6];
    const common = {
      flows: options.flows,
      opensMax: options.flows,
      opensPerSecond: OPENS_PER_SECOND,
      openingMax: OPENING_MAX,
      requestIntervalMs: this.#requestIntervalMs,
      lifetimeMs: null,
    };
    this.#inbound = new FlowGenerator({ ...inboundEnds(fabric), ...common }, env.random.fork());
    this.#outbound = new FlowGenerator({ ...outboundEnds(fabric), ...common }, env.random.fork());
    this.#udp = new UdpProber({
      sources: clients,
      destinations: DEMO_VIPS.map((address) => ({ address, port: DNS })),
      flows: clients.length,
      intervalMs: 1_000,
    });
    this.#grants = new GrantWorkload(env, site.api, {
      host: GRANT_HOST,
      dips: GRANT_DIPS,
      periodMs: 320,
      blocksKept: 10,
    });
  }

  /** Runs all steps and prints the table of results. */
  async play(): Promise<DemoResult> {
    let failure: string | null = null;
    try {
      await this.#run("start", () => this.#start());
      await this.#run("apply the VIPs", () => this.#apply());
      await this.#run(`open ${this.#options.flows} + ${this.#options.flows} flows`, () => this.#openFlows());
      await this.#run("send 10 MB through two VIPs", () => this.#sendBulk());
      await this.#run("grant ports all the time", () => this.#startGrants());
      const killed = await this.#run("kill the leader", () => this.#killLeader());
      await this.#run("start the replica again", () => this.#restartReplica(killed));
      const mux = await this.#run("kill a MUX", () => this.#killMux());
      await this.#run("start the MUX again", () => this.#restartMux(mux));
      await this.#run("end all flows", () => this.#endFlows());
      await this.#run("kill a host, and open connections 4 s later", () => this.#killHost());
    } catch (caught) {
      failure = messageOf(caught);
    }
    return this.#judge(failure);
  }

  async #run<T>(step: string, body: () => Promise<T>): Promise<T> {
    this.#inbound.step = step;
    this.#outbound.step = step;
    this.#options.print(`${this.#clock()}  ${step}`);
    try {
      return await body();
    } catch (caught) {
      throw new StepFailed(`${step}: ${messageOf(caught)}`, { cause: caught });
    } finally {
      this.#stalls.push({
        step,
        inboundMs: this.#inbound.takeLongestStallMs(),
        outboundMs: this.#outbound.takeLongestStallMs(),
      });
    }
  }

  #say(text: string): void {
    this.#options.print(`${this.#clock()}      ${text}`);
  }

  #clock(): string {
    return `[${clockText(this.#options.elapsedMs())}]`;
  }

  async #start(): Promise<void> {
    const site = this.#site;
    await site.whenReady();
    const { status } = site.watch;
    const leader = leaderOf(status);
    this.#say(
      `${status.replicas.length} Managers, leader ${leader?.nodeId ?? 0} in term ${leader?.term ?? 0}; ${site.plan.muxes.length} MUXes live; ${site.plan.hosts.length} hosts connected`,
    );
  }

  async #apply(): Promise<void> {
    const changes = await this.#site.apply([...exampleObjects(this.#site.plan), ...grantObjects(), ...bulkObjects()]);
    for (const change of changes) this.#say(change);
    const { fabric, plan, env } = this.#site;
    await this.#site.wait.until("all MUXes to announce the VIP", () => {
      const announcing = fabric.router
        .routes(env.clock.nowMs())
        .filter((route) => [...DEMO_VIPS, ...this.#bulk.vips].every((vip) => route.vips.includes(vip))).length;
      return announcing === plan.muxes.length ? null : `${announcing} of ${plan.muxes.length} announce all of them`;
    });
    this.#say(`${DEMO_VIPS.join(" and ")} are in force and announced by ${plan.muxes.length} MUXes`);
  }

  async #openFlows(): Promise<void> {
    const { fabric, plan, folder } = this.#site;
    const logs = [...plan.managers, ...plan.muxes].map(({ name }) => folder.logPath(name));
    this.#wereBackendsTakenOut = watchTakenOut(logs);
    fabric.add(this.#inbound);
    fabric.add(this.#outbound);
    fabric.add(this.#udp);
    const { flows } = this.#options;
    await this.#site.wait.until("all flows to be answered", () => {
      const [inbound, outbound] = [this.#inbound.statistics(), this.#outbound.statistics()];
      this.#throwIfBroken();
      const count = 2 * flows - inbound.answeredOnce - outbound.answeredOnce;
      const text = `inbound ${inbound.answeredOnce} of ${flows}, outbound ${outbound.answeredOnce} of ${flows} answered`;
      return count === 0 ? null : { text, count };
    });
    this.#say(`answers of each DIP: ${sortedText(this.#inbound.statistics().spread)}`);
    this.#say(`answers to each VIP: ${sortedText(this.#outbound.statistics().spread)}`);
  }

  async #sendBulk(): Promise<void> {
    const failure = await this.#bulk.run(this.#site, (text) => this.#say(text));
    if (failure !== null) throw new StepFailed(failure);
  }

  async #startGrants(): Promise<void> {
    const { wait, env } = this.#site;
    await wait.answer("the third-party client to be registered", () => this.#grants.start());
    const startedMs = env.clock.nowMs();
    await this.#observeGrants(startedMs, GRANTS_WATCH_MS);
    const { length } = this.#grants.answeredMs;
    this.#say(
      `${GRANT_DIPS.length} requesters of a third-party client, ${length} grants in ${ms(env.clock.nowMs() - startedMs)}, through all ${this.#site.api.endpoints.length} replicas`,
    );
  }

  /** Waits for a grant after `sinceMs`, and until `forMs` have passed since then. */
  async #observeGrants(sinceMs: number, forMs: number): Promise<void> {
    const { wait, env } = this.#site;
    await wait.until("grants", () => {
      if ((this.#grants.answeredMs.at(-1) ?? 0) <= sinceMs) return `none has come (${this.#refusals()})`;
      return env.clock.nowMs() < sinceMs + forMs ? "they are being observed" : null;
    });
  }

  async #killLeader(): Promise<ReplicaView> {
    const site = this.#site;
    const { clock } = site.env;
    const leader = await this.#leader();
    const name = site.supervisor.nameOf(leader.pid);
    if (name === null) throw new StepFailed(`pid ${leader.pid} of the leader is not a child of ours`);
    const killedMs = clock.nowMs();
    site.supervisor.killAndHold(name);
    this.#say(`${name}, pid ${leader.pid}, gets SIGKILL`);
    await site.wait.until("a new leader", async () => {
      const next = leaderOf(await site.watch.ask());
      return next !== null && next.term > leader.term ? null : "none is elected";
    });
    this.#electionMs = clock.nowMs() - killedMs;
    const next = leaderOf(site.watch.status);
    await this.#observeGrants(clock.nowMs(), KILL_WATCH_MS - this.#electionMs);
    this.#leaderKillGapMs = longestGapMs(this.#grants.answeredMs, killedMs - 100, clock.nowMs());
    this.#say(
      `manager-${next?.nodeId ?? 0} leads in term ${next?.term ?? 0}; longest time without a grant ${ms(this.#leaderKillGapMs)}`,
    );
    return leader;
  }

  /** Waits for a leader: there is none for a moment if a busy machine has delayed its heartbeats. */
  async #leader(): Promise<ReplicaView> {
    let leader: ReplicaView | null = null;
    await this.#site.wait.until("a leader", async () => {
      leader = leaderOf(await this.#site.watch.ask());
      return leader === null ? "none is elected" : null;
    });
    return leader!; // set by the callback above
  }

  async #restartReplica(killed: ReplicaView): Promise<void> {
    const site = this.#site;
    const { clock } = site.env;
    const startedMs = clock.nowMs();
    const manager = site.plan.managers.find(({ nodeId }) => nodeId === killed.nodeId);
    if (manager === undefined) throw new StepFailed(`replica ${killed.nodeId} is not in the plan`);
    const target = (await this.#leader()).commitIndex;
    site.supervisor.start(manager.name);
    await site.wait.until(`${manager.name} to catch up`, async () => {
      const status = await site.watch.ask();
      const back = status.replicas.find((replica) => replica?.nodeId === killed.nodeId) ?? null;
      if (back === null) return "it does not answer yet";
      if (back.pid === killed.pid) return "the old process answers";
      const count = target - back.appliedIndex;
      return count <= 0 ? null : { text: `applied ${back.appliedIndex} of ${target}`, count };
    });
    this.#catchUpMs = clock.nowMs() - startedMs;
    this.#say(`${manager.name} is back and has caught up to index ${target} after ${ms(this.#catchUpMs)}`);
  }

  async #killMux(): Promise<string> {
    const site = this.#site;
    const { clock } = site.env;
    const victim = site.plan.muxes[0]!; // the plan has two MUXes
    const killedMs = clock.nowMs();
    site.supervisor.killAndHold(victim.name);
    this.#say(`${victim.name} gets SIGKILL`);
    await site.wait.until("the router to notice", () =>
      site.fabric.router.routes(clock.nowMs()).some((route) => route.mux === victim.name) ? "its routes stand" : null,
    );
    this.#say(`the router took its routes away after ${ms(clock.nowMs() - killedMs)}`);
    await this.#observeGrants(clock.nowMs(), KILL_WATCH_MS - (clock.nowMs() - killedMs));
    this.#muxKillGapMs = longestGapMs(this.#grants.answeredMs, killedMs - 100, clock.nowMs());
    this.#say(`longest time without a grant ${ms(this.#muxKillGapMs)}`);
    await this.#everyFlowTalks();
    return victim.name;
  }

  async #restartMux(name: string): Promise<void> {
    const site = this.#site;
    const { clock } = site.env;
    const startedMs = clock.nowMs();
    site.supervisor.start(name);
    await site.wait.until(`${name} to be live and announce again`, async () => {
      const mux = muxesOf(await site.watch.ask()).find((candidate) => candidate.name === name);
      if (mux?.state !== "live") return `it is ${mux?.state ?? "not known"}`;
      return site.fabric.router.routes(clock.nowMs()).some((route) => route.mux === name)
        ? null
        : "it announces nothing";
    });
    this.#say(`${name} is live and announces again after ${ms(clock.nowMs() - startedMs)}`);
    await this.#everyFlowTalks();
  }

  /** Waits until every open flow was answered again, after the routes of the killed MUX are gone. */
  async #everyFlowTalks(): Promise<void> {
    const before = [this.#inbound.statistics().answers, this.#outbound.statistics().answers];
    const sinceMs = this.#site.env.clock.nowMs();
    await this.#site.wait.until("all flows to go on", () => {
      this.#throwIfBroken();
      const count = this.#inbound.unansweredSince(sinceMs) + this.#outbound.unansweredSince(sinceMs);
      return count === 0 ? null : { text: `${count} have no new answer yet`, count };
    });
    const after = [this.#inbound.statistics().answers, this.#outbound.statistics().answers];
    this.#say(
      `all flows go on: ${after[0]! - before[0]!} inbound and ${after[1]! - before[1]!} outbound answers meanwhile`,
    );
  }

  async #endFlows(): Promise<void> {
    await this.#grants.stop();
    this.#ownedByHosts = (await listPorts(this.#site, null)).blocks.filter(({ host }) => host !== GRANT_HOST);
    this.#lostByHosts = portsWithoutOwner(this.#outbound.seenSources(), this.#ownedByHosts);
    const spreadMs = this.#requestIntervalMs / 2;
    for (const flows of [this.#inbound, this.#outbound]) flows.finish(spreadMs);
    await this.#site.wait.until("all flows to end", () => {
      const open = this.#inbound.statistics().open + this.#outbound.statistics().open;
      return open === 0 ? null : { text: `${open} are open`, count: open };
    });
    this.#throwIfBroken();
  }

  async #killHost(): Promise<void> {
    this.#site.fabric.remove(this.#udp); // after the kill, UDP flows correctly move to other DIPs
    const { moved } = this.#udp;
    if (moved > 0) {
      const text = `${moved} times a UDP flow was answered by another DIP`;
      if (!this.#wereBackendsTakenOut()) throw new StepFailed(text);
      this.#say(`so far, ${text}: backends were taken out while they did not answer`);
    }
    const destinations = DEMO_VIPS.map((address) => ({ address, port: HTTP }));
    this.#failedAfterHostDeath = await hostDies(this.#site, destinations, (text) => this.#say(text));
    if (this.#failedAfterHostDeath > 0) throw new StepFailed(`${this.#failedAfterHostDeath} connections failed`);
  }

  #throwIfBroken(): void {
    const [first] = [...this.#inbound.statistics().broken, ...this.#outbound.statistics().broken];
    if (first !== undefined) throw new StepFailed(`${first.flow} is broken: ${first.because}`);
  }

  #refusals(): string {
    const { refusals } = this.#grants;
    return refusals.size === 0 ? "requests are unanswered" : countsText(refusals);
  }

  async #judge(storyFailure: string | null): Promise<DemoResult> {
    const site = this.#site;
    const options = this.#options;
    const failures = storyFailure === null ? [] : [storyFailure];
    await this.#grants.stop();
    const { ledger } = this.#grants;
    const { lost: lostByClient, doubled, failure } = await finalOwnership(site, ledger);
    const lost = [...lostByClient, ...this.#lostByHosts];
    if (failure !== null) failures.push(`check: ${failure}`);
    const inbound = this.#inbound.statistics();
    const outbound = this.#outbound.statistics();
    const counters = site.fabric.counters();
    const badPackets = [...counters.badPackets.values()].reduce((sum, count) => sum + count, 0) + counters.misdelivered;
    const broken = [...inbound.broken, ...outbound.broken];
    if (lost.length > 0) failures.push(`${lost.length} grants lost, the first: ${lost[0] ?? ""}`);
    if (doubled.length > 0) failures.push(`${doubled.length} ranges doubly owned, the first: ${doubled[0] ?? ""}`);
    if (badPackets > 0)
      failures.push(
        `${badPackets} packets reached an endpoint damaged or at the wrong address: ${sortedText(counters.badPackets)}`,
      );
    if (broken.length > 0 && storyFailure === null) failures.push(`${broken.length} flows broken`);

    const { dataPaths } = await site.watch.refresh(true);
    const row = (name: string, value: string): void => options.print(`  ${name.padEnd(44)} ${value}`);
    options.print("");
    row(
      "flows carried, inbound / outbound",
      `${inbound.completed} / ${outbound.completed} of ${inbound.opened} / ${outbound.opened}`,
    );
    row(
      "    of them over IPv6",
      `${inbound.completedIpv6} / ${outbound.completedIpv6} of ${inbound.openedIpv6} / ${outbound.openedIpv6}`,
    );
    row("flows broken", String(inbound.brokenCount + outbound.brokenCount));
    for (const [step, flows] of groupBy(broken, (flow) => `${flow.step}: ${flow.because}`))
      row(`    ${step}`, String(flows.length));
    row("requests answered", `${inbound.answers + outbound.answers} of ${inbound.requests + outbound.requests}`);
    row("UDP datagrams answered", `${this.#udp.answered} of ${this.#udp.asked}`);
    row("grants given to the third-party client", String(ledger.grants));
    row(
      "ranges owned by the hosts' own backends",
      String(this.#ownedByHosts.reduce((sum, block) => sum + block.count, 0)),
    );
    row("grants lost", String(lost.length));
    row("ranges with two owners", String(doubled.length));
    row("longest time without a grant, leader killed", ms(this.#leaderKillGapMs));
    row("longest time without a grant, MUX killed", ms(this.#muxKillGapMs));
    row("killed replica caught up after", ms(this.#catchUpMs));
    for (const { step, inboundMs, outboundMs } of this.#stalls) {
      if (inboundMs + outboundMs > 0) row(`longest stall: ${step}`, `${ms(inboundMs)} in, ${ms(outboundMs)} out`);
    }
    row("packets that reached an endpoint damaged", String(badPackets));
    row("packets dropped by the router", sortedText(site.fabric.router.drops));
    for (const [name, value] of this.#bulk.rows()) row(name, value);
    for (const [name, { counts, drops }] of dataPaths) {
      row(`data path of ${name}`, countsText(counts));
      row("    dropped", countsText(drops));
    }
    options.print("");
    for (const failure of failures) options.print(`FAILED  ${failure}`);
    if (failures.length === 0) options.print("PASSED");
    const stall = (pick: "inboundMs" | "outboundMs"): number =>
      Math.round(Math.max(0, ...this.#stalls.map((entry) => entry[pick])));
    return {
      passed: failures.length === 0,
      flowsOpened: inbound.opened + outbound.opened,
      flowsCarried: inbound.completed + outbound.completed,
      flowsCarriedIpv6: inbound.completedIpv6 + outbound.completedIpv6,
      flowsBroken: inbound.brokenCount + outbound.brokenCount,
      grants: ledger.grants,
      releases: ledger.releases,
      failedAfterHostDeath: rounded(this.#failedAfterHostDeath),
      grantsLost: lost.length,
      doublyOwnedRanges: doubled.length,
      leaderKillGapMs: rounded(this.#leaderKillGapMs),
      electionMs: rounded(this.#electionMs),
      replicaCatchUpMs: rounded(this.#catchUpMs),
      muxKillGapMs: rounded(this.#muxKillGapMs),
      inboundStallMs: stall("inboundMs"),
      outboundStallMs: stall("outboundMs"),
      damagedPackets: badPackets,
      udpAsked: this.#udp.asked,
      udpAnswered: this.#udp.answered,
      ...this.#bulk.measures(),
      elapsedMs: Math.round(options.elapsedMs()),
    };
  }
}

/** Objects for the third-party client: a pool of its DIPs, and a VIP for their outbound connections. */
function grantObjects(): readonly ApiObject[] {
  return [
    { metadata: { tenant: "default", name: GRANT_POOL }, backendPool: { members: GRANT_DIPS.map((dip) => ({ dip })) } },
    { metadata: { tenant: "default", name: "grants" }, vip: { address: GRANT_VIP, outbound: { pools: [GRANT_POOL] } } },
  ];
}

const ms = (value: number): string => (Number.isNaN(value) ? "not measured" : `${Math.round(value)} ms`);
/** Rounded number; null in JSON when it was not measured. */
const rounded = (value: number): number | null => (Number.isNaN(value) ? null : Math.round(value));

const sortedText = (counts: ReadonlyMap<string, number>): string => countsText(new Map([...counts].sort()));
