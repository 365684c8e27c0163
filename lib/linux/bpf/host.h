// SPDX-License-Identifier: MIT OR GPL-2.0
// Known flows of a host. The agent has decided on them, and the programs look them up and translate their packets
// without the agent. The interfaces are:
//
//   the uplink             tunnel packets from a MUX, or plain packets between machines
//   a machine's interface  veth or tap: every packet comes from the machine
//   a bridge               several machines behind one interface, with others that the agent does not serve
//
// The tc programs and the filters of packet sockets share `judge`. Packet sockets see a packet before tc does, so the
// agent gets exactly the packets that tc then drops.
#pragma once
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <stddef.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include "tunnel.h"

#define FLOWS_MAX 131072 // maximum number of NAT entries of an agent; each flow has two keys

struct address {
  __u32 word[4];
}; // network order; IPv4 as ::ffff:a.b.c.d

// Fields of a received packet. `at`: outer destination for encapsulated packets from the wire, zero for plain ones;
// index of the interface for packets from a machine.
struct flow_key {
  struct address source, destination, at;
  __u16 source_port, destination_port;
  __u32 protocol; // transport protocol, plus 256 for packets from the wire
};
struct flow {
  struct address address; // new source for packets from a machine, new destination for packets from the wire
  union {
    struct address next_hop; // from the wire: the machine; with `has_far_end` the Ethernet addresses of frames to it
    __u64 chosen_hop;        // from a machine: epoch and place of its hop, see host-routes.h
  };
  __u32 interface;       // from the wire: interface that leads to the machine; 0: this server is the machine
  __u32 record, version; // the flow is valid only while the record has this version
  __u16 port;
  __u16 has_far_end; // 1: `interface` is a veth whose other end is in another network namespace
};
// State of a flow, in memory shared with the agent. In each pair, [0] belongs to packets from the wire and [1] to
// packets from the machine.
struct record {
  __u32 version;
  __u32 seen;            // time of the newest packet: monotonic clock in units of 2^20 ns
  __u32 acknowledged[2]; // newest acknowledgement numbers; a reset of an idle connection needs them
  __u64 packets[2], bytes[2];
  __u32 notes[4]; // notes of the agent, not used here
};

#define LOCATOR 1 // leads to a machine of this host: packets to it from the wire go to the agent
#define SERVER 2  // this server itself is a machine: only encapsulated packets to it go to the agent
#define GATEWAY 4 // address of this server that machines may reach
#define MACHINE 8 // own address of a machine, which distinguishes it from others behind the same bridge

struct {
  __uint(type, BPF_MAP_TYPE_HASH);
  __uint(max_entries, 2 * FLOWS_MAX);
  __uint(map_flags, BPF_F_NO_PREALLOC);
  __type(key, struct flow_key);
  __type(value, struct flow);
} flows SEC(".maps");
struct {
  __uint(type, BPF_MAP_TYPE_ARRAY);
  __uint(max_entries, FLOWS_MAX);
  __uint(map_flags, BPF_F_MMAPABLE);
  __type(key, __u32);
  __type(value, struct record);
} records SEC(".maps");
struct {
  __uint(type, BPF_MAP_TYPE_HASH);
  __uint(max_entries, 16384);
  __uint(map_flags, BPF_F_NO_PREALLOC);
  __type(key, struct address);
  __type(value, __u32);
} addresses SEC(".maps");
// Outer source addresses that may send encapsulated packets.
struct {
  __uint(type, BPF_MAP_TYPE_HASH);
  __uint(max_entries, 1024);
  __uint(map_flags, BPF_F_NO_PREALLOC);
  __type(key, struct address);
  __type(value, __u32);
} muxes SEC(".maps");

// Values of skb->mark. The program that reads one clears it.
#define DELIVERED 0x41 // the agent, or a program in its place, sends the packet to a machine
#define LIFTED 0x42    // a machine on a bridge has sent the packet, and it concerns a VIP (host-bridge.bpf.c)

enum side { WIRE, CABLE, BRIDGE };
enum access { BY_COPY, IN_PLACE };
enum verdict { NOT_OURS, FOR_AGENT, KNOWN };

// `inner_family`: of the packet in the tunnel, 4 or 6; 0: there is none. `read_tunnel` sets it.
struct ip {
  struct address source, destination;
  __u16 checksum, total_bytes;
  __u8 protocol, bytes, ecn, is_ipv6, is_whole, inner_family;
};
// `has_key`: the packet has ports, and `key`, `tcp_flags` and `tcp_bytes` are set. `mss_max`: 0, or the maximum for the
// option of a SYN. `record`: 0 for connections of connections.h.
struct hit {
  struct flow_key key;
  struct flow *flow;
  struct record *record;
  __u32 acknowledged, mss_max;
  __u16 checksum; // of an inner IPv4 header
  __u8 outer_bytes, outer_is_ipv6, is_ipv6, is_congested, has_key, tcp_flags, tcp_bytes;
};

// Index of the interface at which the program runs. Without `volatile`, clang would create a pointer into the context,
// which the verifier rejects.
static __always_inline __u32 interface_of(struct __sk_buff *skb) { return ((volatile struct __sk_buff *)skb)->ifindex; }

// Returns the place of a header in the packet, or a copy in `copy`; 0: the packet is too short. Only tc programs can
// read a packet in place, which needs no function call. Its first bytes are usually contiguous.
static __always_inline const void *header_at(struct __sk_buff *skb, enum access access, __u32 at, void *copy,
                                             __u32 bytes) {
  if (access == IN_PLACE) {
    void *header = (void *)(long)skb->data + at;
    if (header + bytes <= (void *)(long)skb->data_end) return header;
  }
  return bpf_skb_load_bytes(skb, at, copy, bytes) ? 0 : copy;
}

static __always_inline int read_ip(struct __sk_buff *skb, enum access access, __u32 at, int is_ipv6, struct ip *to) {
  if (is_ipv6) {
    struct ipv6hdr copy;
    const struct ipv6hdr *ip = header_at(skb, access, at, &copy, sizeof copy);
    if (!ip || ip->version != 6) return 0;
    __builtin_memcpy(&to->source, &ip->saddr, 16);
    __builtin_memcpy(&to->destination, &ip->daddr, 16);
    to->protocol = ip->nexthdr, to->bytes = sizeof copy, to->ecn = ip->flow_lbl[0] >> 4 & 3, to->is_ipv6 = 1,
    to->checksum = 0;
    to->total_bytes = bpf_ntohs(ip->payload_len) + sizeof copy;
    to->is_whole = ip->hop_limit && bpf_ntohs(ip->payload_len) + at + sizeof copy <= skb->len;
    return 1;
  }
  struct iphdr copy;
  const struct iphdr *ip = header_at(skb, access, at, &copy, sizeof copy);
  if (!ip || ip->version != 4) return 0;
  to->source = (struct address){{0, 0, bpf_htonl(0xffff), ip->saddr}};
  to->destination = (struct address){{0, 0, bpf_htonl(0xffff), ip->daddr}};
  to->protocol = ip->protocol, to->bytes = sizeof copy, to->ecn = ip->tos & 3, to->is_ipv6 = 0,
  to->checksum = ip->check;
  to->total_bytes = bpf_ntohs(ip->tot_len);
  to->is_whole =
      ip->ttl && ip->ihl == 5 && !(ip->frag_off & bpf_htons(0x3fff)) && bpf_ntohs(ip->tot_len) + at <= skb->len;
  return 1;
}

// Returns the family of the packet behind the outer header `ip`; 0: this is no tunnel packet.
static __always_inline int read_tunnel(struct __sk_buff *skb, enum access access, const struct ip *ip) {
  if (ip->protocol != IPPROTO_UDP) return family_in_ip(ip->protocol);
  struct gre_in_udp copy;
  const struct gre_in_udp *udp = ip->is_whole ? header_at(skb, access, ETH_HLEN + ip->bytes, &copy, sizeof copy) : 0;
  return udp ? family_in_udp(udp) : 0;
}

// True for an ICMP error about an encapsulated packet.
static __always_inline int is_tunnel_error(struct __sk_buff *skb, const struct ip *ip) {
  __u8 type, protocol;
  __u16 port;
  __u32 at = ETH_HLEN + ip->bytes, quoted = at + 8; // the quoted header is as long as the error's
  if (ip->protocol != (ip->is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP)) return 0;
  if (bpf_skb_load_bytes(skb, at, &type, 1) || bpf_skb_load_bytes(skb, quoted + (ip->is_ipv6 ? 6 : 9), &protocol, 1) ||
      bpf_skb_load_bytes(skb, quoted + ip->bytes + 2, &port, sizeof port))
    return 0;
  return (ip->is_ipv6 ? type < 128 : type == 3 || type == 11) && is_to_tunnel(protocol, port);
}

#define TCP_FIN 1
#define TCP_SYN 2
#define TCP_RST 4
#define TCP_ACK 16

static __always_inline bool has_flag(const struct address *address, __u32 flag) {
  __u32 *what = bpf_map_lookup_elem(&addresses, address);
  return what && *what & flag;
}

// Returns 0 if the packet is for the kernel, by its addresses.
static __always_inline int is_for_agent(struct __sk_buff *skb, enum side side, const struct ip *ip) {
  __u32 *what = bpf_map_lookup_elem(&addresses, &ip->destination);
  if (side == WIRE)
    return what && (*what & LOCATOR || (*what & SERVER && (ip->inner_family || is_tunnel_error(skb, ip))));
  if (side == BRIDGE && skb->mark == LIFTED) return 1;
  if (skb->mark == DELIVERED) return 0; // for this server itself, see `enter_at`
  if (what && *what & GATEWAY) return 0;
  if (side == CABLE) return 1;
  what = bpf_map_lookup_elem(&addresses, &ip->source);
  return what && *what & MACHINE;
}

// Looks up the flow of a packet. Returns 0 if the kernel cannot handle it.
static __always_inline int find_flow(struct __sk_buff *skb, enum side side, enum access access, __u32 from,
                                     const struct ip *outer, struct hit *hit) {
  struct ip inner = *outer;
  __u32 at = ETH_HLEN;
  if (!outer->is_whole) return 0;
  __builtin_memset(hit, 0, sizeof *hit);
  if (side == WIRE && outer->inner_family) {
    hit->outer_bytes = overhead_bytes(outer->is_ipv6, outer->protocol == IPPROTO_UDP);
    at += hit->outer_bytes;
    if (!bpf_map_lookup_elem(&muxes, &outer->source) || !read_ip(skb, access, at, outer->inner_family == 6, &inner) ||
        !inner.is_whole)
      return 0;
    if (outer->total_bytes != hit->outer_bytes + inner.total_bytes) return 0;
    // A super-packet stays marked as a tunnel in UDP, so the kernel would cut its inner datagrams at the wrong place.
    if (outer->protocol == IPPROTO_UDP && inner.protocol == IPPROTO_UDP && ((volatile struct __sk_buff *)skb)->gso_size)
      return 0;
    if (outer->ecn == 3 && !inner.ecn) return 0; // RFC 6040: the agent drops it
    hit->outer_is_ipv6 = outer->is_ipv6, hit->is_congested = outer->ecn == 3;
    hit->key.at = outer->destination;
  } else if (side != WIRE)
    hit->key.at.word[3] = from;
  at += inner.bytes;
  hit->is_ipv6 = inner.is_ipv6, hit->checksum = inner.checksum;
  if (inner.protocol == IPPROTO_TCP) {
    struct tcphdr copy;
    const struct tcphdr *tcp = header_at(skb, access, at, &copy, sizeof copy);
    if (!tcp) return 0;
    hit->key.source_port = tcp->source, hit->key.destination_port = tcp->dest;
    hit->acknowledged = bpf_ntohl(tcp->ack_seq);
    hit->tcp_flags = ((__u8 *)tcp)[13], hit->tcp_bytes = (((__u8 *)tcp)[12] >> 4) * 4;
  } else {
    struct udphdr copy;
    const struct udphdr *udp = inner.protocol == IPPROTO_UDP ? header_at(skb, access, at, &copy, sizeof copy) : 0;
    if (!udp) return 0;
    hit->key.source_port = udp->source, hit->key.destination_port = udp->dest;
  }
  hit->key.source = inner.source, hit->key.destination = inner.destination;
  hit->key.protocol = inner.protocol | (side == WIRE ? 256 : 0);
  hit->has_key = 1;
  if (hit->tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST)) return 0;
  hit->flow = bpf_map_lookup_elem(&flows, &hit->key);
  if (!hit->flow) return 0;
  hit->record = bpf_map_lookup_elem(&records, &hit->flow->record);
  return hit->record && hit->record->version == hit->flow->version;
}

// Decides who handles a packet. Sets `hit` if the result is KNOWN. `from`: interface index in a machine's flows.
static __always_inline enum verdict judge(struct __sk_buff *skb, enum side side, enum access access, __u32 from,
                                          struct hit *hit) {
  struct ip ip;
  hit->has_key = 0;
  // a packet of a VLAN interface, or for another network card
  if (skb->vlan_present || (side == WIRE && skb->pkt_type == 3)) return NOT_OURS;
  if (skb->protocol != bpf_htons(ETH_P_IP) && skb->protocol != bpf_htons(ETH_P_IPV6)) return NOT_OURS;
  if (!read_ip(skb, access, ETH_HLEN, skb->protocol == bpf_htons(ETH_P_IPV6), &ip)) return NOT_OURS;
  __u8 first = ip.is_ipv6 ? ip.destination.word[0] & 0xff : 0;
  if (first == 0xff || (!ip.is_ipv6 && (ip.destination.word[3] & 0xf0) >= 0xe0))
    return NOT_OURS; // multicast, broadcast
  if (ip.is_ipv6 && ip.protocol == IPPROTO_ICMPV6) {
    __u8 type;
    if (bpf_skb_load_bytes(skb, ETH_HLEN + ip.bytes, &type, 1) || (type >= 133 && type <= 137))
      return NOT_OURS; // neighbour discovery
  }
  // Where most packets are of known flows, the addresses of the others are looked up afterwards.
  ip.inner_family = side == WIRE ? read_tunnel(skb, access, &ip) : 0;
  int is_mostly_known = side == CABLE || ip.inner_family;
  if (!is_mostly_known && !is_for_agent(skb, side, &ip)) return NOT_OURS;
  if (find_flow(skb, side, access, from, &ip, hit)) return KNOWN;
  return is_mostly_known && !is_for_agent(skb, side, &ip) ? NOT_OURS : FOR_AGENT;
}

static __always_inline void count(struct record *record, int from_machine, __u32 packets, __u32 bytes,
                                  __u32 acknowledged) {
  record->packets[from_machine] += packets ? packets : 1;
  record->bytes[from_machine] += bytes;
  if (acknowledged) record->acknowledged[from_machine] = acknowledged;
  record->seen = bpf_ktime_get_coarse_ns() >> 20; // some ms late
}

// The changed part of a packet: from the checksum of the IPv4 header to the ports. `unused` aligns the addresses.
struct ends {
  __u16 unused, checksum;
  __u32 source, destination;
  __u16 source_port, destination_port;
};

// Translates an address and a port. It handles finished checksums, those that a card will finish, and sums that a card
// has computed. Returns 0 if successful.
static __always_inline int translate(struct __sk_buff *skb, const struct hit *hit, int is_source, __u64 ipv6_flag) {
  const struct flow *flow = hit->flow;
  const struct flow_key *key = &hit->key;
  int is_tcp = (key->protocol & 0xff) == IPPROTO_TCP;
  __u32 transport = ETH_HLEN + (hit->is_ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr));
  __u32 sum = transport + (is_tcp ? offsetof(struct tcphdr, check) : offsetof(struct udphdr, check));
  __u64 flags = is_tcp ? 0 : BPF_F_MARK_MANGLED_0;
  struct address old = is_source ? key->source : key->destination, new = flow->address;
  __u16 old_port = is_source ? key->source_port : key->destination_port, port = flow->port;
  if (old_port != port && bpf_l4_csum_replace(skb, sum, old_port, port, flags | 2)) return -1;
  if (hit->is_ipv6) {
    __s64 change = bpf_csum_diff((void *)&old, sizeof old, (void *)&new, sizeof new, 0);
    return bpf_l4_csum_replace(skb, sum, 0, change, flags | BPF_F_PSEUDO_HDR | ipv6_flag) ||
           bpf_skb_store_bytes(skb, transport + (is_source ? 0 : 2), &port, 2, 0) ||
           bpf_skb_store_bytes(
               skb, ETH_HLEN + (is_source ? offsetof(struct ipv6hdr, saddr) : offsetof(struct ipv6hdr, daddr)), &new,
               16, 0);
  }
  if (bpf_l4_csum_replace(skb, sum, old.word[3], new.word[3], flags | BPF_F_PSEUDO_HDR | 4)) return -1;
  struct ends ends = {0, 0, key->source.word[3], key->destination.word[3], key->source_port, key->destination_port};
  if (is_source)
    ends.source = new.word[3], ends.source_port = port;
  else
    ends.destination = new.word[3], ends.destination_port = port;
  __u32 folded = (__u16)~hit->checksum + (__u16)~old.word[3] + (__u16)(~old.word[3] >> 16) + (__u16) new.word[3] +
                 (new.word[3] >> 16); // RFC 1624
  folded = (folded & 0xffff) + (folded >> 16);
  ends.checksum = ~(folded + (folded >> 16));
  return bpf_skb_store_bytes(skb, ETH_HLEN + offsetof(struct iphdr, check), &ends.checksum, sizeof ends - 2, 0);
}
