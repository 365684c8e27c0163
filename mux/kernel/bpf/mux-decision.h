// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The result of `choose`.
#pragma once
#include "mux-dispatch.h"

#define DROP(reason) (-8 - (reason)) // encodes a drop reason in `decision.dip`, and decodes it

// The effect of a packet on its flow. For the roles from FLOODS on, `mux-remember.h` updates counters or state.
enum role {
  STATELESS,
  RELAYED,    // goes to a port without an owner; the pipeline may relay it to another MUX
  URGENT,     // may move its flow, so the pipeline decides; see `urgent_credit` in `mux.h`
  MID_STREAM, // a segment other than the SYN of an unknown connection
  MOVES,      // may move its flow to another member; `choose_alone` decides
  FLOODS,     // would begin a flow, but gets no state because its VIP is flooded
  BEGINS,
  REOPENS,   // a SYN with the five-tuple of an existing flow
  RETURNS,   // a SYN that comes back from a host
  CONTINUES, // a later packet of a flow that is not offloaded yet
  CHANGES,   // completes the handshake of an offloaded flow, or closes that flow
};

// `dip`: index in `dips`; UNSURE: the packet is for the pipeline; or DROP. `tag`: as in `struct pick`. Only roles from
// BEGINS on have a `binding`.
struct decision {
  __s32 dip;
  enum role role;
  __s32 tag;
  struct binding binding;
};

static __always_inline struct decision without_flow(__s32 dip, enum role role) {
  return (struct decision){dip, role, NO_TAG};
}

static __always_inline struct decision for_pipeline(void) { return without_flow(UNSURE, STATELESS); }

static __always_inline const struct pool *pool_of(const struct flow *flow) {
  return record_at(&pools, target_of(flow));
}
