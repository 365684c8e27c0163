/**
 * Elections (Raft §5.2, §5.4.1), always with pre-vote (dissertation §9.6) and with votes refused while a leader is
 * fresh (§4.2.3). Steps: the election timer expires; the node asks whether a quorum *would* vote for it, which changes
 * no term and no vote; only then it increases the term, votes for itself and requests real votes; with a quorum it
 * becomes leader and at once appends a no-op (§8).
 *
 * (E1) One vote per term, durable before it is sent. A candidate's own vote also counts only once it is durable.
 * (E2) Granting a pre-vote changes neither term, nor vote, nor timer.
 * (E3) Two pre-candidates with equally good logs do not split the vote: the one with the higher id steps back, unless
 * it has just received a grant.
 * (E4) A follower whose leader is fresh delays its answer to a pre-vote request instead of refusing. If it learns
 * within an election timeout that the leader is gone, it grants the pre-vote at once. The first node that detects a
 * dead leader can therefore ask immediately.
 * (E5) A follower grants a pre-vote to one node at a time. The next request waits as in (E4) until the first node has
 * had time to become a candidate. Otherwise two nodes could win their pre-votes together, and with an even number of
 * live voters the votes could split, which costs a timeout.
 * (E6) With slow disks or links, a replica lets an election finish before it begins the next one (adaptive-timeout.ts).
 * (E7) A replica whose disk may have been rolled back may lack entries that it acknowledged. Until it has caught up,
 * its vote counts only if all voters grant theirs: the winner then has every entry that any of them has.
 * (E8) A replica removed from the voters campaigns until it knows that its removal is committed (dissertation §4.2.2).
 * If only it has that entry, the others need its vote, which it refuses because their logs are shorter.
 */
import { assert } from "../../../lib/core/assert.js";
import type { NodeId, Term } from "../../../lib/core/brands.js";
import { startRound } from "./heartbeat.js";
import type { PreVoteRequest, PreVoteResponse, TimeoutNow, VoteRequest, VoteResponse } from "./messages.js";
import { isVoter, membersOf } from "./membership.js";
import { electionTicks, silenceEnded, termFailed, writesTicks } from "./adaptive-timeout.js";
import { Progress } from "./progress.js";
import { forgetAskedRead } from "./read-index.js";
import { voteOutcome, type VoteOutcome } from "./quorum.js";
import {
  diskIsStalled,
  drawElectionTimeout,
  isInstalling,
  leaderIsFresh,
  note,
  send,
  sendAfterDurable,
  type CandidateRole,
  type PreCandidateRole,
  type State,
} from "./state.js";
import { entryBytes } from "./types.js";

function raiseTerm(s: State, term: Term): void {
  assert(term > s.term, "terms only rise");
  if (s.election?.term === s.term) termFailed(s);
  s.term = term;
  s.votedFor = null;
  s.election = { term, since: s.activeTick };
  s.slowness.unheardTicks = 0;
}

/** (E6) True while the current election has time left, so that no new one may start. */
export const electionIsUnderWay = (s: State): boolean =>
  s.election !== null && s.activeTick - s.election.since < electionTicks(s);

function restartElectionTimer(s: State): void {
  s.electionElapsed = 0;
  s.pauseTicks = 0;
  s.leaderIsGone = false;
  s.electionTimeoutTicks = drawElectionTimeout(s.config);
}

/** Makes this node a follower, for any reason. `term` is the current one or higher. */
export function becomeFollower(s: State, term: Term, leader: NodeId | null, reason: string): void {
  if (term > s.term) raiseTerm(s, term);
  assert(s.role.kind !== "leader" || leader !== s.id, "a leader does not follow itself");
  const was = s.role.kind;
  s.role = { kind: "follower" };
  s.leader = leader;
  s.statusChanged = true;
  restartElectionTimer(s);
  forgetAskedRead(s);
  note(s, "info", "became follower", { term: s.term, leader, was, reason });
}

/** Follows the leader of this term, from which a message arrived, and restarts the election timer. */
export function leaderHeard(s: State, leader: NodeId, pauseTicks = 0): void {
  assert(s.role.kind !== "leader", "one leader per term: another leads in ours"); // Election Safety
  if (s.role.kind !== "follower") becomeFollower(s, s.term, leader, "leader heard");
  else if (s.leader !== leader) {
    assert(s.leader === null, "one leader per term: its name does not change");
    s.leader = leader;
    s.statusChanged = true;
    if (s.leaderIsGone) restartElectionTimer(s); // the leader's connections broke, but its process runs
    note(s, "info", "leader found", { term: s.term, leader });
  }
  const { term, activeTick } = s;
  if (s.leaderHeard?.term === term) silenceEnded(s, Math.max(0, activeTick - s.leaderHeard.activeTick), s.pauseTicks);
  s.pauseTicks = pauseTicks;
  s.electionElapsed = Math.min(s.electionElapsed, 0 - pauseTicks); // (Z2) of pause.ts
  s.leaderHeard = { term, activeTick: activeTick - s.electionElapsed };
  s.election = null;
}

const doubtOf = (s: State): { readonly isDoubtful?: true } => (s.doubt === null ? {} : { isDoubtful: true });

/** (E7) Counts the votes. A win that needs a possibly rolled-back voter must be unanimous. */
function outcomeOf(s: State, { votes, doubtful }: PreCandidateRole | CandidateRole): VoteOutcome {
  const outcome = voteOutcome(s.membership, votes);
  if (outcome !== "won") return outcome;
  const sure = new Map([...votes].filter(([id]) => (id === s.id ? s.doubt === null : !doubtful.has(id))));
  const isUnanimous = membersOf(s.membership).every((id) => !isVoter(s.membership, id) || votes.get(id) === true);
  return isUnanimous || voteOutcome(s.membership, sure) === "won" ? "won" : "pending";
}

/** (E8) True if this replica is a voter in the newest or in the committed membership. */
const mayBeVoter = (s: State): boolean =>
  isVoter(s.membership, s.id) || isVoter(s.memberships.at(s.log.commitIndex), s.id);

export const mayCampaign = (s: State): boolean =>
  s.voting.kind === "full" && mayBeVoter(s) && !isInstalling(s) && !diskIsStalled(s);

/** Starts a pre-vote, because the election timer expired or the leader is known to be dead. */
export function startPreVote(s: State, reason: string): void {
  assert(s.role.kind !== "leader", "a leader does not campaign");
  restartElectionTimer(s);
  if (!mayCampaign(s)) {
    if (s.leader !== null) {
      s.leader = null;
      s.statusChanged = true;
    }
    return;
  }
  s.leader = null;
  s.statusChanged = true;
  forgetAskedRead(s);
  const votes = new Map<NodeId, boolean>([[s.id, true]]);
  s.role = { kind: "pre-candidate", votes, doubtful: new Set() };
  note(s, "info", "asking for pre-votes", {
    term: s.term,
    lastIndex: s.log.lastIndex,
    lastTerm: s.log.lastTerm,
    reason,
  });
  const request: PreVoteRequest = {
    kind: "pre-vote-request",
    from: s.id,
    term: (s.term + 1) as Term,
    lastIndex: s.log.lastIndex,
    lastTerm: s.log.lastTerm,
  };
  for (const peer of membersOf(s.membership)) if (peer !== s.id && isVoter(s.membership, peer)) send(s, peer, request);
  if (outcomeOf(s, s.role) === "won") startElection(s, false);
}

/** Increases the term and requests votes. `ownVoteIsDurable` counts this node's own vote. */
function startElection(s: State, force: boolean): void {
  raiseTerm(s, (s.term + 1) as Term);
  s.votedFor = s.id;
  s.leader = null;
  s.role = { kind: "candidate", votes: new Map(), doubtful: new Set() };
  s.statusChanged = true;
  restartElectionTimer(s);
  forgetAskedRead(s);
  note(s, "info", "became candidate", {
    term: s.term,
    lastIndex: s.log.lastIndex,
    lastTerm: s.log.lastTerm,
    transfer: force,
  });
  const request: VoteRequest = {
    kind: "vote-request",
    from: s.id,
    term: s.term,
    lastIndex: s.log.lastIndex,
    lastTerm: s.log.lastTerm,
    force,
  };
  // `send` delays these messages until the new term is durable: a candidate that forgot its term could ask twice in it.
  for (const peer of membersOf(s.membership)) if (peer !== s.id && isVoter(s.membership, peer)) send(s, peer, request);
}

/** (E1) Counts this node's own vote. Called when term and vote are durable. */
export function ownVoteIsDurable(s: State): void {
  if (s.role.kind !== "candidate" || s.durable.term !== s.term || s.durable.votedFor !== s.id) return;
  if (s.role.votes.get(s.id) === true) return;
  s.role.votes.set(s.id, true);
  if (outcomeOf(s, s.role) === "won") becomeLeader(s);
}

function becomeLeader(s: State): void {
  assert(s.role.kind === "candidate", "only a candidate becomes leader");
  const votes = [...s.role.votes.values()].filter((granted) => granted).length;
  const peers = new Map<NodeId, Progress>();
  const window = { appendsMax: s.config.inflightAppendsMax, bytesMax: s.config.inflightBytesMax };
  const noOpIndex = (s.log.lastIndex + 1) as typeof s.log.lastIndex;
  for (const peer of membersOf(s.membership)) if (peer !== s.id) peers.set(peer, new Progress(peer, noOpIndex, window));
  let uncommittedBytes = 0;
  // the index is in the log
  for (let at = s.log.commitIndex + 1; at <= s.log.lastIndex; at++) uncommittedBytes += entryBytes(s.log.entryAt(at)!);
  const noOp = { index: noOpIndex, term: s.term, payload: new Uint8Array(0) };
  s.log.append([noOp]);
  s.role = {
    kind: "leader",
    peers,
    noOpIndex,
    heartbeatElapsed: 0,
    busyTick: s.activeTick,
    pausedRound: 0,
    pausedUntilTick: 0,
    round: 0,
    roundsSent: new Map(),
    confirmedRound: 0,
    quorumActiveTick: s.activeTick,
    stalledTicks: 0,
    leaseVoid: false,
    earlyReads: [],
    nextReads: [],
    roundReads: [],
    transfer: null,
    offeredForStall: false,
    uncommittedBytes: uncommittedBytes + entryBytes(noOp),
    urgentIndex: noOpIndex,
    commitNoticeDue: false,
    lastAppend: null,
    lastHeartbeat: null,
  };
  s.leader = s.id;
  s.statusChanged = true;
  note(s, "info", "became leader", { term: s.term, votes, noOp: noOpIndex });
  startRound(s, s.role);
}

export function handlePreVoteRequest(s: State, m: PreVoteRequest): void {
  const fresh = leaderIsFresh(s);
  const upToDate = s.log.isUpToDate(m.lastIndex, m.lastTerm);
  // A request for a term in which this node has already voted could not win its vote, so the pre-vote is refused too.
  const free = m.term > s.term || (m.term === s.term && s.votedFor === m.from);
  const willing = free && upToDate && s.voting.kind === "full";
  const granted = willing && !fresh;
  s.heldPreVotes.delete(m.from);
  if (willing && s.role.kind !== "leader" && (fresh || isTaken(s, m))) {
    const reason = fresh ? "leader is fresh" : "word given";
    note(s, "debug", "held a pre-vote back", { for: m.from, term: m.term, reason });
    s.heldPreVotes.set(m.from, { request: m, since: s.activeTick }); // (E4)
    return;
  }
  note(s, "debug", granted ? "would vote" : "would not vote", {
    for: m.from,
    term: m.term,
    ...(granted ? {} : { reason: refusal(s, { fresh, upToDate, free }) }),
  });
  if (granted) s.preVoteGranted = { to: m.from, term: m.term, at: s.activeTick };
  // Only the first grant starts the wait of (E6), or a node that cannot win could delay this one for ever.
  if (granted && s.election === null) s.election = { term: m.term, since: s.activeTick };
  // A refusal carries this node's term, from which a pre-candidate that is behind learns the current one.
  send(s, m.from, { kind: "pre-vote-response", from: s.id, term: granted ? m.term : s.term, granted, ...doubtOf(s) });
  if (granted && s.role.kind === "pre-candidate" && m.term === s.term + 1 && m.from < s.id) {
    becomeFollower(s, s.term, null, "stepped back for another pre-candidate"); // (E3)
  }
}

/**
 * (E5) True when this follower recently granted another pre-vote for the same term, so that the other node may be about
 * to become a candidate. Also true for a pre-candidate that has just received a grant, because it is about to become
 * one itself.
 */
function isTaken(s: State, m: PreVoteRequest): boolean {
  const patience = s.config.unreachableDelayMaxTicks + writesTicks(s);
  if (s.role.kind === "pre-candidate")
    return s.electionElapsed < patience && [...s.role.votes.values()].filter((granted) => granted).length > 1;
  if (s.role.kind !== "follower" || s.preVoteGranted === null) return false;
  const { to, term, at } = s.preVoteGranted;
  return to !== m.from && term === m.term && s.activeTick - at < patience;
}

/**
 * (E4) Answers delayed pre-vote requests, the lowest id first. Called when time passed, and when the leader is known to
 * be gone.
 */
export function answerHeldPreVotes(s: State): void {
  if (s.heldPreVotes.size === 0) return;
  const fresh = leaderIsFresh(s);
  const held = [...s.heldPreVotes.values()].sort((a, b) => a.request.from - b.request.from);
  for (const { request, since } of held) {
    if (request.term <= s.term || s.activeTick - since >= s.config.electionTimeoutMinTicks)
      s.heldPreVotes.delete(request.from);
    // once one request is granted, (E5) delays the remaining ones
    else if (!fresh && !isTaken(s, request)) handlePreVoteRequest(s, request);
  }
}

function refusal(
  s: State,
  why: { readonly fresh: boolean; readonly upToDate: boolean; readonly free: boolean },
): string {
  if (s.voting.kind !== "full") return "not voting";
  if (why.fresh) return "leader is fresh";
  if (!why.upToDate) return "its log is behind";
  return why.free ? "" : "vote given";
}

export function handlePreVoteResponse(s: State, m: PreVoteResponse): void {
  if (s.role.kind !== "pre-candidate" || (m.granted && m.term !== s.term + 1)) return;
  if (s.role.votes.has(m.from)) return;
  s.role.votes.set(m.from, m.granted);
  if (m.isDoubtful === true) s.role.doubtful.add(m.from);
  const outcome = outcomeOf(s, s.role);
  if (outcome === "won") startElection(s, false);
  else if (outcome === "lost") becomeFollower(s, s.term, null, "pre-vote lost");
}

/** `m.term` equals the current term here, because a higher one was adopted before. */
export function handleVoteRequest(s: State, m: VoteRequest): void {
  const upToDate = s.log.isUpToDate(m.lastIndex, m.lastTerm);
  const free = s.votedFor === m.from || (s.votedFor === null && s.leader === null);
  const granted = free && upToDate && s.voting.kind === "full";
  note(s, "info", granted ? "voted" : "refused a vote", {
    for: m.from,
    term: s.term,
    ...(granted ? {} : { reason: refusal(s, { fresh: false, upToDate, free }) }),
  });
  if (granted) {
    s.votedFor = m.from;
    restartElectionTimer(s);
  }
  sendAfterDurable(s, m.from, { kind: "vote-response", from: s.id, term: s.term, granted, ...doubtOf(s) }); // (E1)
}

export function handleVoteResponse(s: State, m: VoteResponse): void {
  if (s.role.kind !== "candidate" || s.role.votes.has(m.from)) return;
  s.role.votes.set(m.from, m.granted);
  if (m.isDoubtful === true) s.role.doubtful.add(m.from);
  const outcome = outcomeOf(s, s.role);
  if (outcome === "won") becomeLeader(s);
  else if (outcome === "lost") becomeFollower(s, s.term, null, "election lost");
}

/**
 * Leadership transfer: the leader has checked that this log is complete, so no timeout and no pre-vote are needed
 * (dissertation §3.10).
 */
export function handleTimeoutNow(s: State, m: TimeoutNow): void {
  if (s.role.kind === "leader" || !mayCampaign(s)) return;
  note(s, "info", "asked to take over", { by: m.from, term: s.term });
  startElection(s, true);
}

/**
 * Handles the driver's report that `peer`'s process is gone: all its streams closed and connections are refused, or a
 * new process answers. If it was the leader, it is no longer fresh, and pre-vote starts by rank instead of after a
 * timeout: the voter with the lowest id at once, the others a little later each, so that they need not start one if the
 * first succeeds.
 */
export function leaderUnreachable(s: State, peer: NodeId): void {
  if (s.leader !== peer || s.role.kind !== "follower") return;
  if (s.config.leaseMarginTicks !== null) return; // a lease may outlast the broken connection
  s.leader = null;
  s.statusChanged = true;
  forgetAskedRead(s);
  s.electionElapsed = 0;
  s.pauseTicks = 0;
  s.electionTimeoutTicks = delayByRank(s, peer);
  s.leaderIsGone = true;
  note(s, "info", "leader is gone", { leader: peer, term: s.term, preVoteInTicks: s.electionTimeoutTicks });
  answerHeldPreVotes(s);
  if (s.electionTimeoutTicks === 0) startPreVote(s, "leader is gone");
}

/** Delay in [0, max] ticks, evenly distributed over the remaining voters. */
function delayByRank(s: State, gone: NodeId): number {
  const left = s.membership.voters.filter((voter) => voter !== gone);
  const rank = left.indexOf(s.id);
  const { unreachableDelayMaxTicks: max } = s.config;
  return rank < 0 ? max : Math.round((rank * max) / Math.max(1, left.length - 1));
}
