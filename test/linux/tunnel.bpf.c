// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A MUX for tests, at the egress of an interface: packets to a VIP of `backends` get an outer header from 10.9.0.1 or
// fd00:9::1 to the address that stands there.
#include "../../lib/linux/bpf/common.h"

HASH_MAP(backends, struct address, struct address, 64);

static __always_inline int in_ipv4(struct __sk_buff *skb, const struct address *backend, __u8 protocol, __u16 bytes) {
  struct iphdr outer = {.version = 4, .ihl = 5, .ttl = 64, .protocol = protocol, .saddr = bpf_htonl(0x0a090001)};
  __u16 type = bpf_htons(ETH_P_IP);
  outer.daddr = backend->word[3];
  outer.tot_len = bpf_htons(bytes + sizeof outer);
  __u64 sum = bpf_csum_diff(0, 0, (void *)&outer, sizeof outer, 0);
  sum = (sum & 0xffff) + (sum >> 16);
  sum = (sum & 0xffff) + (sum >> 16);
  outer.check = ~sum;
  if (bpf_skb_adjust_room(skb, sizeof outer, BPF_ADJ_ROOM_MAC, BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 | BPF_F_ADJ_ROOM_FIXED_GSO))
    return TC_ACT_SHOT;
  if (bpf_skb_store_bytes(skb, ETH_HLEN - sizeof type, &type, sizeof type, 0)) return TC_ACT_SHOT;
  return bpf_skb_store_bytes(skb, ETH_HLEN, &outer, sizeof outer, 0) ? TC_ACT_SHOT : TC_ACT_OK;
}

SEC("tc") int encapsulate(struct __sk_buff *skb) {
  if (skb->protocol == bpf_htons(ETH_P_IP)) {
    struct iphdr ip;
    if (bpf_skb_load_bytes(skb, ETH_HLEN, &ip, sizeof ip)) return TC_ACT_OK;
    struct address vip = mapped_ipv4(ip.daddr);
    struct address *backend = bpf_map_lookup_elem(&backends, &vip);
    return backend ? in_ipv4(skb, backend, IPPROTO_IPIP, bpf_ntohs(ip.tot_len)) : TC_ACT_OK;
  }
  struct ipv6hdr ip;
  struct ipv6hdr outer = {.version = 6, .hop_limit = 64, .nexthdr = IPPROTO_IPV6};
  if (skb->protocol != bpf_htons(ETH_P_IPV6) || bpf_skb_load_bytes(skb, ETH_HLEN, &ip, sizeof ip)) return TC_ACT_OK;
  struct address vip, *backend;
  __builtin_memcpy(&vip, &ip.daddr, sizeof vip);
  backend = bpf_map_lookup_elem(&backends, &vip);
  if (!backend) return TC_ACT_OK;
  if (!backend->word[0]) return in_ipv4(skb, backend, IPPROTO_IPV6, bpf_ntohs(ip.payload_len) + sizeof ip);
  __builtin_memcpy(&outer.daddr, backend, sizeof *backend);
  outer.saddr.s6_addr32[0] = bpf_htonl(0xfd000009);
  outer.saddr.s6_addr32[3] = bpf_htonl(1);
  outer.payload_len = bpf_htons(bpf_ntohs(ip.payload_len) + sizeof ip);
  if (bpf_skb_adjust_room(skb, sizeof outer, BPF_ADJ_ROOM_MAC, BPF_F_ADJ_ROOM_ENCAP_L3_IPV6 | BPF_F_ADJ_ROOM_FIXED_GSO))
    return TC_ACT_SHOT;
  return bpf_skb_store_bytes(skb, ETH_HLEN, &outer, sizeof outer, 0) ? TC_ACT_SHOT : TC_ACT_OK;
}

char _license[] SEC("license") = "Dual MIT/GPL";
