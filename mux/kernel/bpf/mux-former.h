// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Where the former packets of a flow have gone, as its entry or its pending flow says.
#pragma once
#include "mux-dispatch.h"
#include "mux-entries.h"
#include "mux-pending.h"

#define UNSEEN (-4) // beside ABSENT and UNSURE: the tables have never heard of the flow
#define MARKS (CLOSED | HANDED_OVER | HAS_SUCCESSOR)

// `dip`: index in `dips`; or UNSEEN; or ABSENT, if the flow may begin anew; or UNSURE. `marks`: those of an entry.
struct former {
  __s32 dip;
  struct binding binding;
  __u32 marks;
  bool is_open; // its client has not closed it, and it has no successor
};

// With least connections, a client that uses its port again mostly gets another member. If it has closed the former
// connection, the program itself moves the entry.
static __always_inline bool may_move(const struct flow *flow, __u32 marks) {
  return has_flag(flow, COUNTS) && marks & CLOSED && marks & HANDED_OVER;
}

// Returns the newest connection with the flow's ports if its rule counts them, and else 0.
static __always_inline const struct cached_syn *cached_syn_of(const struct flow *flow) {
  return has_flag(flow, COUNTS) ? find_cached_syn(flow->table_hash) : 0;
}

// True if no handshake with the flow's ports is under way, and none has gone to another member than this one.
static __always_inline bool is_settled(const struct flow *flow, __u32 member) {
  const struct cached_syn *cached = cached_syn_of(flow);
  return !cached || (usually(cached->stage == OPEN) && usually(cached->member == member));
}

// Gives the entry to a newer handshake if the packet completes that one. Returns false if the entry stays.
static __always_inline bool yield_to(const struct cached_syn *rival, const struct flow *flow,
                                     struct flow_entry *entry) {
  if (rival->stage != HALF_OPEN || flow->sequence != rival->sequence + 1 || is_first(flow)) return false;
  __u64 before = state_of(entry);
  struct binding to = {rival->member, rival->generation};
  return may_move(flow, before) && dip_of(to, IPPROTO_TCP) >= 0 && move_entry(entry, before, to);
}

// A stale entry may need an answer, and one with a successor or a rival may move. They are for the pipeline.
static __always_inline struct former former_of_entry(const struct flow *flow, struct flow_entry *entry) {
  const struct cached_syn *cached = cached_syn_of(flow);
  bool has_rival = cached && cached->member != (entry->member & MEMBER_BITS) && !yield_to(cached, flow, entry);
  __u64 state = state_of(entry);
  struct binding binding = binding_in(state);
  __s32 dip = dip_of(binding, flow->protocol);
  if (dip < 0 || state & HAS_SUCCESSOR || has_rival) dip = UNSURE;
  return (struct former){dip, binding, state & MARKS, !(state & (CLOSED | HAS_SUCCESSOR))};
}

// A pending flow that is closed gives way to a SYN if its report was lost.
static __always_inline struct former former_of_pending(const struct flow *flow) {
  struct pending_flow pending = {};
  if (!find_pending(flow, &pending)) return (struct former){UNSEEN};
  if (pending.member & IS_CLOSED && is_first(flow) && shared.now - pending.seen >= REPORT_MS)
    return (struct former){ABSENT};
  struct binding binding = binding_of(&pending);
  __s32 dip = binding.member == PINNED ? search_port(binding.generation, DIP_SLOT) : dip_of(binding, flow->protocol);
  const struct cached_syn *cached = cached_syn_of(flow);
  if (dip >= 0 && cached && cached->member != binding.member) dip = UNSURE;
  return (struct former){dip, binding, 0, !(pending.member & IS_CLOSED)};
}

// Fills `former`. An entry comes before a pending flow. The function is not static, so that the verifier does not
// follow each case through the decision.
__noinline int read_former(const struct flow *flow, struct flow_entry *entry, struct former *former) {
  if (flow && former) *former = entry ? former_of_entry(flow, entry) : former_of_pending(flow);
  return 0;
}
