// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Selects the packets for the process that loads the program. The kernel gets all others.
//
//   address in `listed`, ALL       a VIP: every packet
//   address in `listed`, TUNNELS   this server: tunnel packets, ICMP errors about them, and messages of other MUXes
//   anything else                  for the kernel: BGP, BFD, ssh, the Managers
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include "tunnel.h"

#define TUNNELS 2
#define PEER_PORT 46802

struct address { __u32 word[4]; }; // IPv4 as ::ffff:a.b.c.d

struct { __uint(type, BPF_MAP_TYPE_XSKMAP); __uint(max_entries, 64); __type(key, __u32); __type(value, __u32); } sockets SEC(".maps");
struct { __uint(type, BPF_MAP_TYPE_HASH); __uint(max_entries, 65536); __uint(map_flags, BPF_F_NO_PREALLOC); __type(key, struct address); __type(value, __u32); } listed SEC(".maps");

struct packet { struct address to; __u8 protocol; void *transport; };

// Returns the address family, 4 or 6, or 0 if the frame has no IP packet.
static __always_inline int parse(void *data, void *end, struct packet *packet) {
  struct ethhdr *eth = data;
  if ((void *)(eth + 1) > end) return 0;
  if (eth->h_proto == bpf_htons(ETH_P_IP)) {
    struct iphdr *ip = (void *)(eth + 1);
    if ((void *)(ip + 1) > end) return 0;
    packet->to = (struct address){ { 0, 0, bpf_htonl(0xffff), ip->daddr } };
    packet->protocol = ip->protocol;
    packet->transport = ip + 1;
    return 4;
  }
  if (eth->h_proto != bpf_htons(ETH_P_IPV6)) return 0;
  struct ipv6hdr *ip = (void *)(eth + 1);
  if ((void *)(ip + 1) > end) return 0;
  __builtin_memcpy(&packet->to, &ip->daddr, 16);
  packet->protocol = ip->nexthdr;
  packet->transport = ip + 1;
  return 6;
}

// True for packets of tunnels, among the packets to this server's own address.
static __always_inline int is_of_tunnels(const struct packet *packet, int family, void *end) {
  if (is_ip_in_ip(packet->protocol)) return 1;
  __u8 *at = packet->transport;
  if (packet->protocol == IPPROTO_UDP) {
    if ((void *)(at + sizeof(struct udphdr)) > end) return 0;
    __u16 port = *(__u16 *)(at + 2);
    return port == bpf_htons(PEER_PORT) || is_tunnel_port(IPPROTO_UDP, port);
  }
  // An error quotes the outer header, and at least the ports behind it.
  if (family == 4 && packet->protocol == IPPROTO_ICMP)
    return (void *)(at + 32) <= end && (at[0] == 3 || at[0] == 11) && is_to_tunnel(at[17], *(__u16 *)(at + 30));
  if (family == 6 && packet->protocol == IPPROTO_ICMPV6)
    return (void *)(at + 52) <= end && at[0] < 128 && is_to_tunnel(at[14], *(__u16 *)(at + 50));
  return 0;
}
