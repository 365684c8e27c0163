// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Looks up where the earlier packets of a flow went, in its entry or its pending flow.
#pragma once
#include "mux-dispatch.h"
#include "mux-entries.h"
#include "mux-pending.h"

#define UNSEEN (-4) // a look-up result like ABSENT and UNSURE: the flow has no entry and is not pending
#define MARKS (CLOSED | HANDED_OVER | HAS_OPENED | HAS_SUCCESSOR)

// Where a flow's earlier packets went. `dip`: index in `dips`, UNSEEN, UNSURE, or ABSENT if the flow may begin anew.
// `marks`: the entry's MARKS, or HAS_OPENED for a confirmed pending flow; 0 after one datagram, or only SYNs.
struct former {
  __s32 dip;
  struct binding binding;
  __u32 marks;
  bool stays; // with least connections, a SYN prefers the flow's member; see C5 in `mux-choose.h`
};

// True if the program may move an entry without the pipeline: the client has closed the earlier connection, and the
// rule uses least connections, where a client that reuses its port usually gets another member.
static __always_inline bool may_move(const struct flow *flow, __u32 marks) {
  return has_flag(flow, COUNTS) && marks & CLOSED && marks & HANDED_OVER;
}

// Returns the flow's SYN cache entry if its rule uses least connections, and else 0.
static __always_inline const struct cached_syn *cached_syn_of(const struct flow *flow) {
  return has_flag(flow, COUNTS) ? find_cached_syn(flow->table_hash) : 0;
}

// True unless the SYN cache has this five-tuple as half-open, or at another member than `member`.
static __always_inline bool is_settled(const struct flow *flow, __u32 member) {
  const struct cached_syn *cached = cached_syn_of(flow);
  return !cached || (usually(cached->stage == OPEN) && usually(cached->member == member));
}

// Moves the entry to the member of a newer handshake if the packet completes that handshake. Returns true if it moved.
static __always_inline bool yield_to(const struct cached_syn *rival, const struct flow *flow,
                                     struct flow_entry *entry) {
  if (rival->stage != HALF_OPEN || flow->sequence != rival->sequence + 1 || begins_handshake(flow)) return false;
  __u64 before = state_of(entry);
  struct binding to = {rival->member, rival->generation};
  return may_move(flow, before) && dip_of(to, IPPROTO_TCP) >= 0 && move_entry(entry, before, to, true);
}

// Reads `former` from an entry. `dip` is UNSURE if the entry is stale, or a newer handshake is at another member.
static __always_inline struct former former_of_entry(const struct flow *flow, struct flow_entry *entry) {
  const struct cached_syn *cached = cached_syn_of(flow);
  bool has_rival = cached && cached->member != (entry->member & MEMBER_BITS) && !yield_to(cached, flow, entry);
  __u64 state = state_of(entry);
  struct binding binding = binding_in(state);
  __s32 dip = dip_of(binding, flow->protocol);
  if (dip < 0 || state & HAS_SUCCESSOR || has_rival) dip = UNSURE;
  bool stays = !(state & (CLOSED | HAS_SUCCESSOR)) ||
               (has_flag(flow, COUNTS) && is_other_rival(cached_syn_at(flow->table_hash), flow->table_hash));
  return (struct former){dip, binding, state & MARKS, stays};
}

// Reads `former` from the pending flow. A SYN replaces a closed one after REPORT_MS, when its report counts as lost.
static __always_inline struct former former_of_pending(const struct flow *flow) {
  struct pending_flow pending = {};
  if (!find_pending(flow, &pending)) return (struct former){UNSEEN};
  if (pending.member & IS_CLOSED && begins_handshake(flow) && shared.now - pending.seen >= REPORT_MS)
    return (struct former){ABSENT};
  struct binding binding = binding_of(&pending);
  __s32 dip = binding.member == PINNED ? search_port(binding.generation, DIP_SLOT) : dip_of(binding, flow->protocol);
  const struct cached_syn *cached = cached_syn_of(flow);
  if (dip >= 0 && cached && cached->member != binding.member) dip = UNSURE;
  return (struct former){dip, binding, pending.member & IS_CONFIRMED ? HAS_OPENED : 0, !(pending.member & IS_CLOSED)};
}

// Fills `former` from the entry if there is one, else from the pending flow. The function is global, so that the
// verifier does not check the rest of the decision once for each case.
__noinline int read_former(const struct flow *flow, struct flow_entry *entry, struct former *former) {
  if (flow && former) *former = entry ? former_of_entry(flow, entry) : former_of_pending(flow);
  return 0;
}
