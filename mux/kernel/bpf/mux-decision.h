// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The result of `choose`.
#pragma once
#include "mux-dispatch.h"

#define DROP(reason) (-8 - (reason)) // stands for the DIP of a packet that is dropped

// What a packet means for its flow. The roles from FLOODS on leave a trace (`mux-remember.h`).
enum role {
  STATELESS,
  RELAYED,    // its port has no owner, and the pipeline gets it
  MID_STREAM, // a segment of a connection that the tables lack
  MOVES,      // it may move its flow, and `choose_alone` has the last word
  FLOODS,     // it would begin a flow, but its VIP is flooded
  BEGINS,
  REOPENS,   // a SYN for the ports of a flow
  RETURNS,   // a SYN that comes back from a host
  CONTINUES, // a further packet of a flow that has not been handed over
  CHANGES,   // it ends the handshake of a flow that has been handed over, or the flow itself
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
