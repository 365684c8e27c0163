/**
 * Puts updates and grants of the Managers in force, in order, after writing new ranges to disk:
 *
 *     update or grant --> queue --> new ranges on disk, one fsync per batch --> tables --> acknowledged
 *                                                                                      `--> removed ranges: stopped
 *
 * An *update* changes the host's projection. A *grant* is the answer to a request for ports. Requested ranges arrive in
 * both, and the first to arrive puts them in force. A DIP's first ports arrive only in an update.
 *
 * (F1) A range is used only once it is in the durable record (H1).
 * (F2) Updates are put in force in order of arrival. If one fails, those behind it in the queue are dropped.
 * (F3) A range that is being released is stopped in the data plane and is not in the record. An update that does not
 *      show the release yet does not put it back. If the view has passed the release and still shows the range, the DIP
 *      was granted it again, and uses it again.
 * (F4) A range leaves the record only when this host releases it, a welcome refuses it, or its DIP leaves the view. If
 *      the view no longer shows a range, it is not used but still declared: a range keeps its owner when its VIP is
 *      deleted, and is back in the view when the VIP is created again. Declaring too many ranges is harmless, because
 *      the welcome refuses those of others.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Tables } from "../../lib/dataplane/contract.js";
import type { HostChange, HostItem, HostRangeItem } from "../../lib/dataplane/host-items.js";
import {
  comparePositions,
  tableIndexOf,
  type Position,
  type ReceivedDelta,
} from "../../lib/dataplane/projection-receiver.js";
import type { Log } from "../../lib/runtime/env.js";
import type { AgentDataplane } from "../dataplane/agent-dataplane.js";
import { isHeldFor, rangeName, type HeldRange } from "./held-range.js";
import type { HeldRanges } from "./held-ranges.js";
import { HostView } from "./host-view.js";

type RangeName = Pick<HeldRange, "vip" | "protocol" | "range">;

/** Functions of the data plane that stop single ranges. */
export type RangeStops = Pick<AgentDataplane, "stopRange" | "resumeRange">;

type Work =
  | { readonly kind: "update"; readonly received: ReceivedDelta<HostItem> }
  | { readonly kind: "granted"; readonly items: readonly HostRangeItem[]; readonly index: LogIndex }
  /** Ranges that were declared but belong to others, according to a welcome as of `position`. */
  | { readonly kind: "refused"; readonly ranges: readonly RangeName[]; readonly position: Position }
  /** Ranges that are not released after all. They are used again if the view still shows them. */
  | { readonly kind: "resume"; readonly ranges: readonly HeldRange[] };

export interface InForceEvents {
  /** Called when the tables have reached `position`, which may then be acknowledged. */
  inForce(position: Position, isWholeView: boolean): void;
  /** Called when the queue is empty. */
  settled(): void;
  /** Called when the tables are out of sync, and only a full snapshot of the view can repair them. */
  outOfStep(reason: string): void;
  /** Called when the record cannot be written. No new range is used any more, and the process has to end. */
  failed(error: AnantaError): void;
}

const REFUSALS = {
  full: "its tables have no room for the present ones; give its backends fewer ports, or move some to other hosts",
  unsupported: "it does not support the present ones; upgrade its agent",
};

export class InForce {
  readonly view = new HostView();
  /** Sentence for `ananta status` while the tables refuse the newest update; else empty. */
  warnings: readonly string[] = [];
  readonly #tables: Pick<Tables<HostItem, HostChange>, "apply" | "digest">;
  readonly #stops: RangeStops;
  readonly #held: HeldRanges;
  readonly #log: Log;
  readonly #events: InForceEvents;
  /** Ranges that are being released, by name. The view still shows each for the DIP that releases it. */
  readonly #releasing = new Map<string, HeldRange>();
  /** Releases that the Managers have confirmed and the view has not reached. */
  #confirmed: { readonly ranges: readonly HeldRange[]; readonly position: Position }[] = [];
  #queue: Work[] = [];
  #position: Position = { clusterEpoch: 0, index: 0 as LogIndex };
  #isRunning = false;
  #isOver = false;
  #ended: Promise<void> = Promise.resolve();

  constructor(options: {
    readonly tables: Pick<Tables<HostItem, HostChange>, "apply" | "digest">;
    readonly stops: RangeStops;
    readonly held: HeldRanges;
    readonly log: Log;
    readonly events: InForceEvents;
  }) {
    this.#tables = options.tables;
    this.#stops = options.stops;
    this.#held = options.held;
    this.#log = options.log;
    this.#events = options.events;
  }

  get position(): Position {
    return this.#position;
  }

  update(received: ReceivedDelta<HostItem>): void {
    this.#enqueue({ kind: "update", received });
  }

  /** Queues the ranges of an answer. `index`: the log entry that has granted them. */
  granted(items: readonly HostRangeItem[], index: LogIndex): void {
    this.#enqueue({ kind: "granted", items, index });
  }

  refused(ranges: readonly RangeName[], position: Position): void {
    this.#enqueue({ kind: "refused", ranges, position });
  }

  /**
   * Stops those of `ranges` that have no flow, and removes them from the record. Resolves with the ranges that may be
   * released.
   */
  async prepareRelease(ranges: readonly HeldRange[]): Promise<readonly HeldRange[]> {
    const stopped = ranges.filter(
      (range) =>
        !this.#releasing.has(rangeName(range)) &&
        this.#held.has(range) &&
        this.#stops.stopRange(range.vip, range.protocol, range.range),
    );
    for (const range of stopped) this.#releasing.set(rangeName(range), range);
    try {
      await this.#held.remove(stopped);
    } catch (caught) {
      this.#fail(caught);
      return [];
    }
    return stopped;
  }

  /** Records that the log entry at `index` has released ranges that `prepareRelease` returned. */
  released(ranges: readonly HeldRange[], index: LogIndex): void {
    this.#confirmed.push({ ranges, position: { ...this.#position, index } });
    this.#resumeGrantedAgain();
  }

  resume(ranges: readonly HeldRange[]): void {
    this.#enqueue({ kind: "resume", ranges });
  }

  /** Resolves when no write is in progress any more. */
  async stop(): Promise<void> {
    this.#isOver = true;
    this.#queue = [];
    await this.#ended;
  }

  #enqueue(work: Work): void {
    if (this.#isOver) return;
    this.#queue.push(work);
    if (this.#isRunning) return;
    this.#isRunning = true;
    this.#ended = this.#run();
  }

  async #run(): Promise<void> {
    try {
      while (this.#queue.length > 0 && !this.#isOver) {
        const batch = this.#queue;
        this.#queue = [];
        const toHold = this.#rangesToHold(batch);
        if (toHold.length > 0) await this.#held.add(toHold); // (F1)
        if (this.#isOver) return;
        const gone = this.#putAllInForce(batch);
        if (gone.length > 0) await this.#held.remove(gone);
      }
      this.#isRunning = false; // before the event, because its handler may add work
      if (!this.#isOver) this.#events.settled();
    } catch (caught) {
      this.#isRunning = false;
      this.#fail(caught);
    }
  }

  #fail(caught: unknown): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#events.failed(AnantaError.from(caught));
  }

  #rangesToHold(batch: readonly Work[]): readonly HeldRange[] {
    const dips = new Map(Array.from(this.view.allDips(), (dip) => [dip.dipId, dip]));
    const wanted: HostRangeItem[] = [];
    const resumed: HeldRange[] = [];
    for (const work of batch) {
      if (work.kind === "granted") wanted.push(...work.items);
      else if (work.kind === "resume") resumed.push(...work.ranges.filter((range) => this.#isReleasing(range)));
      if (work.kind !== "update") continue;
      const { delta } = work.received;
      const items =
        delta.kind === "snapshot"
          ? delta.items
          : delta.changes.flatMap((change) => (change.op === "upsert" ? [change.item] : []));
      for (const item of items) {
        if (item.kind === "dip") dips.set(item.dipId, item);
        else if (item.kind === "range") wanted.push(item);
      }
    }
    const toHold = new Map(resumed.map((range) => [rangeName(range), range]));
    for (const item of wanted) {
      const dip = dips.get(item.dipId);
      const name = rangeName(item);
      // (F3): a range that is being released is not added again
      const known = toHold.get(name) ?? this.#releasing.get(name) ?? this.#held.get(item);
      if (known && (dip === undefined || isHeldFor(known, dip))) continue;
      if (dip === undefined)
        this.#log.error("a range of a DIP that is not known here", { dip: item.dipId, vip: item.vip });
      else
        toHold.set(name, {
          vip: item.vip,
          protocol: item.protocol,
          range: item.range,
          tenant: dip.tenant,
          dip: dip.address,
        });
    }
    return [...toHold.values()];
  }

  /** Returns the ranges to remove from the record (F4). */
  #putAllInForce(batch: readonly Work[]): readonly RangeName[] {
    const candidates: RangeName[] = [];
    const dipsBefore = [...this.view.allDips()];
    let failed = false;
    for (const work of batch) {
      if (work.kind === "update") {
        if (failed) continue; // (F2)
        failed = !this.#putUpdate(work.received);
      } else if (work.kind === "granted") this.#putEarly(work);
      else if (work.kind === "refused") this.#removeRefused(work, candidates);
      else this.#resumeReleased(work.ranges, candidates);
    }
    if (failed) this.#queue = this.#queue.filter((work) => work.kind !== "update"); // (F2)
    const left = dipsBefore.filter(({ dipId }) => this.view.dip(dipId) === null);
    if (left.length > 0)
      for (const range of this.#held.ranges()) if (left.some((dip) => isHeldFor(range, dip))) candidates.push(range);
    return candidates.filter((range) => !this.view.hasRange(range));
  }

  #putUpdate(received: ReceivedDelta<HostItem>): boolean {
    const { position, digest, delta } = received;
    const result = this.#tables.apply(this.view.tableDelta(received), tableIndexOf(position));
    this.warnings = result === "in-force" ? [] : [`it keeps its former rules, because ${REFUSALS[result]}`];
    if (result !== "in-force") {
      this.#log.error("the tables cannot take an update; what was in force stays", { result, index: position.index });
      this.#events.outOfStep(`tables: ${result}`);
      return false;
    }
    this.view.follow(received);
    this.#forgetReleases();
    this.#position = position;
    this.#resumeGrantedAgain();
    const ours = digest === "" ? "" : this.view.viewDigest(this.#tables.digest());
    if (ours !== digest) {
      this.#log.error("digest differs from the Manager's", { index: position.index, ours, theirs: digest });
      this.#events.outOfStep("digest differs");
      return false;
    }
    this.#events.inForce(position, delta.kind === "snapshot");
    return true;
  }

  #putEarly({ items, index }: { readonly items: readonly HostRangeItem[]; readonly index: LogIndex }): void {
    if (index <= this.#position.index) return; // the view is as new as the grant and shows which ranges are ours
    const early = items.filter((item) => !this.view.hasRange(item));
    if (early.length === 0) return;
    const changes = early.map((item): HostChange => ({ op: "upsert", item }));
    const result = this.#tables.apply({ kind: "changes", changes }, tableIndexOf(this.#position));
    if (result === "in-force") this.view.putEarly(early, { ...this.#position, index });
    else this.#log.error("the tables have no room for granted ranges", { result, ranges: early.length });
  }

  #removeRefused(
    { ranges, position }: { readonly ranges: readonly RangeName[]; readonly position: Position },
    candidates: RangeName[],
  ): void {
    const isNewer = this.#position.clusterEpoch === position.clusterEpoch && this.#position.index >= position.index;
    candidates.push(...ranges);
    if (isNewer) return; // the view is newer than the refusal and shows which ranges are ours
    const keys = ranges.map((range) => this.view.keyOfRange(range)).filter((key) => key !== null);
    if (keys.length === 0) return;
    const changes = keys.map((key): HostChange => ({ op: "remove", key }));
    if (this.#tables.apply({ kind: "changes", changes }, tableIndexOf(this.#position)) === "in-force")
      this.view.removeRanges(keys);
    this.#forgetReleases();
  }

  #resumeReleased(ranges: readonly HeldRange[], candidates: RangeName[]): void {
    for (const range of ranges) {
      if (!this.#isReleasing(range)) continue; // the view no longer shows the range, or shows it for another DIP
      this.#releasing.delete(rangeName(range));
      this.#stops.resumeRange(range.vip, range.protocol, range.range);
    }
    candidates.push(...ranges);
  }

  #isReleasing(range: HeldRange): boolean {
    const released = this.#releasing.get(rangeName(range));
    return released !== undefined && isHeldFor(released, { tenant: range.tenant, address: range.dip });
  }

  /** (F3) One update may cover both the release of a range and its next grant to the same DIP. */
  #resumeGrantedAgain(): void {
    const reached = this.#confirmed.filter(({ position }) => comparePositions(position, this.#position) <= 0);
    this.#confirmed = this.#confirmed.filter((release) => !reached.includes(release));
    const back = reached.flatMap(({ ranges }) =>
      ranges.filter((range) => this.#releasing.get(rangeName(range)) === range),
    );
    if (back.length > 0) this.resume(back);
  }

  /** Ends releases whose ranges the view no longer shows for their DIPs. */
  #forgetReleases(): void {
    for (const [name, range] of this.#releasing) {
      const owner = this.view.ownerOf(range);
      if (owner === null || !isHeldFor(range, owner)) this.#releasing.delete(name);
    }
  }
}
