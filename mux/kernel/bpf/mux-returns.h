// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A SYN that a member has refused comes back from its host's kernel (`agent/kernel/bpf/host-returns.h`). The tc program
// sends it to the next candidate of its Maglev slot, and after the last one to the first. No process takes part.
//
// A host's kernel returns no SYN twice in a row. If the member refuses it again, the host's agent tells this MUX's
// process (`mux/dataplane/dispatch/returned-syns.ts`). Only that path makes a MUX avoid a member.
//
// (B1) A SYN is at one member at a time: only the host of the flow's current member can return it. For a flow without
//      state, that member is the owner of its Maglev slot.
// (B2) The flow's entry moves with the SYN if it names the refusing member, which has no connection with this
//      five-tuple. An entry that names another member stays until the handshake completes, as for any SYN.
// (B3) The flow becomes pending again, with IS_RETURNED. Reports from different CPUs are unordered, so `new-flows.ts`
//      then skips those that name another member.
#pragma once
#include "mux-route.h"

// The outer headers of a returned SYN. They are overwritten in place, so the next member must use the same format.
struct return_tunnel {
  struct host_address host;
  struct inner inner;
  __u16 bytes;
  bool is_ipv6, is_udp;
};

// Returns the `dips` record of a member; 0: the member has no host.
static __always_inline const struct dip *dip_of_member(__s32 member) {
  return record_at(&dips, backend_of(member, IPPROTO_TCP).dip);
}

static __always_inline bool is_at(const struct dip *dip, struct host_address host) {
  const __u32 *word = dip->locator;
  return joined(word[1], word[0]) == host.first && joined(word[3], word[2]) == host.last;
}

// True if the member is not avoided, has a usable next hop, and uses the same tunnel format as the returned SYN.
__noinline int can_take(const struct flow *flow, const struct return_tunnel *tunnel, int member) {
  const struct load *load = load_of(member);
  const struct dip *dip = dip_of_member(member);
  if (!flow || !tunnel || !load || !dip || is_avoided(load, of_owner(flow, rule_bit))) return false;
  const struct hop *hop = hop_of(dip, flow->hash);
  if (!hop || !(hop->kind & ALL_HOP_KINDS)) return false;
  return !dip->is_ipv6 == !tunnel->is_ipv6 && (tunnel->inner.bytes <= dip->longest_udp) == tunnel->is_udp;
}

// Returns the flow's pool, or 0 if that has no Maglev table.
static __always_inline const struct pool *balancing_pool_of(const struct flow *flow) {
  const struct pool *pool = pool_of(flow);
  return pool && READ_ONCE(pool->table) == MAGLEV_TABLE && pool->slots ? pool : 0;
}

// Returns the next candidate after `refuser` that can get the SYN; if there is none, `refuser`.
__noinline int next_candidate(const struct flow *flow, const struct return_tunnel *tunnel, int refuser) {
  const struct pool *pool = flow ? balancing_pool_of(flow) : 0;
  struct search *search = only_value(&searches);
  if (!pool || !search) return refuser;
  __u32 first = pool->first, slots = pool->slots, slot = flow->slot_hash % slots;
  begin_search(search, pool);
  search->best = refuser;
  search->has_passed = false;
#pragma clang loop unroll(disable)
  for (int step = 0; step < WINDOW_SLOTS && search->left;) {
    __s32 member = word_at(&maglev, first + (slot + step++) % slots);
    asm volatile("" : "+r"(step)); // as in `best_candidate`
    if (!meets(search, member)) continue;
    search->left--;
    if (member == refuser) {
      search->has_passed = true;
    } else if (can_take(flow, tunnel, member)) {
      if (search->has_passed) return member;
      if (search->best == refuser) search->best = member;
    }
  }
  return search->best;
}

// Returns the member to which the SYN was last sent; negative: none. A SYN without state was sent in a flood, and so to
// the owner of its slot. `entry`: the flow's entry, or 0.
__noinline int last_member(const struct flow *flow, const struct flow_entry *entry) {
  if (!flow) return ABSENT;
  const struct cached_syn *cached = has_flag(flow, COUNTS) ? find_cached_syn(flow->table_hash) : 0;
  if (cached && cached->sequence == flow->sequence) return cached->stage == HALF_OPEN ? cached->member : ABSENT;
  if (entry) return entry->member & MEMBER_BITS;
  struct pending_flow pending = {};
  if (find_pending(flow, &pending)) return binding_of(&pending).member;
  const struct pool *pool = shared.defers ? 0 : balancing_pool_of(flow);
  return pool ? word_at(&maglev, pool->first + flow->slot_hash % pool->slots) : ABSENT;
}

// Gives the flow of a returned SYN to the next member, and fills `decision`. Returns false if the SYN is not expected.
__noinline int choose_next(const struct flow *flow, const struct return_tunnel *tunnel, struct decision *decision) {
  if (!flow || !tunnel || !decision || !starts_tcp_flow(flow->tcp_flags) || !has_flag(flow, DISPATCHES)) return false;
  struct flow_entry *entry = entry_of(flow);
  __u64 before = entry ? state_of(entry) : 0;
  __s32 refuser = last_member(flow, entry);
  const struct dip *refusing = dip_of_member(refuser);
  if (!refusing || !is_at(refusing, tunnel->host)) return false; // (B1)
  __s32 member = next_candidate(flow, tunnel, refuser);
  struct load *load = load_of(member), *of_refuser = load_of(refuser);
  struct backend backend = backend_of(member, IPPROTO_TCP);
  if (!load || !of_refuser || backend.dip < 0) return false;
  bool moves = entry && ((before & MEMBER_BITS) == refuser || (before & MEMBER_BITS) == member); // (B2)
  struct binding binding = {member, backend.generation};
  bool stays_open = ((__u32)before & (MEMBER_BITS | CLOSED | HAS_OPENED)) == (member | HAS_OPENED);
  if (moves && !move_entry(entry, before, binding, stays_open)) return false;
  *decision = (struct decision){backend.dip, RETURNS, load->tag, binding}; // (B3)
  if (member == refuser) return true;
  decision->tag |= MAY_RETURN;
  if (has_flag(flow, COUNTS) && member_of_copy(flow->table_hash, flow->sequence) == refuser)
    decrease(&of_refuser->half_open);
  queue_at(flow->queue)->redispatched++;
  return true;
}

// Parses a returned SYN into `tunnel` and `flow`. Its headers must be in the linear data. Returns as `locate`.
__noinline int read_return(struct __sk_buff *skb, struct flow *flow, struct return_tunnel *tunnel) {
  struct ip outer;
  if (!flow || !tunnel || !read_outer(skb, IN_PLACE, &outer)) return UNSURE;
  tunnel->host = in_host_order(outer.source.word);
  tunnel->is_ipv6 = outer.is_ipv6;
  tunnel->is_udp = outer.protocol == IPPROTO_UDP;
  __u32 bytes = tunnel->bytes = overhead_bytes(outer.is_ipv6, outer.protocol == IPPROTO_UDP);
  const struct iphdr *ip = (void *)(long)RELOAD(skb, data) + ETH_HLEN + bytes;
  const void *end = (void *)(long)RELOAD(skb, data_end);
  if ((void *)(ip + 1) > end) return UNSURE;
  flow->family = ip->version == 6 ? 6 : 4;
  tunnel->inner = read_packet(ip, end, skb->len - ETH_HLEN - bytes, flow);
  if (!tunnel->inner.bytes) return UNSURE;
  __s32 slot = locate(flow);
  flow->hash = hash_of(flow, BY_FIVE_TUPLE);
  flow->slot_hash = hash_of(flow, of_owner(flow, distribution));
  return slot;
}
