// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The last step of *carried* flows, those of backends without an agent. Both ends are translated, and the packet leaves
// by this server's routes. It never enters the network stack, so the server needs no forwarding.
//
//   from a MUX        client > VIP      becomes   source > backend
//   from the backend  backend > source  becomes   VIP > client          (host-replies.h)
#pragma once
#include "connections.h"

// Translates both addresses and ports of a decapsulated packet, and updates `meta->key`. Returns 0 if successful.
static __always_inline int translate_both(struct __sk_buff *skb, struct packet_meta *meta, bool is_reply,
                                          __u64 ipv6_flag) {
  struct flow_key *key = &meta->key;
  const struct flow *flow = meta->flow;
  __u32 transport = ETH_HLEN + ip_header_bytes(meta->is_ipv6);
  __u32 sum = transport + (is_of_tcp(meta) ? offsetof(struct tcphdr, check) : offsetof(struct udphdr, check));
  __u64 flags = is_of_tcp(meta) ? 0 : BPF_F_MARK_MANGLED_0;
  if (meta->record) *(is_reply ? &meta->ports.destination : &meta->ports.source) = flow->interface;
  __u32 old_ports = key->source_port | (__u32)key->destination_port << 16;
  __u32 ports = meta->ports.source | (__u32)meta->ports.destination << 16;
  // `key` and `flow` both begin with two addresses. Neither their order nor the ::ffff prefix changes the difference.
  __s64 change = bpf_csum_diff((void *)key, 2 * sizeof key->source, (void *)flow, 2 * sizeof flow->address, 0);
  key->source = is_reply ? flow->address : flow->other_end;
  key->destination = is_reply ? flow->other_end : flow->address;
  key->source_port = meta->ports.source;
  key->destination_port = meta->ports.destination;
  if (bpf_l4_csum_replace(skb, sum, old_ports, ports, flags | sizeof ports) ||
      bpf_l4_csum_replace(skb, sum, 0, change, flags | BPF_F_PSEUDO_HDR | (meta->is_ipv6 ? ipv6_flag : 0)))
    return -1;
  if (meta->is_ipv6)
    return bpf_skb_store_bytes(skb, ETH_HLEN + offsetof(struct ipv6hdr, saddr), key, 2 * sizeof key->source, 0) ||
           bpf_skb_store_bytes(skb, transport, &meta->ports, sizeof meta->ports, 0);
  __u32 ends[] = {key->source.word[3], key->destination.word[3], ports};
  return bpf_l3_csum_replace(skb, ETH_HLEN + offsetof(struct iphdr, check), 0, change, 0) ||
         bpf_skb_store_bytes(skb, ETH_HLEN + offsetof(struct iphdr, saddr), ends, sizeof ends, 0);
}

// Sends a packet of a carried flow, and returns its action. Overwrites `meta`.
static __noinline int carry(struct __sk_buff *skb, struct packet_meta *meta, bool is_reply, __u64 ipv6_flag) {
  if (!RELOAD(meta, flow) || translate_both(skb, meta, is_reply, ipv6_flag) || (meta->mss_max && clamp_mss(skb, meta)))
    return lose(NOT_REWRITTEN);
  if (meta->is_congested) bpf_skb_ecn_set_ce(skb);
  skb->mark = HANDLED; // else `ananta_leaving` would treat the packet as the server's own
  return send_by(skb, hop_at(choose_hop(&meta->key, &meta->key.source)), meta);
}
