/*
 * Rules for one SNAT range (manager/state/snat/allocator.ts, manager/state/snat/quarantine.ts). The model `ledger.pml`
 * and the replay of real traces in `ledger-trace.pml` share them.
 */
#define NOBODY 0

byte owner, formerOwner, restLeft;

/* A released range rests before another DIP gets it. Its former owner may take it back at once. */
#define mayGrant(dip) (owner == NOBODY && (restLeft == 0 || formerOwner == dip))

inline grant(dip) {
  assert(mayGrant(dip));
  owner = dip; formerOwner = NOBODY; restLeft = 0
}

inline release(dip, quarantine) {
  assert(owner == dip);
  owner = NOBODY; formerOwner = dip; restLeft = quarantine
}

inline rest(ticks) {
  restLeft = (restLeft > (ticks) -> restLeft - (ticks) : 0)
}
