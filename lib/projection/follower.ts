/**
 * Follows the Managers' state on behalf of a MUX or a Host Agent, over two streams of which one is active:
 *
 *     hello --> welcome --> activate(what is in force) --> projection updates --> user puts them in force --> ack
 *                               `-- again with index 0 when only a whole view helps
 *
 * A `FollowerUser` owns the tables. It reports which position is in force, and sends its role's own messages.
 *
 *  (C1) An acknowledgement names only what is in force, and none is sent while the tables may differ from the view.
 *  (C2) The projection is taken from the active stream only. Late updates of the other stream are not applied.
 *  (C3) Nothing here waits: an event is handled, and its consequences are sent, before the next event.
 */
import { AnantaError } from "../core/errors.js";
import { checkProtocolVersion, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN } from "../core/protocol-version.js";
import { ProjectionReceiver, type Position, type ReceivedDelta } from "../dataplane/projection-receiver.js";
import type { ananta } from "../../proto/gen/wire.js";
import { DualStream, type DualStreamTimings, type ReplicaStream } from "../control/dual-stream.js";
import type { Env, Log, Method, Timer } from "../runtime/env.js";
import { ManagerList, type ReportedManagers } from "../control/manager-list.js";
import type { ItemCodec } from "./item-codec.js";

/**
 * Minimum time in ms between two requests for a whole view. A view is expensive for the replica, and the reason for the
 * request may persist.
 */
const RESYNC_MS = 1_000;

/** Fields that the messages to MUXes and to agents have in common. */
export interface FromReplica {
  readonly welcome?: { readonly identity?: ananta.v1.Identity.$Properties | null } | null;
  readonly projection?: ananta.v1.ProjectionUpdate | null;
  readonly beat?: {
    readonly managers?: ReportedManagers | null;
    readonly leader?: ananta.v1.ManagerLeader | null;
  } | null;
  readonly refused?: { readonly code?: string | null; readonly reason?: string | null } | null;
}

/** The owner of a `Follower`: the part that differs between a MUX and a Host Agent. */
export interface FollowerUser<Out, In, Item> {
  /** First message of a new stream. */
  hello(): Out;
  /** Message with `activate` set to `position`. */
  activate(position: Position): Out;
  /** Message that acknowledges `position` on the active stream. Null: nothing to send now. */
  acknowledge(position: Position): Out | null;
  /** Applies the delta to the tables, then calls `Follower.inForce`, possibly later, or `expectView` on failure. */
  update(received: ReceivedDelta<Item>): void;
  /** Items of a whole view that is still arriving. The list grows until `update` gets it. */
  staged?(items: readonly Item[]): void;
  /** Called for every message of both streams, after the follower has processed it. */
  message(message: In, stream: ReplicaStream<Out>, isActive: boolean): void;
  /** Called when this stream has become the active one. */
  activated(stream: ReplicaStream<Out>): void;
  /** Called when a stream that was ready has ended. */
  lost?(): void;
}

export interface FollowerTimings extends DualStreamTimings {
  /** Maximum random delay in ms before one stream moves to a new leader, since all clients learn of it at once. */
  readonly preferWithinMs: number;
}

export interface FollowerOptions<Out, In, Item> {
  readonly env: Env;
  readonly method: Method<Out, In>;
  readonly codec: ItemCodec<Item>;
  readonly clusterId: string;
  /** Addresses of the replicas, at least one. */
  readonly managers: readonly string[];
  readonly timings: FollowerTimings;
  /** Name of the role in messages: "MUX" or "agent". */
  readonly role: string;
  readonly user: FollowerUser<Out, In, Item>;
}

export interface FollowerStatus {
  readonly activeReplica: string | null;
  readonly standbyReplica: string | null;
  /** Number of times that the standby stream replaced the active one. */
  readonly switches: number;
  /** Number of times that a whole view was requested because the tables might differ from it. */
  readonly resyncs: number;
}

export class Follower<Out, In extends FromReplica, Item> {
  readonly streams: DualStream<Out, In>;
  readonly #options: FollowerOptions<Out, In, Item>;
  readonly #log: Log;
  readonly #receiver = new ProjectionReceiver<Item>();
  readonly #managers = new ManagerList((addresses, told) => {
    this.streams.setAddresses(addresses);
    this.#options.env.rememberManagers?.(told);
  });
  #clusterEpoch = 0;
  /** Newest known leader. */
  #leader = { clusterEpoch: 0, term: 0 };
  /** Cluster epoch of each stream, from its welcome. The stream ends when another epoch begins. */
  readonly #epochs = new WeakMap<ReplicaStream<Out>, number>();
  /** True from the time when the tables may differ from the Managers' view until a whole view is in force. */
  #isOutOfStep = false;
  #lastResyncMs = Number.NEGATIVE_INFINITY;
  #resyncs = 0;
  #ack: Timer | null = null;
  #resync: Timer | null = null;
  #isStopped = false;

  constructor(options: FollowerOptions<Out, In, Item>) {
    this.#options = options;
    const { env, method, managers, timings, user } = options;
    const { clock, random, network, log } = env;
    this.#log = log;
    this.streams = new DualStream({
      clock,
      random,
      network,
      log,
      method,
      addresses: managers,
      timings,
      user: {
        hello: () => user.hello(),
        isWelcome: (message) => this.#isWelcome(message),
        message: (message, stream, isActive) => this.#receive(message, stream, isActive),
        activated: (stream) => this.#activated(stream),
        deactivated: () => log.warn("no Manager replica can be reached; what is in force stays", {}),
        lost: () => user.lost?.(),
        writable: (stream) => {
          if (stream === this.streams.active) this.acknowledgeSoon();
        },
      },
    });
  }

  start(): void {
    this.streams.start();
  }

  /** Stops both streams. Can be called twice. */
  stop(): void {
    this.#isStopped = true;
    this.#ack?.cancel();
    this.#cancelResync();
    this.streams.stop();
  }

  /** Newest cluster epoch that was in force; 0: none. */
  get clusterEpoch(): number {
    return this.#clusterEpoch;
  }

  /** Newest cluster epoch that was in force or stored. Replicas of an older epoch are refused. */
  get #epochSeen(): number {
    return Math.max(this.#clusterEpoch, this.#options.env.rememberedEpoch ?? 0);
  }

  get inForcePosition(): Position {
    return this.#receiver.inForcePosition;
  }

  get isOutOfStep(): boolean {
    return this.#isOutOfStep;
  }

  status(): FollowerStatus {
    const { active, standby, switches } = this.streams;
    return {
      activeReplica: active?.address ?? null,
      standbyReplica: standby?.address ?? null,
      switches,
      resyncs: this.#resyncs,
    };
  }

  /** Identity to send in a hello. */
  identity(self: {
    readonly node: string;
    readonly bootId: string;
    readonly incarnation: number;
  }): ananta.v1.Identity.$Properties {
    return {
      ...self,
      clusterId: this.#options.clusterId,
      clusterEpoch: this.#epochSeen,
      protocolVersion: PROTOCOL_VERSION,
      protocolVersionMin: PROTOCOL_VERSION_MIN,
    };
  }

  /** Records that the tables now reflect `position`, and schedules an acknowledgement. */
  inForce(position: Position, isWholeView: boolean): void {
    this.#receiver.inForce(position);
    if (isWholeView) {
      this.#isOutOfStep = false;
      this.#cancelResync(); // deltas that arrived before the view may have requested another one
    }
    this.#clusterEpoch = Math.max(this.#clusterEpoch, position.clusterEpoch);
    this.acknowledgeSoon();
  }

  /** Sends one acknowledgement for all deltas that come into force in this event-loop iteration. */
  acknowledgeSoon(): void {
    if (this.#isStopped) return;
    this.#ack ??= this.#options.env.clock.nextTurn(() => {
      this.#ack = null;
      this.acknowledge();
    });
  }

  acknowledge(): void {
    const { active } = this.streams;
    const position = this.#receiver.inForcePosition; // (C1)
    if (active === null || active.isBlocked || position.index === 0 || this.#isOutOfStep) return;
    const ack = this.#options.user.acknowledge(position);
    if (ack !== null) active.send(ack);
  }

  /** Requests the whole view, at most once per `RESYNC_MS`. Nothing is acknowledged until the view is in force. */
  expectView(reason: string): void {
    const { env, user } = this.#options;
    this.#receiver.expectView();
    this.#isOutOfStep = true;
    if (this.#resync !== null || this.#isStopped) return;
    const waitMs = Math.max(0, this.#lastResyncMs + RESYNC_MS - env.clock.nowMs());
    this.#resync = env.clock.setTimer(waitMs, () => {
      this.#resync = null;
      this.#resyncs++;
      this.#lastResyncMs = env.clock.nowMs();
      this.#log.info("asking for the whole view", { reason });
      this.streams.active?.send(user.activate({ clusterEpoch: 0, index: 0 } as Position));
    });
  }

  #cancelResync(): void {
    this.#resync?.cancel();
    this.#resync = null;
  }

  #isWelcome(message: In): boolean {
    if (!message.welcome) return false;
    const identity = message.welcome.identity ?? {};
    const { clusterId, role } = this.#options;
    checkProtocolVersion("the replica", identity);
    if (identity.clusterId !== clusterId)
      throw new AnantaError(
        "WRONG_CLUSTER",
        `the replica is of cluster "${identity.clusterId ?? ""}", not of "${clusterId}"`,
      );
    const epoch = identity.clusterEpoch ?? 0;
    if (epoch < this.#epochSeen)
      throw new AnantaError(
        "WRONG_CLUSTER",
        `the replica is of epoch ${epoch}, before a restore; this ${role} follows ${this.#epochSeen}`,
      );
    return true;
  }

  #receive(message: In, stream: ReplicaStream<Out>, isActive: boolean): void {
    const { projection, welcome, beat, refused } = message;
    if (projection) {
      if (isActive) this.#project(projection, stream); // (C2)
    } else if (welcome) this.#epochs.set(stream, welcome.identity?.clusterEpoch ?? 0);
    else if (beat) {
      this.#managers.learn(beat.managers);
      if (beat.managers?.authority) this.#options.env.announceCa?.(beat.managers.authority);
      if (beat.managers?.featureLevel) this.#options.env.rememberLevel?.(beat.managers.featureLevel);
      if (beat.leader) this.#followLeader(beat.leader, stream);
    } else if (refused)
      this.#log.warn("refused by the Managers", { code: refused.code ?? "", reason: refused.reason ?? "" });
    this.#options.user.message(message, stream, isActive);
  }

  /**
   * Prefers the leader with the highest (cluster epoch, term), whichever replica reports it. The epoch comes first,
   * because terms restart after a restore.
   */
  #followLeader(leader: ananta.v1.ManagerLeader, stream: ReplicaStream<Out>): void {
    const address = leader.address;
    const reported = { clusterEpoch: this.#epochs.get(stream) ?? 0, term: leader.term };
    const order = reported.clusterEpoch - this.#leader.clusterEpoch || reported.term - this.#leader.term;
    if (order <= 0 || address === "") return;
    this.#leader = reported;
    this.streams.prefer(address, this.#options.timings.preferWithinMs);
  }

  #project(update: ananta.v1.ProjectionUpdate, stream: ReplicaStream<Out>): void {
    const { codec, user } = this.#options;
    let received;
    try {
      received = this.#receiver.receive(codec.decode(update));
    } catch (caught) {
      const reason = AnantaError.from(caught).message;
      this.#log.error("a projection update is wrong", { replica: stream.address, reason });
      this.streams.replace(stream, "sent a wrong update");
      return;
    }
    if (received.kind === "delta") user.update(received);
    else if (received.kind === "part") user.staged?.(received.items);
    else if (received.kind === "out-of-step") this.expectView("deltas without the view they change");
    else
      this.#log.debug("older than what is in force: not applied", { index: update.index, epoch: update.clusterEpoch });
  }

  /** Asks the newly active stream for the projection, starting after the last update that was received. */
  #activated(stream: ReplicaStream<Out>): void {
    const position = this.#receiver.continueFrom;
    const { clusterEpoch: epoch, index } = position;
    this.#log.info("following a replica", { replica: stream.address, epoch, index });
    this.#receiver.streamChanged();
    this.#cancelResync();
    stream.send(this.#options.user.activate(position));
    this.#options.user.activated(stream);
    this.acknowledgeSoon();
  }
}
