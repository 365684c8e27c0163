// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The two formats of the tunnel. `lib/packet/tunnel.ts` is the reference, and tests compare both byte for byte.
//
//   IP-in-IP     [ IP | inner packet ]                 RFC 2003, RFC 2473
//   GRE-in-UDP   [ IP | UDP | GRE | inner packet ]     RFC 8086
#pragma once
#include "common.h"

#define TUNNEL_PORT 4754
#define ENTROPY_PORT_FIRST 0xc000 // the source port has 14 bits of the flow hash
#define OUTER_TTL 64
#define OUTER_WORDS_MAX 13 // IPv6, UDP and GRE

// The backend tag on a SYN, see `lib/packet/backend-tag.ts`.
#define NO_TAG (-1)
#define TO_OWNER 0
#define TAG_FIELD_BITS 0x7fff
#define TAG_BITS 0x3fff

// Initial outer TTLs that mark a SYN that the host may return to its MUX, and a SYN that is being returned. The network
// may subtract up to 30. Other tunnel packets start with at most 192 (`agent/dataplane/shared-address.ts`).
#define RETURNABLE_TTL 223
#define RETURNED_TTL 255
#define HOPS_OF_TUNNEL 30

static __always_inline bool had_ttl(__u8 ttl, __u8 first) { return (__u8)(first - ttl) <= HOPS_OF_TUNNEL; }

// The headers between the outer IP header and the inner packet, in network order.
struct gre_in_udp {
  __u16 source_port, destination_port, length, checksum;
  __u16 gre_flags, ether_type;
};

static __always_inline bool is_ip_in_ip(__u8 protocol) { return protocol == IPPROTO_IPIP || protocol == IPPROTO_IPV6; }

// True for the inner destinations of messages between hosts and MUXes.
static __always_inline bool is_message_address(__be32 address) {
  return address == bpf_htonl(HOST_PROBE_ADDRESS) || address == bpf_htonl(FASTPATH_ADDRESS);
}

// `port` is a destination port in network order.
static __always_inline bool is_tunnel_port(__u8 protocol, __u16 port) {
  return protocol == IPPROTO_UDP && port == bpf_htons(TUNNEL_PORT);
}

// True if protocol and destination port are those of a tunnel packet. An ICMP error may quote no more than these.
static __always_inline bool is_to_tunnel(__u8 protocol, __u16 port) {
  return is_ip_in_ip(protocol) || is_tunnel_port(protocol, port);
}

// Returns the inner IP version (4 or 6) for an outer protocol number, or 0 if the protocol is not IP-in-IP.
static __always_inline int family_in_ip(__u8 protocol) {
  if (protocol == IPPROTO_IPIP) return 4;
  return protocol == IPPROTO_IPV6 ? 6 : 0;
}

// Returns the family of the packet in a datagram, 4 or 6; 0: the datagram is no tunnel packet.
static __always_inline int family_in_udp(const struct gre_in_udp *udp) {
  if (udp->destination_port != bpf_htons(TUNNEL_PORT) || udp->gre_flags) return 0;
  return family_of_type(udp->ether_type);
}

// Number of bytes that the tunnel adds to a packet.
static __always_inline __u32 overhead_bytes(bool is_ipv6, bool is_udp) {
  return ip_header_bytes(is_ipv6) + (is_udp ? sizeof(struct gre_in_udp) : 0);
}

// Flags for `bpf_skb_adjust_room` that describe the outer headers, so that the kernel can still segment a GSO packet.
static __always_inline __u64 room_flags(bool is_ipv6, bool is_udp) {
  return BPF_F_ADJ_ROOM_FIXED_GSO | (is_ipv6 ? BPF_F_ADJ_ROOM_ENCAP_L3_IPV6 : BPF_F_ADJ_ROOM_ENCAP_L3_IPV4) |
         (is_udp ? BPF_F_ADJ_ROOM_ENCAP_L4_UDP : 0);
}

static __always_inline __u32 tos_of(const void *ip, int family) {
  return family == 4 ? ((const struct iphdr *)ip)->tos : bpf_ntohl(*(const __u32 *)ip) >> 20 & 0xff;
}

static __always_inline __u32 length_of(const void *ip, int family) {
  if (family == 4) return bpf_ntohs(((const struct iphdr *)ip)->tot_len);
  return bpf_ntohs(((const struct ipv6hdr *)ip)->payload_len) + sizeof(struct ipv6hdr);
}

static __always_inline __u32 outer_protocol(int family, bool is_udp) {
  if (is_udp) return IPPROTO_UDP;
  return family == 4 ? IPPROTO_IPIP : IPPROTO_IPV6;
}

// The functions below write whole 32-bit words, and assume a little-endian CPU.

static __always_inline void write_gre_in_udp(__u32 *udp, __u32 inner_bytes, int family, __u32 hash) {
  udp[0] = bpf_htons((__u16)hash | ENTROPY_PORT_FIRST) | (__u32)bpf_htons(TUNNEL_PORT) << 16;
  udp[1] = bpf_htons(inner_bytes + sizeof(struct gre_in_udp)); // no checksum
  udp[2] = (__u32)bpf_htons(family == 4 ? ETH_P_IP : ETH_P_IPV6) << 16;
}

// Writes the outer headers for the packet `inner` of `family`. Both addresses are in network order.
static __always_inline void write_tunnel4(__u32 *outer, __u32 from, __u32 to, const void *inner, int family,
                                          bool is_udp, __u32 hash) {
  __u32 inner_bytes = length_of(inner, family);
  __u32 first =
      IPV4_WITHOUT_OPTIONS | tos_of(inner, family) << 8 | bpf_htons(inner_bytes + overhead_bytes(false, is_udp)) << 16;
  __u32 second = bpf_htons(IPV4_DONT_FRAGMENT) << 16;
  __u32 third = OUTER_TTL | outer_protocol(family, is_udp) << 8;
  __u64 words = (__u64)first + from + to + second + third;
  __u32 sum = (words & 0xffff) + (words >> 16);
  sum = (sum & 0xffff) + (sum >> 16);
  sum += sum >> 16;
  outer[0] = first;
  outer[1] = second;
  outer[2] = third | ~sum << 16;
  outer[3] = from;
  outer[4] = to;
  if (is_udp) write_gre_in_udp(outer + 5, inner_bytes, family, hash);
}

// As `write_tunnel4`, with an outer IPv6 header. `from` is in network order, and `to` in host order.
static __always_inline void write_tunnel6(__u32 *outer, const volatile __u32 *from, const __u32 *to, const void *inner,
                                          int family, bool is_udp, __u32 hash) {
  __u32 inner_bytes = length_of(inner, family);
  __u32 payload_bytes = inner_bytes + (is_udp ? sizeof(struct gre_in_udp) : 0);
  outer[0] = bpf_htonl(6u << 28 | tos_of(inner, family) << 20 | (hash & IPV6_FLOW_LABEL));
  outer[1] = bpf_htons(payload_bytes) | outer_protocol(family, is_udp) << 16 | OUTER_TTL << 24;
  for (int at = 0; at < 4; at++) {
    outer[2 + at] = from[at];
    outer[6 + at] = bpf_htonl(to[at]);
  }
  if (is_udp) write_gre_in_udp(outer + 10, inner_bytes, family, hash);
}

// Adds a backend tag to headers that `write_tunnel4` or `write_tunnel6` has just written, and raises the TTL to `ttl`.
static __always_inline void write_backend_tag(__u32 *outer, bool is_ipv6, __u16 tag, __u8 ttl) {
  __u32 raised = ttl - OUTER_TTL;
  if (is_ipv6) {
    outer[0] = (outer[0] & ~bpf_htonl(TAG_FIELD_BITS)) | bpf_htonl(tag);
    outer[1] += raised << 24;
    return;
  }
  __u32 sum = (~outer[2] >> 16) + bpf_htons(tag) + raised; // RFC 1624
  sum = (sum & 0xffff) + (sum >> 16);
  sum += sum >> 16;
  outer[1] |= bpf_htons(tag);
  outer[2] = ((outer[2] & 0xffff) + raised) | ~sum << 16;
}
