// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Reads the headers of a packet for the tc programs of MUX and host. `read_ip` reads one IP header, and `parse` also
// reads fragment headers and ports. Only the MUX's fast path has its own parser (`mux/kernel/bpf/mux-packet.h`).
#pragma once
#include "tunnel.h"

enum access { BY_COPY, IN_PLACE };

// `inner_family`: IP version of the encapsulated packet, 4 or 6; 0: none. The caller sets it from `read_tunnel`.
// `id`: the IPv4 identification, or the bits of the IPv6 flow label that carry the backend tag.
struct ip {
  struct address source, destination;
  __u16 checksum, id, total_bytes;
  __u8 protocol, bytes, ecn, ttl;
  bool is_ipv6, is_whole;
  __u8 inner_family;
};

// Returns a pointer to the header at offset `at`, in the packet or copied to `copy`; 0: the packet is too short.
// IN_PLACE saves a helper call if the header is in the skb's linear data, as it usually is.
static __always_inline const void *header_at(struct __sk_buff *skb, enum access access, __u32 at, void *copy,
                                             __u32 bytes) {
  if (access == IN_PLACE) {
    void *header = (void *)(long)skb->data + at;
    if (header + bytes <= (void *)(long)skb->data_end) return header;
  }
  return bpf_skb_load_bytes(skb, at, copy, bytes) ? 0 : copy;
}

static __always_inline bool read_ip(struct __sk_buff *skb, enum access access, __u32 at, bool is_ipv6, struct ip *to) {
  if (is_ipv6) {
    struct ipv6hdr copy;
    const struct ipv6hdr *ip = header_at(skb, access, at, &copy, sizeof copy);
    if (!ip || ip->version != 6) return false;
    __builtin_memcpy(&to->source, &ip->saddr, sizeof to->source);
    __builtin_memcpy(&to->destination, &ip->daddr, sizeof to->destination);
    to->protocol = ip->nexthdr;
    to->ttl = ip->hop_limit;
    to->bytes = sizeof copy;
    to->ecn = ip->flow_lbl[0] >> 4 & ECN_BITS;
    to->is_ipv6 = true;
    to->checksum = 0;
    to->id = *(__u16 *)&ip->flow_lbl[1] & bpf_htons(TAG_FIELD_BITS);
    to->total_bytes = bpf_ntohs(ip->payload_len) + sizeof copy;
    to->is_whole = ip->hop_limit && bpf_ntohs(ip->payload_len) + at + sizeof copy <= skb->len;
    return true;
  }
  struct iphdr copy;
  const struct iphdr *ip = header_at(skb, access, at, &copy, sizeof copy);
  if (!ip || ip->version != 4) return false;
  to->source = mapped_ipv4(ip->saddr);
  to->destination = mapped_ipv4(ip->daddr);
  to->protocol = ip->protocol;
  to->ttl = ip->ttl;
  to->bytes = sizeof copy;
  to->ecn = ip->tos & ECN_BITS;
  to->is_ipv6 = false;
  to->checksum = ip->check;
  to->id = ip->id;
  to->total_bytes = bpf_ntohs(ip->tot_len);
  to->is_whole = ip->ttl && ip->ihl == sizeof copy / 4 && !(ip->frag_off & bpf_htons(IPV4_FRAGMENTED)) &&
                 bpf_ntohs(ip->tot_len) + at <= skb->len;
  return true;
}

// As `header_at`, for a header that begins `skipped` bytes behind the outer header `ip`.
static __always_inline const void *behind(struct __sk_buff *skb, const struct ip *ip, __u32 skipped, void *copy,
                                          __u32 bytes) {
  return header_at(skb, IN_PLACE, ETH_HLEN + ip->bytes + skipped, copy, bytes);
}

// True for neighbour discovery (RFC 4861), which may be addressed to a VIP, and for ICMPv6 cut off before its type.
static __always_inline bool is_discovery(struct __sk_buff *skb, const struct ip *ip) {
  __u8 type;
  if (!ip->is_ipv6 || ip->protocol != IPPROTO_ICMPV6) return false;
  return bpf_skb_load_bytes(skb, ETH_HLEN + ip->bytes, &type, 1) || is_discovery_type(type);
}

// Returns the family of the packet behind the outer header `ip`; 0: this is no tunnel packet.
static __always_inline int read_tunnel(struct __sk_buff *skb, enum access access, const struct ip *ip) {
  if (ip->protocol != IPPROTO_UDP) return family_in_ip(ip->protocol);
  struct gre_in_udp copy;
  const struct gre_in_udp *udp = ip->is_whole ? header_at(skb, access, ETH_HLEN + ip->bytes, &copy, sizeof copy) : 0;
  return udp ? family_in_udp(udp) : 0;
}

// True for an ICMP error about an encapsulated packet.
static __always_inline bool is_tunnel_error(struct __sk_buff *skb, const struct ip *ip) {
  __u8 type, protocol;
  __u16 port;
  __u32 at = ETH_HLEN + ip->bytes;
  __u32 quoted = at + ICMP_HEADER_BYTES; // the quoted IP header is as long as the error's own
  if (ip->protocol != (ip->is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP)) return false;
  if (bpf_skb_load_bytes(skb, at, &type, 1) ||
      bpf_skb_load_bytes(skb,
                         quoted + (ip->is_ipv6 ? offsetof(struct ipv6hdr, nexthdr) : offsetof(struct iphdr, protocol)),
                         &protocol, 1) ||
      bpf_skb_load_bytes(skb, quoted + ip->bytes + offsetof(struct udphdr, dest), &port, sizeof port))
    return false;
  return is_path_error(type, ip->is_ipv6) && is_to_tunnel(protocol, port);
}

// The beginning of a message between a host and a MUX, inside a tunnel.
struct message {
  struct iphdr ip;
  struct udphdr udp;
  __u32 magic, kind;
};

static __always_inline bool has_relay_mark(const struct ip *ip) {
  return !ip->is_ipv6 && ip->id == bpf_htons(RELAY_ID);
}

// True for tunnel packets that are meant for a MUX and not for a Host Agent: relays of peers, and messages of hosts.
static __always_inline bool is_meant_for_mux(struct __sk_buff *skb, const struct ip *ip) {
  if (has_relay_mark(ip)) return true;
  struct message copy;
  __u32 skipped = ip->protocol == IPPROTO_UDP ? sizeof(struct gre_in_udp) : 0;
  const struct message *inner = behind(skb, ip, skipped, &copy, sizeof copy);
  if (!inner || inner->ip.version != 4 || inner->ip.protocol != IPPROTO_UDP) return false;
  if (inner->ip.daddr == bpf_htonl(HOST_PROBE_ADDRESS)) return inner->kind != bpf_htonl(HOST_PROBE);
  return inner->ip.daddr == bpf_htonl(FASTPATH_ADDRESS) && inner->udp.dest == bpf_htons(HOST_MESSAGE_PORT);
}

// Reads the IP header behind a frame's Ethernet header. Returns false if it has none.
static __always_inline bool read_outer(struct __sk_buff *skb, enum access access, struct ip *to) {
  int family = family_of_type(skb->protocol);
  return family && read_ip(skb, access, ETH_HLEN, family == 6, to);
}

struct packet {
  struct address source, destination;
  __u32 transport, fragment_id; // offset of the transport header; IP identification for reassembly
  __u16 source_port, destination_port, echo_id;
  __u8 protocol, icmp_type;
  bool is_ipv6;
  bool is_syn;      // SYN without ACK
  bool answers_syn; // SYN with ACK, or the reset of a closed port
  bool is_reset, is_fin;
  bool is_fragment, is_later_fragment; // later fragments have no ports
};

// Returns false if there is no IP packet, or an incomplete one.
static __always_inline bool parse(struct __sk_buff *skb, __u32 at, struct packet *packet) {
  struct ip ip;
  __u8 first;
  __builtin_memset(packet, 0, sizeof *packet);
  if (bpf_skb_load_bytes(skb, at, &first, 1) || !read_ip(skb, BY_COPY, at, first >> 4 == 6, &ip)) return false;
  packet->source = ip.source;
  packet->destination = ip.destination;
  packet->is_ipv6 = ip.is_ipv6;
  packet->protocol = ip.protocol;
  packet->transport = at + (ip.is_ipv6 ? sizeof(struct ipv6hdr) : (first & 15) * 4);
  if (!ip.is_ipv6) {
    struct {
      __u16 id, offset;
    } part;
    if (bpf_skb_load_bytes(skb, at + offsetof(struct iphdr, id), &part, sizeof part)) return false;
    packet->fragment_id = part.id;
    packet->is_fragment = (part.offset & bpf_htons(IPV4_FRAGMENTED)) != 0;
    packet->is_later_fragment = (part.offset & bpf_htons(IPV4_FRAGMENT_OFFSET)) != 0;
  } else if (ip.protocol == IPPROTO_FRAGMENT) {
    struct {
      __u8 next, unused;
      __u16 offset;
      __u32 id;
    } part;
    if (bpf_skb_load_bytes(skb, packet->transport, &part, sizeof part)) return false;
    packet->protocol = part.next;
    packet->fragment_id = part.id;
    packet->transport += sizeof part;
    packet->is_fragment = true;
    packet->is_later_fragment = (part.offset & bpf_htons(IPV6_FRAGMENT_OFFSET)) != 0;
  }
  if (packet->is_later_fragment) return true;
  if (packet->protocol == (packet->is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP)) {
    bpf_skb_load_bytes(skb, packet->transport + ICMP_ECHO_ID, &packet->echo_id, sizeof packet->echo_id); // else 0
    return !bpf_skb_load_bytes(skb, packet->transport, &packet->icmp_type, 1);
  }
  if (packet->protocol != IPPROTO_TCP && packet->protocol != IPPROTO_UDP) return true;
  if (bpf_skb_load_bytes(skb, packet->transport, &packet->source_port, 2 * sizeof(__u16))) return false; // both ports
  if (packet->protocol == IPPROTO_UDP) return true;
  struct {
    __u32 sequence, acknowledged;
    __u8 length, flags;
    __u16 window;
  } tcp;
  if (bpf_skb_load_bytes(skb, packet->transport + offsetof(struct tcphdr, seq), &tcp, sizeof tcp)) return false;
  __u8 flags = tcp.flags & (TCP_SYN | TCP_ACK | TCP_RST);
  packet->is_syn = flags == TCP_SYN;
  packet->is_reset = flags & TCP_RST;
  packet->is_fin = tcp.flags & TCP_FIN;
  packet->answers_syn = flags == (TCP_SYN | TCP_ACK) || (flags == (TCP_RST | TCP_ACK) && !tcp.sequence);
  return true;
}

static __always_inline bool has_ports(const struct packet *packet) {
  return !packet->is_later_fragment && (packet->protocol == IPPROTO_TCP || packet->protocol == IPPROTO_UDP);
}
static __always_inline bool is_icmp(const struct packet *packet) {
  return !packet->is_later_fragment && packet->protocol == (packet->is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP);
}
static __always_inline bool is_echo(const struct packet *packet) {
  return is_icmp(packet) && packet->icmp_type == (packet->is_ipv6 ? ICMPV6_ECHO : ICMP_ECHO);
}
static __always_inline bool is_echo_reply(const struct packet *packet) {
  return is_icmp(packet) && packet->icmp_type == (packet->is_ipv6 ? ICMPV6_ECHO_REPLY : ICMP_ECHO_REPLY);
}
static __always_inline bool is_icmp_error(const struct packet *packet) {
  __u8 type = packet->icmp_type;
  if (!is_icmp(packet)) return false;
  if (packet->is_ipv6) return type >= ICMPV6_UNREACHABLE && type <= ICMPV6_PARAMETER_PROBLEM;
  return type == ICMP_UNREACHABLE || type == ICMP_TIME_EXCEEDED || type == ICMP_PARAMETER_PROBLEM;
}
