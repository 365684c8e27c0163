/**
 * Connects a Host Agent to the Managers (proto/ananta/v1/agent.proto) with a `Follower`:
 *
 *     hello (DIPs, ranges on disk, terms) --> registered, welcome --> projection --> disk, tables --> ack
 *     demand of the data plane --> requests --> answers --> disk, tables                     (port-requests.ts)
 *     backends come and go --> lists of DIPs --> confirmations                               (dip-lists.ts)
 *     heartbeats --> address of the leader --> one of the streams moves there, after a random delay
 *
 * (A1) A hello declares the ranges in the durable record. Only ranges in this record are in use.
 * (A2) A hello omits the ranges of backends that have left this host. The Managers then reclaim them.
 */
import type { DipId, LogIndex } from "../../lib/core/brands.js";
import type { AnantaError } from "../../lib/core/errors.js";
import { hex } from "../../lib/core/hex.js";
import type { FlowFilter, TrafficCounter } from "../../lib/dataplane/contract.js";
import { flowFilter } from "../../lib/dataplane/flow-filter.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { verdictNumber } from "../../lib/dataplane/member-facts.js";
import type { Position } from "../../lib/dataplane/projection-receiver.js";
import { ananta } from "../../proto/gen/wire.js";
import type { ReplicaStream } from "../../lib/control/dual-stream.js";
import type { Env, Log, Method } from "../../lib/runtime/env.js";
import { methodOf } from "../../lib/rpc/method.js";
import { Follower, type FollowerStatus } from "../../lib/projection/follower.js";
import { HOST_ITEMS } from "../../lib/projection/host-item-codec.js";
import { encodeBlock, rangesOf } from "../../lib/projection/range-block.js";
import type { AgentConfig } from "../config.js";
import type { AgentDataplane } from "../dataplane/agent-dataplane.js";
import type { MemberRoles } from "../health/member-roles.js";
import type { MemberHealth } from "../health/monitor.js";
import type { FlowFilter as FlowSearch, FoundFlows } from "../dataplane/records/flow-search.js";
import type { VipTraffic } from "../dataplane/records/vip-traffic.js";
import type { MemberGates } from "../dataplane/tables/member-gates.js";
import { DipLists } from "./dip-lists.js";
import { answerFlowQuery } from "./flow-answers.js";
import type { HeldBlock } from "./held-range.js";
import { answerChecks, type CheckedHost, backendSockets } from "./flow-checks.js";
import type { HeldRanges } from "./held-ranges.js";
import { InForce, type RangeStops } from "./in-force.js";
import { LeaseRequests } from "./lease-requests.js";
import type { Backends } from "./backends.js";
import { PortReporter, type ReportedPorts } from "./port-reporter.js";
import { PortRequests } from "./port-requests.js";
import type { ServedTables } from "./served-tables.js";
import { TrafficAnswers } from "./traffic-answers.js";
import { reportTraffic } from "./traffic-reports.js";

type ToManager = ananta.v1.AgentToManager.$Properties;
type FromManager = ananta.v1.ManagerToAgent;
type Stream = ReplicaStream<ToManager>;

const FOLLOW: Method<ToManager, FromManager> = methodOf(ananta.v1.AgentService, "follow", ananta.v1);

/** Functions of the agent's data plane that the control side uses. */
export type HostSnat = RangeStops &
  ReportedPorts &
  Pick<AgentDataplane, "snatDemand" | "releasableRanges" | "returnableRanges">;

export interface ManagerClientOptions {
  readonly env: Env;
  readonly config: AgentConfig;
  readonly backends: Backends;
  /** See `DipListsOptions`. */
  readonly serverAddresses?: () => readonly string[];
  readonly tables: ServedTables;
  /** Returns a random id of 32 hex digits. It changes at each start, and with `newBootId`. */
  readonly bootId: () => string;
  readonly newBootId: () => void;
  readonly dataplane: HostSnat;
  readonly gates: MemberGates;
  readonly roles?: Pick<MemberRoles, "released" | "runs">;
  readonly held: HeldRanges;
  /** Called when an update is in force, because held packets may now be able to leave. */
  readonly tablesChanged: () => void;
  /** Called before each request of the Managers is handled, because the request may need prompt ticks. */
  readonly asked: () => void;
  /** See `PortRequestsOptions`. */
  readonly isResting: () => boolean;
  /** Called when the durable record cannot be written. The process must then end. */
  readonly failed: (error: AnantaError) => void;
  /** Called when another stream becomes the active one. Reports on the former one may be lost. */
  readonly activated: () => void;
  /** Ends flows with resets to both ends, and returns their number. */
  readonly resetFlows: (filter: FlowFilter) => number;
  /** Returns the traffic of each backend since the start. */
  readonly traffic: () => ReadonlyMap<DipId, TrafficCounter>;
  readonly vipTraffic: Pick<VipTraffic, "begin">;
  /** Answers a question about captures. */
  readonly capture: (question: ananta.v1.CaptureQuestion) => ananta.v1.CaptureAnswer.$Properties;
  /** Returns the number of open TCP connections. */
  readonly openConnections: () => number;
  readonly checkedHost: CheckedHost;
  readonly findFlows: (filter: FlowSearch, limit: number) => FoundFlows;
}

export interface ManagerClientStatus extends FollowerStatus {
  readonly hostId: number;
  readonly incarnation: number;
  readonly inForce: Position;
  readonly heldRanges: number;
  readonly rangesInForce: number;
  readonly openRequests: number;
  readonly grants: number;
  readonly refusals: number;
}

export class HostManagerClient {
  readonly #options: ManagerClientOptions;
  readonly #log: Log;
  readonly #follower: Follower<ToManager, FromManager, HostItem>;
  readonly #inForce: InForce;
  readonly #requests: PortRequests;
  readonly #dipLists: DipLists;
  readonly #portReports: PortReporter;
  readonly #trafficAnswers: TrafficAnswers;
  readonly #leases: LeaseRequests;
  #hostId = 0;
  #incarnation = 0;

  constructor(options: ManagerClientOptions) {
    this.#options = options;
    const { env, config, dataplane, held } = options;
    const { timings } = config;
    this.#log = env.log;
    this.#portReports = new PortReporter(env, dataplane);
    this.#trafficAnswers = new TrafficAnswers(env.clock, options.vipTraffic);
    this.#inForce = new InForce({
      tables: options.tables,
      stops: dataplane,
      held,
      log: env.log,
      events: {
        inForce: (position, isWholeView) => this.#follower.inForce(position, isWholeView),
        settled: () => {
          this.#dipLists.viewAdvanced();
          options.tablesChanged();
          this.#requests.settled();
        },
        outOfStep: (reason) => this.#follower.expectView(reason),
        failed: options.failed,
      },
    });
    this.#follower = new Follower({
      env,
      method: FOLLOW,
      codec: HOST_ITEMS,
      clusterId: config.clusterId,
      managers: config.managers,
      timings,
      role: "agent",
      user: {
        hello: () => this.#hello(),
        activate: (activate) => ({ activate }),
        acknowledge: ({ clusterEpoch, index }) => ({ ack: { clusterEpoch, index } }),
        update: (received) => this.#inForce.update(received),
        message: (message, stream) => this.#receive(message, stream),
        activated: () => {
          options.activated();
          this.#leases.activated();
          this.#requests.streamsChanged();
        },
        lost: () => this.#requests.streamsChanged(),
      },
    });
    this.#requests = new PortRequests({
      env,
      timings,
      isResting: options.isResting,
      dataplane,
      held,
      inForce: this.#inForce,
      streams: this.#follower.streams,
      newSession: () => this.#newSession(),
    });
    const { streams } = this.#follower;
    this.#leases = new LeaseRequests(
      options.gates,
      (leases) => {
        for (const stream of [streams.active, streams.standby])
          if (stream?.isBlocked === false) stream.send({ leases });
      },
      () => void streams.switchOver("the active replica does not answer"),
    );
    this.#dipLists = new DipLists({
      env,
      backends: options.backends,
      serverAddresses: options.serverAddresses,
      streams: this.#follower.streams,
      position: () => this.#inForce.position,
      newBootId: options.newBootId,
      settled: () => this.#refreshTables(),
    });
  }

  start(): void {
    this.#follower.start();
    this.#requests.start();
  }

  async stop(): Promise<void> {
    this.#requests.stop();
    this.#dipLists.stop();
    this.#trafficAnswers.stop();
    this.#follower.stop();
    await this.#inForce.stop();
  }

  tick(nowMs: number): void {
    this.#leases.tick(nowMs);
    this.#dipLists.tick(nowMs);
  }

  /** True while there is an active stream to a replica, on which this host can send reports. */
  get isConnected(): boolean {
    return this.#follower.streams.active !== null;
  }

  /** Checks the reserve in this event-loop turn, because a flow has found no port. */
  reserveNow(): void {
    this.#requests.reserveNow();
  }

  /** Call it when `isResting` has become false. */
  restEnded(): void {
    this.#requests.restEnded();
  }

  /** Call it after `Backends.set`. Updates the tables first, and then reports the change to the Managers. */
  backendsChanged(hasLost: boolean): void {
    this.#refreshTables();
    this.#dipLists.changed(hasLost);
  }

  /**
   * Sets what `ananta status` says about this host. `problem`: why it cannot forward packets; null: it can. `warnings`:
   * other faults that an operator must fix. `unrouted`: subnets with VIPs to which the host has no route.
   */
  reportProblems(problem: string | null, warnings: readonly string[], unrouted: readonly string[] = []): void {
    const all = [...this.#inForce.warnings, ...warnings, ...this.#dipLists.refusals];
    this.#portReports.setProblems(problem, all, this.#follower.streams, unrouted);
  }

  /** Sends a health report if possible. A later whole report replaces one that could not be sent. */
  reportHealth(members: readonly MemberHealth[], whole: boolean): void {
    const { active } = this.#follower.streams;
    const terms = [...this.#options.gates.heardTerms];
    const { roles } = this.#options;
    const released = [...(roles?.released ?? [])];
    const runs = whole || members.length === 0 ? [...(roles?.runs ?? [])] : [];
    if (active === null || active.isBlocked || members.length + terms.length + released.length + runs.length === 0)
      return;
    const encoded = members.map((member) => ({
      ...member,
      reason: member.reason.slice(0, 128),
      verdict: verdictNumber(member.verdict),
    }));
    active.send({ health: { whole, members: encoded, terms, released, runs } });
  }

  status(): ManagerClientStatus {
    return {
      hostId: this.#hostId,
      incarnation: this.#incarnation,
      inForce: this.#inForce.position,
      ...this.#follower.status(),
      heldRanges: this.#options.held.size,
      rangesInForce: this.#inForce.view.rangeCount,
      openRequests: this.#requests.openCount,
      grants: this.#requests.grants,
      refusals: this.#requests.refusals,
    };
  }

  // ---- received messages ----

  #receive(message: FromManager, stream: Stream): void {
    if ([message.question, message.capture, message.flowReset].some(Boolean)) this.#options.asked();
    if (message.answers) this.#requests.answered(message.answers, stream);
    else if (message.leases)
      this.#leases.granted(message.leases, stream === this.#follower.streams.active, this.#options.env.clock.nowMs());
    else if (message.dips) this.#dipLists.confirmed(message.dips);
    else if (message.beat) {
      this.#portReports.beat(stream);
      if (message.beat.takesDipLists) this.#dipLists.offered();
      this.#requests.reservesReceived(message.beat.reserves, stream);
      if (message.beat.reportTraffic) reportTraffic(this.#options.env, stream, this.#options.traffic);
    } else if (message.welcome) {
      this.#requests.reservesReceived(message.welcome.reserves, stream);
      this.#welcome(message.welcome, stream);
    } else if (message.flowReset) {
      const flows = this.#options.resetFlows(flowFilter(message.flowReset));
      stream.send({ flowsReset: { id: message.flowReset.id, flows } });
    } else if (message.capture) stream.send({ capture: this.#options.capture(message.capture) });
    else if (message.question?.traffic) {
      const { id, traffic: query } = message.question;
      this.#trafficAnswers.answer(query, (traffic) => stream.send({ answer: { id, traffic } }));
    } else if (message.question) {
      const { id, countConnections, reportHealth, flows } = message.question;
      const checks = message.question.checks;
      const openConnections = countConnections ? this.#options.openConnections() : 0;
      const found = flows ? { flows: answerFlowQuery(flows, this.#options.findFlows) } : {};
      const answer = { id, openConnections, ...found };
      const socketsOf = message.question.socketsOf;
      if (socketsOf > 0)
        void backendSockets(this.#options.checkedHost, socketsOf as DipId).then((sockets) =>
          stream.send({ answer: { ...answer, sockets } }),
        );
      else if (checks.length === 0) stream.send({ answer });
      else
        void answerChecks(this.#options.checkedHost, checks).then((done) =>
          stream.send({ answer: { ...answer, checks: [...done] } }),
        );
      if (reportHealth) this.#options.activated();
    }
    this.#requests.heard(stream);
  }

  #welcome(welcome: ananta.v1.AgentWelcome, stream: Stream): void {
    this.#requests.welcomed(stream, welcome.initialWindow);
    this.#hostId = welcome.hostId;
    this.#incarnation = welcome.incarnation;
    const refused = welcome.refusedRanges.flatMap(({ block }) => rangesOf(block) ?? []);
    if (refused.length > 0)
      this.#log.warn("the Managers refused ranges: their use has ended", {
        ranges: refused.length,
        index: welcome.index,
      });
    // (A2)
    const ended = [...refused, ...[...this.#options.held.ranges()].filter((range) => !this.#isOfBackend(range))];
    const position = { clusterEpoch: welcome.identity?.clusterEpoch ?? 0, index: welcome.index as LogIndex };
    if (ended.length > 0) this.#inForce.refused(ended, position);
    this.#dipLists.welcomed(welcome.takesDipLists);
  }

  #isOfBackend(held: Pick<HeldBlock, "tenant" | "dip">): boolean {
    return this.#options.backends.hasAddress({ tenant: held.tenant, address: held.dip });
  }

  #refreshTables(): void {
    const result = this.#options.tables.refresh();
    if (result === "in-force") this.#options.tablesChanged();
    else this.#follower.expectView(`tables: ${result}`);
  }

  #newSession(): string {
    return hex(this.#options.env.entropy(16));
  }

  #hello(): ToManager {
    const { config, bootId, held, gates } = this.#options;
    const { revision, dips } = this.#dipLists.list();
    return {
      hello: {
        identity: this.#follower.identity({ node: config.name, incarnation: this.#incarnation, bootId: bootId() }),
        dips,
        dipsRevision: revision,
        heldRanges: held
          .blocks()
          .filter((block) => this.#isOfBackend(block))
          .map(ownedBlock), // (A1), (A2)
        terms: [...gates.terms],
        // A new session, so that the Managers never refuse it as too old. Repeating a hello is harmless.
        origin: { session: this.#newSession(), sequence: 1 },
      },
    };
  }
}

const ownedBlock = (held: HeldBlock): ananta.v1.OwnedBlock.$Properties => ({
  block: encodeBlock(held),
  tenant: held.tenant,
  dip: held.dip,
});
