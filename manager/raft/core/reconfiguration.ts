/**
 * Membership changes of a running cluster (Raft §6, dissertation §4).
 *
 *   leader: append Cold,new (or, when no voter changes, only the new membership); it applies at once wherever it is in
 *   the log
 *           Cold,new committed by both majorities: append Cnew, which applies at once
 *           Cnew committed: replicas that are not in it leave; a leader that is not in it transfers leadership and
 *           steps down
 *   a leader dies in between: its successor finds Cold,new in its log and continues once its own no-op is committed
 *
 * (V1) One change at a time: none begins while the current membership is joint or uncommitted.
 * (V2) None begins before this leader's no-op is committed. Otherwise an uncommitted change of an earlier term could
 * survive beside it (the error in single-server changes found in 2015).
 * (V3) A membership that is truncated from the log no longer applies; the one before it does again.
 * (V4) A change that the currently responding voters could not commit is refused, so that a typing error does not cost
 * the quorum.
 * (V5) A learner becomes a voter only when it has stored the membership that names its folder. Without that entry it
 * grants no vote. The joint membership may need that vote to elect a leader that could send the entry.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import { becomeFollower } from "./election.js";
import { changedMembership, isJoint, isMember, leftJoint, membersOf, type MembershipChange } from "./membership.js";
import { encodeMembership } from "./membership-codec.js";
import { Progress } from "./progress.js";
import { majorityOf } from "./quorum.js";
import type { ChangeMembershipResult } from "./ready.js";
import { note, send, type LeaderRole, type State } from "./state.js";
import { bestSuccessor, isHeard } from "./transfer.js";
import { entryBytes, type Entry, type Membership } from "./types.js";

/** Maximum number of missing entries of a learner that may be promoted. The rest is sent in a few appends. */
const PROMOTION_LAG_MAX = 1_024;
/** Number of election timeouts after which a removed peer that does not answer is forgotten. */
const DEPARTURE_TIMEOUTS = 4;

export function changeMembership(s: State, change: MembershipChange): ChangeMembershipResult {
  const leader = s.role;
  if (leader.kind !== "leader") return { kind: "not-leader", leader: s.leader };
  if (leader.transfer !== null) return { kind: "transferring", target: leader.transfer.target };
  if (s.log.commitIndex < leader.noOpIndex) return notReady("this leader's first entry is not committed yet"); // (V2)
  if (isJoint(s.membership) || s.memberships.inForceIndex > s.log.commitIndex) {
    return notReady("another change of the membership is under way"); // (V1)
  }
  const changed = changedMembership(s.membership, change);
  if (changed.kind !== "next") return changed;
  for (const id of changed.membership.voters.filter((voter) => !s.membership.voters.includes(voter))) {
    const behind = promotionObstacle(s, leader, id);
    if (behind !== null) return notReady(behind);
  }
  if (isJoint(changed.membership)) {
    const missing = quorumObstacle(s, leader, changed.membership);
    if (missing !== null) return { kind: "refused", reason: missing }; // (V4)
  }
  return { kind: "accepted", index: appendMembership(s, leader, changed.membership), term: s.term };
}

const notReady = (reason: string): ChangeMembershipResult => ({ kind: "not-ready", reason });

function promotionObstacle(s: State, leader: LeaderRole, id: Progress["id"]): string | null {
  const peer = leader.peers.get(id);
  if (peer === undefined || !isHeard(s, peer)) return `node ${id} does not answer`;
  // A replica that joined counts only once the log identifies its data folder. Initial members need no such entry.
  if (!peer.counts && s.membership.members.some((member) => member.id === id && member.folder === "")) {
    return `node ${id}'s data folder is not known yet`;
  }
  const lag = s.log.lastIndex - peer.matchIndex;
  const lacksMembership = peer.matchIndex < s.memberships.inForceIndex; // (V5)
  if (peer.state !== "replicate" || lag > PROMOTION_LAG_MAX || lacksMembership)
    return `node ${id} is ${lag} entries behind`;
  return peer.counts ? null : `node ${id} has lost its state; it cannot become a voter`;
}

function quorumObstacle(s: State, leader: LeaderRole, next: Membership): string | null {
  const answering = next.voters.filter((voter) => {
    const peer = leader.peers.get(voter);
    return voter === s.id || (peer !== undefined && peer.counts && isHeard(s, peer));
  });
  const needed = majorityOf(next.voters.length);
  return answering.length >= needed
    ? null
    : `of the ${next.voters.length} voters there would be, ${answering.length} answer now; ${needed} are needed`;
}

function appendMembership(s: State, leader: LeaderRole, membership: Membership): LogIndex {
  const index = (s.log.lastIndex + 1) as LogIndex;
  const entry: Entry = { index, term: s.term, payload: encodeMembership(membership), membership };
  leader.uncommittedBytes += entryBytes(entry);
  s.log.append([entry]);
  leader.urgentIndex = entry.index;
  s.memberships.append([entry]);
  membershipTookForce(s);
  return index;
}

/**
 * Continues after something was committed: a joint change enters its second phase, and a leader that is no longer a
 * voter steps down.
 */
export function continueReconfiguration(s: State, leader: LeaderRole): void {
  const { inForceIndex, inForce } = s.memberships;
  if (s.log.commitIndex < leader.noOpIndex || s.log.commitIndex < inForceIndex) return;
  if (isJoint(inForce)) {
    appendMembership(s, leader, leftJoint(inForce));
    return;
  }
  if (inForce.voters.includes(s.id)) return;
  const successor = bestSuccessor(s, leader);
  if (successor !== null) send(s, successor, { kind: "timeout-now", from: s.id, term: s.term });
  becomeFollower(s, s.term, null, "removed from the voters");
}

/** (V3) Updates the membership after a follower truncated its log at `from` and appended. */
export function membershipReplaced(s: State, from: LogIndex, appended: readonly Entry[]): void {
  const cutOff = s.memberships.truncateFrom(from);
  if (s.memberships.append(appended) || cutOff) membershipTookForce(s);
}

export function membershipTookForce(s: State): void {
  const { voters, outgoing, learners } = s.membership;
  note(s, "info", "membership in force", {
    index: s.memberships.inForceIndex,
    voters: voters.join(","),
    ...(outgoing.length === 0 ? {} : { outgoing: outgoing.join(",") }),
    ...(learners.length === 0 ? {} : { learners: learners.join(",") }),
  });
  s.statusChanged = true;
  endUntilNamed(s);
  if (s.role.kind === "leader") updatePeers(s, s.role);
}

/** Restores full voting rights once the membership names this data folder, see `Member.folder`. */
export function endUntilNamed(s: State): void {
  if (s.voting.kind !== "until-named") return;
  const own = s.membership.members.find(({ id }) => id === s.id);
  if (own === undefined || own.folder === "") return;
  if (own.folder === s.voting.folder) s.voting = { kind: "full" };
  else {
    const reason = `node id ${s.id} belongs to another data folder; this one must join under a new id`;
    s.voting = { ...s.voting, reason };
    note(s, "info", "data folder is not the one that joined", { node: s.id });
  }
  s.statusChanged = true;
}

function updatePeers(s: State, leader: LeaderRole): void {
  const window = { appendsMax: s.config.inflightAppendsMax, bytesMax: s.config.inflightBytesMax };
  for (const id of membersOf(s.membership)) {
    if (id !== s.id && !leader.peers.has(id)) {
      leader.peers.set(id, new Progress(id, (s.log.lastIndex + 1) as LogIndex, window));
    }
  }
  for (const peer of leader.peers.values()) {
    if (!isMember(s.membership, peer.id)) peer.departingSince ??= s.activeTick;
  }
}

/** Drops removed peers that know of their removal or do not answer. */
export function forgetDeparted(s: State, leader: LeaderRole): void {
  for (const peer of leader.peers.values()) {
    if (peer.departingSince === null) continue;
    const told = s.memberships.inForceIndex <= peer.sentCommitIndex;
    const waitedTicks = s.activeTick - peer.departingSince;
    if (!told && waitedTicks < DEPARTURE_TIMEOUTS * s.config.electionTimeoutMaxTicks) continue;
    leader.peers.delete(peer.id);
    note(s, "debug", "removed peer is forgotten", { peer: peer.id, told });
    s.statusChanged = true;
  }
}
