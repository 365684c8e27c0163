/** Passes committed entries to the state machine, as fast as it can apply them. */
import type { RaftCore } from "./core/raft.js";
import type { Entry } from "./core/types.js";
import type { ReplicatedStateMachine } from "./raft-node.js";

/** Applies `committed`. If the state machine needs more turns, calls `resume` when it accepts entries again. */
export function applyCommitted(
  core: RaftCore,
  stateMachine: ReplicatedStateMachine,
  committed: readonly Entry[],
  resume: () => void,
): void {
  const shown = committed.every(isCommand) ? committed : committed.filter(isCommand);
  const room = shown.length === 0 ? undefined : stateMachine.apply(shown);
  if (room === undefined) return;
  core.setRoom(false);
  void room.then(() => {
    core.setRoom(true);
    resume();
  });
}

/** False for no-ops and memberships, which the state machine does not get. */
export const isCommand = (entry: Entry): boolean => entry.payload.length > 0 && entry.membership === undefined;
