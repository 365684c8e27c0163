/**
 * The receiving end of a projection, for MUXes and Host Agents: decides which updates are valid, and converts them into
 * deltas for the tables. It stores no items except the parts of a view that is still arriving.
 *
 *     update --receive--> a delta to put in force --inForce--> position moves on, to be acknowledged
 *                         or: ignored | a part of a view | out of step, ask for the whole view
 *
 * Invariants
 * (P1) Positions are ordered by (clusterEpoch, index). Nothing older than what is in force is ever applied.
 * (P2) A whole view replaces the former one when its last part has arrived, and never before.
 * (P3) A delta is valid only on top of what is in force, in the same epoch. Another epoch begins with a whole view.
 * (P4) All parts of a view come from one stream. After a change of stream the received parts are dropped.
 * (P5) The position changes only when the caller reports a delta as in force, because the position may be acknowledged.
 */
import type { LogIndex } from "../core/brands.js";
import type { TableDelta } from "./contract.js";

/** One message of a projection, in our own types. */
export interface ProjectionStep<Item> {
  readonly clusterEpoch: number;
  readonly index: LogIndex;
  readonly snapshot: boolean;
  readonly last: boolean;
  readonly upserts: readonly Item[];
  readonly removedKeys: readonly string[];
  /** Digest of the whole view at `index`; empty if the sender did not include it. */
  readonly digest: string;
}

/** Position that a receiver has in force; index 0: none. */
export interface Position {
  readonly clusterEpoch: number;
  readonly index: LogIndex;
}

export type ItemChange<Item> =
  | { readonly op: "upsert"; readonly item: Item }
  | { readonly op: "remove"; readonly key: string };

/** A delta for the caller to put in force. */
export interface ReceivedDelta<Item> {
  readonly delta: TableDelta<Item, ItemChange<Item>>;
  readonly position: Position;
  /** Digest to compare once the delta is in force; empty: none. */
  readonly digest: string;
}

export type Received<Item> =
  | ({ readonly kind: "delta" } & ReceivedDelta<Item>)
  /** Part of a whole view. `items` is one list that grows with each part, until the delta contains it. */
  | { readonly kind: "part"; readonly items: readonly Item[] }
  | { readonly kind: "older" }
  /** The update does not follow on what is in force here: request the whole view. */
  | { readonly kind: "out-of-step" };

export const NOTHING_IN_FORCE: Position = { clusterEpoch: 0, index: 0 as LogIndex };

/** Returns a number below 0 if a is before b. */
export const comparePositions = (a: Position, b: Position): number =>
  a.clusterEpoch - b.clusterEpoch || a.index - b.index;

/**
 * Returns the position as one growing number, for tables that know only an index. A restore may decrease the index, but
 * it increases the epoch. In the first epoch the result is the index itself.
 */
export const tableIndexOf = (position: Position): LogIndex =>
  (position.index === 0 ? 0 : Math.max(0, position.clusterEpoch - 1) * 2 ** 40 + position.index) as LogIndex;

export class ProjectionReceiver<Item> {
  /** Latest position that the caller has reported as in force. */
  #position: Position = NOTHING_IN_FORCE;
  /** Latest position returned by `receive`; ahead of `position` while the caller is putting deltas in force. */
  #handedOut: Position = NOTHING_IN_FORCE;
  /** View that is still arriving (P2). */
  #view: { readonly position: Position; readonly items: Item[] } | null = null;

  get inForcePosition(): Position {
    return this.#position;
  }

  receive(step: ProjectionStep<Item>): Received<Item> {
    const position: Position = { clusterEpoch: step.clusterEpoch, index: step.index };
    return step.snapshot ? this.#receiveView(step, position) : this.#receiveChanges(step, position);
  }

  /** Records that the caller has put the delta of this position in force (P5). */
  inForce(position: Position): void {
    if (comparePositions(position, this.#position) > 0) this.#position = position;
  }

  /** Continues the projection on another stream, after the latest delta that `receive` has returned (P4). */
  streamChanged(): void {
    this.#view = null;
  }

  /**
   * Accepts only a whole view from now on, also one of the same position, because a delta could not be put in force or
   * the digests differ. The tables keep their content meanwhile.
   */
  expectView(): void {
    this.#view = null;
    this.#handedOut = NOTHING_IN_FORCE;
  }

  /** Position from which the next stream should continue. */
  get continueFrom(): Position {
    return this.#handedOut;
  }

  #receiveView(step: ProjectionStep<Item>, position: Position): Received<Item> {
    if (comparePositions(position, this.#position) < 0) return { kind: "older" }; // (P1)
    if (comparePositions(position, this.#handedOut) < 0) return { kind: "older" };
    if (this.#view === null || comparePositions(this.#view.position, position) !== 0)
      this.#view = { position, items: [] };
    const { items } = this.#view;
    for (const item of step.upserts) items.push(item);
    if (!step.last) return { kind: "part", items };
    this.#view = null;
    this.#handedOut = position;
    return { kind: "delta", delta: { kind: "snapshot", items }, position, digest: step.digest };
  }

  #receiveChanges(step: ProjectionStep<Item>, position: Position): Received<Item> {
    // (P3)
    if (this.#handedOut.index === 0) return { kind: "out-of-step" };
    if (position.clusterEpoch < this.#handedOut.clusterEpoch) return { kind: "older" };
    if (position.clusterEpoch > this.#handedOut.clusterEpoch) return { kind: "out-of-step" };
    if (position.index <= this.#handedOut.index) return { kind: "older" }; // (P1)
    this.#handedOut = position;
    const changes: ItemChange<Item>[] = [];
    for (const key of step.removedKeys) changes.push({ op: "remove", key });
    for (const item of step.upserts) changes.push({ op: "upsert", item });
    return { kind: "delta", delta: { kind: "changes", changes }, position, digest: step.digest };
  }
}
