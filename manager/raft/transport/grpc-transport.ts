/**
 * Transport between replicas over gRPC streams (`env.network`). Every replica serves `RaftTransport` at its own address
 * and opens two streams to every other one, each on its own connection: control and bulk. Streams carry messages in one
 * direction.
 *
 * A peer is reported as *gone* when all streams from and to it are closed and a connection is refused: then its process
 * has ended. A new boot id also means that the old process has ended. A closed stream alone may be a short network
 * fault. The first stream that closes starts a plain connection attempt (`network.probe`), so that its result is known
 * when the last one has closed. A gRPC channel would take many times as long to report it.
 *
 * The log decides who is a member (`setMembers`). A replica that sends a Hello and is not a member here may be one that
 * this replica has not yet learned of. It is therefore answered, at the address that it names, as long as it stays
 * connected: a *visitor*.
 *
 * (G1) Messages are accepted only after a Hello with the right cluster, epoch and addressee from a replica that was not
 * removed.
 */
import { type NodeId, nodeId } from "../../../lib/core/brands.js";
import { IDLE_TICKER_MS, untilNext } from "../../../lib/runtime/periodic.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import type { Random } from "../../../lib/core/random.js";
import { hex } from "../../../lib/core/hex.js";
import { ananta } from "../../../proto/gen/wire.js";
import { bidi, type Env, type Log, type MessageStream, type Server, type Timer } from "../../../lib/runtime/env.js";
import type { SendNow } from "../core/ready.js";
import { encodeMessage, messageFromWire } from "./codec.js";
import { METHODS, type RaftFrame, type WireWelcome } from "./methods.js";
import { LANES, Peer } from "./peer.js";
import { isRefusal, PeerLane } from "./peer-lane.js";
import { probeHandler, sendProbe } from "./probes.js";
import {
  expectsAnswer,
  laneOf,
  type Lane,
  type Obstacle,
  type PeerMessage,
  type Probe,
  type RaftTransport,
  type TransferMessage,
  type TransportListener,
  type TransportMembers,
} from "./transport.js";

const PROTOCOL_VERSION = 1;

/**
 * (P2 of peer-lane.ts) Time in ms without an answer after which a connection is replaced: long compared with any
 * election timeout, short compared with TCP's retransmission pauses after an interruption of a minute.
 */
const SILENCE_MS = 2_000;

/** Maximum number of replicas whose refusal is remembered, more than any misconfiguration would cause. */
const REFUSALS_MAX = 64;
/**
 * Size of the queues that hold messages while a connection is made or the peer reads slowly. The core's window limits
 * appends in addition.
 */
const OUTBOX: Readonly<Record<Lane, { readonly outboxMessagesMax: number; readonly outboxBytesMax: number }>> = {
  control: { outboxMessagesMax: 256, outboxBytesMax: 256 * 1024 },
  bulk: { outboxMessagesMax: 1_024, outboxBytesMax: 16 * 1024 * 1024 },
};

const HOST_PORT = /^.+:\d{1,5}$/;
/** Maximum number of connected replicas that are not members. Each needs two connections; few join at once. */
const VISITORS_MAX = 8;

export interface GrpcTransportOptions {
  readonly env: Env;
  readonly log: Log;
  readonly id: NodeId;
  /** Address "host:port" on which this replica listens. */
  readonly address: string;
  readonly clusterId: string;
  readonly clusterEpoch: number;
  readonly redialMaxMs: number;
  /** Highest feature level that this build supports. Tests override it. */
  readonly featureLevel?: number;
}

export class GrpcTransport implements RaftTransport {
  readonly #options: GrpcTransportOptions;
  readonly #random: Random;
  readonly #bootId: Uint8Array;
  readonly #featureLevel: number;
  readonly #peers = new Map<NodeId, Peer>();
  /** Reasons of refusals by the id in the Hello (0: none). Each is logged once, not at every attempt. */
  readonly #refusals = new Map<number, string>();
  #members: TransportMembers = { addresses: new Map(), removed: [] };
  /** Feature level of the cluster, which peers must support. */
  #requiredLevel = FEATURE_LEVEL_FIRST;
  #folder = "";
  #listener: TransportListener | null = null;
  #server: Server | null = null;
  #watch: Timer | null = null;
  #encoded: { readonly message: PeerMessage; readonly bytes: Uint8Array } | null = null;

  constructor(options: GrpcTransportOptions) {
    this.#options = options;
    this.#random = options.env.random.fork();
    this.#bootId = options.env.entropy(16);
    this.#featureLevel = options.featureLevel ?? FEATURE_LEVEL_MAX;
  }

  async start(listener: TransportListener, folder: string): Promise<void> {
    this.#listener = listener;
    this.#folder = folder;
    const { env, address } = this.#options;
    const lanes = LANES.map((lane) => bidi(METHODS[lane], (stream) => this.#accept(stream)));
    const probes = probeHandler(async (from, probe) => {
      if (!this.#peers.has(from)) throw new AnantaError("PERMISSION_DENIED", `Node ${from} is not known here.`);
      return (await listener.probed?.(from, probe)) ?? null;
    });
    this.#server = await env.network.serve(address, [...lanes, probes]);
    this.#updatePeers();
    this.#watchSilence();
  }

  setMembers(members: TransportMembers): void {
    this.#members = members;
    if (this.#server !== null) this.#updatePeers();
  }

  featureLevels(): ReadonlyMap<NodeId, number> {
    const connected = [...this.#peers.values()].filter((peer) => peer.isConnected);
    return new Map(connected.map(({ id, featureLevel }) => [id, featureLevel ?? FEATURE_LEVEL_FIRST]));
  }

  requireFeatureLevel(level: number): void {
    this.#requiredLevel = level;
    for (const peer of this.#peers.values()) {
      const problem = this.#tooOld(peer.id, peer.featureLevel ?? level);
      if (problem !== null) this.#leave(peer, problem);
    }
  }

  /** Error for a peer whose build does not support the level; null: it does. */
  #tooOld(id: number, level: number): AnantaError | null {
    if (level >= this.#requiredLevel) return null;
    const message = `This cluster is at feature level ${this.#requiredLevel}, and the build of node ${id} supports level ${level}: run a newer build there.`;
    return new AnantaError("PERMISSION_DENIED", message, { featureLevel: this.#requiredLevel });
  }

  /** Ends all streams from and to the peer. It is dialled again from time to time, since its build may be replaced. */
  #leave(peer: Peer, problem: AnantaError): void {
    if (peer.refusal !== problem.message)
      this.#options.log.warn("a replica's build is too old", { peer: peer.id, reason: problem.message });
    peer.refusal = problem.message;
    for (const stream of peer.incoming.keys()) stream.end(problem);
    peer.incoming.clear();
    for (const lane of LANES) peer.lanes[lane].redial(problem);
  }

  send({ to, message }: SendNow): void {
    this.#send(to, message);
  }

  sendTransfer(to: NodeId, message: TransferMessage): void {
    this.#send(to, message);
  }

  probe(to: NodeId, probe: Probe): Promise<Obstacle | null> {
    const { env, id: from } = this.#options;
    const peer = this.#peers.get(to);
    return peer ? sendProbe(env.network, peer.address, { ...probe, from }) : Promise.resolve("path");
  }

  redialBulk(peer: NodeId): void {
    this.#peers.get(peer)?.lanes.bulk.redial("entries do not pass");
  }

  async stop(): Promise<void> {
    this.#listener = null;
    this.#watch?.cancel();
    for (const peer of this.#peers.values()) peer.stop();
    this.#peers.clear();
    await this.#server?.stop(0);
    this.#server = null;
  }

  #updatePeers(): void {
    const { addresses, removed } = this.#members;
    for (const [id, address] of addresses) {
      if (id === this.#options.id) continue;
      const known = this.#peers.get(id);
      if (known?.address === address) known.member = true;
      else {
        if (known !== undefined) this.#forget(known);
        this.#addPeer(id, address, true);
      }
    }
    for (const peer of [...this.#peers.values()]) {
      if (addresses.has(peer.id)) continue;
      peer.member = false;
      if (peer.incoming.size === 0 || removed.includes(peer.id)) this.#forget(peer);
    }
  }

  #addPeer(id: NodeId, address: string, member: boolean): Peer {
    const peer = this.#createPeer(id, address, member);
    this.#peers.set(id, peer);
    for (const lane of LANES) peer.lanes[lane].start();
    return peer;
  }

  #forget(peer: Peer): void {
    this.#peers.delete(peer.id);
    peer.stop();
  }

  #send(to: NodeId, message: PeerMessage): void {
    const peer = this.#peers.get(to);
    if (peer === undefined) return;
    const lane = peer.lanes[laneOf(message)];
    if (lane.open && expectsAnswer(message)) peer.unansweredSinceMs ??= this.#options.env.clock.nowMs();
    lane.send(this.#encode(message));
  }

  /** Encodes each message once: the core passes the same append or heartbeat object for all followers that need it. */
  #encode(message: PeerMessage): Uint8Array {
    if (this.#encoded?.message !== message) this.#encoded = { message, bytes: encodeMessage(message) };
    return this.#encoded.bytes;
  }

  #createPeer(id: NodeId, address: string, member: boolean): Peer {
    const hello = ananta.raft.v1.Frame.encode({
      hello: {
        clusterId: this.#options.clusterId,
        clusterEpoch: this.#options.clusterEpoch,
        from: this.#options.id,
        to: id,
        bootId: this.#bootId,
        version: PROTOCOL_VERSION,
        address: this.#options.address,
        folder: this.#folder,
        featureLevel: this.#featureLevel,
      },
    }).finish();
    const create = (lane: Lane): PeerLane => {
      const { env, redialMaxMs } = this.#options;
      return new PeerLane({
        lane,
        clock: env.clock,
        random: this.#random.fork(),
        connect: () => env.network.connect(address, { reconnectMaxMs: redialMaxMs, dedicated: true }),
        hello,
        redialMaxMs,
        ...OUTBOX[lane],
        welcomed: (welcome) => this.#welcomed(peer, lane, welcome),
        closed: (error) => this.#laneClosed(peer, lane, error),
        dropped: () => this.#listener?.dropped(id),
      });
    };
    const peer: Peer = new Peer(id, address, member, { control: create("control"), bulk: create("bulk") });
    return peer;
  }

  // ---- streams that this replica opened ----

  #welcomed(peer: Peer, lane: Lane, welcome: WireWelcome): void {
    if (welcome.nodeId !== peer.id) {
      this.#options.log.warn("another node answers at a replica's address", {
        peer: peer.id,
        answered: welcome.nodeId ?? 0,
      });
      peer.lanes[lane].redial("another node answers here");
      return;
    }
    const featureLevel = welcome.featureLevel || FEATURE_LEVEL_FIRST;
    peer.featureLevel = featureLevel;
    const problem = this.#tooOld(peer.id, featureLevel);
    if (problem !== null) {
      this.#leave(peer, problem);
      return;
    }
    this.#options.log.debug("raft stream open", { peer: peer.id, lane });
    peer.contacted();
    peer.refusal = null;
    peer.unansweredSinceMs = null;
    const bootId = hex(welcome.bootId ?? new Uint8Array(0));
    peer.laneBootIds[lane] = bootId;
    this.#learnBootId(peer, bootId);
    if (welcome.folder) this.#listener?.identified(peer.id, welcome.folder);
  }

  #laneClosed(peer: Peer, lane: Lane, error: AnantaError | null): void {
    const refused = error?.facts["refused"] === true;
    this.#options.log.debug("raft stream closed", { peer: peer.id, lane, refused });
    if (isRefusal(error)) {
      this.#handleRefusal(peer, error);
      return; // the peer is alive, so no probe is needed
    }
    if (refused) peer.refused = true;
    this.#considerGone(peer);
    if (!peer.refused) this.#probe(peer);
  }

  #handleRefusal(peer: Peer, error: AnantaError): void {
    peer.refused = false;
    if (peer.refusal !== error.message)
      this.#options.log.warn("a replica refuses this one", { peer: peer.id, reason: error.message });
    peer.refusal = error.message;
    this.#listener?.refused?.();
    if (error.facts["removed"] === true) this.#listener?.removalReportedBy(peer.id);
  }

  #probe(peer: Peer): void {
    if (peer.probing) return;
    peer.probing = true;
    const { contacts } = peer;
    void this.#options.env.network.probe(peer.address, this.#options.redialMaxMs).then((reach) => {
      peer.probing = false;
      if (reach !== "refused" || this.#peers.get(peer.id) !== peer) return;
      if (peer.contacts !== contacts) {
        // The result may be older than a stream that was opened meanwhile. If that stream has closed too, probe again.
        if (!peer.isConnected) this.#probe(peer);
        return;
      }
      peer.refused = true;
      this.#considerGone(peer);
    });
  }

  #considerGone(peer: Peer): void {
    if (peer.goneReported || !peer.refused || peer.isConnected) return;
    peer.goneReported = true;
    this.#listener?.gone(peer.id);
  }

  #learnBootId(peer: Peer, bootId: string): void {
    const known = peer.bootId;
    if (known === bootId) return;
    peer.bootId = bootId;
    if (known === null) return;
    this.#options.log.info("a replica was restarted", { peer: peer.id });
    this.#listener?.restarted(peer.id);
    // (T3) End the streams of the peer's other processes. If one was in fact the newest, it connects again.
    for (const [stream, dialledBy] of [...peer.incoming]) {
      if (dialledBy === bootId) continue;
      peer.incoming.delete(stream);
      stream.end(new AnantaError("STALE_INCARNATION", "Another process of this node has said hello."));
    }
    // Streams to the old process are dead, whether or not its machine could close them.
    for (const lane of LANES)
      if (peer.lanes[lane].open && peer.laneBootIds[lane] !== bootId) peer.lanes[lane].redial("the peer was restarted");
  }

  /** (P2) Replaces connections to peers that do not answer. */
  #watchSilence(): void {
    const { clock } = this.#options.env;
    this.#watch = clock.setTimer(untilNext(clock, IDLE_TICKER_MS), () => {
      for (const peer of this.#peers.values()) {
        const limitMs = SILENCE_MS + 2 * peer.lanes.control.openingMs; // the answer may wait for the peer's own stream
        if (peer.unansweredSinceMs === null || clock.nowMs() - peer.unansweredSinceMs < limitMs) continue;
        peer.unansweredSinceMs = null;
        for (const lane of LANES) peer.lanes[lane].redial("the peer is silent");
      }
      this.#watchSilence();
    });
  }

  // ---- streams that other replicas opened ----

  #accept(stream: MessageStream<WireWelcome, RaftFrame>): void {
    let peer: Peer | null = null;
    let from = 0;
    const refuse = (error: AnantaError): void => {
      this.#noteRefusal(stream.peer, from, error.message);
      if (peer !== null) peer.incoming.delete(stream);
      peer = null;
      stream.end(error);
    };
    stream.listen({
      message: (frame) => {
        if (this.#listener === null || frame.kind !== "decoded") return;
        try {
          if (peer === null) {
            from = frame.frame.hello?.from ?? 0;
            peer = this.#admit(frame, stream);
            this.#refusals.delete(from);
          } else if (peer.incoming.has(stream)) {
            peer.unansweredSinceMs = null;
            this.#listener.received(messageFromWire(frame.frame, peer.id));
          } // otherwise the stream was already dropped, as one of the peer's earlier process (T3)
        } catch (error) {
          if (!(error instanceof AnantaError)) throw error;
          refuse(error);
        }
      },
      closed: () => {
        if (peer === null || !peer.incoming.delete(stream)) return;
        if (!peer.member && peer.incoming.size === 0) {
          this.#forget(peer);
          return;
        }
        this.#considerGone(peer);
        if (!peer.refused) this.#probe(peer);
      },
    });
  }

  /** Logs a refusal once per replica and reason, because the attempt is repeated every few seconds. */
  #noteRefusal(address: string, from: number, reason: string): void {
    if (this.#refusals.get(from) === reason) {
      this.#options.log.debug("refused a raft stream again", { from, address, reason });
      return;
    }
    if (this.#refusals.size >= REFUSALS_MAX) this.#refusals.clear();
    this.#refusals.set(from, reason);
    this.#options.log.warn("refused a raft stream", { from, address, reason });
  }

  /** (G1) Accepts or refuses a stream by its Hello. */
  #admit(frame: RaftFrame & { readonly kind: "decoded" }, stream: MessageStream<WireWelcome, RaftFrame>): Peer {
    const { id, clusterId, clusterEpoch } = this.#options;
    const hello = frame.frame.hello;
    if (!hello) throw new AnantaError("FAILED_PRECONDITION", "The first frame of a raft stream is a Hello.");
    if (hello.clusterId !== clusterId || hello.clusterEpoch !== clusterEpoch) {
      throw new AnantaError("WRONG_CLUSTER", `This is cluster ${clusterId}, epoch ${clusterEpoch}.`);
    }
    const from = hello.from;
    if (hello.to !== id || from < 1 || from > 65_535 || from === id) {
      throw new AnantaError("PERMISSION_DENIED", `Node ${from} does not mean this node, ${id}.`);
    }
    if (this.#members.removed.includes(nodeId(from))) {
      throw new AnantaError("PERMISSION_DENIED", `Node ${from} was removed from this cluster.`, { removed: true });
    }
    const featureLevel = hello.featureLevel || FEATURE_LEVEL_FIRST;
    const problem = this.#tooOld(from, featureLevel);
    if (problem !== null) throw problem;
    if (HOST_PORT.test(hello.address)) this.#listener?.located?.(nodeId(from), hello.address);
    const peer = this.#peers.get(nodeId(from)) ?? this.#addVisitor(nodeId(from), hello.address);
    if (hello.version < 1) throw new AnantaError("FAILED_PRECONDITION", "The Hello names no protocol version.");
    const bootId = hex(hello.bootId);
    this.#learnBootId(peer, bootId);
    peer.featureLevel = featureLevel;
    peer.contacted();
    peer.incoming.set(stream, bootId);
    for (const lane of LANES) peer.lanes[lane].dialNow();
    stream.send({
      nodeId: id,
      bootId: this.#bootId,
      version: PROTOCOL_VERSION,
      folder: this.#folder,
      featureLevel: this.#featureLevel,
    });
    if (hello.folder) this.#listener?.identified(peer.id, hello.folder);
    return peer;
  }

  #addVisitor(id: NodeId, address: string): Peer {
    const visitors = [...this.#peers.values()].filter((peer) => !peer.member).length;
    if (!HOST_PORT.test(address) || visitors >= VISITORS_MAX) {
      throw new AnantaError("PERMISSION_DENIED", `Node ${id} is not known here.`);
    }
    this.#options.log.info("a replica that is not a member here sent a hello", { peer: id, address });
    return this.#addPeer(id, address, false);
  }
}
