/**
 * The follower's side of replication: handles the current leader's appends, heartbeats and snapshots (Raft §5.3, §7).
 *
 * (F1) An acknowledgement means "durable up to here", so it waits for the storage batch.
 * (F2) A late or repeated append never removes entries that match. Only a real conflict truncates the log.
 * (F3) The commit index follows the leader's only up to the last entry that was just checked against its log.
 * (F4) A leader whose log differs in a committed entry was elected by replicas that had lost it. One with another entry
 * of the same index and term was elected by replicas that had forgotten their vote. In both cases this replica stops.
 */
import type { LogIndex, NodeId, Term } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { leaderHeard } from "./election.js";
import { noteQuorumAge } from "./heartbeat.js";
import { sameMembership } from "./membership.js";
import type { AppendRequest, Heartbeat, InstallSnapshot } from "./messages.js";
import { promise } from "./read-index.js";
import { membershipReplaced, membershipTookForce } from "./reconfiguration.js";
import {
  countsTowardsQuorum,
  hardStateSettled,
  isInstalling,
  note,
  send,
  sendAfterDurable,
  type State,
} from "./state.js";
import { fingerprintOf } from "./types.js";

function acknowledge(s: State, leader: NodeId, matchIndex: LogIndex): void {
  const response = {
    kind: "append-response",
    from: s.id,
    term: s.term,
    matchIndex,
    counts: countsTowardsQuorum(s),
  } as const;
  if (matchIndex <= s.log.stableIndex && !isInstalling(s) && hardStateSettled(s)) {
    send(s, leader, response);
  } else sendAfterDurable(s, leader, response); // (F1)
}

function commitTo(s: State, index: LogIndex): void {
  if (s.log.commitTo(index)) note(s, "debug", "committed", { index, term: s.term });
}

/** (F4) Throws STORAGE_DAMAGED if the leader's entry contradicts a committed one, or one of the same term. */
function checkAgreement(s: State, leader: NodeId, index: LogIndex, term: Term, fingerprint?: number): void {
  const own = s.log.entryAt(index);
  const isSameTerm = (s.log.termAt(index) ?? term) === term;
  const isSameEntry = own === undefined || fingerprint === undefined || fingerprintOf(own) === fingerprint;
  if (isSameTerm ? isSameEntry : index > s.log.commitIndex) return;
  const message =
    `The log of the leader, node ${leader}, differs from this one in entry ${index}: a data folder was ` +
    "set back, and acknowledged changes are lost. `ananta cluster snapshot save --config` saves what this replica has.";
  throw new AnantaError("STORAGE_DAMAGED", message, { index });
}

export function handleAppend(s: State, m: AppendRequest): void {
  leaderHeard(s, m.from);
  noteQuorumAge(s, m.quorumAgeTicks);
  // Entries up to the commit index equal the leader's log, so a late append is checked from there on.
  let { prevIndex, prevTerm, entries } = m;
  const commitIndex = s.log.commitIndex;
  checkAgreement(s, m.from, prevIndex, prevTerm, m.prevFingerprint);
  for (const entry of entries.slice(0, Math.max(0, s.log.lastIndex - prevIndex)))
    checkAgreement(s, m.from, entry.index, entry.term, fingerprintOf(entry));
  if (prevIndex < commitIndex) {
    entries = entries.slice(commitIndex - prevIndex);
    prevIndex = commitIndex;
    prevTerm = s.log.termAt(commitIndex)!; // the commit index is never compacted away, so its term is known
  }
  if (s.log.termAt(prevIndex) !== prevTerm) {
    const hintIndex = s.log.lastIndexWithTermAtMost(Math.min(prevIndex, s.log.lastIndex) as LogIndex, prevTerm);
    const hintTerm = s.log.termAt(hintIndex) ?? prevTerm;
    note(s, "debug", "rejected an append", { from: m.from, prev: prevIndex, prevTerm, hint: hintIndex, hintTerm });
    send(s, m.from, {
      kind: "append-rejection",
      from: s.id,
      term: s.term,
      rejectedIndex: prevIndex,
      hintIndex,
      hintTerm,
      counts: countsTowardsQuorum(s),
    });
    return;
  }
  let held = 0;
  while (held < entries.length && s.log.termAt(entries[held]!.index) === entries[held]!.term) held++; // held < length
  const fresh = held === 0 ? entries : entries.slice(held);
  const firstNew = fresh[0];
  if (firstNew !== undefined) {
    if (firstNew.index <= s.log.lastIndex) {
      note(s, "info", "replaced conflicting entries", {
        from: firstNew.index,
        to: s.log.lastIndex,
        term: firstNew.term,
      });
      s.log.truncateFrom(firstNew.index); // (F2)
    }
    s.log.append(fresh);
    membershipReplaced(s, firstNew.index, fresh);
  }
  const lastChecked = (prevIndex + entries.length) as LogIndex;
  commitTo(s, Math.min(m.commitIndex, lastChecked) as LogIndex); // (F3)
  acknowledge(s, m.from, lastChecked);
}

export function handleHeartbeat(s: State, m: Heartbeat): void {
  leaderHeard(s, m.from, m.pauseTicks);
  noteQuorumAge(s, m.quorumAgeTicks);
  if (m.commitIndex <= s.log.lastIndex) commitTo(s, m.commitIndex);
  else note(s, "info", "leader believes that more was acknowledged", { commit: m.commitIndex, last: s.log.lastIndex });
  if (m.round !== 0) {
    send(s, m.from, {
      kind: "heartbeat-response",
      from: s.id,
      term: s.term,
      round: m.round,
      counts: countsTowardsQuorum(s),
      ...(m.commitIndex > s.log.lastIndex ? { hasLostEntries: true as const } : {}),
      ...promise(s),
    });
  }
}

/** Installs a completely received snapshot, unless the log already includes it. */
export function handleInstallSnapshot(s: State, m: InstallSnapshot): void {
  leaderHeard(s, m.from);
  const { index, term } = m.snapshot;
  checkAgreement(s, m.from, index, term);
  if (index <= s.log.commitIndex) {
    note(s, "info", "snapshot is not needed", { index, commit: s.log.commitIndex });
    acknowledge(s, m.from, s.log.commitIndex);
    return;
  }
  if (s.log.termAt(index) === term) {
    note(s, "info", "snapshot is held as log", { index });
    commitTo(s, index);
    acknowledge(s, m.from, index);
    return;
  }
  s.log.restore(index, term);
  const before = s.membership;
  s.memberships.restore(index, m.snapshot.membership);
  if (!sameMembership(before, s.membership)) membershipTookForce(s);
  s.snapshot = m.snapshot;
  s.snapshotToPersist = m.snapshot;
  note(s, "info", "installing a snapshot", { index, term: s.term });
  acknowledge(s, m.from, index);
}
