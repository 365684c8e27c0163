/**
 * Fills gaps in this replica's history of changes from the other replicas. A gap arises when a replica installs a
 * snapshot, as new replicas do. Pages come newest first, and each shrinks the gap, so that an interruption loses
 * nothing.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { ananta } from "../../proto/gen/wire.js";
import { pick } from "../../lib/core/present.js";
import type { Timer } from "../../lib/runtime/env.js";
import type { ChangeHistory } from "../history/change-history.js";
import type { Change } from "../history/changes.js";
import type { HistoryGap } from "../history/history-keys.js";
import type { ReplicaView } from "../replica-view.js";
import { callsOf } from "../../lib/rpc/method.js";
import { askOtherReplicas } from "./other-replicas.js";

type Response = ananta.v1.HistoryResponse;

const HISTORY = callsOf(ananta.v1.OperatorService, ananta.v1).history;

/** Time in ms before the first attempt, and between attempts while some replicas do not answer. */
const RETRY_MS = 10_000;
const ANSWER_MS = 3_000;

export class HistoryGaps {
  readonly #replica: ReplicaView;
  #timer: Timer | null = null;
  /** True if `consider` was called since the latest attempt began. That attempt does not see newer gaps. */
  #mayHaveNewGap = false;
  #isStopped = false;

  constructor(replica: ReplicaView) {
    this.#replica = replica;
  }

  /** Called when there may be a new gap. */
  consider(): void {
    if (this.#isStopped || (this.#replica.changes()?.gaps().length ?? 0) === 0) return;
    this.#mayHaveNewGap = true;
    this.#timer ??= this.#replica.env.clock.setTimer(RETRY_MS, () => {
      this.#mayHaveNewGap = false;
      void this.#fillAll().then((isDone) => {
        this.#timer = null;
        if (!isDone || this.#mayHaveNewGap) this.consider();
      });
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Returns false if another attempt may find more. */
  async #fillAll(): Promise<boolean> {
    const history = this.#replica.changes();
    if (history === null || history.failure !== null) return true;
    let allAnswered = true;
    for (const gap of history.gaps()) allAnswered = (await this.#fill(history, gap)) && allAnswered;
    return allAnswered;
  }

  /** Fills one gap as far as the other replicas have its changes. Returns false if one of them did not answer. */
  async #fill(history: ChangeHistory, whole: HistoryGap): Promise<boolean> {
    const others = this.#replica.members().length - 1;
    for (let gap: HistoryGap | undefined = whole; gap !== undefined && !this.#isStopped;) {
      const request = { page: String(gap.untilIndex + 1), stale: true };
      const answers: readonly Response[] = await askOtherReplicas(this.#replica, HISTORY, request, ANSWER_MS);
      const rests: (readonly HistoryGap[])[] = answers.map((answer) => restOf(gap!, answer));
      // Use the answer that leaves the fewest entries unknown.
      const best = rests.reduce<number>((found, rest, at) => (sizeOf(rest) < sizeOf(rests[found]) ? at : found), 0);
      const rest = rests[best];
      if (rest === undefined || sizeOf(rest) >= sizeOf([gap])) return answers.length >= others;
      const changes = changesIn(gap, answers[best]?.changes ?? []);
      await history.fill(gap, changes, rest);
      gap = rest.find(({ untilIndex, fromIndex }) => fromIndex === whole.fromIndex && untilIndex < gap!.untilIndex);
    }
    return true;
  }
}

const sizeOf = (gaps: readonly HistoryGap[] | undefined): number =>
  (gaps ?? []).reduce((sum, { fromIndex, untilIndex }) => sum + untilIndex - fromIndex, 0);

/** Parts of the gap that the answer does not fill: entries on later pages, and the answering replica's own gaps. */
function restOf(gap: HistoryGap, { index, gaps, nextPage, changes }: Response): readonly HistoryGap[] {
  if (index < gap.untilIndex) return [gap];
  /** The answer has all changes after this index, except in gaps. */
  const after = Math.max(gap.fromIndex, nextPage === "" ? 0 : Number(nextPage) - 1) as LogIndex;
  const oldestMs = changes.at(-1)?.atMs ?? gap.untilMs;
  const later = after > gap.fromIndex ? [{ ...gap, untilIndex: after, untilMs: oldestMs }] : [];
  const unknown = gaps.flatMap((other): HistoryGap[] => {
    const fromIndex = Math.max(after, other.fromIndex) as LogIndex;
    const untilIndex = Math.min(gap.untilIndex, other.untilIndex) as LogIndex;
    return fromIndex < untilIndex ? [{ ...gap, fromIndex, untilIndex, untilMs: other.untilMs }] : [];
  });
  return [...later, ...unknown];
}

const changesIn = (gap: HistoryGap, found: readonly ananta.v1.Change[]): readonly Change[] =>
  found
    .map((change) => ({
      index: change.index as LogIndex,
      ...pick(change, "position", "atMs", "actor", "action", "kind", "tenant", "name", "generation", "reason"),
      fields: change.fields.map(({ path, before, after }) => ({ path, before, after })),
      moreFields: change.moreFields,
    }))
    .filter(({ index }) => index > gap.fromIndex && index <= gap.untilIndex);
