/** Converts the core's state into `RaftStatus`. */
import type { LogIndex, NodeId, Term } from "../../lib/core/brands.js";
import { isJoint, membersOf } from "./core/membership.js";
import type { State } from "./core/state.js";
import type { Membership } from "./core/types.js";
import { stalledMsOf } from "./fitness.js";
import type { MemberDirectory } from "./member-directory.js";
import type { RaftMember, RaftNodeConfig, RaftStatus } from "./raft-node.js";

type NodeFacts = Pick<RaftStatus, "snapshotMs" | "restoreMs" | "droppedMessages" | "cannotLead" | "proposals">;

/** Builds the status. `own.removalReportedBy` is the replica that reported this one as removed, or null. */
export function statusOf(
  s: Readonly<State>,
  tickMs: number,
  own: NodeFacts & { readonly removalReportedBy: NodeId | null },
  directory: Pick<MemberDirectory, "located">,
): RaftStatus {
  const peers = s.role.kind === "leader" ? [...s.role.peers.values()] : [];
  return {
    id: s.id,
    role: s.role.kind,
    term: s.term,
    leader: s.leader,
    commitIndex: s.log.commitIndex,
    appliedIndex: s.log.appliedIndex,
    lastIndex: s.log.lastIndex,
    lastTerm: s.log.lastTerm,
    firstIndex: s.log.firstIndex,
    snapshotIndex: s.snapshot?.index ?? (0 as LogIndex),
    voters: s.membership.voters,
    members: directory.located(shownMembers(s.membership)),
    removed: s.membership.removed,
    membershipIndex: s.memberships.inForceIndex,
    changing: isJoint(s.membership),
    peers: peers.map((peer) => ({
      id: peer.id,
      state: peer.state,
      matchIndex: peer.matchIndex,
      lastHeardMsAgo: peer.lastHeardTick === null ? null : (s.tick - peer.lastHeardTick) * tickMs,
      counts: peer.counts,
      stalledMs: peer.stalledTicks * tickMs,
    })),
    stalledMs: stalledMsOf(s, tickMs),
    // Spreading would take most of this function's time, and the status is read with every heartbeat.
    snapshotMs: own.snapshotMs,
    restoreMs: own.restoreMs,
    droppedMessages: own.droppedMessages,
    cannotLead: own.cannotLead,
    proposals: own.proposals,
    notVoting: reasonNotToVote(s, own.removalReportedBy),
  };
}

function reasonNotToVote(s: Readonly<State>, removalReportedBy: NodeId | null): string | null {
  if (s.membership.removed.includes(s.id)) return "removed from the cluster";
  if (removalReportedBy !== null && s.leader === null)
    return `removed from the cluster, as node ${removalReportedBy} says`;
  return s.voting.kind === "full" ? s.doubt : s.voting.reason;
}

/** Cache of the status's member list: a membership seldom changes, and the status is read with every heartbeat. */
const shown = new WeakMap<Membership, readonly RaftMember[]>();

function shownMembers(membership: Membership): readonly RaftMember[] {
  const known = shown.get(membership);
  if (known !== undefined) return known;
  const members = membersOf(membership).map((id): RaftMember => {
    const member = membership.members.find((one) => one.id === id);
    const role = membership.voters.includes(id) ? "voter" : membership.learners.includes(id) ? "learner" : "leaving";
    return { id, address: member?.address ?? "", service: member?.service ?? "", role };
  });
  shown.set(membership, members);
  return members;
}

export function notStarted(config: RaftNodeConfig): RaftStatus {
  const zero = 0 as LogIndex;
  return {
    id: config.id,
    role: "follower",
    term: 0 as Term,
    leader: null,
    commitIndex: zero,
    appliedIndex: zero,
    lastIndex: zero,
    lastTerm: 0 as Term,
    firstIndex: zero,
    snapshotIndex: zero,
    voters: [...config.voters.keys()],
    members: [],
    removed: [],
    membershipIndex: zero,
    changing: false,
    peers: [],
    stalledMs: 0,
    cannotLead: null,
    proposals: { waiting: 0, refused: 0, lost: 0 },
    snapshotMs: 0,
    restoreMs: 0,
    droppedMessages: 0,
    notVoting: "not started",
  };
}
