// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Support for measurements. BPF_PROG_TEST_RUN repeats a program on one packet. If `is_measured` is set, an
// encapsulating program therefore removes its outer header again. In production the constant is 0, and the kernel omits
// this code.
#pragma once
#include "ethernet.h"
#include "tunnel.h"

volatile const __u32 is_measured = 0;

// Restores the received frame, with the Ethernet addresses `macs` and an IP packet of `family`.
static __always_inline int undo(struct xdp_md *ctx, struct macs macs, int family) {
  struct iphdr *outer = (void *)(long)ctx->data + ETH_HLEN;
  if ((void *)(outer + 1) > (void *)(long)ctx->data_end) return XDP_DROP;
  bool is_ipv6 = outer->version == 6;
  __u8 protocol = is_ipv6 ? ((struct ipv6hdr *)outer)->nexthdr : outer->protocol;
  if (bpf_xdp_adjust_head(ctx, overhead_bytes(is_ipv6, protocol == IPPROTO_UDP))) return XDP_DROP;
  void *eth = (void *)(long)ctx->data;
  if (eth + ETH_HLEN > (void *)(long)ctx->data_end) return XDP_DROP;
  write_ethernet(eth, macs, family);
  return XDP_TX;
}
