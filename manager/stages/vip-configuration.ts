/**
 * Stage 2, VIP configuration: writes changes to the log. It refuses a change that would give a host more endpoints than
 * its tables hold, because the log does not check this (`state/apply/host-endpoints`). Two changes at a time are not
 * checked together.
 *
 * A retry of a request that is already proposed is proposed too, unchecked. It gets the first one's answer.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { StateMachine } from "../state/state-machine.js";
import type { Proposer } from "./proposer.js";
import { refusal, type QueuedSubmission, type Submission } from "./submission.js";

export function vipConfiguration(
  state: Pick<StateMachine, "checkHosts">,
  proposer: Pick<Proposer, "propose">,
): (batch: readonly QueuedSubmission[]) => void {
  /** Origins of requests that were proposed and have no answer yet. */
  const open = new Set<string>();

  const admit = (submission: Submission): readonly Submission[] => {
    const { origin } = submission.submitted;
    const key = origin === null ? "" : `${origin.session}/${origin.sequence}`;
    if (open.has(key)) return [submission];
    const problem = state.checkHosts(submission.submitted);
    if (problem !== null) {
      submission.reply(refusal(new AnantaError(problem.code, problem.message, problem.facts)));
      return [];
    }
    if (origin === null) return [submission];
    open.add(key);
    const reply: Submission["reply"] = (result) => {
      open.delete(key);
      submission.reply(result);
    };
    return [{ ...submission, reply }];
  };

  return (batch) => {
    const admitted = batch.flatMap(({ submission }) => admit(submission));
    if (admitted.length > 0) proposer.propose(admitted);
  };
}
