/*
 * A change of voters among three replicas, from any set to any other, with announced pauses. A leader may lose its
 * place at any time, and every message may be lost. All leaders append the same entries, so a log is its length:
 *
 *     0 before     1 the learners are added, with their folders     2 joint membership     3 new voters
 *
 * Describes: manager/raft/core/election.ts, manager/raft/core/reconfiguration.ts, manager/raft/core/pause.ts
 * Claims: whenever nobody leads, somebody can win; a winner has every committed entry; while a leader pauses, every
 *   member has heard of the pause.
 * Runs: test/sim/watch.ts, test/chaos/final-checks.ts
 * Faults: REMOVED_STAYS_QUIET, PROMOTES_UNNAMED, NO_JOINT_QUORUM, PAUSES_UNANSWERED, CHANGES_IN_PAUSE
 */
#define NOBODY 3
#define ADDED 1
#define JOINT 2
#define DONE 3

byte before, after;        /* sets of voters, a bit for each replica */
byte length[3], known[3];  /* each replica's log, and the commit index that it knows */
byte committed, leader = NOBODY;
byte informed; bool isPausing; /* the replicas that have answered the round with the pause */

#define has(set, n) ((set) >> (n) & 1)
#define size(set) (has(set, 0) + has(set, 1) + has(set, 2))
#define isMajority(some, of) (2 * size((some) & (of)) > size(of))
#define votersAt(at) ((at) < JOINT -> before : ((at) == JOINT -> (before | after) : after))
#define membersAt(at) ((at) < ADDED -> before : ((at) == DONE -> after : (before | after)))
#ifdef NO_JOINT_QUORUM
#define isQuorum(some, at) isMajority(some, ((at) < JOINT -> before : after))
#else
#define isQuorum(some, at) (((at) == DONE || isMajority(some, before)) && ((at) < JOINT || isMajority(some, after)))
#endif

#define holding(at) ((length[0] >= (at)) | (length[1] >= (at)) << 1 | (length[2] >= (at)) << 2)
#define mayVote (before | holding(ADDED)) /* a replica that has joined waits for the name of its folder */
#define votesFor(n) (mayVote & ~holding(length[n] + 1))
#ifdef REMOVED_STAYS_QUIET
#define campaigns(n) has(votersAt(length[n]), n)
#else
#define campaigns(n) has(votersAt(length[n]) | votersAt(known[n]), n)
#endif
#define wins(n) (campaigns(n) && isQuorum(votesFor(n), length[n]))
#ifdef PROMOTES_UNNAMED
#define mayPromote true
#else
#define mayPromote ((after & ~mayVote) == 0)
#endif

proctype replica(byte n) {
  do
  :: d_step { leader == NOBODY && wins(n) -> assert(length[n] >= committed); leader = n }
  :: d_step { leader == n -> leader = NOBODY; isPausing = false; informed = 0 }
  :: d_step { leader == n && known[n] == length[n] && length[n] < DONE && (length[n] != ADDED || mayPromote) ->
#ifndef CHANGES_IN_PAUSE
              isPausing = false; informed = 0;
#endif
              length[n]++ }
  :: d_step { leader == n && isQuorum(holding(length[n]), length[n]) -> known[n] = length[n];
              if :: length[n] > committed -> committed = length[n] :: else fi;
              if :: !has(votersAt(known[n]), n) -> leader = NOBODY; isPausing = false; informed = 0 :: else fi }
  :: d_step { leader != NOBODY && leader != n && has(membersAt(length[leader]) | membersAt(known[leader]), n) ->
              length[n] = length[leader]; if :: known[leader] > known[n] -> known[n] = known[leader] :: else fi }
  :: d_step { leader != n -> known[n] = 0 } /* a restart */
  :: d_step { leader != NOBODY && has(membersAt(length[leader]), n) -> informed = informed | 1 << n }
#ifdef PAUSES_UNANSWERED
  :: d_step { leader == n && isQuorum(informed, length[n]) -> isPausing = true }
#else
  :: d_step { leader == n && (membersAt(length[n]) & ~informed) == 0 -> isPausing = true }
#endif
  od
}

init {
  atomic {
    select(before : 1 .. 7);
    select(after : 1 .. 7);
    run replica(0); run replica(1); run replica(2)
  }
  do
  :: assert(leader != NOBODY || wins(0) || wins(1) || wins(2))
  :: assert(!isPausing || (membersAt(length[leader]) & ~informed) == 0)
  od
}
