/** [pure] Problems of the Managers themselves: replicas that are missing, do not vote, or answer and do no work. */
import { formatDuration } from "../terminal/durations.js";
import type { ReplicaRow } from "./cluster-rows.js";

/** Minimum duration in ms of a stall that is reported. Shorter ones can be slow writes on a busy server. */
const STALL_MS = 3_000;

/** Time in ms for which the replica has stored no entry although it answers the leader; 0: not worth a report. */
function stalledMsOf({ nodeId }: ReplicaRow, leader: ReplicaRow | null): number {
  const stalledMs = leader?.answer?.replicas.find((one) => one.nodeId === nodeId)?.stalledMs ?? 0;
  return stalledMs < STALL_MS ? 0 : stalledMs;
}

/** Voters that can help to commit: they answer, vote and store log entries. */
export const workingVoters = (replicas: readonly ReplicaRow[], leader: ReplicaRow | null): readonly ReplicaRow[] =>
  replicas.filter(
    (row) => row.membership === "voter" && row.answer?.notVoting === "" && stalledMsOf(row, leader) === 0,
  );

export function replicaProblems(replicas: readonly ReplicaRow[], leader: ReplicaRow | null) {
  const severe: string[] = [];
  if (leader === null) severe.push("no replica leads: nothing can be changed");
  const stalledMs = leader?.answer?.stalledMs ?? 0;
  if (stalledMs >= STALL_MS)
    severe.push(`the leader has committed nothing for ${formatDuration(stalledMs)}: nothing can be changed`);
  const voters = replicas.filter(({ membership }) => membership === "voter").length;
  const working = workingVoters(replicas, leader).length;
  if (working * 2 <= voters)
    severe.push(`${working} of ${voters} voting replicas work: a majority is needed for changes`);
  const mild = replicas.flatMap((row) => {
    const who = row.nodeId === null ? row.address : `replica ${row.nodeId} (${row.address})`;
    return [...problemsOf(row, leader)].map((text) => `${who} ${text}`);
  });
  return { severe, mild };
}

function* problemsOf(row: ReplicaRow, leader: ReplicaRow | null): Generator<string> {
  const { answer, note, membership } = row;
  if (answer === null) {
    yield `is unreachable: ${note}`;
    return;
  }
  // A learner that has just joined does not vote either, until it has the log.
  const hasJoined = membership === "learner" && !answer.notVoting.startsWith("it joined");
  if (note !== "" && (membership === "voter" || hasJoined)) yield note;
  if (answer.cannotLead !== "") yield `cannot lead: ${answer.cannotLead}`;
  const stalledMs = stalledMsOf(row, leader);
  if (stalledMs > 0)
    yield `answers the leader, but has stored no log entry for ${formatDuration(stalledMs)}: check its disk and MTU`;
  if (answer.linkTroubleMs >= STALL_MS)
    yield `has not reached the leader's API for ${formatDuration(answer.linkTroubleMs)}: check MTU and firewall`;
}
