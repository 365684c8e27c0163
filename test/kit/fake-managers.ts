/**
 * Replicas that serve a projection and misbehave on demand, for faults that real Managers cannot be made to show at an
 * exact moment: silence on an open stream, a projection that lags behind its heartbeats, a wrong message. A subclass
 * of `FakeCluster` answers the requests of MUXes or of Host Agents. All other tests use `test/site/`.
 */
import { digestOf, EMPTY_DIGEST, formatDigest, xorDigests } from "../../lib/dataplane/digest.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { bidi, type Env, type MessageStream, type Method, type Server } from "../../lib/runtime/env.js";
import type { ananta } from "../../proto/gen/wire.js";
import { testSeed, VirtualWorld } from "./virtual-world.js";

export const CLUSTER_ID = "c".repeat(32);

type Projection = ananta.v1.ProjectionUpdate.$Properties;
type Change<Item> = { readonly op: "upsert"; readonly item: Item } | { readonly op: "remove"; readonly key: string };

/** Messages that MUXes and Host Agents have in common. */
interface FromFollower {
  readonly activate?: { readonly clusterEpoch?: number | null; readonly index?: number | null } | null;
  readonly ack?: { readonly index?: number | null; readonly renewal?: number | null } | null;
}
interface ToFollower {
  readonly projection?: Projection | null;
}

/** Items of one projection, and the log entries that made them. */
export class ItemLog<Item extends MuxItem | HostItem> {
  readonly items = new Map<string, Item>();
  readonly #entries: { readonly index: number; readonly changes: readonly Change<Item>[] }[] = [];
  readonly #keyOf: (item: Item) => string;
  readonly #encode: (items: readonly Item[]) => Projection;

  constructor(keyOf: (item: Item) => string, encode: (items: readonly Item[]) => Projection) {
    this.#keyOf = keyOf;
    this.#encode = encode;
  }

  append(index: number, changes: readonly Change<Item>[]): void {
    for (const change of changes) {
      if (change.op === "upsert") this.items.set(this.#keyOf(change.item), change.item);
      else this.items.delete(change.key);
    }
    this.#entries.push({ index, changes });
  }

  /** Replaces the items and forgets the entries. */
  reset(items: readonly Item[]): void {
    this.#entries.length = 0;
    this.items.clear();
    for (const item of items) this.items.set(this.#keyOf(item), item);
  }

  digest(): string {
    return formatDigest(
      [...this.items].reduce((sum, [key, item]) => xorDigests(sum, digestOf(key, item)), EMPTY_DIGEST),
    );
  }

  /** All items, in two parts like large views. */
  view(): readonly Projection[] {
    const items = [...this.items.values()];
    return [
      { ...this.#encode(items.slice(0, 1)), last: false },
      { ...this.#encode(items.slice(1)), last: true, digest: this.digest() },
    ];
  }

  /** One delta for each entry in (from, to]. */
  deltas(from: number, to: number): readonly (Projection & { readonly index: number })[] {
    return this.#entries
      .filter(({ index }) => index > from && index <= to)
      .map(({ index, changes }) => ({
        ...this.#encode(changes.flatMap((change) => (change.op === "upsert" ? [change.item] : []))),
        index,
        last: true,
        removedKeys: changes.flatMap((change) => (change.op === "remove" ? [change.key] : [])),
        digest: index === this.#entries.at(-1)?.index ? this.digest() : "",
      }));
  }
}

/** One stream of a MUX or Host Agent. */
export interface Session<From extends FromFollower, To extends ToFollower> {
  readonly replica: FakeReplica<From, To>;
  readonly stream: MessageStream<To, From>;
  /** First message of the stream. */
  readonly first: From;
  /** Null until the stream was welcomed. */
  log: Pick<ItemLog<never>, "view" | "deltas"> | null;
  /** Index up to which the follower has the projection. 0: it waits for a view; null: the stream is not active. */
  sent: number | null;
}

/** State that all replicas share. */
export abstract class FakeCluster<From extends FromFollower, To extends ToFollower> {
  epoch = 1;
  index = 0;
  /** Leader that heartbeats name; null: none. */
  leader: { readonly address: string; readonly term: number } | null = null;
  readonly replicas: FakeReplica<From, To>[] = [];
  abstract readonly method: Method<From, To>;
  abstract readonly beatMs: number;

  /** Handles every message except the activation of a stream. */
  abstract receive(session: Session<From, To>, message: From): void;
  abstract beat(session: Session<From, To>): To;

  /** Returns a new world with replicas at manager-1:7000 and so on. */
  async start(title: string, count: number) {
    const world = new VirtualWorld({ seed: testSeed(title) });
    for (let n = 1; n <= count; n++) await this.addReplica(world);
    return { world, cluster: this, replicas: [...this.replicas] };
  }

  async addReplica(world: VirtualWorld): Promise<FakeReplica<From, To>> {
    const replica = new FakeReplica(world, `manager-${this.replicas.length + 1}`, this);
    this.replicas.push(replica);
    await world.run(replica.start());
    return replica;
  }

  /** Finds the replicas with the active and the standby stream of a MUX or Host Agent. */
  streamsOf(follower: { status(): Readonly<Record<"activeReplica" | "standbyReplica", string | null>> }) {
    const at = (address: string | null): FakeReplica<From, To> => {
      const found = this.replicas.find((replica) => replica.address === address);
      if (found === undefined) throw new Error(`no replica at ${String(address)}`);
      return found;
    };
    return { active: () => at(follower.status().activeReplica), standby: () => at(follower.status().standbyReplica) };
  }

  protected append<Item extends MuxItem | HostItem>(log: ItemLog<Item>, changes: readonly Change<Item>[]): number {
    log.append(++this.index, changes);
    for (const replica of this.replicas) replica.pump();
    return this.index;
  }
}

export class FakeReplica<From extends FromFollower, To extends ToFollower> {
  readonly machine: string;
  readonly address: string;
  readonly env: Env;
  readonly cluster: FakeCluster<From, To>;
  /** True sends nothing although the connections stay open. */
  isSilent = false;
  /** True holds whole views back. */
  keepsViews = false;
  /** Highest index that it applies. */
  appliedMax = Infinity;
  /** Highest index that it sends, although its heartbeats report more. */
  projectsTo = Infinity;
  /** Time in ms since a quorum last was known to work; null: that of the cluster. */
  quorumAgeMs: number | null = null;
  clusterId = CLUSTER_ID;
  readonly received: From[] = [];
  readonly #sessions = new Map<MessageStream<To, From>, Session<From, To>>();
  #server: Server | null = null;

  constructor(world: VirtualWorld, machine: string, cluster: FakeCluster<From, To>) {
    this.machine = machine;
    this.address = `${machine}:7000`;
    this.env = world.env(machine);
    this.cluster = cluster;
  }

  async start(): Promise<void> {
    const follow = bidi(this.cluster.method, (stream) =>
      stream.listen({
        message: (message) => this.#receive(stream, message),
        closed: () => this.#sessions.delete(stream),
      }),
    );
    this.#server = await this.env.network.serve(this.address, [follow]);
  }

  stop(): Promise<void> {
    return this.#server?.stop(0) ?? Promise.resolve();
  }

  get identity(): ananta.v1.Identity.$Properties {
    return { clusterId: this.clusterId, clusterEpoch: this.cluster.epoch, node: "1" };
  }

  get applied(): number {
    return Math.min(this.cluster.index, this.appliedMax);
  }

  get activeCount(): number {
    return [...this.#sessions.values()].filter(({ sent }) => sent !== null).length;
  }

  acks(): readonly NonNullable<From["ack"]>[] {
    return this.received.flatMap(({ ack }) => (ack ? [ack] : []));
  }

  /** Sends a message on all streams. */
  say(message: To): void {
    for (const stream of this.#sessions.keys()) stream.send(message);
  }

  closeStreams(): void {
    for (const stream of this.#sessions.keys()) stream.end();
    this.#sessions.clear();
  }

  /** Answers a hello, and begins the heartbeats. */
  welcome(session: Session<From, To>, log: NonNullable<Session<From, To>["log"]>, welcome: To): void {
    session.log = log;
    session.stream.send(welcome);
    const beat = (): void => {
      if (!this.#sessions.has(session.stream)) return;
      this.env.clock.setTimer(this.cluster.beatMs, beat);
      if (!this.isSilent) session.stream.send(this.cluster.beat(session));
    };
    beat();
  }

  /** Sends each active stream what it lacks, as far as the faults allow. */
  pump(): void {
    for (const session of this.#sessions.values()) this.#feed(session);
  }

  #receive(stream: MessageStream<To, From>, message: From): void {
    this.received.push(message);
    const session = this.#sessions.get(stream) ?? { replica: this, stream, first: message, log: null, sent: null };
    this.#sessions.set(stream, session);
    const { activate } = message;
    if (!activate) {
      this.cluster.receive(session, message);
      return;
    }
    session.sent = activate.clusterEpoch === this.cluster.epoch ? (activate.index ?? 0) : 0;
    this.#feed(session);
  }

  #feed(session: Session<From, To>): void {
    const { log, sent, stream } = session;
    if (log === null || sent === null || this.isSilent || (sent === 0 && this.keepsViews)) return;
    const { epoch: clusterEpoch, index } = this.cluster;
    const parts =
      sent === 0
        ? log.view().map((part) => ({ ...part, index, snapshot: true }))
        : log.deltas(sent, Math.min(this.appliedMax, this.projectsTo));
    for (const part of parts) {
      session.sent = part.index;
      stream.send({ projection: { ...part, clusterEpoch } } as To); // all fields of `To` are optional
    }
  }
}
