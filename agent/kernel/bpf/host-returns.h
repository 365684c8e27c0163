// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A SYN that its backend refuses goes back to its MUX, whose program sends it to another member (`mux-returns.h`). No
// process takes part. The agent learns of it from the log, and then asks all MUXes to avoid the port.
//
//   SYN with `RETURNABLE_TTL` -> kept -> backend -> reset -> turned into the SYN -> tunnel with `RETURNED_TTL` -> MUX
//
// A SYN is never returned twice in a row, so that it cannot circle. The agent handles the other resets. If it lacks the
// SYN or is late, they are dropped. While it is late, a reset passes if the SYN is back from a round of its candidates.
#pragma once
#include "pending-flows.h"

struct returned {
  struct kept_syn syn;
  struct tcphdr refusal;
  __u32 outer[OUTER_WORDS_MAX];
};
_Static_assert(sizeof(struct returned) <= sizeof(struct room_bytes), "FOR_RETURN");

#define ROUND_SEEN 900 // time limit of such a round, in units of 2^20 ns; a client repeats its SYN after a second

// Saves the headers of a SYN with RETURNABLE_TTL, and returns its `kept_at`. `earlier`: the flow of its ports, or 0.
static __noinline int keep_syn(struct __sk_buff *skb, const struct packet_meta *meta,
                               const struct pending_flow *earlier) {
  struct headers *headers = room_for(FOR_HEADERS);
  struct served *served = only_value(&served_ports);
  if (!headers || !served || !had_ttl(headers->outer.ttl, RETURNABLE_TTL) || meta->data_bytes) return NOT_KEPT;
  if (repeats_kept_syn(meta, earlier)) return seen_now() - earlier->begun < ROUND_SEEN ? AFTER_ROUND : NOT_KEPT;
  __u32 index = __sync_fetch_and_add(&served->syn_count, 1) & (KEPT_SYNS - 1);
  struct kept_syn *syn = &served->syns[index];
  *syn = (struct kept_syn){};
  __u32 at = ETH_HLEN + meta->outer_bytes, ip_bytes = ip_header_bytes(meta->is_ipv6);
  __u64 tcp_bytes = meta->tcp_bytes;
  asm volatile("" : "+r"(tcp_bytes)); // else clang may bounds-check a copy, which the verifier rejects
  if (tcp_bytes < sizeof syn->tcp || tcp_bytes > sizeof syn->tcp + sizeof syn->options) return NOT_KEPT;
  if (bpf_skb_load_bytes(skb, at, syn->ip, ip_bytes) || bpf_skb_load_bytes(skb, at + ip_bytes, &syn->tcp, tcp_bytes))
    return NOT_KEPT;
  syn->mux = headers->outer.source;
  syn->locator = meta->key.at;
  syn->client = meta->key.source;
  syn->tag = bpf_ntohs(headers->outer.id) & TAG_FIELD_BITS;
  syn->outer_is_ipv6 = meta->outer_is_ipv6;
  syn->outer_bytes = meta->outer_bytes;
  return index;
}

// Copies the saved SYN that a backend's reset refuses, for `return_syn`. Returns false if the SYN cannot be returned.
static __noinline bool take_syn(const struct packet_meta *meta, const struct pending_flow *pending,
                                const struct endpoint *endpoint) {
  struct returned *returned = room_for(FOR_RETURN);
  struct served *served = only_value(&served_ports);
  struct endpoint_stats *stats = stats_of(endpoint);
  __u64 index = pending->kept_at;
  asm volatile("" : "+r"(index)); // else clang may bounds-check a copy, which the verifier rejects
  if (!returned || !served || !stats || index >= NOT_KEPT) return false;
  if (pending->is_answered || meta->data_bytes || meta->tcp_bytes != sizeof(struct tcphdr)) return false;
  struct kept_syn *syn = &returned->syn;
  *syn = served->syns[index]; // a newer SYN may have overwritten it, hence the checks below
  return syn->outer_bytes && bpf_ntohl(syn->tcp.seq) + 1 == meta->acknowledged &&
         syn->tcp.source == pending->client_port && syn->tcp.dest == pending->endpoint.port &&
         is_same(&syn->client, is_of_carried(&meta->key) ? &pending->endpoint.at : &meta->key.destination) &&
         may_return(stats, seen_now());
}

// Rewrites the reset into the saved SYN. The checksum is updated incrementally, which also works if a NIC will finish
// it. Returns 0 if successful.
static __always_inline int restore_syn(struct __sk_buff *skb, const struct packet_meta *meta,
                                       struct returned *returned) {
  struct kept_syn *syn = &returned->syn;
  __u32 ip_bytes = ip_header_bytes(meta->is_ipv6), transport = ETH_HLEN + ip_bytes;
  __u32 check_at = transport + offsetof(struct tcphdr, check);
  __u64 tcp_bytes = tcp_bytes_of(&syn->tcp);
  asm volatile("" : "+r"(tcp_bytes)); // else clang may bounds-check a copy, which the verifier rejects
  if (tcp_bytes < sizeof syn->tcp || tcp_bytes > sizeof syn->tcp + sizeof syn->options) return -1;
  if (bpf_skb_load_bytes(skb, transport, &returned->refusal, sizeof returned->refusal)) return -1;
  syn->tcp.check = returned->refusal.check;
  __s64 of_segment = bpf_csum_diff((void *)&returned->refusal, sizeof returned->refusal, (void *)&syn->tcp,
                                   sizeof syn->tcp + sizeof syn->options, 0);
  // The pseudo header gets the addresses of the SYN, and the length grows.
  __u32 *ends = returned->outer, growth = bpf_htons(tcp_bytes - sizeof returned->refusal);
  __builtin_memcpy(ends, &meta->key, 2 * sizeof meta->key.source);
  if (!meta->is_ipv6) ends[6] = ends[3];
  __s64 of_pseudo =
      meta->is_ipv6 ? bpf_csum_diff(ends, 2 * sizeof meta->key.source, &syn->ip[2], 2 * sizeof meta->key.source, growth)
                    : bpf_csum_diff(&ends[6], 2 * sizeof(__u32), &syn->ip[3], 2 * sizeof(__u32), growth);
  return bpf_skb_change_tail(skb, transport + tcp_bytes, 0) ||
         bpf_skb_store_bytes(skb, ETH_HLEN, syn->ip, ip_bytes, 0) ||
         bpf_skb_store_bytes(skb, transport, &syn->tcp, tcp_bytes, 0) ||
         bpf_l4_csum_replace(skb, check_at, 0, of_pseudo, BPF_F_PSEUDO_HDR) ||
         bpf_l4_csum_replace(skb, check_at, 0, of_segment, 0);
}

// Adds the outer headers that lead back to the MUX. Returns 0 if successful.
static __always_inline int tunnel_back(struct __sk_buff *skb, struct returned *returned, int family) {
  const struct kept_syn *syn = &returned->syn;
  __u32 *outer = returned->outer;
  bool is_ipv6 = syn->outer_is_ipv6, is_udp = syn->outer_bytes > ip_header_bytes(is_ipv6);
  __u32 mux[4], bytes = overhead_bytes(is_ipv6, is_udp);
  for (int at = 0; at < 4; at++) mux[at] = bpf_ntohl(syn->mux.word[at]);
  if (is_ipv6)
    write_tunnel6(outer, syn->locator.word, mux, syn->ip, family, is_udp, syn->tcp.source);
  else
    write_tunnel4(outer, syn->locator.word[3], syn->mux.word[3], syn->ip, family, is_udp, syn->tcp.source);
  write_backend_tag(outer, is_ipv6, syn->tag, RETURNED_TTL);
  __be16 type = bpf_htons(is_ipv6 ? ETH_P_IPV6 : ETH_P_IP);
  return bpf_skb_adjust_room(skb, bytes, BPF_ADJ_ROOM_MAC, room_flags(is_ipv6, is_udp)) ||
         bpf_skb_store_bytes(skb, ETH_HLEN, outer, bytes, 0) ||
         bpf_skb_store_bytes(skb, ETHER_TYPE_AT, &type, sizeof type, 0);
}

// Rebuilds the SYN and tunnels it to its MUX. Static, because Linux 6.1 rejects a map key that points into an argument
// of a global function.
static __noinline int send_back(struct __sk_buff *skb, struct packet_meta *meta) {
  struct returned *returned = room_for(FOR_RETURN);
  if (!returned) return TC_ACT_SHOT;
  if (restore_syn(skb, meta, returned) || tunnel_back(skb, returned, meta->is_ipv6 ? 6 : 4)) return lose(NOT_REWRITTEN);
  meta->key.destination = returned->syn.mux;
  meta->is_ipv6 = returned->syn.outer_is_ipv6;
  skb->mark = HANDLED;
  return route(skb, meta, &returned->syn.locator, true);
}

// Logs the backend's reset, and sends the SYN from `take_syn` to its MUX instead. Returns the action. `interface`: as
// in `struct logged`. Overwrites `meta`.
static __always_inline int return_syn(struct __sk_buff *skb, struct packet_meta *meta, __u32 interface) {
  report(skb, meta, interface);
  return send_back(skb, meta);
}
