// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Decides whether a program of the MUX forwards a packet, and where to. All hooks share these functions.
//
// The pipeline gets fragments, ICMP, packets with IP options, packets that do not fit the path to their host, and those
// that `choose` leaves to it.
#pragma once
#include "mux-alone.h"

#define LONG_HEAD_BYTES 92 // of an IP packet, up to the end of the ports that an ICMP error quotes

// Where the program sends a packet. `hash` is the flow hash. `is_udp`: format of the tunnel.
struct target {
  struct dip *dip;
  struct hop *hop;
  __u32 hash, is_udp;
  __s32 note;
};

// Returns false if the transport header has no ports, is incomplete or has a wrong length. `length`: number of bytes of
// the IP packet after its header.
static __always_inline bool read_transport(void *at, void *end, __u32 protocol, __s32 length, struct choice *choice) {
  struct inner *inner = &choice->inner;
  struct udphdr *udp = at;
  if (at + sizeof *udp > end) return false;
  choice->id.ports = bpf_ntohl(*(__u32 *)at);
  choice->id.protocol = protocol;
  if (protocol == IPPROTO_UDP) {
    inner->tcp_flags = 0;
    inner->sequence = 0;
    inner->checksum = udp->check;
    inner->header_bytes = inner->bytes - length + sizeof *udp;
    __s32 datagram = bpf_ntohs(udp->len);
    return datagram >= (__s32)sizeof *udp && datagram <= length;
  }
  if (protocol != IPPROTO_TCP || at + sizeof(struct tcphdr) > end) return false;
  inner->tcp_flags = tcp_flags_of(at);
  inner->sequence = ((struct tcphdr *)at)->seq;
  inner->checksum = ((struct tcphdr *)at)->check;
  __s32 bytes = tcp_bytes_of(at);
  inner->header_bytes = inner->bytes - length + bytes;
  return bytes >= (__s32)sizeof(struct tcphdr) && bytes <= length;
}

// True for a TTL of 0, and for a datagram that may end a traceroute here.
static __always_inline bool has_run_out(__u8 ttl, __u8 protocol) {
  return ttl <= 1 && (!ttl || protocol == IPPROTO_UDP);
}

// Both fill the caller's part of the choice, which has `from` already. False: the packet is not for `choose`.
static __always_inline bool read_ipv4(const struct iphdr *ip, void *end, struct choice *choice) {
  if ((void *)(ip + 1) > end || *(__u8 *)ip != IPV4_WITHOUT_OPTIONS || ip->frag_off & bpf_htons(IPV4_FRAGMENTED) ||
      has_run_out(ip->ttl, ip->protocol))
    return false;
  __u32 bytes = choice->inner.bytes = bpf_ntohs(ip->tot_len);
  choice->inner.family = 4;
  *(struct host_address *)choice->id.source = (struct host_address){{0, 0, IPV4_MAPPED, bpf_ntohl(ip->saddr)}};
  choice->destination = (struct host_address){{0, 0, IPV4_MAPPED, bpf_ntohl(ip->daddr)}};
  return bytes <= choice->from.available &&
         read_transport((void *)(ip + 1), end, ip->protocol, bytes - sizeof *ip, choice);
}

static __always_inline bool read_ipv6(const struct ipv6hdr *ip, void *end, struct choice *choice) {
  if ((void *)(ip + 1) > end || ip->version != 6 || has_run_out(ip->hop_limit, ip->nexthdr)) return false;
  __u32 bytes = choice->inner.bytes = bpf_ntohs(ip->payload_len) + sizeof *ip;
  choice->inner.family = 6;
  for (int at = 0; at < 4; at++) {
    choice->id.source[at] = bpf_ntohl(ip->saddr.in6_u.u6_addr32[at]);
    choice->destination.word[at] = bpf_ntohl(ip->daddr.in6_u.u6_addr32[at]);
  }
  return bytes <= choice->from.available &&
         read_transport((void *)(ip + 1), end, ip->nexthdr, bytes - sizeof *ip, choice);
}

// `type`: of the Ethernet header, in network order.
static __always_inline bool read_packet(__u16 type, void *ip, void *end, struct choice *choice) {
  if (type == bpf_htons(ETH_P_IP)) return read_ipv4(ip, end, choice);
  return type == bpf_htons(ETH_P_IPV6) && read_ipv6(ip, end, choice);
}

static __always_inline struct queue *queue_of(const struct choice *choice) {
  return &shared.queues[choice->from.queue & (QUEUES - 1)];
}

// Stores one packet in `SAMPLE_ONE_IN`, for the sketch of heavy hitters.
static __always_inline void sample(const struct choice *choice, struct queue *queue) {
  __u32 at = choice->from.queue * SAMPLES + (queue->samples & (SAMPLES - 1));
  struct sample *sample = bpf_map_lookup_elem(&samples, &at);
  if (!sample) return;
  __builtin_memcpy(sample->source, choice->id.source, sizeof sample->source);
  sample->vip_id = choice->id.vip_id;
  publish(&queue->samples);
}

// Number of bytes of all IP packets into which a super-packet is cut.
static __always_inline __u32 bytes_of(const struct choice *choice) {
  return choice->inner.bytes + (choice->from.segments - 1) * choice->inner.header_bytes;
}

static __always_inline void count_drop(enum drop_reason reason, const struct choice *choice) {
  struct queue *queue = queue_of(choice);
  if (reason < DROP_REASONS) queue->dropped_packets[reason] += choice->from.segments;
  queue->dropped_bytes += bytes_of(choice);
}

// Counts a packet for its VIP. Returns false if it is dropped, because the VIP exceeds its fair share.
static __always_inline bool admit(struct vip *vip, const struct choice *choice) {
  vip->packets += choice->from.segments;
  vip->bytes += bytes_of(choice);
  if (!vip->drop || bpf_get_prandom_u32() >> 1 >= vip->drop) return true;
  count_drop(FAIR_SHARE, choice);
  return false;
}

// Counts a packet that is forwarded.
static __always_inline void count(const struct choice *choice, __u32 outer_bytes) {
  struct queue *queue = queue_of(choice);
  __u32 packets = choice->from.segments;
  __u32 bytes = bytes_of(choice);
  __u32 traffic_at = of_queue(choice->from.queue, choice->dip);
  struct dip_traffic *traffic = bpf_map_lookup_elem(&dip_traffic, &traffic_at);
  if (traffic) {
    traffic->packets += packets;
    traffic->bytes += bytes;
  }
  __u64 before = queue->packets;
  queue->packets += packets;
  queue->bytes += bytes;
  queue->outer_bytes += packets * outer_bytes;
  if ((before ^ queue->packets) & -SAMPLE_ONE_IN) sample(choice, queue);
}

// Fills the target of a packet whose DIP has been chosen.
static __always_inline enum verdict route(const struct choice *choice, struct target *target) {
  const struct received *from = &choice->from;
  __u32 longest = from->segment_bytes ? choice->inner.header_bytes + from->segment_bytes : choice->inner.bytes;
  __u32 at = choice->dip;
  struct dip *dip = bpf_map_lookup_elem(&dips, &at);
  if (!dip || (dip->is_watched && !from->is_alone) || longest > dip->longest) return UNKNOWN;
  struct route *route = bpf_map_lookup_elem(&routes, &dip->route);
  if (!route) return UNKNOWN;
  struct hop *hop = &route->hops[choice->id.hash & (HOPS - 1)];
  if (!(hop->way & from->ways)) return UNKNOWN;
  *target = (struct target){dip, hop, choice->id.hash, longest <= dip->longest_udp, choice->note};
  return FORWARDED;
}

// Routes and counts a packet as it was chosen.
static __always_inline enum verdict follow_choice(const struct choice *choice, struct target *target) {
  enum verdict verdict = choice->verdict;
  if (verdict != FORWARDED && verdict != DROPPED) return UNKNOWN;
  __u32 at = of_queue(choice->from.queue, choice->vip);
  struct vip *vip = bpf_map_lookup_elem(&vips, &at);
  if (!vip || (vip->is_watched && !choice->from.is_alone)) return UNKNOWN;
  if (verdict == DROPPED) {
    if (admit(vip, choice)) count_drop(choice->reason, choice);
    return DROPPED;
  }
  verdict = route(choice, target);
  if (verdict != FORWARDED) return verdict;
  if (!admit(vip, choice)) return DROPPED;
  count(choice, overhead_bytes(target->dip->is_ipv6, target->is_udp));
  if (choice->dispatch == BY_CONNECTIONS && choice->role != STATELESS) count_connection(choice);
  if (choice->role > KNOWN || (choice->role == KNOWN && choice->inner.tcp_flags & (TCP_FIN | TCP_RST)))
    remember(choice);
  return FORWARDED;
}
