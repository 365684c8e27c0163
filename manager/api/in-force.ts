/**
 * Waits until every live MUX uses a configuration change. A change takes two log entries: one stores the objects, and
 * one activates or removes them. It is in force when muxSafeIndex reaches the second, which any replica can tell.
 * Objects that MUXes do not use are in force at once, and their deletion as soon as they are removed.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { sleep } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";
import { isForMuxes } from "../state/kinds/index.js";
import { objectKey } from "../../lib/objects/kinds.js";
import type { ObjectOutcome } from "../state/commands/results.js";
import { isPending } from "../state/vip-map.js";

const LOOK_MS = 2;

/**
 * Returns false when it took longer than `deadlineMs`, or when no MUX is live. The change stays committed in either
 * case. An unchanged object counts, too: the request may repeat one that is not in force yet.
 */
export async function whenInForce(
  replica: ReplicaView,
  outcomes: readonly ObjectOutcome[],
  deadlineMs: number,
): Promise<boolean> {
  const needsMuxes = outcomes.some(({ ref }) => isForMuxes(ref.kind));
  /** Applied index at which an object was first seen to be gone. MUXes must have that index, not a later one. */
  const goneAt = new Map<string, number>();
  if (!(await becomesTrue(replica, deadlineMs, () => inForce(replica, outcomes, goneAt)))) return false;
  return !needsMuxes || replica.state.muxes().some((mux) => mux.state === "live");
}

/** Waits until every live MUX has the entry in force. Returns false when it took longer than `deadlineMs`. */
export const whenMuxesHave = (replica: ReplicaView, index: LogIndex, deadlineMs: number): Promise<boolean> =>
  becomesTrue(replica, deadlineMs, () => replica.muxSafeIndex.value >= index);

async function becomesTrue({ env: { clock } }: ReplicaView, deadlineMs: number, test: () => boolean): Promise<boolean> {
  const untilMs = clock.nowMs() + deadlineMs;
  while (!test()) {
    if (clock.nowMs() >= untilMs) return false;
    await sleep(clock, LOOK_MS);
  }
  return true;
}

function inForce(replica: ReplicaView, outcomes: readonly ObjectOutcome[], goneAt: Map<string, number>): boolean {
  const { state, muxSafeIndex } = replica;
  const hasMuxes = state.muxes().some((mux) => mux.state === "live");
  return outcomes.every(({ ref, generation }) => {
    const object = state.object(ref);
    if (!isForMuxes(ref.kind)) return object?.deleting !== true;
    if (!hasMuxes) return true; // there is nothing to wait for; `whenInForce` returns false
    if (object === null) {
      if (!state.isWhole) return false; // the object is removed by an entry that is not completely applied yet
      const index = goneAt.getOrInsert(objectKey(ref), state.appliedIndex);
      return muxSafeIndex.value >= index;
    }
    if (object.deleting) return false;
    if (object.generation > generation) return true; // changed again since; the caller of that change waits for it
    return !isPending(object) && muxSafeIndex.value >= object.activeIndex;
  });
}
