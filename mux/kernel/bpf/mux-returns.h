// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A SYN that a member has refused comes back from its host's kernel (`agent/kernel/bpf/host-returns.h`). The tc program
// sends it to the next candidate of its Maglev slot, and after the last one to the first. No process takes part.
//
// A host returns a SYN so only once for each member. Whoever gets it again leaves the refusal to its agent, and that to
// this MUX's process (`mux/dataplane/dispatch/returned-syns.ts`). Only the processes make a MUX avoid a member.
//
// (B1) A SYN is at one member at a time: only the host to which its flow leads can return it.
// (B2) The flow's entry moves with the SYN if it leads to the refuser, which has no connection with these ports. An
//      entry of another member stays until the handshake ends, as for any SYN.
// (B3) The flow becomes young again, with a mark. Reports of two processors have no order, so `new-flows.ts` skips
//      those that name another member.
#pragma once
#include "mux-classify.h"

// The outer headers of a returned SYN. New ones take their place, so the next member must need the same.
struct return_tunnel {
  struct host_address host;
  __u32 bytes;
  bool is_ipv6, is_udp;
};

// Returns 0 if the member has no host.
static __always_inline const struct dip *dip_of_member(__s32 member) {
  __u32 at = member < 0 ? member : word_at(&members, member);
  return bpf_map_lookup_elem(&dips, &at);
}

static __always_inline bool is_at(const struct dip *dip, const struct host_address *host) {
  __u32 difference = 0;
  for (int at = 0; at < 4; at++) difference |= dip->locator[at] ^ host->word[at];
  return !difference;
}

// True if a candidate can get the SYN.
__noinline int can_take(const struct choice *choice, const struct return_tunnel *tunnel, int member) {
  const struct load *load = load_of(member);
  const struct dip *dip = dip_of_member(member);
  if (!choice || !tunnel || !load || !dip || is_avoided(load, &choice->search)) return false;
  __u32 at = dip->route;
  const struct route *route = bpf_map_lookup_elem(&routes, &at);
  if (!route || !(route->hops[choice->id.hash & (HOPS - 1)].way & ALL_WAYS)) return false;
  return !dip->is_ipv6 == !tunnel->is_ipv6 && (choice->inner.bytes <= dip->longest_udp) == tunnel->is_udp;
}

// Returns the next candidate after `refuser` that can get the SYN; if there is none, `refuser`.
__noinline int next_candidate(struct choice *choice, const struct return_tunnel *tunnel, int refuser) {
  const struct pool *pool = choice ? pool_of(choice) : 0;
  if (!pool || READ_ONCE(pool->table) != MAGLEV_TABLE || !pool->slots) return refuser;
  struct search *search = &choice->search;
  __u32 first = pool->first, slots = pool->slots, slot = flow_hash(choice, choice->owner.distribution) % slots;
  begin_search(search, pool);
  search->lane = choice->owner.lane;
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
    } else if (can_take(choice, tunnel, member)) {
      if (search->has_passed) return member;
      if (search->best == refuser) search->best = member;
    }
  }
  return search->best;
}

// Returns the member that has got the SYN last, or ABSENT. `record`: the flow's entry, or 0.
static __always_inline __s32 last_member(const struct choice *choice, const struct flow_record *record) {
  const struct opening *opening = choice->dispatch == BY_CONNECTIONS ? find_opening(choice->place) : 0;
  if (opening && opening->sequence == bpf_ntohl(choice->inner.sequence))
    return opening->stage == OPENING ? opening->member : ABSENT;
  if (record) return record->member & MEMBER_BITS;
  struct young young = {};
  return find_young(&choice->id, choice->place, &young) ? binding_of(&young).member : ABSENT;
}

// Gives the flow of a returned SYN to the next member. Returns FORWARDED, or UNKNOWN if the SYN is not expected.
__noinline int choose_next(struct choice *choice, const struct return_tunnel *tunnel) {
  if (!choice || !tunnel || !is_opening(choice->inner.tcp_flags) || !find_service(choice)) return UNKNOWN;
  choice->place = place_of(&choice->id);
  choice->id.hash = flow_hash(choice, BY_FIVE_TUPLE);
  __s32 entry = find_entry(&choice->id, choice->place);
  struct flow_record *record = entry < 0 ? 0 : bpf_map_lookup_elem(&flow_records, &entry);
  __u64 before = record ? READ_ONCE(*(__u64 *)&record->member) : 0;
  __s32 refuser = choice->dispatch ? last_member(choice, record) : ABSENT;
  const struct dip *refusing = dip_of_member(refuser);
  if (!refusing || !is_at(refusing, &tunnel->host)) return UNKNOWN; // (B1)
  __s32 member = next_candidate(choice, tunnel, refuser);
  struct load *load = load_of(member), *of_refuser = load_of(refuser);
  struct binding *binding = &choice->binding;
  *binding = (struct binding){member, generation_of(member, IPPROTO_TCP), .idle_class = choice->owner.idle_class,
                              .opening = bpf_ntohl(choice->inner.sequence)};
  __s32 dip = dip_of(binding, IPPROTO_TCP);
  if (!load || !of_refuser || dip < 0) return UNKNOWN;
  bool moves = record && ((before & MEMBER_BITS) == refuser || (before & MEMBER_BITS) == member); // (B2)
  if (moves && !move_entry(record, before, binding)) return UNKNOWN;
  choice->dip = dip;
  choice->note = load->tag;
  choice->role = RETURNS; // (B3)
  if (member == refuser) return FORWARDED;
  choice->note |= MAY_RETURN;
  if (choice->dispatch == BY_CONNECTIONS) decrease(&of_refuser->opening);
  __sync_fetch_and_add(&shared.redispatched, 1);
  return FORWARDED;
}

// Fills the tunnel, and the caller's part of the choice. The packet's headers are contiguous. False: it has no SYN.
__noinline int read_return(struct __sk_buff *skb, struct choice *choice, struct return_tunnel *tunnel) {
  void *eth = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
  struct iphdr *ipv4 = eth + ETH_HLEN;
  struct ipv6hdr *ipv6 = eth + ETH_HLEN;
  if (!choice || !tunnel || (void *)(ipv6 + 1) > end) return false;
  bool is_ipv6 = tunnel->is_ipv6 = ipv4->version == 6;
  bool is_udp = tunnel->is_udp = (is_ipv6 ? ipv6->nexthdr : ipv4->protocol) == IPPROTO_UDP;
  tunnel->host = (struct host_address){{0, 0, IPV4_MAPPED, bpf_ntohl(ipv4->saddr)}};
  for (int at = 0; is_ipv6 && at < 4; at++) tunnel->host.word[at] = bpf_ntohl(ipv6->saddr.in6_u.u6_addr32[at]);
  __u32 bytes = tunnel->bytes = overhead_bytes(is_ipv6, is_udp);
  struct iphdr *inner = eth + ETH_HLEN + bytes;
  if ((void *)(inner + 1) > end) return false;
  choice->from.available -= bytes;
  return read_packet(bpf_htons(inner->version == 6 ? ETH_P_IPV6 : ETH_P_IP), inner, end, choice);
}
