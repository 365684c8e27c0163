/*
 * Replays a real trace against the rules of `ledger.pml`. `ledger-trace.ts` writes it to stdin, range after range. An
 * event has four bytes: its kind, the DIP, the seconds since the event before, and the seconds of a quarantine.
 */
#include "ledger-rules.pml"

#define ZERO 32 /* each number is written as that much more */

chan STDIN;
int events;

init {
  int kind, dip, seconds, quarantine;
  do
  :: STDIN ? kind;
     if :: kind == '.' -> break :: else fi;
     STDIN ? dip; STDIN ? seconds; STDIN ? quarantine;
     events++;
     rest(seconds - ZERO);
     if
     :: kind == 'n' -> owner = NOBODY; formerOwner = NOBODY; restLeft = 0
     :: kind == 'g' -> grant(dip - ZERO)
     :: kind == 'r' -> release(dip - ZERO, quarantine - ZERO)
     fi
  od;
  printf("replayed %d events\n", events)
}
