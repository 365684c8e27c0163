// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Support for measurements. BPF_PROG_TEST_RUN repeats a program on one packet. If `is_measured` is set, an
// encapsulating program therefore removes its outer header again. In production the constant is 0, and the kernel omits
// this code.
//
// The IPv4 identification of the test packet is the number of low source address bits that change with each repetition.
// In IPv6, the flow label does the same for the source's network prefix. The bits go through all their values in a
// scattered order, so that one packet simulates many flows.
#pragma once
#include "ethernet.h"
#include "../../../lib/linux/bpf/tunnel.h"

volatile const __u32 is_measured = 0;

// A linear congruential generator, which has a full period modulo every power of two (Numerical Recipes).
static __always_inline void next_flow(__be32 *word, __u32 bits) {
  __u32 mask = (1u << (bits & 31)) - 1;
  __u32 source = bpf_ntohl(*word);
  *word = bpf_htonl((source & ~mask) | ((source * 1664525 + 1013904223) & mask));
}

// Restores the received frame, with the Ethernet addresses `macs` and an IP packet of `family`.
static __always_inline int undo(struct xdp_md *ctx, struct macs macs, int family) {
  struct iphdr *outer = (void *)(long)ctx->data + ETH_HLEN;
  if ((void *)(outer + 1) > (void *)(long)ctx->data_end) return XDP_DROP;
  bool is_ipv6 = outer->version == 6;
  __u8 protocol = is_ipv6 ? ((struct ipv6hdr *)outer)->nexthdr : outer->protocol;
  if (bpf_xdp_adjust_head(ctx, overhead_bytes(is_ipv6, protocol == IPPROTO_UDP))) return XDP_DROP;
  void *eth = (void *)(long)ctx->data;
  struct iphdr *inner = eth + ETH_HLEN;
  if ((void *)(inner + 1) > (void *)(long)ctx->data_end) return XDP_DROP;
  write_ethernet(eth, macs, family);
  if (family == 4 && inner->id) next_flow(&inner->saddr, bpf_ntohs(inner->id));
  if (family == 6) next_flow((__be32 *)inner + 3, ((struct ipv6hdr *)inner)->flow_lbl[2]);
  return XDP_TX;
}
