/**
 * Watch: changes of objects and of their status, in log order, resumable from an index
 * (proto/ananta/v1/operator.proto).
 *
 * A bounded journal of changes is kept in memory. A watcher whose index is older than the journal must list the objects
 * again. Only changes applied here are sent. A watch may therefore be later than the answer to a write at another
 * replica, but it never skips or reorders changes. An event has the current state of its object.
 *
 * (W1) An index in an event means "all changes up to here were sent". Of the changes of one entry only the last one has
 * the entry's index; the others have one less. Events of the initial state have index 0 until the progress event after
 * them. A watcher that resumes from its last index may get a change twice, but misses none.
 * (W2) No change is sent twice on one stream, also when this replica is behind the watcher's index.
 * (W3) An object is *settled* when every live MUX uses its newest spec. This is not a log entry, and replicas notice it
 * at different times. No event has an index beyond a change that is not settled, so that a watcher that resumes
 * elsewhere still gets the event.
 * (W4) The status of every object changes when the first MUX joins, the last one leaves, all are drained, or one is no
 * longer drained. Their events are sent in several event-loop turns, and no event has an index beyond that change
 * before the last of them.
 * (W5) The initial state is that of a complete entry. A watcher that arrives while one is being applied
 * (docs/internals/decisions/0023) gets it afterwards.
 * (W6) An object has no events after "deleted", although it stays in the state until MUXes and hosts have removed it.
 * Nor is it in the initial state.
 * (W7) A watcher with a selector gets "added" when an object begins to match, and "deleted" when it stops. The journal
 * has the labels before and after each change, so this also holds for a watcher that resumes.
 * (W8) No watch resumes across the beginning of an epoch: a restore has undone changes that its watcher may have seen.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { muxItemKey } from "../../lib/dataplane/mux-items.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Timer } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";
import { KINDS, objectKey, type ObjectRef } from "../../lib/objects/kinds.js";
import { type Labels, selectorOf } from "../../lib/objects/label-selector.js";
import type { SubmittedCommand } from "../state/commands/commands.js";
import type { AppliedBatch } from "../state/commands/results.js";
import type { Mux } from "../state/hosts-and-muxes.js";
import { kindOf } from "./operator-service.js";
import { specField } from "../../lib/documents/wire.js";
import { phaseOf, wireObject } from "./objects/status.js";
import { type Change, isKept, type JournalRecord, SENT_PER_TURN, Watcher, type WatchStream } from "./watcher.js";

export type { WatchStream };

/**
 * Number of changes of objects that the journal covers. At most hundreds occur per minute (Ananta §2.3), so these are
 * more than ten minutes.
 */
const CHANGES_KEPT = 8_192;
/** Maximum number of records in the journal. Each change of an object is followed by some changes of its status. */
const RECORDS_MAX = 8 * CHANGES_KEPT;
/** Number of records that the journal drops together. */
const DROPPED_AT_ONCE = 256;
/** Time limit in ms for the ReadIndex in `#checkIndex`. Clients wait 7 s for the first event. */
const READ_INDEX_MS = 5_000;

export class Watches {
  readonly #replica: ReplicaView;
  #journal: JournalRecord[] = [];
  /** The journal has all changes after this index. */
  #after: LogIndex;
  /** Number of journal records that are changes by operators (`isOwn`), not of the status alone. */
  #ownCount = 0;
  /** Last entry whose changes were recorded. The state may be one ahead while an entry is being applied. */
  #applied: LogIndex;
  readonly #watchers = new Set<Watcher>();
  /** (W5) Watchers that still wait for the initial state, in order of arrival. */
  readonly #unlisted = new Set<Watcher>();
  /** State of the MUXes as a whole, which affects the status of every object (W4). */
  #muxesAre: string;
  /** `statusRevision` of each of `KINDS` after the last entry. */
  #statusRevisions: readonly number[];
  /** (W4) Objects whose events are still to be sent, and the entry that caused them. */
  #resending: { readonly refs: Iterator<ObjectRef>; readonly changed: LogIndex } | null = null;
  #resendTimer: Timer | null = null;
  /** (W3) Unsettled objects by key, with the entry that changed them. */
  readonly #unsettled = new Map<string, { readonly ref: ObjectRef; readonly changed: LogIndex }>();
  /** (W7) Labels of each object by key, as of its latest record. */
  readonly #labels = new Map<string, Labels>();

  constructor(replica: ReplicaView) {
    this.#replica = replica;
    this.#after = replica.state.appliedIndex;
    this.#applied = this.#after;
    this.#muxesAre = muxesAre(replica.state.muxes());
    this.#statusRevisions = statusRevisions(replica);
    replica.muxSafeIndex.onAdvance(() => this.#settle());
  }

  /** Clears the journal after a snapshot replaced the state or an epoch began: the changes in between are unknown. */
  restored(): void {
    const { state } = this.#replica;
    this.#journal = [];
    this.#ownCount = 0;
    this.#after = state.appliedIndex;
    this.#applied = this.#after;
    this.#unsettled.clear();
    this.#muxesAre = muxesAre(state.muxes());
    this.#statusRevisions = statusRevisions(this.#replica);
    this.#resending = null;
    this.#labels.clear();
    for (const object of KINDS.flatMap((kind) => state.objects(kind, null))) {
      this.#changed(object.ref, state.appliedIndex);
      if (isKept(object)) this.#labels.set(objectKey(object.ref), object.labels);
    }
    for (const watcher of [...this.#watchers]) watcher.end(gone(this.#after));
  }

  /** Records the changes of an applied log entry, and sends them to watchers. `commands` are those of the entry. */
  applied(batch: AppliedBatch, commands: readonly Pick<SubmittedCommand, "command">[]): void {
    if (batch.results.some((result) => result.ok && result.value.kind === "epoch-begun")) {
      this.restored(); // (W8)
      return;
    }
    const changes: Omit<Change, "index">[] = [];
    const added = new Set<string>();
    const add = (type: Change["type"], ref: ObjectRef): void => {
      added.add(objectKey(ref));
      changes.push({ type, ref });
    };
    // (W2) Copies of a request in one entry share their result.
    for (const result of new Set(batch.results)) {
      if (!result.ok || result.index !== batch.index) continue; // a stored answer: nothing changed now
      if (result.value.kind !== "objects-applied" && result.value.kind !== "objects-deleted") continue;
      for (const { ref, change } of result.value.objects) {
        if (change === "unchanged") continue;
        add(change === "created" ? "added" : change === "deleted" ? "deleted" : "modified", ref);
        this.#changed(ref, batch.index);
      }
    }
    const ownCount = changes.length;
    // Activation, health, changes of hosts and withdrawals change an object's status together with its rows in the MUX
    // view.
    const keys = batch.muxChanges.flatMap((change) => {
      if (change.op === "remove") return change.key;
      // SNAT grants are very frequent, and change no object.
      return change.item.kind === "snat" ? [] : muxItemKey(change.item);
    });
    for (const ref of [
      ...this.#replica.state.objectsOfMuxKeys([...keys, ...checkedPools(commands)]),
      ...checkedEndpoints(commands),
      ...this.#revisedObjects(),
    ])
      if (!added.has(objectKey(ref))) add("modified", ref);
    changes.forEach((change, position) => {
      const isLast = position === changes.length - 1;
      const index = (isLast ? batch.index : batch.index - 1) as LogIndex; // (W1)
      this.#record(position < ownCount ? { ...change, index, isOwn: true } : { ...change, index }, batch.index);
    });
    this.#applied = batch.index;
    for (const watcher of this.#unlisted) this.#list(watcher);
    if (batch.muxChanges.some((change) => (change.op === "upsert" ? change.item.kind === "mux" : isMuxKey(change.key))))
      this.#muxesChanged();
    // Entries with only SNAT grants skip this scan: after a restore, thousands of objects may be unsettled.
    if (changes.length > 0 || batch.results.some((result) => result.ok && result.value.kind === "none")) this.#settle();
  }

  open(request: ananta.v1.WatchRequest, stream: WatchStream): void {
    const kind = kindOf(request.kind, "kind");
    const tenant = request.tenant === "" ? null : request.tenant;
    const selects = request.selector === "" ? null : selectorOf(request.selector);
    const from = request.fromIndex as LogIndex;
    if (from !== 0 && from < this.#after) {
      stream.end(gone(this.#after));
      return;
    }
    const watcher = new Watcher({
      kind,
      tenant,
      selects,
      sent: from,
      stream,
      replica: this.#replica,
      settledIndex: () => this.#settledIndex(),
      objectOf: (change) => this.#objectOf(change),
      closed: () => {
        this.#watchers.delete(watcher);
        this.#unlisted.delete(watcher);
      },
    });
    this.#watchers.add(watcher);
    if (from > this.#replica.appliedIndex()) void this.#checkIndex(watcher, from);
    if (from === 0 && this.#replica.state.isWhole) this.#list(watcher);
    else if (from === 0) this.#unlisted.add(watcher);
    else watcher.replay(this.#journal);
  }

  /**
   * Ends the watch if its index is beyond the log, as after a restore from an older snapshot: it would be silent until
   * the log gets there, and miss all changes. Without a quorum the index may be right, and this replica behind.
   */
  async #checkIndex(watcher: Watcher, from: LogIndex): Promise<void> {
    const newest = await this.#replica
      .raft()
      .readIndex(READ_INDEX_MS)
      .catch(() => null);
    if (newest !== null && from > newest && this.#watchers.has(watcher)) watcher.end(notReached(from, newest));
  }

  /** All objects of the kinds whose `statusRevision` has changed since the last call. */
  #revisedObjects(): readonly ObjectRef[] {
    const before = this.#statusRevisions;
    this.#statusRevisions = statusRevisions(this.#replica);
    const revised = KINDS.filter((_, at) => this.#statusRevisions[at] !== before[at]);
    return revised.flatMap((kind) => this.#replica.state.objects(kind, null).map(({ ref }) => ref));
  }

  #list(watcher: Watcher): void {
    this.#unlisted.delete(watcher);
    watcher.sendAll();
  }

  /** (W4) Sends all objects again if the state of the MUXes has changed. */
  #muxesChanged(): void {
    const { state } = this.#replica;
    const are = muxesAre(state.muxes());
    if (are === this.#muxesAre) return;
    this.#muxesAre = are;
    const refs = KINDS.flatMap((kind) => state.objects(kind, null).map(({ ref }) => ref));
    this.#resending = { refs: refs.values(), changed: this.#resending?.changed ?? this.#applied };
    this.#resendTimer ??= this.#replica.env.clock.nextTurn(() => this.#resend());
  }

  #resend(): void {
    this.#resendTimer = null;
    for (let sent = 0; this.#resending !== null && sent < SENT_PER_TURN; sent++) {
      const next = this.#resending.refs.next();
      if (next.done === true) this.#resending = null;
      else this.#record({ type: "modified", ref: next.value, index: this.#applied }, this.#applied);
    }
    if (this.#resending !== null) this.#resendTimer = this.#replica.env.clock.nextTurn(() => this.#resend());
  }

  #changed(ref: ObjectRef, index: LogIndex): void {
    const key = objectKey(ref);
    const known = this.#unsettled.get(key);
    if (known === undefined && !this.#isSettled(ref)) this.#unsettled.set(key, { ref, changed: index });
  }

  #isSettled(ref: ObjectRef): boolean {
    const { state, muxSafeIndex } = this.#replica;
    const object = state.object(ref);
    return object === null || phaseOf(object, muxSafeIndex.value) === "Ready";
  }

  /** (W3) Sends events for objects that every live MUX now uses. */
  #settle(): void {
    for (const [key, { ref }] of [...this.#unsettled]) {
      if (!this.#isSettled(ref)) continue;
      this.#unsettled.delete(key);
      this.#record({ type: "modified", ref, index: this.#applied }, this.#applied);
    }
  }

  /** (W3) Highest index that an event may have. */
  #settledIndex(): LogIndex {
    let index: number = this.#replica.state.appliedIndex;
    if (this.#resending !== null) index = Math.min(index, this.#resending.changed - 1);
    for (const { changed } of this.#unsettled.values()) index = Math.min(index, changed - 1);
    return index as LogIndex;
  }

  /** Current state of the object; null: it is deleted, which has an event of its own (W6). */
  #objectOf({ type, ref }: Change): ananta.v1.Object.$Properties | null {
    const { state, muxSafeIndex } = this.#replica;
    const stored = state.object(ref);
    if (stored !== null && (isKept(stored) || type === "deleted")) return wireObject(stored, state, muxSafeIndex.value);
    return type === "deleted" ? bare(ref) : null;
  }

  #record(change: Change, entry: LogIndex): void {
    const record = { change, entry, ...this.#relabel(change) };
    this.#journal.push(record);
    if (change.isOwn === true) this.#ownCount++;
    if (this.#ownCount >= CHANGES_KEPT + DROPPED_AT_ONCE || this.#journal.length > RECORDS_MAX) this.#dropOldest();
    // Computed once, and only if a watcher needs it.
    let object: ananta.v1.Object.$Properties | null | undefined;
    for (const watcher of this.#watchers) watcher.offer(record, () => (object ??= this.#objectOf(change)));
  }

  /** (W7) Stores the object's labels after the change, and returns those before and after it. */
  #relabel({ type, ref, isOwn }: Change): Pick<JournalRecord, "before" | "after"> {
    const key = objectKey(ref);
    const before = this.#labels.get(key) ?? null;
    if (isOwn !== true) return { before, after: before };
    const after = type === "deleted" ? null : (this.#replica.state.object(ref)?.labels ?? null);
    if (after === null) this.#labels.delete(key);
    else this.#labels.set(key, after);
    return { before, after };
  }

  #dropOldest(): void {
    for (const { change, entry } of this.#journal.splice(0, DROPPED_AT_ONCE)) {
      if (change.isOwn === true) this.#ownCount--;
      this.#after = entry;
    }
    for (const watcher of [...this.#watchers]) watcher.endIfBehind(this.#after);
  }
}

const statusRevisions = ({ state }: ReplicaView): readonly number[] => KINDS.map((kind) => state.statusRevision(kind));

/** "none": no packet is forwarded. "drained": no VIP is announced. */
function muxesAre(muxes: readonly Mux[]): "none" | "drained" | "announcing" {
  const live = muxes.filter(({ state }) => state === "live");
  if (live.length === 0) return "none";
  return live.every(({ drain }) => drain !== undefined) ? "drained" : "announcing";
}

/** GlobalEndpoints with new health check results. These change the status, but no row in the MUX view. */
const checkedEndpoints = (commands: readonly Pick<SubmittedCommand, "command">[]): readonly ObjectRef[] =>
  commands.flatMap(({ command }) =>
    command.kind === "report-endpoints"
      ? command.results.map(({ tenant, name }) => ({ kind: "GlobalEndpoint" as const, tenant, name }))
      : [],
  );

/** Keys of pools with health reports. A new reason changes the pool's status, but no row in the MUX view. */
const checkedPools = (commands: readonly Pick<SubmittedCommand, "command">[]): readonly string[] =>
  commands.flatMap(({ command }) =>
    command.kind === "report-health" ? command.transitions.map(({ poolId }) => `pool/${poolId}`) : [],
  );

const isMuxKey = (key: string): boolean => key.startsWith("mux/");

function gone(after: LogIndex): AnantaError {
  return new AnantaError(
    "FAILED_PRECONDITION",
    `changes up to index ${after} are no longer held; list again and watch from that index`,
    { after },
  );
}

const notReached = (from: LogIndex, newest: LogIndex): AnantaError =>
  new AnantaError(
    "FAILED_PRECONDITION",
    `index ${from} is beyond the log, which ends at ${newest}; list again and watch from that index`,
    { newest },
  );

/** Event content for a deleted object that is no longer in the state: only its name. */
const bare = ({ kind, tenant, name }: ObjectRef): ananta.v1.Object.$Properties => ({
  metadata: { tenant, name },
  [specField(kind)]: {},
});
