/**
 * Serves the streams of Host Agents (proto/ananta/v1/agent.proto), on any replica, from its applied state.
 *
 *   hello(DIPs, held ranges, terms) -> register-host committed -> welcome (standby)
 *   activate(index in force) -> whole view or deltas up to muxSafeIndex (active); acknowledgements come back
 *   list of DIPs -> change-dips committed -> confirmation (declared-dips.ts)
 *   requests -> answers, once every live MUX has the grant in force (agent-requests.ts)
 */
import type { DipId, HostId, LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ServedStream } from "../../lib/runtime/env.js";
import { HOST_ITEMS } from "../../lib/projection/host-item-codec.js";
import { encodeBlock } from "../../lib/projection/range-block.js";
import { readPoint } from "../api/read-state.js";
import type { Leader } from "../leader.js";
import type { ReplicaView } from "../replica-view.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { Acknowledgements } from "./acknowledgements.js";
import { AgentRequests, type RegisteredHost } from "./agent-requests.js";
import { DeclaredDips } from "./declared-dips.js";
import { DeclaredServer } from "./declared-server.js";
import { declareTerms, poolTerms } from "./declared-terms.js";
import { HostTraffics } from "./host-traffic.js";
import { checkIdentity, ownIdentity } from "./identity.js";
import { LeaderChanges } from "./leader-changes.js";
import { PortReports } from "./port-reports.js";
import { Questions } from "./questions.js";
import { checkOrigin } from "./origin.js";
import { HealthReports } from "./health-report.js";
import { LeaseGrants } from "./lease-grants.js";
import { ReceiverSession, OpenSessions } from "./receiver-session.js";
import { mayMissIdentities, registration } from "./registration.js";
import { INITIAL_WINDOW } from "./stream-windows.js";
import { TenantTurns } from "./tenant-turns.js";
import { Turns, type Step } from "./turns.js";
import { NetworkReports } from "./network-reports.js";

type FromAgent = ananta.v1.AgentToManager;
type ToAgent = ananta.v1.ManagerToAgent.$Properties;
type HostAnswer = ananta.v1.HostAnswer;
export type AgentStream = ServedStream<ToAgent, FromAgent>;

/**
 * Interval of heartbeats in ms. It is long because there are thousands of agents. An unanswered request reveals a
 * paused replica sooner.
 */
const BEAT_MS = 3_000;
const REGISTER_DEADLINE_MS = 10_000;
/** Maximum number of agents updated directly after a commit. Later event-loop iterations update the others. */
const PUMPS_AT_ONCE = 64;
/** Time limit in ms for these updates: a host whose pools changed gets hundreds of items. */
const PUMP_MS = 5;
/** Time in ms for a host to reset flows. It needs some ms to search all of them. */
const RESET_DEADLINE_MS = 500;
/** Time in ms for a host to search its records. A thousand results can take a busy server over 500 ms. */
export const SEARCH_DEADLINE_MS = 2_000;
/** Time in ms for a host to check flows. It waits 1.5 s for the answer of a backend. */
const CHECK_DEADLINE_MS = 5_000;

export interface AgentStreamsOptions {
  readonly replica: ReplicaView;
  readonly acknowledgements: Acknowledgements;
  readonly leader: () => Pick<Leader, "hostAnswered">;
}

export class AgentStreams {
  readonly portReports: PortReports;
  readonly traffic: HostTraffics;
  readonly tenantTurns: TenantTurns;
  readonly #options: AgentSessionOptions;
  readonly #sessions = new OpenSessions<AgentSession>();
  #pumpedTo = 0 as LogIndex;

  constructor(options: AgentStreamsOptions) {
    const { clock } = options.replica.env;
    const views = new Turns(clock);
    const answers = new Turns(clock); // a separate queue, so that answers do not wait behind a large view
    this.portReports = new PortReports(clock);
    this.traffic = new HostTraffics(clock);
    this.tenantTurns = new TenantTurns(clock);
    this.#options = {
      ...options,
      portReports: this.portReports,
      traffic: this.traffic,
      tenantTurns: this.tenantTurns,
      later: (step) => views.add(step),
      answerSoon: (step) => answers.add(step),
    };
  }

  open(stream: AgentStream): void {
    const session = new AgentSession(stream, this.#options, () => this.#sessions.remove(session));
    this.#sessions.add(session);
  }

  /**
   * The applied index or muxSafeIndex has advanced. Hosts whose view changed are updated at once, the others with their
   * next beat.
   */
  advanced(): void {
    const { effects, state } = this.#options.replica;
    this.#sessions.follow(state.clusterEpoch);
    const limit = agentLimit(this.#options.replica);
    if (limit <= this.#pumpedTo) return;
    const changed = effects.covers(this.#pumpedTo) ? effects.hostsChanged(this.#pumpedTo, limit) : null;
    this.#pumpedTo = limit;
    // Hosts that must acknowledge a change are updated even if it changes nothing in their view.
    for (const host of state.pendingActivation()?.hosts ?? []) changed?.add(host);
    let atOnce = 0;
    const { clock } = this.#options.replica.env;
    const endMs = clock.nowMs() + PUMP_MS;
    for (const session of [...this.#sessions]) {
      if (session.endIfReplaced()) continue;
      const isConcerned = changed === null || (session.hostId !== null && changed.has(session.hostId));
      if (!isConcerned && !session.receiver.waitsForView) continue;
      if (atOnce++ < PUMPS_AT_ONCE && clock.nowMs() < endMs) session.receiver.pump();
      else session.receiver.pumpLater();
    }
  }

  connectedHosts(): ReadonlySet<HostId> {
    return new Set([...this.#sessions].flatMap(({ hostId }) => hostId ?? []));
  }

  /** Asks those of the hosts that have a stream here about their captures. Late answers are left out. */
  askCaptures(
    hosts: ReadonlySet<HostId>,
    question: ananta.v1.CaptureQuestion.$Properties,
  ): Promise<ReadonlyMap<HostId, ananta.v1.CaptureAnswer>> {
    return this.#sessions.ask(
      ({ hostId }) => (hostId !== null && hosts.has(hostId) ? hostId : null),
      (session) => session.receiver.askCapture(question),
    );
  }

  /** Ends flows on every host with a stream here. Resolves with the number of flows of each that answered in time. */
  resetFlows(filter: ananta.v1.FlowReset.$Properties): Promise<ReadonlyMap<HostId, number>> {
    return this.#sessions.ask(
      ({ hostId }) => hostId,
      (session) => session.receiver.resetFlows(filter),
    );
  }

  /**
   * Asks those of the hosts that have a stream here whether they are alive. `reportHealth`: they also report the health
   * of their members.
   */
  askHosts(hosts: readonly HostId[], reportHealth: boolean): void {
    const asked = new Set(hosts);
    for (const session of this.#sessions)
      if (session.hostId !== null && asked.has(session.hostId)) void session.ask({ reportHealth });
  }

  /** Number of TCP connections that the host has open; null: it has no stream here, or did not answer in time. */
  async countConnections(host: HostId): Promise<number | null> {
    const open = await Promise.all(
      [...this.#sessions].flatMap((session) =>
        session.hostId === host ? [session.ask({ countConnections: true })] : [],
      ),
    );
    return open.find((answer) => answer !== null)?.openConnections ?? null;
  }

  /**
   * Asks a host what it does with new flows. Resolves with its answers in the same order; null: it has no stream here,
   * or did not answer in time.
   */
  async checkFlows(
    host: HostId,
    checks: readonly ananta.v1.FlowCheck.$Properties[],
  ): Promise<readonly ananta.v1.FlowCheckAnswer[] | null> {
    // one stream is enough: every check makes connections to backends
    const answer = await this.#newestOf(host)?.ask({ checks: [...checks] }, CHECK_DEADLINE_MS);
    return answer?.checks ?? null;
  }

  /** Returns the host's newest stream. After a network fault, older ones stay open for some seconds, unread. */
  #newestOf(host: HostId): AgentSession | undefined {
    return [...this.#sessions].findLast(({ hostId }) => hostId === host);
  }

  /** Listening sockets of a backend of the host; null: it has no stream here, or did not answer in time. */
  async socketsOf(host: HostId, dip: DipId): Promise<ananta.v1.MachineSockets | null> {
    const answer = await this.#newestOf(host)?.ask({ socketsOf: dip }, CHECK_DEADLINE_MS);
    return answer?.sockets ?? null;
  }

  /**
   * Asks those of the hosts that have a stream here for flows. Resolves with the answers that came in time. The answer
   * of an agent that keeps no records is null.
   */
  async findFlows(
    hosts: ReadonlySet<HostId>,
    flows: ananta.v1.FlowQuery.$Properties,
  ): Promise<ReadonlyMap<HostId, ananta.v1.FoundFlows | null>> {
    const answers = await this.#sessions.ask(
      ({ hostId }) => (hostId !== null && hosts.has(hostId) ? hostId : null),
      (session) => session.ask({ flows }, SEARCH_DEADLINE_MS),
    );
    return new Map([...answers].map(([host, answer]) => [host, answer.flows ?? null]));
  }

  /**
   * Asks those of the hosts that have a stream here for their traffic. Resolves with the answers that came in time. The
   * answer of an agent that does not count by VIP is null.
   */
  async countTraffic(
    hosts: readonly HostId[],
    traffic: ananta.v1.TrafficQuery.$Properties,
    timeoutMs: number,
  ): Promise<ReadonlyMap<HostId, ananta.v1.CountedTraffic | null>> {
    const wanted = new Set(hosts);
    const newest = new Map([...this.#sessions].map((session) => [session.hostId, session])); // see `#newestOf`
    const answers = await this.#sessions.ask(
      (session) => {
        const { hostId } = session;
        return hostId !== null && wanted.has(hostId) && newest.get(hostId) === session ? hostId : null;
      },
      (session) => session.ask({ traffic }, timeoutMs),
    );
    return new Map([...answers].map(([host, answer]) => [host, answer.traffic ?? null]));
  }

  get count(): number {
    return this.#sessions.count;
  }
}

/** Highest index that agents may see, muxSafeIndex: above it there may be a port that some MUX does not know yet. */
function agentLimit(replica: ReplicaView): LogIndex {
  return Math.min(replica.state.appliedIndex, replica.muxSafeIndex.value) as LogIndex;
}

interface AgentSessionOptions extends AgentStreamsOptions {
  readonly portReports: PortReports;
  readonly traffic: HostTraffics;
  readonly tenantTurns: TenantTurns;
  readonly later: (step: Step) => void;
  readonly answerSoon: (step: Step) => void;
}

class AgentSession {
  readonly #stream: AgentStream;
  readonly #options: AgentSessionOptions;
  readonly receiver: ReceiverSession<FromAgent, HostItem>;
  readonly #leader: LeaderChanges;
  readonly #networks: NetworkReports;
  readonly #questions: Questions<HostAnswer>;
  readonly #health: HealthReports;
  readonly #leases: LeaseGrants;
  readonly #requests: AgentRequests;
  readonly #dips: DeclaredDips;
  readonly #server: DeclaredServer;
  #registered: RegisteredHost | null = null;

  constructor(stream: AgentStream, options: AgentSessionOptions, closed: () => void) {
    const { replica, later } = options;
    this.#stream = stream;
    this.#options = options;
    this.#leader = new LeaderChanges(replica);
    this.#networks = new NetworkReports(replica);
    this.#questions = new Questions(replica.env.clock, RESET_DEADLINE_MS);
    this.#health = new HealthReports(replica);
    this.#leases = new LeaseGrants(replica, (leases) => {
      if (!this.receiver.isOver) stream.send({ leases });
    });
    this.#requests = new AgentRequests(stream, options);
    this.#server = new DeclaredServer(replica);
    this.#dips = new DeclaredDips(replica, (dips) => {
      if (!this.receiver.isOver) stream.send({ dips });
    });
    this.receiver = new ReceiverSession(stream, {
      replica,
      later,
      beatMs: BEAT_MS,
      resetMs: RESET_DEADLINE_MS,
      receive: (message) => this.#receive(message),
      beat: () => this.#sendBeat(),
      closed: () => {
        options.acknowledgements.gone(this);
        options.portReports.gone(this);
        options.traffic.gone(this);
        this.#questions.close();
        this.#requests.close();
        closed();
      },
    });
  }

  get hostId(): HostId | null {
    return this.#registered?.hostId ?? null;
  }

  /** Sends a question to the agent. Resolves with null on a timeout, or if the stream has ended. */
  ask(question: ananta.v1.HostQuestion.$Properties, timeoutMs?: number): Promise<HostAnswer | null> {
    if (this.receiver.isOver) return Promise.resolve(null);
    return this.#questions.ask((id) => this.#stream.send({ question: { ...question, id } }), timeoutMs);
  }

  /** Ends the session when a later process of the host has registered. True: it has ended. */
  endIfReplaced(): boolean {
    if (this.#registered === null) return false;
    const host = this.#options.replica.state.host(this.#registered.hostId);
    if (host === null) {
      this.receiver.end(new AnantaError("STALE_INCARNATION", "this host was removed"));
      return true;
    }
    if (host.incarnation <= this.#registered.incarnation) return false;
    this.receiver.end(
      new AnantaError(
        "STALE_INCARNATION",
        `start ${this.#registered.incarnation} of host "${host.name}" was followed by start ${host.incarnation}`,
      ),
    );
    return true;
  }

  #receive(message: FromAgent): void {
    if (message.hello) void this.#greet(message.hello);
    else if (this.#registered === null)
      throw new AnantaError("INVALID_ARGUMENT", "the first message of a stream is hello, and welcome answers it");
    else if (this.endIfReplaced()) return;
    else if (message.activate) this.#activate(this.#registered.hostId, message.activate);
    else if (message.ack) this.#acknowledge(this.#registered.hostId, message.ack);
    else if (message.requests) this.#requests.receive(this.#registered, message.requests);
    else if (message.dips) {
      this.#dips.receive(this.#registered, message.dips);
      this.#server.receive(message.dips.dips, message.dips.revision);
      this.#server.commit(this.#registered);
    } else if (message.health) this.#health.receive(this.#registered, message.health);
    else if (message.leases) {
      this.#options.leader().hostAnswered(this.#registered.hostId);
      this.#leases.receive(this.#registered.hostId, message.leases);
    } else if (message.ports) {
      this.#options.portReports.receive(this, this.#registered.hostId, message.ports);
      this.#networks.ofHost(this.#registered, message.ports.unroutedSubnets);
    } else if (message.traffic) this.#options.traffic.receive(this, this.#registered.hostId, message.traffic);
    else if (message.answer) {
      this.#options.leader().hostAnswered(this.#registered.hostId);
      this.#questions.answered(message.answer.id, message.answer);
    } else if (message.flowsReset) this.receiver.flowsReset(message.flowsReset);
    else if (message.capture) this.receiver.captureAnswered(message.capture);
  }

  async #greet(hello: ananta.v1.AgentHello): Promise<void> {
    const { replica } = this.#options;
    let command: CommandOf<"register-host">;
    let origin;
    try {
      const identity = checkIdentity(hello.identity, replica);
      origin = checkOrigin(hello.origin);
      if (mayMissIdentities(replica, hello.dips)) await readPoint(replica, false, REGISTER_DEADLINE_MS);
      const { featureLevel } = replica.state;
      command = registration(identity, hello.dips, hello.heldRanges, featureLevel);
      if (featureLevel >= LEVEL_OF.dipIdentity && hello.dipsRevision > 0)
        command = { ...command, revision: hello.dipsRevision };
      this.#server.receive(hello.dips, hello.dipsRevision);
      const terms = poolTerms(hello.terms, "hello.terms");
      if (terms.length > 0) await declareTerms(replica, { name: identity.name, terms }, REGISTER_DEADLINE_MS);
    } catch (caught) {
      this.receiver.end(AnantaError.from(caught));
      return;
    }
    const result = await replica.submit({ origin, command }, REGISTER_DEADLINE_MS, () => !this.receiver.isOver);
    if (this.receiver.isOver) return;
    const problem = result.ok ? null : new AnantaError(result.code, result.message, result.facts);
    try {
      if (problem !== null) throw problem;
      await replica.whenApplied(result.index, REGISTER_DEADLINE_MS);
    } catch (caught) {
      this.receiver.end(AnantaError.from(caught));
      return;
    }
    if (this.receiver.isOver || !result.ok) return;
    if (result.value.kind !== "host-registered") {
      this.receiver.end(
        new AnantaError("INVALID_ARGUMENT", "origin: it belongs to an earlier request of another kind"),
      );
      return;
    }
    const { hostId, incarnation, dips, refusedRanges } = result.value;
    this.#registered = { hostId, incarnation };
    if (this.endIfReplaced()) return; // the result may be the stored answer to an old hello
    this.#stream.send({
      welcome: {
        identity: ownIdentity(replica),
        hostId,
        incarnation,
        dips: dips.map((dip) => ({ tenant: dip.tenant, address: dip.address, dipId: dip.dipId })),
        refusedRanges: refusedRanges.map((block) => ({ block: encodeBlock(block) })),
        index: result.index,
        initialWindow: INITIAL_WINDOW,
        takesDipLists: replica.state.has("dipIdentity"),
        reserves: [...replica.state.snatReserves(hostId)],
      },
    });
    this.#server.commit(this.#registered);
    this.receiver.startBeats();
  }

  #sendBeat(): void {
    const { replica, traffic } = this.#options;
    this.receiver.askForDigest(); // hashes what changed since the last time, or all of the view
    this.receiver.pumpLater(); // sends an empty delta, so that an idle host acknowledges a newer index
    const { appliedIndex } = replica.state;
    const news = { ...this.receiver.managers.take(), ...this.#leader.take() };
    const reserves = this.hostId === null ? [] : [...replica.state.snatReserves(this.hostId)];
    if (this.#registered !== null) this.#server.commit(this.#registered);
    const takesDipLists = replica.state.has("dipIdentity");
    this.#stream.send({ beat: { appliedIndex, reportTraffic: traffic.isWanted, reserves, takesDipLists, ...news } });
  }

  #activate(host: HostId, activate: ananta.v1.AgentActivate): void {
    const { replica } = this.#options;
    const { state, effects } = replica;
    this.receiver.activate(activate, {
      codec: HOST_ITEMS,
      limit: () => agentLimit(replica),
      changes: (after, upTo, most) => effects.hostChanges(host, after, upTo, most),
      view: () => state.captureHostView(host),
      digest: () => state.hostDigest(host),
    });
    this.receiver.pumpLater();
  }

  #acknowledge(host: HostId, ack: ananta.v1.AgentAck): void {
    const index = this.receiver.acknowledged(ack);
    if (index !== null) this.#options.acknowledgements.host(this, host, index);
  }
}
