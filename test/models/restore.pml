/*
 * Restores and epochs: a site with one object, one SNAT range and one fenced pool is restored twice, each time from
 * any earlier backup. A client keeps an index and a generation, and a host keeps a range and the pool's term.
 *
 * Describes: manager/restored-replica.ts, manager/state/apply/epoch.ts, manager/api/watch.ts,
 *   manager/state/cluster-epoch.ts, manager/state/restored-pools.ts, manager/stages/restored-terms.ts
 * Claims: no index or generation goes back; no watch or conditional write goes on from a change that was undone; the
 *   range has one user; no lease is granted for a term before one that has served.
 * Runs: test/sim/watch-stream.ts, test/sim/pool-watch.ts, test/chaos/promises/rising-numbers.ts,
 *   test/chaos/promises/watch-rules.ts
 * Faults: KEEPS_INDEX, JUMPS_FROM_BACKUP, KEEPS_GENERATION, KEEPS_JOURNAL, GRANTS_EARLY, LEASES_EARLY
 */
#define EPOCHS 3
#define WRITES 3
#define ROOM 10 /* more than all writes */
#define first ((epoch - 1) * ROOM)

typedef Store { byte index, generation, term; bool isGranted }
Store site, backup;
byte epoch = 1, writes;
byte journalAfter;  /* a watch may resume from this index on */
bool awaitsHost;    /* the host has not declared its range and its term in this epoch */

byte seenIndex, seenGeneration; bool hasSeen, isSeenInBackup, isSeenUndone; /* the client */
bool hostHasRange, otherHasRange; byte servedTerm;                          /* the hosts */

inline copy(to, source) {
  to.index = source.index; to.generation = source.generation; to.term = source.term; to.isGranted = source.isGranted
}

inline restore() {
  epoch++; copy(site, backup); awaitsHost = true;
  isSeenUndone = isSeenUndone || (hasSeen && !isSeenInBackup);
#if defined(JUMPS_FROM_BACKUP)
  site.index = site.index + ROOM;
#elif !defined(KEEPS_INDEX)
  site.index = first;
#endif
#ifndef KEEPS_GENERATION
  site.generation = first + site.generation % ROOM;
#endif
  site.index++; /* the entry that begins the epoch */
#ifndef KEEPS_JOURNAL
  journalAfter = site.index;
#endif
}

active proctype managers() {
  do
  :: d_step { writes < WRITES -> writes++; site.index++; site.generation++ }
  :: d_step { writes < WRITES && !awaitsHost -> writes++; site.index++; site.term++ }
  :: d_step { copy(backup, site); isSeenInBackup = !isSeenUndone }
  :: d_step { epoch < EPOCHS -> restore() }
  :: d_step { !awaitsHost && !site.isGranted && !otherHasRange -> site.isGranted = true; hostHasRange = true }
#ifdef GRANTS_EARLY
  :: d_step { !site.isGranted -> otherHasRange = true }
#else
  :: d_step { !site.isGranted && !awaitsHost -> otherHasRange = true }
#endif
#ifdef LEASES_EARLY
  :: d_step { assert(site.term >= servedTerm); servedTerm = site.term }
#else
  :: d_step { !awaitsHost -> assert(site.term >= servedTerm); servedTerm = site.term }
#endif
  od
}

active proctype host() {
  do
  :: d_step { awaitsHost -> awaitsHost = false; site.isGranted = hostHasRange;
              if :: servedTerm > site.term -> site.term = servedTerm :: else fi }
  :: d_step { hostHasRange && !awaitsHost -> hostHasRange = false; site.isGranted = false }
  :: d_step { otherHasRange = false }
  od
}

active proctype client() {
  do
  :: d_step { assert(site.index >= seenIndex && site.generation >= seenGeneration);
              hasSeen = true; isSeenUndone = false; isSeenInBackup = (site.index == backup.index);
              seenIndex = site.index; seenGeneration = site.generation }
  :: assert(!(isSeenUndone && journalAfter <= seenIndex && seenIndex <= site.index)) /* a watch resumes */
  :: assert(!(isSeenUndone && seenGeneration == site.generation))                    /* a conditional write */
  :: assert(!(hostHasRange && otherHasRange))
  od
}
