// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Updates flow state and counters after a packet is forwarded, and reports the changes to the pipeline.
#pragma once
#include "mux-decision.h"
#include "mux-entries.h"
#include "mux-floods.h"
#include "mux-pending.h"

static __always_inline void report(const struct flow *flow, struct binding binding, enum new_flow_kind kind,
                                   bool is_end) {
  __u64 *count = &queue_at(flow->queue)->new_flows[kind];
  __u32 at = (flow->queue * NEW_FLOW_KINDS + kind) * NEW_FLOWS + (*count & (NEW_FLOWS - 1));
  struct new_flow *new = record_at(&new_flows, at);
  if (!new) return;
  write_address(new->id.source, flow->source);
  new->id.ports = flow->ports;
  new->id.protocol = flow->protocol;
  new->id.vip_id = flow->vip_id;
  new->id.hash = flow->hash;
  new->binding = binding;
  new->idle_class = of_owner(flow, idle_class);
  new->isn = kind == BEGUN ? flow->sequence : 0;
  new->now = shared.now;
  new->tcp_flags = flow->tcp_flags;
  new->is_end = is_end;
  publish(count);
}

// Records a later packet of a flow that is not offloaded yet, and reports it at most once in REPORT_MS. Returns true
// for the second packet of a pending flow.
static __always_inline bool confirm(const struct flow *flow, struct binding binding, bool is_alone) {
  struct pending_flow pending = {};
  __u32 marks = IS_CONFIRMED | (is_last(flow) ? IS_CLOSED : 0);
  bool is_pending = find_pending(flow, &pending);
  struct binding own = binding_of(&pending);
  bool is_own = is_pending && own.member == binding.member && own.generation == binding.generation;
  if (is_own) marks |= pending.member & IS_RETURNED;
  if (is_own && pending.member & IS_CONFIRMED) {
    bool closes = marks & ~pending.member;
    marks |= pending.member & IS_CLOSED;
    if (shared.now - pending.seen < REPORT_MS) {
      if (closes)
        store_pending(flow, binding, marks);
      else if (is_alone)
        put_pending_first(flow->table_hash, &pending); // delays eviction: no process will create an entry
      return false;
    }
  }
  store_pending(flow, binding, marks);
  report(flow, binding, CONFIRMED, false);
  return is_own && !(pending.member & IS_CONFIRMED);
}

// Clears CLOSED and HAS_OPENED when a SYN goes to a closed flow's member (H7 in `handshakes.ts`). The pipeline clears
// and sets CLOSED too, but it may be late, and a report may be lost. Returns true if the flow was closed.
__noinline int mark_reopened(const struct flow *flow, struct flow_entry *entry, __u32 member, __u32 generation) {
  if (!flow) return false;
  struct binding binding = {member, generation};
  bool has_closed_entry = entry && entry->member & CLOSED;
  if (has_closed_entry && entry->member & HANDED_OVER && (member == PINNED || (entry->member & MEMBER_BITS) == member))
    __sync_fetch_and_and(&entry->member, ~(CLOSED | HAS_OPENED));
  struct pending_flow pending = {};
  bool is_closed = find_pending(flow, &pending) && pending.member & IS_CLOSED;
  // IS_RETURNED stays valid even after the pending flow has expired, until a SYN goes to another member.
  bool has_moved = binding_of(&pending).member != binding.member;
  if (is_closed || (pending.member & IS_RETURNED && has_moved))
    store_pending(flow, binding, has_moved ? 0 : pending.member & IS_RETURNED);
  return has_closed_entry || is_closed;
}

// Counts a packet of a rule with least connections. `moves`: the flow's entry names another member.
__noinline int count_connection(const struct flow *flow, __u32 member, __u32 generation, __u32 moves, __u32 reopens) {
  if (!flow) return 0;
  bool is_rival = moves || reopens;
  if (begins_handshake(flow))
    count_syn((struct cached_syn){flow->table_hash, flow->sequence, member, generation, HALF_OPEN, is_rival}, moves);
  else
    count_segment(flow, member);
  return 0;
}

// Updates the flow's state by the packet's role, and reports it. Returns true for a pending flow's second packet.
__noinline int store_and_report(const struct flow *flow, enum role role, __u32 member, __u32 generation,
                                __u32 is_alone) {
  if (!flow || (has_flag(flow, COUNTS) && is_late_reset(flow, member))) return false;
  struct binding binding = {member, generation};
  struct flow_entry *entry = role == REOPENS || role == RETURNS || is_last(flow) ? entry_of(flow) : 0;
  bool reopens = role == REOPENS && mark_reopened(flow, entry, member, generation);
  if (has_flag(flow, COUNTS))
    count_connection(flow, member, generation, entry && (entry->member & MEMBER_BITS) != member, reopens);
  if (role == BEGINS || role == RETURNS) store_pending(flow, binding, role == RETURNS ? IS_RETURNED : 0);
  if (role < CONTINUES) {
    if (flow->protocol == IPPROTO_TCP) report(flow, binding, BEGUN, false); // a SYN renews no idle timeout
    return false;
  }
  if (is_last(flow)) {
    report(flow, binding, BEGUN, true);
    if (entry && entry->member & HANDED_OVER) __sync_fetch_and_or(&entry->member, CLOSED);
  }
  return role == CONTINUES && confirm(flow, binding, is_alone);
}

// Records a forwarded packet according to its role. `vip`: the VIP's record for this queue.
static __always_inline void remember(const struct flow *flow, struct decision decision, struct vip *vip,
                                     bool is_alone) {
  if (usually(decision.role < FLOODS)) return;
  if (decision.role <= REOPENS) count_new_flow(vip, flow->queue);
  if (decision.role == FLOODS) return;
  struct binding binding = decision.binding;
  bool goes_on = store_and_report(copy_of(flow), decision.role, binding.member, binding.generation, is_alone);
  if (goes_on && (flow->protocol == IPPROTO_UDP || flow->kind == NAT_PORT)) discount_sample(vip);
}
