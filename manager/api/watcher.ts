/**
 * One watch: sends the initial state and then changes, as fast as its client reads. watch.ts has the rules (W1) to
 * (W7).
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { MessageStream, Timer } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";
import type { AnyStoredObject } from "../state/objects.js";
import type { ObjectKind, ObjectRef } from "../../lib/objects/kinds.js";
import type { Labels, LabelSelector } from "../../lib/objects/label-selector.js";
import { wireObject } from "./objects/status.js";

type Event = ananta.v1.WatchEvent.$Properties;
export type WatchStream = MessageStream<Event, never>;

export interface Change {
  /** Index from which a watcher may resume after this event (W1). Rule (W3) may lower it when the event is sent. */
  readonly index: LogIndex;
  readonly type: "added" | "modified" | "deleted";
  readonly ref: ObjectRef;
  /** True for a change by an operator, and absent for one of the status alone. */
  readonly isOwn?: true;
}

interface Waiting {
  readonly change: Change;
  readonly entry: LogIndex;
}

export interface JournalRecord extends Waiting {
  /** Labels of the object before and after the change; null: it does not exist then. */
  readonly before: Labels | null;
  readonly after: Labels | null;
}

const PROGRESS_MS = 5_000;
/** Maximum number of objects sent in one event-loop turn. Computing the status of one takes some 100 us. */
export const SENT_PER_TURN = 64;

/** False while the object is being deleted (W6). */
export const isKept = ({ deleting }: AnyStoredObject): boolean => !deleting;

interface WatcherOptions {
  readonly kind: ObjectKind;
  readonly tenant: string | null;
  /** Null: all objects. */
  readonly selects: LabelSelector | null;
  readonly sent: LogIndex;
  readonly stream: WatchStream;
  readonly replica: ReplicaView;
  readonly settledIndex: () => LogIndex;
  readonly objectOf: (change: Change) => ananta.v1.Object.$Properties | null;
  readonly closed: () => void;
}

export class Watcher {
  readonly #options: WatcherOptions;
  readonly #stream: WatchStream;
  readonly #replica: ReplicaView;
  /** (W2) Changes up to this index were sent to the watcher or are included in its initial state. */
  #sentIndex: LogIndex;
  /** Rest of the initial state, sent as fast as the watcher reads. Changes wait until it is complete. */
  #view: Iterator<AnyStoredObject> | null = null;
  /** Queued changes: `#backlog` in reverse order, then `#arrived`. The object is looked up when a change is sent. */
  #backlog: Waiting[] = [];
  #arrived: Waiting[] = [];
  /** False while the watcher still waits for the initial state (W5). */
  #isListed: boolean;
  #blocked = false;
  #timer: Timer | null = null;
  /** Timer for the next part of the initial state. */
  #turn: Timer | null = null;

  constructor(options: WatcherOptions) {
    this.#options = options;
    this.#sentIndex = options.sent;
    this.#isListed = options.sent > 0;
    this.#stream = options.stream;
    this.#replica = options.replica;
    this.#stream.listen({
      message: () => undefined,
      closed: () => this.#close(),
      drained: () => {
        this.#blocked = false;
        this.#drain();
      },
    });
    this.#timer = this.#replica.env.clock.setTimer(PROGRESS_MS, () => this.#beat());
  }

  /** Sends the initial state, then the changes. */
  sendAll(): void {
    const { state } = this.#replica;
    this.#sentIndex = this.#upTo(state.appliedIndex); // the watcher also needs the events of (W3) that follow
    this.#isListed = true;
    const { kind, tenant, selects } = this.#options;
    const objects = state.objects(kind, tenant);
    this.#view = objects.filter((object) => isKept(object) && (selects?.(object.labels) ?? true)).values();
    this.#drain();
  }

  /** Sends the changes that the watcher has missed, as fast as it reads. */
  replay(journal: readonly JournalRecord[]): void {
    const settled = this.#options.settledIndex();
    for (const record of journal) {
      const change = this.#seen(record);
      if (change !== null) this.#queue({ change, entry: record.entry }, settled);
    }
    this.#drain();
  }

  /** Sends or queues a change. `objectOf` is a cached look-up, valid only if the selector leaves the type unchanged. */
  offer(record: JournalRecord, objectOf: () => ananta.v1.Object.$Properties | null): void {
    const change = this.#seen(record);
    if (change === null) return;
    if (!this.#isIdle) {
      this.#queue({ change, entry: record.entry }, this.#options.settledIndex());
      return;
    }
    const object = change.type === record.change.type ? objectOf() : this.#options.objectOf(change);
    this.#send({ ...change, index: this.#upTo(change.index) }, object);
  }

  /** Ends the watch if it waits for changes that the journal has dropped, so that it does not fill the memory. */
  endIfBehind(after: LogIndex): void {
    const next = this.#backlog.at(-1) ?? this.#arrived[0];
    if (next === undefined || next.entry >= after) return;
    this.end(
      new AnantaError("FAILED_PRECONDITION", "the watcher reads too slowly; list again and watch from that index"),
    );
  }

  /** Returns the change as this watcher sees it; null: it gets no event. */
  #seen({ change, entry, before, after }: JournalRecord): Change | null {
    if (entry <= this.#sentIndex || !this.#isListed) return null; // (W2)
    const { kind, tenant, selects } = this.#options;
    if (change.ref.kind !== kind || (tenant !== null && change.ref.tenant !== tenant)) return null;
    if (selects === null) return change;
    const matched = before !== null && selects(before);
    const matches = after !== null && selects(after);
    if (matched === matches) return matches ? change : null;
    return { ...change, type: matches ? "added" : "deleted" }; // (W7)
  }

  get #isIdle(): boolean {
    return !this.#blocked && this.#view === null && this.#backlog.length + this.#arrived.length === 0;
  }

  #queue({ change, entry }: Waiting, settled: LogIndex): void {
    this.#arrived.push({ change: { ...change, index: Math.min(change.index, settled) as LogIndex }, entry }); // (W3)
  }

  /** (W3) Caps the index of an event, so that it does not pass a change that some live MUX does not use yet. */
  #upTo(index: LogIndex): LogIndex {
    return Math.min(index, this.#options.settledIndex()) as LogIndex;
  }

  end(error: AnantaError): void {
    this.#stream.end(error);
    this.#close();
  }

  #send({ type, index }: Change, object: ananta.v1.Object.$Properties | null): void {
    if (object !== null) this.#blocked = !this.#stream.send({ type, object, index });
  }

  /** Sends the rest of the initial state, then the changes that wait. */
  #drain(): void {
    if (this.#turn !== null) return;
    for (let sent = 0; !this.#blocked && !this.#isIdle; sent++) {
      if (sent === SENT_PER_TURN) {
        this.#turn = this.#replica.env.clock.nextTurn(() => {
          this.#turn = null;
          this.#drain();
        });
        return;
      }
      if (this.#view === null) this.#sendWaiting();
      else this.#sendOfView(this.#view);
    }
  }

  #sendOfView(view: Iterator<AnyStoredObject>): void {
    const { state, muxSafeIndex } = this.#replica;
    const next = view.next();
    if (next.done === true) {
      this.#view = null;
      this.#blocked = !this.#stream.send({ type: "progress", index: this.#upTo(this.#sentIndex) });
    } else {
      const object = wireObject(next.value, state, muxSafeIndex.value);
      this.#blocked = !this.#stream.send({ type: "added", object, index: 0 }); // (W1)
    }
  }

  #sendWaiting(): void {
    if (this.#backlog.length === 0) this.#backlog = this.#arrived.splice(0).reverse();
    const next = this.#backlog.pop();
    if (next !== undefined) this.#send(next.change, this.#options.objectOf(next.change));
  }

  #beat(): void {
    this.#timer = this.#replica.env.clock.setTimer(PROGRESS_MS, () => this.#beat());
    const index = this.#replica.state.appliedIndex;
    if (this.#isIdle && this.#isListed && index >= this.#sentIndex)
      this.#blocked = !this.#stream.send({ type: "progress", index: this.#upTo(index) });
  }

  #close(): void {
    this.#timer?.cancel();
    this.#timer = null;
    this.#turn?.cancel();
    this.#turn = null;
    this.#view = null;
    this.#backlog = [];
    this.#arrived = [];
    this.#options.closed();
  }
}
