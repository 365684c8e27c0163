/** Checks that the cluster's feature level may be raised. */
import { AnantaError } from "../../lib/core/errors.js";
import type { RaftNode } from "../raft/index.js";
import type { StateMachine } from "../state/state-machine.js";
import { refusal, type Submission } from "./submission.js";

/**
 * Returns null, after a refusal, if the level is not the next one or a replica does not support it. From now on
 * replicas without this level cannot connect, so the check still holds when the entry is committed.
 */
export function admitRaise(
  submission: Submission,
  level: number,
  raft: RaftNode,
  state: Pick<StateMachine, "featureLevel">,
): Submission | null {
  const present = state.featureLevel;
  const problem = level > present + 1 ? [`level ${present + 1} comes before it`] : withoutLevel(raft, level);
  if (problem.length > 0) {
    const message = `feature level ${level}: ${problem.join("; ")}`;
    submission.reply(refusal(new AnantaError("FAILED_PRECONDITION", message, { featureLevel: present })));
    return null;
  }
  raft.requireFeatureLevel(Math.max(present, level));
  return {
    ...submission,
    reply: (result) => {
      if (!result.ok) raft.requireFeatureLevel(state.featureLevel);
      submission.reply(result);
    },
  };
}

/** Returns the reasons why the cluster cannot use the level, one for each replica that prevents it. */
export function withoutLevel(raft: RaftNode, level: number): readonly string[] {
  const supported = raft.featureLevels();
  return raft.status().members.flatMap(({ id }) => {
    const highest = supported.get(id);
    if (highest === undefined) return [`replica ${id} is not connected: start it, or remove it from the cluster`];
    return highest < level ? [`the build of replica ${id} supports level ${highest}: replace it`] : [];
  });
}
