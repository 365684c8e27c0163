// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Makes a port of a Linux bridge carry one VLAN with tags, also on kernels that are built without VLAN devices. Only
// `npm run lab -- kernels` uses it, for the switch at a guest's bond.
#include "../../../lib/linux/bpf/common.h"

#define VLAN 7 // as in test/lab/kernels/layouts.ts
#define VLAN_ID_MASK 0xfff

SEC("tc") int add_tag(struct __sk_buff *skb) {
  return bpf_skb_vlan_push(skb, bpf_htons(ETH_P_8021Q), VLAN) ? TC_ACT_SHOT : TC_ACT_OK;
}

// Drops frames without the tag, as a switch does.
SEC("tc") int remove_tag(struct __sk_buff *skb) {
  if (!skb->vlan_present || (skb->vlan_tci & VLAN_ID_MASK) != VLAN) return TC_ACT_SHOT;
  return bpf_skb_vlan_pop(skb) ? TC_ACT_SHOT : TC_ACT_OK;
}

char _license[] SEC("license") = "Dual MIT/GPL";
