// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Divides the packets that no program forwards between the pipeline and the kernel, by the table in ours.h. Other
// software on this server uses the same protocols and ports, and must get its packets.
#pragma once
#include "balance.h"

#define PATH_TEST_MAGIC 0x616e616e // its first bytes, see `mux/routing/path-test-packets.ts`

// The port is an ephemeral one, so a reply to any client on this server may have it.
static __always_inline bool is_of_peer(const struct packet *packet, void *end) {
  struct udphdr *udp = packet->transport;
  if (packet->protocol != IPPROTO_UDP || (void *)(udp + 1) > end || udp->dest != bpf_htons(PEER_PORT)) return false;
  __be32 *magic = (void *)(udp + 1);
  return udp->source == udp->dest || ((void *)(magic + 1) <= end && *magic == bpf_htonl(PATH_TEST_MAGIC));
}

// True for IP-in-IP of other software, such as Calico. That may have the mark of a relay by chance.
static __always_inline bool is_foreign_tunnel(const struct packet *packet, int family, void *end) {
  struct address to;
  if (packet->protocol == IPPROTO_IPIP) {
    struct iphdr *inner = packet->transport;
    if ((void *)(inner + 1) > end) return true;
    if (is_message_address(inner->daddr)) return false;
    to = mapped_ipv4(inner->daddr);
  } else if (packet->protocol == IPPROTO_IPV6) {
    struct ipv6hdr *inner = packet->transport;
    if ((void *)(inner + 1) > end) return true;
    __builtin_memcpy(&to, &inner->daddr, sizeof to);
  } else {
    return false;
  }
  if (is_listed_vip(&to)) return false;
  // Peers also relay for VIPs that this MUX does not announce. Without the kernel's tables, only the mark tells.
  if (!shared.balances) return !has_relay_mark(packet, family);
  for (int at = 0; at < 4; at++) to.word[at] = bpf_ntohl(to.word[at]);
  return !find_vip((const struct host_address *)&to);
}

static __always_inline bool is_returned(const struct packet *packet, int family) {
  if (family == 4) return had_ttl(((struct iphdr *)packet->transport - 1)->ttl, RETURNED_TTL);
  return had_ttl(((struct ipv6hdr *)packet->transport - 1)->hop_limit, RETURNED_TTL);
}

// NEXT_MEMBER: see `mux-returns.h`.
enum receiver { KERNEL, PIPELINE, PIPELINE_AS_VIP, BOTH, NEXT_MEMBER };

// Returns who gets a frame that no program forwards.
static __always_inline enum receiver receiver_of(void *eth, void *end) {
  struct packet packet;
  int family = parse(eth, end, &packet);
  if (!family) return KERNEL;
  enum listing *what = bpf_map_lookup_elem(&listed, &packet.to);
  if (!what || is_discovery(&packet, end)) return KERNEL;
  if (*what == ALL) return PIPELINE_AS_VIP;
  if (family == 4 && ((struct iphdr *)packet.transport - 1)->frag_off & bpf_htons(IPV4_FRAGMENTED)) return KERNEL;
  if (is_of_peer(&packet, end)) return PIPELINE;
  if (!is_of_tunnels(&packet, family, end)) return KERNEL;
  if (packet.protocol == IPPROTO_ICMP || packet.protocol == IPPROTO_ICMPV6) return BOTH; // others have tunnels, too
  enum receiver receiver = is_returned(&packet, family) ? NEXT_MEMBER : PIPELINE;
  if (*what == SHARED && receiver == PIPELINE && !is_meant_for_mux(&packet, family, end)) return KERNEL;
  return is_foreign_tunnel(&packet, family, end) ? KERNEL : receiver;
}
