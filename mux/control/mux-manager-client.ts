/**
 * Connects a MUX to the Managers (proto/ananta/v1/mux.proto) through a `Follower`:
 *
 *     active replica --projection--> tables, in force --> ack (renews the lease)
 *     both replicas  --heartbeats--> lease: latest confirmed renewal, latest time with a working quorum
 *     membership     --> join and leave requests; decides whether routes are announced
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { hex } from "../../lib/core/hex.js";
import { isTransient } from "../../lib/core/retry.js";
import type { Tables } from "../../lib/dataplane/contract.js";
import type { MuxChange, MuxItem } from "../../lib/dataplane/mux-items.js";
import { tableIndexOf, type Position, type ReceivedDelta } from "../../lib/dataplane/projection-receiver.js";
import { ananta } from "../../proto/gen/wire.js";
import type { ReplicaStream } from "../../lib/control/dual-stream.js";
import type { Log, Method, Timer } from "../../lib/runtime/env.js";
import { methodOf } from "../../lib/rpc/method.js";
import { IDLE_TICKER_MS, type SharedTicker, TICKER_MS, untilNext } from "../../lib/runtime/periodic.js";
import { Follower, type FollowerStatus } from "../../lib/projection/follower.js";
import { MUX_ITEMS } from "../../lib/projection/mux-item-codec.js";
import type { MuxConfig } from "../config.js";
import type { OwnStatus, Standing } from "../peers/peer-channel.js";
import type { Load } from "../fairness/fairness.js";
import { type CounterSources, CountersReporter } from "./counters-reporter.js";
import { HostsReporter } from "./hosts-reporter.js";
import { KeptView, type StoredView } from "./kept-view.js";
import { Lease, type LeaseState } from "./lease.js";
import { leaveMessage, Membership, type MembershipAction, type MembershipState, type Origin } from "./membership.js";
import { OverloadReporter } from "./overload-reporter.js";
import { ReplicaWatch } from "./replica-watch.js";
import { ViewFloor } from "./view-floor.js";
import type { WatchedItems } from "./watched-items.js";

type ToManager = ananta.v1.MuxToManager.$Properties;
type FromManager = ananta.v1.ManagerToMux;
type Stream = ReplicaStream<ToManager>;

const FOLLOW: Method<ToManager, FromManager> = methodOf(ananta.v1.MuxService, "follow", ananta.v1);

/** Intervals in ms of reports on counters and good hosts: normally, and while the Managers are idle. */
const REPORT_MS = 1_000;
const IDLE_REPORT_MS = 3 * IDLE_TICKER_MS;
/** Time in ms after the start from which the view on disk is used, if no Manager has answered. */
const STORED_VIEW_MS = 1_000;

/**
 * True for errors after which the request may or may not have been done: the MUX repeats the same request. After any
 * other refusal it sends a new one.
 */
const isRepeated = (code: string): boolean => isTransient(code) || code === "STAGE_OVERLOADED" || code === "INTERNAL";

/**
 * Delay in ms after a refusal that only an operator can resolve, such as a table that is too small or an address in
 * use.
 */
const REFUSED_RETRY_MS = 2_000;

export interface ManagerClientOptions extends CounterSources {
  readonly config: MuxConfig;
  /** Timer of the checks of lease and membership. */
  readonly ticker: SharedTicker;
  /** Called when the tables or the membership have changed, and while `isSettled` is false. */
  readonly changed: () => void;
  /** Random number of this process start, 32 hex digits. */
  readonly bootId: string;
  /** `stage` prepares a large view while it arrives, see `MuxTables`. */
  readonly tables: Tables<MuxItem, MuxChange> & { stage(items: readonly MuxItem[]): void };
  /** True once the hosts have filled the stick table, or the wait is over. See `StickTable.isFilled`. */
  readonly hasStickyClients?: (nowMs: number, joinedIndex: number) => boolean;
  /** Sizes of the tables. */
  readonly capacity: { readonly rules: number; readonly snatRanges: number };
  readonly watched: WatchedItems;
  readonly overload: () => Load;
  readonly hosts: ConstructorParameters<typeof HostsReporter>[1];
  /** Reports this MUX's status to its peers. Returns whether it is stale, and whether peers serve the VIPs. */
  readonly reportToPeers: (own: OwnStatus, nowMs: number) => Standing;
  readonly explain: (flow: ananta.v1.FiveTuple) => ananta.v1.MuxFlowAnswer.$Properties;
  /** Handles a Manager's request about packet captures. */
  readonly capture: (question: ananta.v1.CaptureQuestion) => ananta.v1.CaptureAnswer.$Properties;
  readonly resetFlows: (reset: ananta.v1.FlowReset) => ananta.v1.FlowResetDone.$Properties;
}

export interface ManagerClientStatus extends FollowerStatus {
  readonly membership: MembershipState["kind"];
  readonly incarnation: number;
  readonly inForce: Position;
  readonly lease: LeaseState;
  readonly leaseLeftMs: number;
  readonly pool: readonly string[];
}

export class MuxManagerClient {
  readonly #options: ManagerClientOptions;
  readonly #log: Log;
  readonly #follower: Follower<ToManager, FromManager, MuxItem>;
  readonly #watched: WatchedItems;
  readonly #floor = new ViewFloor();
  readonly #lease: Lease;
  readonly #membership: Membership;
  readonly #replicas = new ReplicaWatch<Stream>();
  readonly #overload: OverloadReporter;
  readonly #hosts: HostsReporter;
  readonly #counters: CountersReporter;
  /** Log index that must be in force before this MUX has caught up. */
  #catchUpTo = 0 as LogIndex;
  /** Highest index that any replica has reported as applied. */
  #appliedSomewhere = 0 as LogIndex;
  #lastAckMs = Number.NEGATIVE_INFINITY;
  /** Time in ms of the next renewal while the Managers are idle. */
  #idleAckMs = 0;
  /** True if the active replica's last heartbeat announced a longer interval (`pauseMs`). */
  #areManagersIdle = false;
  #kept: KeptView | null = null;
  /** Position of the view from the disk while it is in force, or null. */
  #stored: Position | null = null;
  #storedView: Timer | null = null;
  #step: Timer | null = null;
  #onStopped: (() => void) | null = null;
  #isStopping = false;
  #hasJoined = false;

  constructor(options: ManagerClientOptions) {
    this.#options = options;
    const { env, config, bootId } = options;
    this.#log = env.log;
    this.#watched = options.watched;
    this.#lease = new Lease(config.timings.leaseMs);
    const active = (): Stream | null => {
      const stream = this.#follower.streams.active;
      return stream?.isBlocked === true ? null : stream;
    };
    const untilReportMs = (): number => untilNext(env.clock, this.#areManagersIdle ? IDLE_REPORT_MS : REPORT_MS);
    this.#overload = new OverloadReporter(env.clock, options.overload, active);
    this.#hosts = new HostsReporter(env.clock, options.hosts, active, untilReportMs);
    this.#counters = new CountersReporter(options, active, untilReportMs);
    this.#membership = new Membership(bootId, config.timings, () => this.#newOrigin());
    this.#follower = new Follower({
      env,
      method: FOLLOW,
      codec: MUX_ITEMS,
      clusterId: config.clusterId,
      managers: config.managers,
      timings: config.timings,
      role: "MUX",
      user: {
        hello: () => this.#hello(),
        activate: (activate) => ({ activate }),
        acknowledge: (position) => this.#acknowledge(position),
        update: (received) => this.#apply(received),
        staged: (items) => options.tables.stage(items),
        message: (message, stream, isActive) => this.#receive(message, stream, isActive),
        activated: (stream) => this.#activated(stream),
      },
    });
  }

  async start(): Promise<void> {
    const { env, config } = this.#options;
    if (config.dataFolder !== null) this.#kept = await KeptView.open(env, config.dataFolder, config.clusterId);
    if (this.#kept !== null) this.#floor.set(await this.#kept.position());
    if (this.#isStopping) return this.#kept?.close(false);
    if (this.#kept !== null) this.#scheduleStoredView(this.#kept);
    this.#follower.start();
    this.#step = this.#options.ticker.add(() => this.#tick());
    this.#counters.start();
    this.#hosts.start();
  }

  /** Drains and withdraws the routes, leaves the pool and ends. Takes at most `drainMs + stopGraceMs + leaveMs`. */
  async stop(): Promise<void> {
    const { env, config, announcer } = this.#options;
    const { leaveMs } = config.timings;
    const stopGraceMs = announcer.drainMs + config.timings.stopGraceMs;
    this.#isStopping = true;
    this.#membership.stop(env.clock.nowMs(), stopGraceMs);
    await new Promise<void>((resolve) => {
      const timer = env.clock.setTimer(stopGraceMs + leaveMs, resolve);
      this.#onStopped = () => {
        timer.cancel();
        resolve();
      };
      this.#stepNow();
    });
    await this.#end();
  }

  /** Ends at once, without leaving the pool. */
  abandon(): void {
    void this.#end();
  }

  async #end(): Promise<void> {
    this.#isStopping = true;
    for (const timer of [this.#step, this.#storedView]) timer?.cancel();
    this.#counters.stop();
    this.#hosts.stop();
    this.#follower.stop();
    const hasView = this.#follower.inForcePosition.index > 0;
    await this.#kept?.close(hasView && this.#watched.peerNamed(this.#options.config.name) === null);
  }

  /** True while this MUX is a member with a lease, and no change of its membership is under way. */
  get isSettled(): boolean {
    const { kind } = this.#membership.state;
    const isLeased = this.#lease.state(this.#options.env.clock.nowMs()) === "held";
    return isLeased && !this.#isStopping && (kind === "announcing" || kind === "drained");
  }

  /** True once this process has been a member of the pool. */
  get hasJoined(): boolean {
    return this.#hasJoined;
  }

  status(): ManagerClientStatus {
    const nowMs = this.#options.env.clock.nowMs();
    const { state } = this.#membership;
    return {
      membership: state.kind,
      incarnation: "incarnation" in state ? state.incarnation : 0,
      inForce: this.#follower.inForcePosition,
      lease: this.#lease.state(nowMs),
      leaseLeftMs: this.#lease.leftMs(nowMs),
      ...this.#follower.status(),
      pool: this.#watched.pool.sort(),
    };
  }

  // ---- received messages ----

  #receive(message: FromManager, stream: Stream, isActive: boolean): void {
    if (message.beat) this.#beat(message.beat, stream, isActive);
    else if (message.welcome) this.#progress(stream, message.welcome.appliedIndex as LogIndex, 0);
    else if (message.flowQuestion) this.#answer(message.flowQuestion, stream);
    else if (message.flowReset) stream.send({ flowsReset: this.#options.resetFlows(message.flowReset) });
    else if (message.capture) stream.send({ capture: this.#options.capture(message.capture) });
    else if (message.refused) this.#refused(message.refused);
  }

  #apply({ delta, position, digest }: ReceivedDelta<MuxItem>): void {
    const { tables, env } = this.#options;
    if (!this.#floor.admit(position)) {
      this.#follower.expectView("the replica is behind the stored view");
      return;
    }
    const result = tables.apply(delta, tableIndexOf(position));
    if (result !== "in-force") {
      this.#log.error("the tables cannot take an update; what was in force stays", { result, index: position.index });
      this.#follower.expectView(`tables: ${result}`);
      return;
    }
    if (position.index !== this.#follower.inForcePosition.index) this.#options.changed();
    if (position.clusterEpoch > this.#follower.clusterEpoch) this.#newEpoch(position);
    this.#follower.inForce(position, delta.kind === "snapshot");
    this.#watched.follow(delta);
    this.#kept?.follow(delta, position, tables.digest());
    this.#stored = null;
    if (digest !== "" && tables.digest() !== digest) {
      this.#log.error("digest differs from the Manager's", {
        index: position.index,
        ours: tables.digest(),
        theirs: digest,
      });
      this.#follower.expectView("digest differs");
      return;
    }
    this.#lease.compare(position.index, this.#appliedSomewhere, env.clock.nowMs());
    this.#stepNow();
  }

  /** Falls back to the view on disk, unless a replica is about to send one that is at least as new. */
  #scheduleStoredView(kept: KeptView): void {
    this.#storedView = this.#options.env.clock.setTimer(STORED_VIEW_MS, () => {
      if (this.#follower.inForcePosition.index > 0) return;
      if (this.#follower.streams.active !== null && !this.#floor.hasRefused) this.#scheduleStoredView(kept);
      else void kept.read().then((view) => (view === null ? this.#floor.set(null) : this.#applyStored(view)));
    });
  }

  #applyStored({ items, position }: StoredView): void {
    if (this.#follower.inForcePosition.index > 0 || this.#isStopping) return;
    const delta = { kind: "snapshot", items } as const;
    const result = this.#options.tables.apply(delta, tableIndexOf(position));
    this.#log.warn("no Manager answers: using the stored view", { result, index: position.index });
    if (result !== "in-force") return;
    this.#watched.follow(delta);
    this.#stored = position;
  }

  /** Forgets what replicas have reported as applied: a restore may move the index backwards. */
  #newEpoch({ clusterEpoch, index }: Position): void {
    this.#log.info("a new cluster epoch", { epoch: clusterEpoch, index });
    this.#appliedSomewhere = index;
    this.#catchUpTo = index;
    this.#lease.newEpoch();
  }

  #beat(beat: ananta.v1.MuxBeat, stream: Stream, isActive: boolean): void {
    const nowMs = this.#options.env.clock.nowMs();
    const { quorumAgeMs, pauseMs } = beat;
    this.#progress(stream, beat.appliedIndex as LogIndex, quorumAgeMs, pauseMs);
    this.#follower.streams.expectPause(stream, pauseMs);
    if (isActive) this.#areManagersIdle = pauseMs > 0;
    if (isActive && beat.leader) this.#hosts.repeat();
    const { confirmedRenewal, leaderInOfficeMs: leadingMs } = beat;
    this.#lease.beat({ confirmedRenewal, quorumAgeMs, leadingMs }, nowMs);
    this.#lease.compare(this.#follower.inForcePosition.index, this.#appliedSomewhere, nowMs);
    if (isActive) this.#floor.beat(quorumAgeMs, nowMs);
    if (isActive) this.#watchReplicas(stream, nowMs);
    else this.#considerStandby(stream, nowMs);
    this.#stepNow();
  }

  #progress(stream: Stream, applied: LogIndex, quorumAgeMs: number, pauseMs = 0): void {
    this.#replicas.reported(stream, { atMs: this.#options.env.clock.nowMs(), applied, quorumAgeMs, pauseMs });
    if (applied > this.#appliedSomewhere) this.#appliedSomewhere = applied;
  }

  #watchReplicas(active: Stream, nowMs: number): void {
    const { streams } = this.#follower;
    const { standby } = streams;
    const advice = this.#replicas.advise(active, standby, nowMs);
    if (advice === "switch-over") streams.switchOver("the active replica is behind and without a quorum");
    else if (advice === "exchange-standby" && standby !== null)
      streams.replace(standby, "neither replica has a quorum");
  }

  #considerStandby(standby: Stream, nowMs: number): void {
    const { streams, inForcePosition, isOutOfStep } = this.#follower;
    const isViewArriving = (inForcePosition.index === 0 || isOutOfStep) && !this.#floor.hasRefused;
    if (streams.active === null || isViewArriving) return;
    if (this.#replicas.prefersStandby(streams.active, standby, streams.preferredAddress, nowMs))
      streams.switchOver("another replica leads");
  }

  #refused({ code }: ananta.v1.MuxRefused): void {
    const nowMs = this.#options.env.clock.nowMs();
    if (!isRepeated(code)) this.#membership.refused(nowMs + REFUSED_RETRY_MS);
  }

  #answer({ id, flow }: ananta.v1.MuxFlowQuestion, stream: Stream): void {
    stream.send({ flowAnswer: { id, ...this.#options.explain(flow ?? new ananta.v1.FiveTuple()) } });
  }

  // ---- sent messages ----

  #hello(): ToManager {
    const { config, bootId, capacity } = this.#options;
    const identity = this.#follower.identity({ node: config.name, incarnation: 0, bootId });
    const { address, addressIpv6, ipv6 } = config;
    return {
      hello: {
        identity,
        address,
        addressIpv6: addressIpv6 ?? "",
        capacity: { ...capacity, ipv6 },
        acceptsPauses: true,
      },
    };
  }

  #activated(stream: Stream): void {
    this.#replicas.activated();
    this.#areManagersIdle = false;
    this.#hosts.repeat();
    this.#catchUpTo = this.#replicas.appliedOf(stream);
    this.#membership.streamChanged(this.#options.env.clock.nowMs());
    this.#stepNow();
  }

  #acknowledge({ clusterEpoch, index }: Position): ToManager | null {
    const nowMs = this.#options.env.clock.nowMs();
    if (!this.#lease.mayRenew(nowMs)) return null;
    this.#lastAckMs = nowMs;
    this.#idleAckMs = nowMs + untilNext(this.#options.env.clock, IDLE_TICKER_MS);
    return { ack: { clusterEpoch, index, renewal: this.#lease.renew(nowMs) } };
  }

  // ---- membership ----

  #tick(): void {
    const { env, config } = this.#options;
    this.#stepNow();
    this.#overload.tick();
    this.#counters.declareNetworks();
    // Renews the lease well before it ends, because a heartbeat can be lost with its stream.
    const dueMs = this.#areManagersIdle ? this.#idleAckMs : this.#lastAckMs + config.timings.ackIntervalMs;
    if (env.clock.nowMs() >= dueMs - TICKER_MS / 2) this.#follower.acknowledge();
  }

  #stepNow(): void {
    const { env, config, bootId, announcer, reportToPeers } = this.#options;
    const nowMs = env.clock.nowMs();
    const before = this.#membership.state.kind;
    const position = this.#follower.inForcePosition;
    const inForce = position.index;
    const caughtUp = inForce > 0 && inForce >= this.#catchUpTo && !this.#follower.isOutOfStep;
    const self = this.#watched.peerNamed(config.name);
    this.#hasJoined ||= self?.bootId === bootId;
    const lease = this.#lease.state(nowMs);
    const isAnnouncing = this.#membership.announces;
    const standing = reportToPeers(
      { bootId, ...(this.#stored ?? position), isLeased: lease === "held", isAnnouncing },
      nowMs,
    );
    const action = this.#membership.step(
      {
        inForce,
        ...standing,
        caughtUp,
        self,
        isSuccessor: self?.address === config.address && (caughtUp || this.#stored !== null),
        lease,
        awaitsHosts: self?.bootId === bootId && this.#options.hasStickyClients?.(nowMs, self.joinedIndex) === false,
      },
      nowMs,
    );
    const { state } = this.#membership;
    if (state.kind !== before) this.#changed(before, state);
    if (state.kind !== before || !this.isSettled) this.#options.changed();
    if (this.#membership.announces) announcer.announce(this.#watched.announcedVips());
    else if (state.kind === "drained" || this.#isStopping) announcer.drain();
    else if (this.#membership.standsBy && announcer.standBy) announcer.standBy(this.#watched.announcedVips());
    else announcer.withdraw();
    if (action !== null) this.#request(action);
    if (state.kind === "stopped" || state.kind === "replaced") this.#onStopped?.();
  }

  #changed(before: MembershipState["kind"], state: MembershipState): void {
    this.#counters.repeatNetworks(); // the Managers ignore the networks of a process that has not joined
    const fields = { from: before, to: state.kind, index: this.#follower.inForcePosition.index };
    if (state.kind === "replaced") {
      this.#log.error("another process has taken over this MUX's name: announcing nothing more", {
        ...fields,
        by: state.by,
      });
      this.#follower.stop(); // else the Managers would credit this process's acks and renewals to its replacement
    } else if (state.kind === "stale")
      this.#log.warn("membership changed: its peers have left this MUX behind, routes withdrawn", fields);
    else if (state.kind === "withdrawn") this.#log.warn("membership changed: routes withdrawn", fields);
    else this.#log.info("membership changed", fields);
    if (state.kind === "catching-up") this.#catchUpTo = this.#appliedSomewhere;
  }

  #request(action: MembershipAction): void {
    const { kind, origin } = action;
    const { active } = this.#follower.streams;
    if (active === null) return; // the request is repeated on the next stream
    this.#log.debug(kind === "join" ? "asking to join" : "asking to leave", {
      session: origin.session,
      replica: active.address,
    });
    active.send(action.kind === "join" ? { join: { origin } } : { leave: leaveMessage(action) });
  }

  /** Each join and leave has its own session, so that the Managers never refuse it as too old. Both are rare. */
  #newOrigin(): Origin {
    return { session: hex(this.#options.env.entropy(16)), sequence: 1 };
  }
}
