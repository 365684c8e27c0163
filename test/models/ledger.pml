/*
 * The SNAT ledger with the leases of MUXes and the quarantine: one range, two DIPs, and one MUX that may fall behind.
 * Messages may be lost or late, and the leader may change at any time.
 *
 * Describes: manager/stages/snat-management.ts, manager/stages/mux-pool-management.ts, mux/control/lease.ts
 * Claims: a MUX that announces leads replies to the DIP that uses the range, and no DIP meets another's connections.
 * Runs: test/models/ledger-trace.ts, test/sim/ownership-ledger.ts
 * Faults: NO_QUARANTINE, EARLY_ANSWER, SHORT_PATIENCE, LEASE_FROM_ANSWER, CONFIRMS_LOST_MUX, ANNOUNCES_AT_JOIN
 */
#define REST 3
#define LEASE 3
#define WITHDRAWAL 1
#include "ledger-rules.pml"

#ifdef SHORT_PATIENCE
#define PATIENCE LEASE
#else
#define PATIENCE (LEASE + WITHDRAWAL)
#endif

#ifdef ANNOUNCES_AT_JOIN
#define mayAnnounce true
#else
#define mayAnnounce (routeLeft > 0 || isCurrent) /* a MUX that joins first applies the entry of that */
#endif

bool isLive = true;                 /* in the log: grants wait for the MUX */
byte silence; bool hasAcknowledged; /* at the leader */
byte mapped; bool isCurrent = true; /* at the MUX: the owner in its table, and whether it has the newest entry */
byte routeLeft;                     /* ticks until its lease has ended and its routes are gone */
bool isSent, saysCurrent, isConfirmed; byte age; /* its renewal on the way */
byte user;                          /* the DIP whose agent has been told of the range */
byte lingerer, lingerLeft;          /* remote ends remember the connections of a former user */

inline append() { isCurrent = false; saysCurrent = false; hasAcknowledged = false }

active proctype time() {
  do
  :: d_step {
       rest(1);
       if :: routeLeft > 0 -> routeLeft-- :: else fi;
       if :: lingerLeft > 0 -> lingerLeft-- :: else fi;
       if :: isSent && age < LEASE -> age++ :: else fi;
       if :: silence < PATIENCE -> silence++ :: else fi
     }
  od
}

active proctype leader() {
  do
  :: d_step { isSent && !isConfirmed -> silence = 0; hasAcknowledged = saysCurrent;
#ifdef CONFIRMS_LOST_MUX
              isConfirmed = true
#else
              isConfirmed = isLive
#endif
     }
  :: d_step { isLive && silence == PATIENCE -> isLive = false }
  :: d_step { silence = 0; hasAcknowledged = false } /* another leader */
  od
}

active proctype mux() {
  do
  :: d_step { mapped = owner; isCurrent = true }
  :: d_step { isSent = true; age = 0; saysCurrent = isCurrent; isConfirmed = false }
  :: d_step { isConfirmed && mayAnnounce ->
#ifdef LEASE_FROM_ANSWER
              age = 0;
#endif
              if :: age < LEASE -> routeLeft = LEASE - age + WITHDRAWAL :: else fi;
              isSent = false; isConfirmed = false; age = 0 }
  :: d_step { !isLive -> isLive = true; silence = 0; isSent = false; isConfirmed = false; append() } /* it joins again */
  od
}

active [2] proctype agent() {
  byte dip = _pid - 2;
  do
#ifdef NO_QUARANTINE
  :: d_step { owner == NOBODY -> restLeft = 0; grant(dip); append() }
#else
  :: d_step { mayGrant(dip) -> grant(dip); append() }
#endif
#ifdef EARLY_ANSWER
  :: d_step { owner == dip -> user = dip }
#else
  :: d_step { owner == dip && (hasAcknowledged || !isLive) -> user = dip }
#endif
  :: d_step { user == dip -> user = NOBODY; lingerer = dip; lingerLeft = REST; release(dip, REST); append() }
  od
}

active proctype claims() {
  do
  :: assert(user == NOBODY || routeLeft == 0 || mapped == user)
  :: assert(user == NOBODY || lingerLeft == 0 || lingerer == user)
  od
}
