// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A program is *alone* while its process is late (has not run for half a second) or has ended. It then forwards by the
// last tables, and makes the decisions that it normally leaves to the pipeline:
//
// - A SYN with the five-tuple of an existing flow goes to that flow's member while the flow may be open, or while the
//   member accepts new connections. Otherwise the flow moves to the selected member, as does UDP whose DIP is gone.
// - Captured packets and connections from other VIPs are forwarded normally, without capture and FastPath.
//
// Only pools with DISPATCHES record which members accept new connections. In other pools, a SYN therefore moves a
// half-open or half-closed connection whose Maglev slot has a new owner.
#pragma once
#include "mux-decision.h"
#include "mux-former.h"

// The earlier flow with the same five-tuple as a packet, if one `exists`.
struct holder {
  struct binding binding;
  bool exists, may_be_open, has_successor, was_returned;
};

// Returns the earlier flow with this five-tuple, from its entry or its pending flow. `state`: `state_of` the entry.
static __always_inline struct holder holder_of(const struct flow *flow, bool has_entry, __u64 state) {
  struct pending_flow pending = {};
  bool is_pending = find_pending(flow, &pending);
  bool is_confirmed = is_pending && pending.member & IS_CONFIRMED; // outdated once the flow is offloaded
  if (!has_entry)
    return (struct holder){binding_of(&pending), is_pending, is_confirmed, false, pending.member & IS_RETURNED};
  bool has_opened = state & HAS_OPENED || (is_confirmed && !(state & HANDED_OVER));
  return (struct holder){binding_in(state), true, has_opened && !(state & CLOSED), state & HAS_SUCCESSOR};
}

// Returns a decision that keeps the packet at the holder's member, or `chosen` if the flow should move.
static __always_inline struct decision keep(const struct flow *flow, struct holder holder, struct decision chosen) {
  if (!holder.exists || holder.binding.member == chosen.binding.member) return chosen;
  __s32 dip = dip_of(holder.binding, flow->protocol);
  const struct load *load = chosen.tag == NO_TAG ? 0 : load_of(holder.binding.member);
  const struct pool *pool = pool_of(flow);
  bool takes_new = load && pool && load->pool_id == pool->id && !is_avoided(load, of_owner(flow, rule_bit));
  // An earlier copy of the SYN may have gone to the chosen member.
  bool is_copy = holder.has_successor || member_of_copy(flow->table_hash, flow->sequence) != ABSENT;
  if (dip < 0 || !(holder.may_be_open || (takes_new && !is_copy))) return chosen;
  return (struct decision){dip, chosen.role, load ? load->tag | (chosen.tag & MAY_RETURN) : NO_TAG, holder.binding};
}

// Settles a decision with the role MOVES: keeps the flow at its member or moves it. `entry`: the flow's entry, or 0.
__noinline int choose_alone(const struct flow *flow, struct flow_entry *entry, struct decision *decision) {
  if (!flow || !decision) return 0;
  __u64 before = entry ? state_of(entry) : 0;
  struct holder holder = holder_of(flow, entry, before);
  *decision = keep(flow, holder, *decision);
  bool stays = holder.exists && holder.binding.member == decision->binding.member;
  decision->role = entry ? REOPENS : holder.was_returned && stays ? RETURNS : BEGINS; // RETURNS keeps IS_RETURNED
  if (entry && !move_entry(entry, before, decision->binding, stays && holder.may_be_open)) *decision = for_pipeline();
  return 0;
}
