/*
 * The lease of a fenced pool with its handovers: two hosts, four epochs, and a `leaseSeconds` that an operator changes.
 * Hosts and replicas may be behind, messages may be lost or late, and the leader may change at any time.
 *
 * Describes: manager/stages/handovers.ts, manager/projection/lease-grants.ts, manager/state/apply/active-members.ts,
 *   agent/control/lease-requests.ts, agent/dataplane/tables/member-gates.ts
 * Claim: two gates are never open at once.
 * Runs: test/sim/pool-watch.ts, test/chaos/promises/fenced-rules.ts
 * Faults: STALE_READ, LEASE_FROM_ANSWER, SHORT_WAIT, FORGETS_LONG_LEASE, FORGETS_FIRST_HOST, SUSPENDED_HOST
 */
#define SHORT 2
#define LONG 3
#define EPOCHS 4

#ifdef SHORT_WAIT
#define FENCE (longest - 1)
#else
#define FENCE longest
#endif

/* In the log. `from` and `fromEpoch` name the term that served last, while its successor waits. */
byte epoch = 1, member, lease = SHORT, longest = SHORT, from, fromEpoch; bool isWaiting;
byte waited; /* at the leader */

typedef Host {
  byte epoch; bool isActive; /* its view */
  byte left;                 /* rest of its lease */
  byte asked, age, granted;  /* its request: the epoch, its age, and the time in the answer */
}
Host host[2];

#define isOpen(h) (host[h].isActive && host[h].left > 0)

inline pass(h) {
  if :: host[h].left > 0 -> host[h].left-- :: else fi;
  if :: host[h].asked > 0 && host[h].age < LONG -> host[h].age++ :: else fi
}

active proctype time() {
  do
  :: d_step {
#ifndef SUSPENDED_HOST
       pass(0);
#endif
       pass(1);
       if :: isWaiting && waited < LONG -> waited++ :: else fi
     }
  od
}

active proctype managers() {
  do
  :: d_step { epoch < EPOCHS ->
#ifdef FORGETS_FIRST_HOST
              from = member; fromEpoch = epoch;
#endif
              if :: !isWaiting -> from = member; fromEpoch = epoch; waited = 0 :: else fi;
              isWaiting = true; member = 1 - member; epoch++ }
  :: d_step { isWaiting && (waited >= FENCE || host[from].epoch > fromEpoch) ->
              isWaiting = false; waited = 0; longest = lease }
  :: d_step { lease = SHORT + LONG - lease;
#ifdef FORGETS_LONG_LEASE
              longest = lease
#else
              if :: lease > longest -> longest = lease :: else fi
#endif
     }
  :: d_step { waited = 0 } /* another leader */
  od
}

active [2] proctype agent() {
  byte h = _pid - 2;
  do
  :: d_step { if :: host[h].epoch != epoch -> host[h].left = 0 :: else fi;
              host[h].epoch = epoch; host[h].isActive = (member == h && !isWaiting) }
  :: d_step { host[h].isActive -> host[h].asked = host[h].epoch; host[h].age = 0; host[h].granted = 0 }
  :: d_step { host[h].asked == epoch && member == h && !isWaiting -> host[h].granted = lease }
#ifdef STALE_READ
  :: d_step { host[h].asked > 0 && host[h].asked == fromEpoch && from == h -> host[h].granted = lease }
#endif
  :: d_step { host[h].granted > 0 && host[h].asked == host[h].epoch ->
#ifdef LEASE_FROM_ANSWER
              host[h].age = 0;
#endif
              if
              :: host[h].granted > host[h].age + host[h].left -> host[h].left = host[h].granted - host[h].age
              :: else
              fi;
              host[h].asked = 0; host[h].age = 0; host[h].granted = 0 }
  od
}

active proctype claims() {
  do :: assert(!(isOpen(0) && isOpen(1))) od
}
