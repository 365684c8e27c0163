/**
 * Common part of the streams to MUXes and Host Agents: the feed of the projection, heartbeats, flow resets, and the end
 * of the stream. `mux-streams.ts` and `agent-streams.ts` add the parts that differ.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { MessageStream, Timer } from "../../lib/runtime/env.js";
import type { WireUpdate } from "../../lib/projection/item-codec.js";
import type { ReplicaView } from "../replica-view.js";
import { newEpoch } from "./identity.js";
import { ManagerListChanges } from "./manager-list.js";
import { Questions } from "./questions.js";
import { ScopeFeed, type ScopeSource } from "./scope-feed.js";
import type { Step } from "./turns.js";

/** Time in ms for an answer about captures. A receiver that takes longer is left out. */
const CAPTURE_MS = 1_000;

/** Fields that the messages to MUXes and to agents have in common. */
interface ToReceiver {
  readonly projection?: ananta.v1.ProjectionUpdate.$Properties | null;
  readonly flowReset?: ananta.v1.FlowReset.$Properties | null;
  readonly capture?: ananta.v1.CaptureQuestion.$Properties | null;
}

/** A log index in an epoch, as messages carry it. */
interface WirePosition {
  readonly clusterEpoch?: number | null;
  readonly index?: number | null;
}

/** The receiver-specific part of a `ScopeSource`. `view` and `digest` are never called in the middle of a log entry. */
type ReceiverSource<Item> = Pick<ScopeSource<Item>, "codec" | "limit" | "changes" | "view" | "digest" | "shared">;

export interface SessionOptions<In> {
  readonly replica: ReplicaView;
  /** Schedules a step, see `Turns`. */
  readonly later: (step: Step) => void;
  /** Interval of heartbeats in ms. Null: one at each tick of the replica's ticker. */
  readonly beatMs: number | null;
  /** Time in ms for a reset of flows. A receiver that takes longer is left out of the result. */
  readonly resetMs: number;
  /** May throw an `AnantaError`, which ends the stream. */
  readonly receive: (message: In) => void;
  /** Called for each heartbeat once `startBeats` was called. */
  readonly beat: () => void;
  /** Called once, when the stream is over. */
  readonly closed: () => void;
}

export class ReceiverSession<In, Item extends MuxItem | HostItem> {
  readonly managers: ManagerListChanges;
  readonly #stream: MessageStream<ToReceiver, In>;
  readonly #options: SessionOptions<In>;
  readonly #flowResets: Questions<number>;
  readonly #captures: Questions<ananta.v1.CaptureAnswer>;
  #feed: ScopeFeed<Item> | null = null;
  #beat: Timer | null = null;
  #pumpsLater = false;
  #isOver = false;

  constructor(stream: MessageStream<ToReceiver, In>, options: SessionOptions<In>) {
    this.#stream = stream;
    this.#options = options;
    this.managers = new ManagerListChanges(options.replica);
    this.#flowResets = new Questions(options.replica.env.clock, options.resetMs);
    this.#captures = new Questions(options.replica.env.clock, CAPTURE_MS);
    stream.listen({
      message: (message) => {
        try {
          options.receive(message);
        } catch (caught) {
          this.end(AnantaError.from(caught));
        }
      },
      closed: () => this.#close(),
      drained: () => this.#feed?.resume(),
    });
  }

  get isOver(): boolean {
    return this.#isOver;
  }

  /** True if the receiver has nothing in force yet, and gets a whole view. */
  get waitsForView(): boolean {
    return this.#feed !== null && this.#feed.sentIndex === 0;
  }

  startBeats(): void {
    const { replica, beatMs } = this.#options;
    if (beatMs === null) {
      this.#beat ??= replica.ticker.add(() => this.#options.beat());
      return;
    }
    // Each stream has its own timer, so that the heartbeats to thousands of agents are spread over time.
    this.#beat ??= replica.env.clock.setTimer(beatMs, () => {
      this.#beat = null;
      this.startBeats();
      this.#options.beat();
    });
  }

  /** Starts the feed of the projection after the position that the receiver has in force. */
  activate({ clusterEpoch, index }: WirePosition, source: ReceiverSource<Item>): void {
    const { replica, later } = this.#options;
    const { state, effects } = replica;
    if (state.site === null) throw new AnantaError("UNAVAILABLE", "the cluster is not bootstrapped yet");
    const epoch = state.site.clusterEpoch;
    const held = ((clusterEpoch ?? 0) === epoch ? (index ?? 0) : 0) as LogIndex;
    this.#feed?.stop();
    this.#feed = new ScopeFeed<Item>(
      {
        ...source,
        clusterEpoch: () => epoch,
        appliedIndex: () => state.appliedIndex,
        covers: (after) => effects.covers(after),
        view: () => (state.isWhole ? source.view() : null),
        digest: () => (state.isWhole ? source.digest() : null),
      },
      held,
      (projection) => this.#stream.send(messageOf(projection)),
      later,
    );
  }

  /**
   * Returns the acknowledged index, limited to what the receiver was sent. Null: it is of another epoch, or nothing was
   * sent.
   */
  acknowledged({ clusterEpoch, index }: WirePosition): LogIndex | null {
    if (this.#feed === null || (clusterEpoch ?? 0) !== this.#options.replica.state.site?.clusterEpoch) return null;
    return this.#feed.acknowledged((index ?? 0) as LogIndex);
  }

  /** Adds a digest of the view to the next update. */
  askForDigest(): void {
    this.#feed?.askForDigest();
  }

  pump(): void {
    this.#feed?.pump();
  }

  /** Queues an update behind those of other receivers: hundreds of agents reconnect at once when a replica dies. */
  pumpLater(): void {
    if (this.#pumpsLater) return;
    this.#pumpsLater = true;
    this.#options.later(() => {
      this.#pumpsLater = false;
      this.#feed?.pump();
      return true;
    });
  }

  /** Resolves with the number of flows that the receiver has reset; null: no answer in time, or the stream is over. */
  resetFlows(filter: ananta.v1.FlowReset.$Properties): Promise<number | null> {
    if (this.#isOver) return Promise.resolve(null);
    return this.#flowResets.ask((id) => this.#stream.send({ flowReset: { ...filter, id } }));
  }

  flowsReset({ id, flows }: ananta.v1.FlowResetDone): void {
    this.#flowResets.answered(id, flows);
  }

  /** Asks the receiver about its captures. Null: no answer in time, or the stream is over. */
  askCapture(question: ananta.v1.CaptureQuestion.$Properties): Promise<ananta.v1.CaptureAnswer | null> {
    if (this.#isOver) return Promise.resolve(null);
    return this.#captures.ask((id) => this.#stream.send({ capture: { ...question, id } }));
  }

  captureAnswered(answer: ananta.v1.CaptureAnswer): void {
    this.#captures.answered(answer.id, answer);
  }

  end(error: AnantaError): void {
    this.#stream.end(error);
    this.#close();
  }

  #close(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#beat?.cancel();
    this.#feed?.stop();
    this.#feed = null;
    this.#flowResets.close();
    this.#captures.close();
    this.#options.closed();
  }
}

/** Messages of updates. Several streams may send the same one, which is then encoded once. */
const messages = new WeakMap<WireUpdate, ToReceiver>();

const messageOf = (projection: WireUpdate): ToReceiver =>
  messages.getOrInsertComputed(projection, () => ({ projection }));

/** The open sessions of one kind of receiver. */
export class OpenSessions<Session extends { readonly receiver: { end(error: AnantaError): void } }> {
  readonly #open = new Set<Session>();
  #epoch = 0;

  get count(): number {
    return this.#open.size;
  }

  [Symbol.iterator](): Iterator<Session> {
    return this.#open.values();
  }

  add(session: Session): void {
    this.#open.add(session);
  }

  remove(session: Session): void {
    this.#open.delete(session);
  }

  /** Ends all sessions when a restore has begun a new epoch: receivers say hello again. */
  follow(clusterEpoch: number): void {
    if (clusterEpoch === this.#epoch) return;
    if (this.#epoch !== 0) for (const session of [...this.#open]) session.receiver.end(newEpoch(clusterEpoch));
    this.#epoch = clusterEpoch;
  }

  /** Asks all receivers at once. Those without a name, and those that do not answer in time, are left out. */
  async ask<Name, Answer>(
    nameOf: (session: Session) => Name | null,
    question: (session: Session) => Promise<Answer | null>,
  ): Promise<ReadonlyMap<Name, Answer>> {
    const answers = new Map<Name, Answer>();
    await Promise.all(
      [...this.#open].map(async (session) => {
        if (nameOf(session) === null) return;
        const answer = await question(session);
        const name = nameOf(session);
        if (answer !== null && name !== null) answers.set(name, answer);
      }),
    );
    return answers;
  }
}
