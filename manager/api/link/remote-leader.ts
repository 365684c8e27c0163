/**
 * A follower's link to the leader. One stream (proto/ananta/v1/replica.proto) carries requests and reports up, and
 * answers and muxSafeIndex back. It goes to the replica that Raft names as leader, and is reopened while that leads.
 */
import type { HostId, LogIndex, NodeId, Term } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { Patience } from "../../../lib/core/patience.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { Channel, MessageStream, Timer } from "../../../lib/runtime/env.js";
import { type Acknowledgements, muxKey } from "../../projection/acknowledgements.js";
import { ownIdentity } from "../../projection/identity.js";
import { hostsToWire } from "../../projection/hosts-wire.js";
import { overloadToWire } from "../../projection/overload-wire.js";
import type { ReplicaView } from "../../replica-view.js";
import type { HostsReport } from "../../stages/host-watch.js";
import type { OverloadReport } from "../../stages/isolation.js";
import type { MuxReport } from "../../stages/mux-pool-management.js";
import { COMMAND_BYTES_MAX } from "../../stages/readable-command.js";
import { refusal, type Submission } from "../../stages/submission.js";
import { decodeResult, encodeCommand } from "./forwarded-command.js";
import { LinkHealth } from "./link-health.js";
import type { Leader } from "../../leader.js";
import { IDLE_TICKER_MS, untilNext } from "../../../lib/runtime/periodic.js";
import { callsOf } from "../../../lib/rpc/method.js";

type Up = ananta.v1.FollowerToLeader.$Properties;
type Down = ananta.v1.LeaderToFollower;

const FORWARD = callsOf(ananta.v1.ReplicaService, ananta.v1).forward;

/** Pause in ms before the stream is opened again. A new leader refuses it until its first entry is committed. */
const REOPEN_MS = 10;
/**
 * Delay in ms before the first stream to a new leader. It cannot serve before its first entry is committed, and opening
 * a stream would delay the write of this entry here.
 */
const FIRST_OPEN_MS = 3;
/** Silence in ms, beyond an announced pause, after which the stream counts as dead. Beats are due every 100 ms. */
const SILENCE_MS = 500;
/** Upper bound in ms of the silence timeout, which grows at each expiry: a distant leader or slow DNS needs longer. */
const SILENCE_MAX_MS = 12_000;
/** Interval in ms for reconnecting to all replicas, so that a change of the leader needs no new handshake. */
const WARM_MS = 2 * IDLE_TICKER_MS;
/** Limits of one message between replicas, well below the 4 MB that a receiver accepts. */
const ITEMS_PER_MESSAGE = 1_024;
const BYTES_PER_MESSAGE = 1_048_576;

export interface RemoteLeaderOptions {
  readonly replica: ReplicaView;
  readonly acknowledgements: Acknowledgements;
  /** Called when the leader can be reached, and when it no longer can. */
  readonly reachable: (isReachable: boolean) => void;
  /** Asks hosts for the leader, over their streams to this replica. */
  readonly askHosts: (hosts: readonly HostId[], reportHealth: boolean) => void;
}

export class RemoteLeader implements Leader {
  /** Maximum numbers of requests in flight. The SNAT limit is enough to fill two of the leader's batches. */
  readonly openMax = { snat: 2_048, others: 16_384 };
  readonly #options: RemoteLeaderOptions;
  readonly #channels = new Map<NodeId, { readonly address: string; readonly channel: Channel }>();
  #leader: { readonly nodeId: NodeId; readonly term: Term } | null = null;
  #stream: MessageStream<Up, Down> | null = null;
  #up = false;
  #reopen: Timer | null = null;
  #silence: Timer | null = null;
  #warm: Timer | null = null;
  /** Time in ms of the leader's last message, or the end of the pause that it has announced. */
  #heardAtMs = 0;
  readonly #patience = new Patience(SILENCE_MS, SILENCE_MAX_MS);
  readonly #health = new LinkHealth();
  #nextId = 1;
  readonly #awaiting = new Map<number, Submission>();
  #outbox: ananta.v1.ForwardedCommand.$Properties[] = [];
  #muxReports = new Map<string, MuxReport>();
  #hostReports = new Map<HostId, LogIndex>();
  #flush: Timer | null = null;
  /** Confirmed lease renewal by MUX process, from the newest heartbeat that has any. Its list is complete. */
  readonly #confirmed = new Map<string, number>();
  /** Time in ms for which the leader has led, from its newest full heartbeat, and that heartbeat's arrival time. */
  #leading: { readonly ms: number; readonly heardAtMs: number } | null = null;

  constructor(options: RemoteLeaderOptions) {
    this.#options = options;
  }

  /** Connects to the leader that Raft reports. Null: there is none, or this replica leads. */
  follow(leader: { readonly nodeId: NodeId; readonly term: Term } | null): void {
    if (leader?.nodeId === this.#leader?.nodeId && leader?.term === this.#leader?.term) return;
    this.#leader = leader;
    this.#health.follow(leader !== null, this.#options.replica.env.clock.nowMs());
    this.#drop();
    if (leader !== null) this.#reopen = this.#options.replica.env.clock.setTimer(FIRST_OPEN_MS, () => this.#open());
    this.#warm ??= this.#options.replica.env.clock.setTimer(WARM_MS, () => this.#keepWarm());
  }

  #keepWarm(): void {
    const { env, config } = this.#options.replica;
    this.#warm = env.clock.setTimer(untilNext(env.clock, WARM_MS), () => this.#keepWarm());
    for (const { nodeId } of this.#options.replica.members())
      if (nodeId !== config.nodeId) this.#channel(nodeId)?.connect();
  }

  stop(): void {
    this.follow(null);
    this.#warm?.cancel();
    for (const { channel } of this.#channels.values()) channel.close();
  }

  submit(submission: Submission): void {
    if (!this.#up) {
      submission.reply(refusal(new AnantaError("NOT_LEADER", "no link to the leader")));
      return;
    }
    const { submitted, deadlineAtMs } = submission;
    const command = encodeCommand(submitted, this.#options.replica.state.featureLevel);
    if (command.length > COMMAND_BYTES_MAX) {
      const message = `the request takes ${command.length} bytes of the log; at most ${COMMAND_BYTES_MAX}`;
      submission.reply(refusal(new AnantaError("INVALID_ARGUMENT", message)));
      return;
    }
    const id = this.#nextId++;
    this.#awaiting.set(id, submission);
    const deadlineMs = Math.max(1, Math.round(deadlineAtMs - this.#options.replica.env.clock.nowMs()));
    this.#outbox.push({ id, command, deadlineMs });
    this.#scheduleFlush();
  }

  muxReported(report: MuxReport): void {
    if (!this.#up) return; // all reports are sent when the stream is open
    this.#muxReports.set(muxKey(report), report);
    this.#scheduleFlush();
  }

  hostReported(host: HostId, index: LogIndex): void {
    if (!this.#up) return;
    this.#hostReports.set(host, index);
    this.#scheduleFlush();
  }

  overloadReported(report: OverloadReport): void {
    if (!this.#up) return;
    this.#send({ overload: { name: report.mux, bootId: report.bootId, overload: overloadToWire(report) } });
  }

  hostsReported(report: HostsReport): void {
    if (!this.#up) return;
    this.#send({ hosts: { name: report.mux, bootId: report.bootId, report: hostsToWire(report) } });
  }

  hostAnswered(hostId: HostId): void {
    if (this.#up) this.#send({ answering: { hostIds: [hostId] } });
  }

  confirmedRenewal(name: string, bootId: string): number {
    return this.#confirmed.get(`${name}/${bootId}`) ?? 0;
  }

  /** Time in ms since the link last worked; 0 without a leader. */
  troubleMs(): number {
    return this.#health.troubleMs(this.#options.replica.env.clock.nowMs());
  }

  /** Time in ms for which the leader has led. 0 after a long silence, in which MUXes may not have reached it. */
  leadingMs(): number {
    if (this.#leading === null) return 0;
    const agoMs = this.#options.replica.env.clock.nowMs() - this.#leading.heardAtMs;
    return agoMs < SILENCE_MAX_MS ? this.#leading.ms + agoMs : 0;
  }

  #open(): void {
    const leader = this.#leader;
    if (leader === null) return;
    const channel = this.#channel(leader.nodeId);
    if (channel === null) {
      // The leader's address is unknown: it joined in a part of the log that has not arrived here yet.
      this.#reopen = this.#options.replica.env.clock.setTimer(REOPEN_MS, () => this.#open());
      return;
    }
    const stream = channel.open(FORWARD);
    this.#stream = stream;
    this.#health.opened();
    this.#heardAtMs = this.#options.replica.env.clock.nowMs();
    this.#listenForSilence(stream, this.#patience.limitMs(this.#heardAtMs));
    stream.listen({
      message: (message) => {
        if (this.#stream !== stream) return;
        const pauseMs = message.beat?.pauseMs ?? 0;
        this.#heardAtMs = Math.max(this.#heardAtMs, this.#options.replica.env.clock.nowMs() + pauseMs);
        if (pauseMs > 0) {
          this.#silence?.cancel(); // the old timer would wake this process during the pause
          this.#listenForSilence(stream, this.#patience.limitMs(this.#heardAtMs));
        }
        this.#receive(message);
      },
      closed: () => {
        if (this.#stream !== stream) return;
        this.#drop();
        this.#reopen = this.#options.replica.env.clock.setTimer(REOPEN_MS, () => this.#open());
      },
    });
    this.#send({ hello: { identity: ownIdentity(this.#options.replica), term: leader.term } });
  }

  /** Drops the stream after `limitMs` of silence. Polls for I/O first: after a stall, messages may wait unread. */
  #listenForSilence(stream: MessageStream<Up, Down>, limitMs: number): void {
    const { clock } = this.#options.replica.env;
    const silentMs = (): number => clock.nowMs() - this.#heardAtMs;
    const checkSilence = (): void => {
      if (this.#stream !== stream) return;
      if (silentMs() < limitMs) {
        const again = (): void => this.#listenForSilence(stream, this.#patience.limitMs(this.#heardAtMs));
        this.#silence = clock.setTimer(limitMs - silentMs(), again);
        return;
      }
      this.#patience.waited(limitMs, clock.nowMs());
      this.#drop(new AnantaError("UNAVAILABLE", `the leader was silent for ${limitMs} ms`));
      this.#forgetChannel(); // the TCP connection may be dead, so the next stream needs a new one
      this.#reopen = clock.setTimer(REOPEN_MS, () => this.#open());
    };
    if (silentMs() < limitMs) checkSilence();
    else this.#silence = clock.nextTurn(checkSilence);
  }

  #forgetChannel(): void {
    const node = this.#leader?.nodeId;
    if (node === undefined) return;
    this.#channels.get(node)?.channel.close();
    this.#channels.delete(node);
  }

  /** Null while the address of the replica is not known. */
  #channel(node: NodeId): Channel | null {
    const { replica } = this.#options;
    const { env, config } = replica;
    // A leader that is not in this replica's log yet must be one of the configured replicas.
    const address = [...replica.members(), ...config.replicas].find(({ nodeId }) => nodeId === node)?.apiAddress;
    const known = this.#channels.get(node);
    if (!address || known?.address === address) return known?.channel ?? null;
    known?.channel.close(); // the replica has moved
    const channel = env.network.connect(address, { reconnectMaxMs: config.raft.electionTimeoutMinMs, dedicated: true });
    this.#channels.set(node, { address, channel });
    return channel;
  }

  #receive(message: Down): void {
    if (message.welcome) this.#welcomed();
    else if (message.results) {
      // Advance muxSafeIndex before replying, so that this replica may pass the grants in this message to agents.
      this.#options.replica.muxSafeIndex.advance(message.results.muxSafeIndex as LogIndex);
      for (const { id, result } of message.results.results) {
        const submission = this.#awaiting.get(id);
        if (submission === undefined) continue;
        this.#awaiting.delete(id);
        if (result) submission.reply(decodeResult(result));
      }
    } else if (message.questions) {
      const { hostIds, reportHealth } = message.questions;
      this.#options.askHosts(hostIds as HostId[], reportHealth);
    } else if (message.beat) {
      const { inOfficeMs, received } = message.beat;
      if (inOfficeMs > 0) {
        this.#leading = { ms: inOfficeMs, heardAtMs: this.#options.replica.env.clock.nowMs() };
        this.#health.beat(received, this.#leading.heardAtMs);
      }
      const checking = message.beat.checkingReplicas as NodeId[];
      if (checking.length > 0) this.#options.replica.checkShares.follow(checking);
      if (message.beat.confirmations.length > 0) this.#confirmed.clear();
      for (const { name, bootId, renewal } of message.beat.confirmations)
        this.#confirmed.set(`${name}/${bootId}`, renewal);
      this.#options.replica.muxSafeIndex.advance(message.beat.muxSafeIndex as LogIndex);
    }
  }

  #welcomed(): void {
    this.#up = true;
    this.#confirmed.clear();
    for (const report of this.#options.acknowledgements.muxes()) this.#muxReports.set(muxKey(report), report);
    for (const [host, index] of this.#options.acknowledgements.hosts()) this.#hostReports.set(host, index);
    this.#scheduleFlush();
    this.#options.reachable(true);
  }

  #send(message: Up): void {
    this.#health.sent();
    this.#stream?.send(message);
  }

  /** Commands and reports of one event-loop iteration are sent together. */
  #scheduleFlush(): void {
    this.#flush ??= this.#options.replica.env.clock.nextTurn(() => {
      this.#flush = null;
      this.#sendAll();
    });
  }

  #sendAll(): void {
    if (!this.#up) return;
    if (this.#muxReports.size > 0 || this.#hostReports.size > 0) {
      const muxReports = [...this.#muxReports.values()];
      const hostReports = [...this.#hostReports].map(([hostId, index]) => ({ hostId, index }));
      this.#muxReports.clear();
      this.#hostReports.clear();
      for (const muxes of inMessages(muxReports, () => 0)) this.#send({ report: { muxes } });
      for (const hosts of inMessages(hostReports, () => 0)) this.#send({ report: { hosts } });
    }
    const outbox = this.#outbox;
    this.#outbox = [];
    for (const commands of inMessages(outbox, ({ command }) => command?.length ?? 0))
      this.#send({ commands: { commands } });
  }

  /** Ends the stream. Requests that were sent on it may have been executed. */
  #drop(error?: AnantaError): void {
    this.#reopen?.cancel();
    this.#reopen = null;
    this.#silence?.cancel();
    this.#silence = null;
    const stream = this.#stream;
    this.#stream = null;
    stream?.end(error);
    if (this.#up) this.#options.reachable(false);
    this.#up = false;
    this.#leading = null;
    const unsent = new Set(this.#outbox.map(({ id }) => id));
    this.#outbox = [];
    const awaiting = [...this.#awaiting];
    this.#awaiting.clear();
    const notSent = refusal(new AnantaError("NOT_LEADER", "the link to the leader closed before the request was sent"));
    const unknown = refusal(new AnantaError("LEADERSHIP_LOST", "the link to the leader closed before it answered"));
    for (const [id, submission] of awaiting) submission.reply(unsent.has(id) ? notSent : unknown);
  }
}

/** Splits items into messages of at most 1,024 items. Messages of several items have at most 1 MiB. */
export function* inMessages<Item>(items: readonly Item[], bytesOf: (item: Item) => number): Iterable<Item[]> {
  let message: Item[] = [];
  let bytes = 0;
  for (const item of items) {
    const itemBytes = bytesOf(item);
    if (message.length === ITEMS_PER_MESSAGE || (message.length > 0 && bytes + itemBytes > BYTES_PER_MESSAGE)) {
      yield message;
      message = [];
      bytes = 0;
    }
    message.push(item);
    bytes += itemBytes;
  }
  if (message.length > 0) yield message;
}
