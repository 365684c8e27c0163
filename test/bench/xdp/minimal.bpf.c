// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The smallest possible encapsulating load balancer: it adds an outer header for the one host of a VIP. It has no
// ports, flows or counters. Only `npm run bench:xdp` uses it, to compare the MUX's program with it.
#include "../../../mux/kernel/bpf/measure.h"

#define OWN 0x010200c0 // 192.0.2.1 in network order

MAP(vips, BPF_MAP_TYPE_HASH, __u32, __u32, 65536, 0);

SEC("xdp") int take(struct xdp_md *ctx) {
  void *eth = (void *)(long)ctx->data;
  void *end = (void *)(long)ctx->data_end;
  struct iphdr *ip = eth + ETH_HLEN;
  if ((void *)(ip + 1) > end || *(__u16 *)(eth + ETHER_TYPE_AT) != bpf_htons(ETH_P_IP)) return XDP_PASS;
  __u32 *host = bpf_map_lookup_elem(&vips, &ip->daddr);
  if (!host) return XDP_PASS;
  struct macs macs = read_macs(eth);
  __u32 first = IPV4_WITHOUT_OPTIONS | bpf_htons(bpf_ntohs(ip->tot_len) + sizeof *ip) << 16;
  __u32 third = OUTER_TTL | IPPROTO_IPIP << 8;
  __u32 sum =
      (first & 0xffff) + (first >> 16) + third + (OWN & 0xffff) + (OWN >> 16) + (*host & 0xffff) + (*host >> 16);
  sum = (sum & 0xffff) + (sum >> 16);
  sum += sum >> 16;
  if (bpf_xdp_adjust_head(ctx, -(int)sizeof *ip)) return XDP_DROP;
  eth = (void *)(long)ctx->data;
  if (eth + ETH_HLEN + sizeof *ip > (void *)(long)ctx->data_end) return XDP_DROP;
  write_ethernet(eth, reversed(macs), 4);
  __u32 *outer = eth + ETH_HLEN;
  outer[0] = first;
  outer[1] = 0;
  outer[2] = third | ~sum << 16;
  outer[3] = OWN;
  outer[4] = *host;
  return is_measured ? undo(ctx, macs, 4) : XDP_TX;
}

char _license[] SEC("license") = "Dual MIT/GPL";
