// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Programs that test whether a BPF helper accepts a flag (features.ts). They run once, on a test frame with an
// IPv6 header, and are never attached. Each returns 1 if the kernel accepts the flag.
#include "../../../lib/linux/bpf/common.h"

SEC("tc") int checksum_flag(struct __sk_buff *skb) {
  return bpf_l4_csum_replace(skb, ETH_HLEN + sizeof(struct ipv6hdr), 0, 0, BPF_F_PSEUDO_HDR | CHECKSUM_OF_IPV6) == 0;
}

SEC("tc") int other_family(struct __sk_buff *skb) {
  return bpf_skb_adjust_room(skb, -(int)sizeof(struct ipv6hdr), BPF_ADJ_ROOM_MAC, INNER_IS_IPV4) == 0;
}

char _license[] SEC("license") = "Dual MIT/GPL";
