// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Reads the packets that the programs of a MUX forward by themselves: whole TCP segments and UDP datagrams without IP
// options or extension headers. Every packet passes here, so this parser is separate from `lib/linux/bpf/parse.h`.
#pragma once
#include "balance.h"

#define INVERSE_OF_FFFF 0xfffefffefffeffffull // modulo 2^64

// A packet and its flow, in host order. `read_packet` sets the fields from the headers, `locate` those from the tables,
// and `choose` the hashes. All other steps only read it. Functions that are not inlined get a `copy_of` it, so that the
// original can stay in registers.
struct flow {
  struct host_address source, destination;
  __u64 client; // the source address compressed to 64 bits, see `client_of`
  __u64 owner;  // the bits of a `struct owner`
  __u32 kind;   // `enum port_kind` of the owner; 0: the port has none
  __u32 ports, protocol, vip_id;
  __u32 table_hash;      // index hash for the flow table, the pending flows and the SYN cache
  __u32 hash, slot_hash; // of the five-tuple, and of the fields that select the Maglev slot
  __u32 sequence, queue;
  __u16 family, tcp_flags;
};

// Per-CPU storage for a flow, which would not fit the stack of older kernels.
PER_PROCESSOR(flows, struct flow);

// Copies the flow to the per-CPU storage, where it may be already, and returns the copy; never 0 in practice.
static __always_inline const struct flow *copy_of(const struct flow *flow) {
  struct flow *copy = only_value(&flows);
  if (copy) *copy = *flow;
  return copy;
}

static __always_inline __u32 target_of(const struct flow *flow) { return flow->owner; }

// Returns a byte of `struct owner`.
#define of_owner(flow, field) ((__u32)((flow)->owner >> 8 * offsetof(struct owner, field)) & 0xff)

static __always_inline bool has_flag(const struct flow *flow, enum rule_flag flag) {
  return of_owner(flow, flags) & flag;
}

// `bytes`: length of the IP packet; 0: the programs do not forward it. `header_bytes`: of its IP and transport header.
struct inner {
  __u32 bytes, header_bytes, checksum;
};

// True for a SYN without ACK.
static __always_inline bool begins_handshake(const struct flow *flow) {
  return (flow->tcp_flags & (TCP_SYN | TCP_ACK)) == TCP_SYN;
}

// True for a FIN or a reset.
static __always_inline bool is_last(const struct flow *flow) { return flow->tcp_flags & (TCP_FIN | TCP_RST); }

// `ip_bytes`: length of the IP header before `at`. `bytes`: length of the IP packet.
static __always_inline struct inner read_transport(const void *at, const void *end, __u32 protocol, __u32 ip_bytes,
                                                   __u32 bytes, struct flow *flow) {
  const struct udphdr *udp = at;
  const struct tcphdr *tcp = at;
  if (rarely(at + sizeof *udp > end)) return (struct inner){};
  flow->ports = bpf_ntohl(*(__u32 *)at);
  flow->protocol = protocol;
  if (protocol == IPPROTO_UDP) {
    __u32 length = bpf_ntohs(udp->len);
    if (rarely(length < sizeof *udp) || rarely(ip_bytes + length > bytes)) return (struct inner){};
    return (struct inner){bytes, ip_bytes + sizeof *udp, udp->check};
  }
  if (rarely(protocol != IPPROTO_TCP) || rarely(at + sizeof *tcp > end)) return (struct inner){};
  flow->tcp_flags = tcp_flags_of(tcp);
  flow->sequence = bpf_ntohl(tcp->seq);
  __u32 length = tcp_bytes_of(tcp);
  if (rarely(length < sizeof *tcp) || rarely(ip_bytes + length > bytes)) return (struct inner){};
  return (struct inner){bytes, ip_bytes + length, tcp->check};
}

// True for a TTL of 0, and for a datagram that may end a traceroute here.
static __always_inline bool has_run_out(__u8 ttl, __u8 protocol) {
  return rarely(ttl <= 1) && (!ttl || protocol == IPPROTO_UDP);
}

static __always_inline struct inner read_ipv4(const struct iphdr *ip, const void *end, struct flow *flow) {
  if (rarely((void *)(ip + 1) > end) || rarely(*(__u8 *)ip != IPV4_WITHOUT_OPTIONS) ||
      rarely(ip->frag_off & bpf_htons(IPV4_FRAGMENTED)) || has_run_out(ip->ttl, ip->protocol))
    return (struct inner){};
  flow->source = (struct host_address){0, joined(bpf_ntohl(ip->saddr), IPV4_MAPPED)};
  flow->destination = (struct host_address){0, joined(bpf_ntohl(ip->daddr), IPV4_MAPPED)};
  return read_transport(ip + 1, end, ip->protocol, sizeof *ip, bpf_ntohs(ip->tot_len), flow);
}

static __always_inline bool is_mapped(struct host_address address) {
  return rarely(!address.first) && word_of(address, 2) == IPV4_MAPPED;
}

static __always_inline struct inner read_ipv6(const struct ipv6hdr *ip, const void *end, struct flow *flow) {
  if (rarely((void *)(ip + 1) > end) || rarely(ip->version != 6) || has_run_out(ip->hop_limit, ip->nexthdr))
    return (struct inner){};
  flow->source = in_host_order(ip->saddr.in6_u.u6_addr32);
  flow->destination = in_host_order(ip->daddr.in6_u.u6_addr32);
  if (is_mapped(flow->source) || is_mapped(flow->destination)) return (struct inner){};
  return read_transport(ip + 1, end, ip->nexthdr, sizeof *ip, bpf_ntohs(ip->payload_len) + sizeof *ip, flow);
}

// Fills the addresses, ports, protocol, flags and sequence number of a flow that has only its family and queue.
// `available`: number of bytes that have arrived from `ip` on.
static __always_inline struct inner read_packet(const void *ip, const void *end, __u32 available, struct flow *flow) {
  struct inner inner = flow->family == 4 ? read_ipv4(ip, end, flow) : read_ipv6(ip, end, flow);
  return usually(inner.bytes <= available) ? inner : (struct inner){};
}

// True if the checksum field has only the pseudo header's sum, because the sender left the rest to a virtual NIC's
// checksum offload. XDP does not report this state. `sum` is then a multiple of 0xffff, and only such multiples give a
// product below 2^32 with INVERSE_OF_FFFF, which saves a division.
static __always_inline bool is_unfinished(const struct flow *flow, struct inner inner) {
  __u64 sum = flow->protocol + inner.bytes - ip_header_bytes(flow->family == 6) + bpf_ntohs(~inner.checksum);
  for (int at = flow->family == 4 ? 3 : 0; at < 4; at++)
    sum += (__u64)word_of(flow->source, at) + word_of(flow->destination, at);
  return rarely(!(sum * INVERSE_OF_FFFF >> 32)) && inner.checksum;
}

static __always_inline __u32 hash_in_family(const struct flow *flow, __u32 distribution, int family) {
  struct sip s = begin_flow_hash(shared.hash_key[0], shared.hash_key[1]);
  int first = family == 4 ? 3 : 0;
  for (int at = first; at < 4; at++) sip_word(&s, bpf_htonl(word_of(flow->source, at)));
  for (int at = first; at < 4; at++) sip_word(&s, bpf_htonl(word_of(flow->destination, at)));
  return end_flow_hash(&s, family, bpf_htonl(flow->ports), flow->protocol, distribution);
}

// Returns the flow hash for a distribution. Not inlined, because the code for IPv6 is long.
__noinline __u32 hash_of(const struct flow *flow, __u32 distribution) {
  if (!flow) return 0;
  return flow->family == 4 ? hash_in_family(flow, distribution, 4) : hash_in_family(flow, distribution, 6);
}

// Sets `hash` and `slot_hash`. `flow->owner` must be set.
static __always_inline void add_hashes(struct flow *flow) {
  __u32 distribution = of_owner(flow, distribution);
  flow->hash = flow->family == 4 ? hash_in_family(flow, BY_FIVE_TUPLE, 4) : hash_of(copy_of(flow), BY_FIVE_TUPLE);
  flow->slot_hash = usually(distribution == BY_FIVE_TUPLE) ? flow->hash : hash_of(copy_of(flow), distribution);
}
