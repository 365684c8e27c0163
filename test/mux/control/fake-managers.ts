/**
 * Simulated Managers for MUXes: one log of MUX items, and replicas that serve it. Tests can inject faults: a silent
 * replica, one that lags, a renewal without confirmation, a lost join.
 */
import type { LogIndex, MuxId } from "../../../lib/core/brands.js";
import { digestOf, EMPTY_DIGEST, formatDigest, xorDigests } from "../../../lib/dataplane/digest.js";
import { muxItemKey, type MuxChange, type MuxItem } from "../../../lib/dataplane/mux-items.js";
import { MUX_FOLLOW } from "../../../manager/api/methods.js";
import { encodeMuxItem } from "../../../lib/runtime/projection/mux-item-codec.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { bidi, type Env, type MessageStream, type Server } from "../../../lib/runtime/env.js";

type FromMux = ananta.v1.MuxToManager.$Properties;
type ToMux = ananta.v1.ManagerToMux.$Properties;

export const CLUSTER_ID = "c".repeat(32);
const BEAT_MS = 100;

export class FakeCluster {
  epoch = 1;
  index = 0;
  /** Time in ms since a quorum last was known to work, as all replicas report it. */
  quorumAgeMs = 5;
  /** Leader that all replicas name in their heartbeats; null: none. */
  leader: { readonly address: string; readonly term: number } | null = null;
  /** True confirms the newest acknowledgement in heartbeats; false confirms none any more. */
  confirms = true;
  /** True commits joins and leaves; false loses them. */
  commitsRequests = true;
  /** Refusal that is returned once instead of a commit. */
  refusal: { code: string; reason: string } | null = null;
  readonly items = new Map<string, MuxItem>();
  readonly replicas: FakeReplica[] = [];
  readonly requests: {
    readonly kind: "join" | "leave";
    readonly session: string;
    readonly sequence: number;
    readonly replica: string;
    /** Membership that a leave ends. */
    readonly incarnation?: number;
  }[] = [];
  readonly log: { index: number; changes: readonly MuxChange[] }[] = [];
  readonly #done = new Set<string>();
  readonly #incarnations = new Map<string, number>();

  commit(...changes: readonly MuxChange[]): number {
    this.index++;
    for (const change of changes) {
      if (change.op === "upsert") this.items.set(muxItemKey(change.item), change.item);
      else this.items.delete(change.key);
    }
    this.log.push({ index: this.index, changes });
    for (const replica of this.replicas) replica.pump();
    return this.index;
  }

  digest(): string {
    let digest = EMPTY_DIGEST;
    for (const [key, item] of this.items) digest = xorDigests(digest, digestOf(key, item));
    return formatDigest(digest);
  }

  /** Simulates a restore: another epoch, in which the log begins again. */
  restore(items: readonly MuxItem[], index: number): void {
    this.epoch++;
    this.index = index;
    this.items.clear();
    this.log.length = 0;
    for (const item of items) this.items.set(muxItemKey(item), item);
  }

  join(name: string, bootId: string, address: string, origin: ananta.v1.Origin.$Properties): void {
    const key = `${origin.session ?? ""}/${origin.sequence ?? 0}`;
    if (this.#done.has(key)) return;
    this.#done.add(key);
    const incarnation = (this.#incarnations.get(name) ?? 0) + 1;
    this.#incarnations.set(name, incarnation);
    const muxId = ([...this.#incarnations.keys()].indexOf(name) + 1) as MuxId;
    const joinedIndex = (this.index + 1) as LogIndex;
    this.commit({
      op: "upsert",
      item: { kind: "mux", muxId, name, incarnation, address: address as never, bootId, joinedIndex },
    });
  }

  leave(name: string, bootId: string): void {
    for (const [key, item] of this.items)
      if (item.kind === "mux" && item.name === name && item.bootId === bootId) this.commit({ op: "remove", key });
  }
}

interface Session {
  readonly stream: MessageStream<ToMux, FromMux>;
  name: string;
  bootId: string;
  address: string;
  sent: number | null;
  renewal: number;
}

export class FakeReplica {
  readonly address: string;
  readonly env: Env;
  readonly cluster: FakeCluster;
  /** True sends nothing although the connections stay open. */
  isSilent = false;
  /** True reports its applied index in heartbeats, but does not send the changes. */
  holdsBack = false;
  /** Highest index that it applies. */
  appliedMax = Infinity;
  quorumAgeMs: number | null = null;
  clusterId = CLUSTER_ID;
  readonly received: FromMux[] = [];
  readonly #sessions = new Set<Session>();
  #server: Server | null = null;

  constructor(env: Env, address: string, cluster: FakeCluster) {
    this.env = env;
    this.address = address;
    this.cluster = cluster;
    cluster.replicas.push(this);
  }

  async start(): Promise<void> {
    this.#server = await this.env.network.serve(this.address, [bidi(MUX_FOLLOW, (stream) => this.#open(stream))]);
  }

  stop(): Promise<void> {
    return this.#server?.stop(0) ?? Promise.resolve();
  }

  get machine(): string {
    return this.address.slice(0, this.address.indexOf(":"));
  }

  get applied(): number {
    return Math.min(this.cluster.index, this.appliedMax);
  }

  get activeCount(): number {
    return [...this.#sessions].filter((session) => session.sent !== null).length;
  }

  acks(): readonly ananta.v1.MuxAck.$Properties[] {
    return this.received.flatMap((message) => (message.ack ? [message.ack] : []));
  }

  /** Sends a message on all streams. */
  say(message: ToMux): void {
    for (const { stream } of this.#sessions) stream.send(message);
  }

  closeStreams(): void {
    for (const session of [...this.#sessions]) {
      this.#sessions.delete(session);
      session.stream.end();
    }
  }

  pump(): void {
    for (const session of this.#sessions) this.#feed(session);
  }

  #open(stream: MessageStream<ToMux, FromMux>): void {
    const session: Session = { stream, name: "", bootId: "", address: "", sent: null, renewal: 0 };
    this.#sessions.add(session);
    stream.listen({
      message: (message) => this.#receive(session, message),
      closed: () => this.#sessions.delete(session),
    });
  }

  #receive(session: Session, message: FromMux): void {
    this.received.push(message);
    const { cluster } = this;
    if (message.hello) {
      session.name = message.hello.identity?.node ?? "";
      session.bootId = message.hello.identity?.bootId ?? "";
      session.address = message.hello.address ?? "";
      if (this.isSilent) return;
      session.stream.send({
        welcome: {
          identity: { clusterId: this.clusterId, clusterEpoch: cluster.epoch, node: "1" },
          appliedIndex: this.applied,
        },
      });
      this.#beat(session);
    } else if (message.activate) {
      const held = message.activate.clusterEpoch === cluster.epoch ? (message.activate.index ?? 0) : 0;
      session.sent = held;
      if (held === 0) this.#view(session);
      else this.#feed(session);
    } else if (message.ack) session.renewal = Math.max(session.renewal, message.ack.renewal ?? 0);
    else if (message.join ?? message.leave) this.#request(session, message);
  }

  #request(session: Session, { join, leave }: FromMux): void {
    const { cluster } = this;
    const origin = (join ?? leave)?.origin ?? {};
    cluster.requests.push({
      kind: join ? "join" : "leave",
      session: origin.session ?? "",
      sequence: origin.sequence ?? 0,
      replica: this.address,
      ...(leave?.incarnation ? { incarnation: leave.incarnation } : {}),
    });
    if (cluster.refusal !== null) session.stream.send({ refused: cluster.refusal });
    else if (!cluster.commitsRequests) return;
    else if (join) cluster.join(session.name, session.bootId, session.address, origin);
    else cluster.leave(session.name, session.bootId);
  }

  #beat(session: Session): void {
    if (!this.#sessions.has(session)) return;
    this.env.clock.setTimer(BEAT_MS, () => this.#beat(session));
    if (this.isSilent) return;
    const { cluster } = this;
    session.stream.send({
      beat: {
        appliedIndex: this.applied,
        quorumAgeMs: Math.round(this.quorumAgeMs ?? cluster.quorumAgeMs),
        leaderInOfficeMs: 60_000,
        confirmedRenewal: cluster.confirms ? session.renewal : 0,
        ...(cluster.leader === null ? {} : { leader: cluster.leader }),
      },
    });
  }

  #view(session: Session): void {
    if (this.isSilent) return;
    const { cluster } = this;
    const items = [...cluster.items.values()].map(encodeMuxItem);
    const head = { clusterEpoch: cluster.epoch, index: cluster.index, snapshot: true };
    // In two parts, like large views.
    session.stream.send({ projection: { ...head, last: false, muxItems: items.slice(0, 1) } });
    session.stream.send({ projection: { ...head, last: true, muxItems: items.slice(1), digest: cluster.digest() } });
    session.sent = cluster.index;
  }

  #feed(session: Session): void {
    const { cluster } = this;
    if (session.sent === null || session.sent === 0 || this.isSilent || this.holdsBack) return;
    for (const { index, changes } of cluster.log) {
      if (index <= session.sent || index > this.applied) continue;
      session.sent = index;
      const muxItems = changes.flatMap((change) => (change.op === "upsert" ? [encodeMuxItem(change.item)] : []));
      const removedKeys = changes.flatMap((change) => (change.op === "remove" ? [change.key] : []));
      const digest = index === cluster.index ? cluster.digest() : "";
      session.stream.send({
        projection: { clusterEpoch: cluster.epoch, index, snapshot: false, last: true, muxItems, removedKeys, digest },
      });
    }
  }
}
