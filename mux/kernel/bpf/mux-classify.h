// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Decides whether a program of the MUX forwards a packet, and where to. All hooks share these functions.
//
// A packet of a known flow needs one look-up, and passes few instructions. `mux-choose.h` decides about the others.
//
// The pipeline gets fragments, ICMP, packets with IP options, packets that do not fit the path to their host, and those
// that `choose` leaves to it.
#pragma once
#include "mux-choose.h"

// Returns false if the transport header has no ports, is incomplete or has a wrong length. `length`: number of bytes of
// the IP packet after its header.
static __always_inline bool read_transport(void *at, void *end, __u32 protocol, __s32 length, struct inner *inner) {
  struct udphdr *udp = at;
  if (at + sizeof *udp > end) return false;
  inner->ports = *(__u32 *)at;
  inner->protocol = protocol;
  inner->tcp_flags = 0;
  inner->sequence = 0;
  inner->checksum = udp->check;
  __s32 bytes = sizeof *udp;
  inner->header_bytes = inner->bytes - length + bytes;
  if (protocol == IPPROTO_UDP) {
    __s32 datagram = bpf_ntohs(udp->len);
    return datagram >= bytes && datagram <= length;
  }
  if (protocol != IPPROTO_TCP || at + sizeof(struct tcphdr) > end) return false;
  inner->tcp_flags = tcp_flags_of(at);
  inner->sequence = ((struct tcphdr *)at)->seq;
  inner->checksum = ((struct tcphdr *)at)->check;
  bytes = tcp_bytes_of(at);
  inner->header_bytes = inner->bytes - length + bytes;
  return bytes >= (__s32)sizeof(struct tcphdr) && bytes <= length;
}

#define LONG_HEAD_BYTES 92 // of an IP packet, up to the end of the ports that an ICMP error quotes

// The first bytes of a frame. The IP header is aligned.
struct head {
  __u16 unused, macs[6], type;
  __u8 ip[LONG_HEAD_BYTES];
} __attribute__((aligned(8)));

PER_PROCESSOR(heads, struct head); // it would not fit the stack of older kernels

// Where the program sends a packet. `hash` is the flow hash. `is_udp`: format of the tunnel.
struct target {
  struct dip *dip;
  struct hop *hop;
  __u32 hash, is_udp;
};

// Copies the addresses of a `struct flow_key4` or `flow_key6` in host order.
static __always_inline void copy_addresses(const __u32 *key, int family, __u32 *source, __u32 *destination) {
  if (family == 4) {
    source[0] = source[1] = destination[0] = destination[1] = 0;
    source[2] = destination[2] = IPV4_MAPPED;
    source[3] = bpf_ntohl(key[0]);
    destination[3] = bpf_ntohl(key[1]);
    return;
  }
  for (int at = 0; at < 4; at++) {
    source[at] = bpf_ntohl(key[at]);
    destination[at] = bpf_ntohl(key[4 + at]);
  }
}

// Stores one packet in `SAMPLE_ONE_IN`, for the export of flows and the sketch of heavy hitters.
static __noinline void sample(__u32 queue, const void *key, int family, const struct inner *inner,
                              const struct flow *flow) {
  queue &= QUEUES - 1;
  struct sample *sample = &shared.samples[queue][shared.queues[queue].samples & (SAMPLES - 1)];
  copy_addresses(key, family, sample->source, sample->destination);
  sample->ports = bpf_ntohl(inner->ports);
  sample->protocol = inner->protocol;
  sample->vip = flow->vip;
  sample->dip = flow->dip;
  sample->bytes = inner->bytes;
  sample->tcp_flags = inner->tcp_flags;
  publish(&shared.queues[queue].samples);
}

// Returns false if a change concerns the flow.
static __noinline bool is_valid(struct flow *flow, const struct vip *vip, const struct dip *dip, bool commit) {
  __u32 changes = shared.changes;
  struct entry *entry = bpf_map_lookup_elem(&entries, &flow->entry);
  if (!entry || flow->entry_epoch != entry->epoch || flow->vip_epoch != vip->epoch || flow->dip_epoch != dip->epoch ||
      (flow->map_epoch && flow->map_epoch != shared.map_epoch))
    return false;
  if (commit) {
    entry->seen = shared.now;
    flow->checked = changes;
  }
  return true;
}

static __always_inline struct queue *queue_of(const struct received *from) {
  return &shared.queues[from->queue & (QUEUES - 1)];
}

static __always_inline struct vip *vip_of(const struct flow *flow, const struct received *from) {
  __u32 at = from->queue * vip_count + flow->vip;
  return bpf_map_lookup_elem(&vips, &at);
}

// Number of bytes of all IP packets into which a super-packet is cut.
static __always_inline __u32 bytes_of(const struct received *from, const struct inner *inner) {
  return inner->bytes + (from->segments - 1) * inner->header_bytes;
}

static __always_inline void count_drop(enum drop_reason reason, const struct received *from,
                                       const struct inner *inner) {
  struct queue *queue = queue_of(from);
  if (reason < DROP_REASONS) queue->dropped_packets[reason] += from->segments;
  queue->dropped_bytes += bytes_of(from, inner);
}

// Counts a packet for its VIP. Returns false if it is dropped, because the VIP exceeds its fair share.
static __always_inline bool admit(struct vip *vip, const struct received *from, const struct inner *inner) {
  vip->packets += from->segments;
  vip->bytes += bytes_of(from, inner);
  if (!vip->drop || bpf_get_prandom_u32() >> 1 >= vip->drop) return true;
  count_drop(FAIR_SHARE, from, inner);
  return false;
}

// Counts a packet that is forwarded.
static __always_inline void count(const struct flow *flow, __u32 outer_bytes, const void *key, int family,
                                  const struct received *from, const struct inner *inner) {
  struct queue *queue = queue_of(from);
  __u32 packets = from->segments;
  __u32 bytes = bytes_of(from, inner);
  __u32 traffic_at = from->queue * dip_count + flow->dip;
  struct dip_traffic *traffic = bpf_map_lookup_elem(&dip_traffic, &traffic_at);
  if (traffic) {
    traffic->packets += packets;
    traffic->bytes += bytes;
  }
  __u64 before = queue->packets;
  queue->packets += packets;
  queue->bytes += bytes;
  queue->outer_bytes += packets * outer_bytes;
  if ((before ^ queue->packets) & -SAMPLE_ONE_IN) {
    struct inner copy = *inner; // so that the original stays in registers
    sample(from->queue, key, family, &copy, flow);
  }
}

// Decides about a packet of this flow. `is_stored`: the flow may be outdated. Without `commit` it changes nothing.
static __always_inline enum verdict classify_flow(struct flow *flow, bool is_stored, const void *key, int family,
                                                  const struct received *from, const struct inner *inner, bool commit,
                                                  struct target *target) {
  __u32 longest = from->segment_bytes ? inner->header_bytes + from->segment_bytes : inner->bytes;
  struct vip *vip = vip_of(flow, from);
  struct dip *dip = bpf_map_lookup_elem(&dips, &flow->dip);
  if (!vip || !dip) return UNKNOWN;
  if (is_stored && flow->checked != shared.changes && !is_valid(flow, vip, dip, commit)) return OUTDATED;
  if (longest > dip->longest) return UNKNOWN;
  struct route *route = bpf_map_lookup_elem(&routes, &dip->route);
  if (!route) return UNKNOWN;
  struct hop *hop = &route->hops[flow->hash & (HOPS - 1)];
  if (!(hop->way & from->ways)) return hop->way & ALL_WAYS & ~from->ways ? FOR_TC : UNKNOWN;
  target->dip = dip;
  target->hop = hop;
  target->hash = flow->hash;
  target->is_udp = longest <= dip->longest_udp;
  if (!commit) return FORWARDED;
  if (!admit(vip, from, inner)) return DROPPED;
  count(flow, overhead_bytes(dip->is_ipv6, target->is_udp), key, family, from, inner);
  return FORWARDED;
}

// Removes the known flow of a SYN's ports, unless the SYN has gone where its entry leads.
static __always_inline void end_known_flow(struct choice *choice, enum verdict verdict) {
  if (!choice->is_known || !is_first(&choice->inner) || (verdict == FORWARDED && choice->has_entry)) return;
  if (choice->family == 4)
    bpf_map_delete_elem(&flows4, &choice->key.ipv4);
  else
    bpf_map_delete_elem(&flows6, &choice->key.ipv6);
}

// Counts and routes a packet as it was chosen. Without `commit` it changes nothing.
static __noinline enum verdict follow_choice(struct choice *choice, bool commit, struct target *target) {
  const struct received *from = &choice->from;
  const struct inner *inner = &choice->inner;
  enum verdict verdict = choice->verdict;
  if (verdict == DROPPED) {
    struct vip *vip = commit ? vip_of(&choice->flow, from) : 0;
    if (vip && admit(vip, from, inner)) count_drop(choice->reason, from, inner);
    return DROPPED;
  }
  if (verdict != FORWARDED)
    verdict = UNKNOWN;
  else
    verdict = classify_flow(&choice->flow, false, &choice->key, choice->family, from, inner, commit, target);
  if (!commit || verdict == DROPPED || verdict == FOR_TC) return verdict;
  end_known_flow(choice, verdict);
  if (choice->role == RELAYED) __sync_fetch_and_add(&shared.relay_credit, -1);
  if (verdict == FORWARDED && choice->role != STATELESS) remember();
  return verdict;
}

// Decides about a packet with ports. Without a valid known flow, or at the beginning or end of a connection, it
// passes copies to `choose`, so that the originals stay in registers.
static __always_inline enum verdict classify_ports(void *flows, const void *key, int family,
                                                   const struct received *from, const struct inner *inner, bool commit,
                                                   struct target *target) {
  struct flow *flow = bpf_map_lookup_elem(flows, key);
  bool is_known = flow && flow->protocol == inner->protocol;
  if (is_known && !(inner->tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST))) {
    enum verdict verdict = classify_flow(flow, true, key, family, from, inner, commit, target);
    if (verdict != OUTDATED) return verdict;
  }
  struct choice *choice = only_value(&choices);
  if (!choice) return UNKNOWN;
  if (family == 4)
    choice->key.ipv4 = *(const struct flow_key4 *)key;
  else
    choice->key.ipv6 = *(const struct flow_key6 *)key;
  choice->from = *from;
  choice->inner = *inner;
  if (!from->is_xdp) choice->inner.checksum = 0; // not needed, which frees its register above
  choice->family = family;
  choice->is_known = is_known;
  // The tc program uses the choice that the socket filter has just made. If they disagreed, the packet would be lost or
  // sent twice.
  if (!commit || from->is_xdp || !choice->is_waiting) choice->verdict = choose();
  choice->is_waiting = !commit;
  struct target found = {};
  enum verdict verdict = follow_choice(choice, commit, &found);
  if (verdict == FORWARDED && (!found.dip || !found.hop)) return UNKNOWN; // never; for the verifier
  *target = found;
  return verdict;
}

static __always_inline enum verdict classify4(const struct iphdr *ip, void *end, const struct received *from,
                                              bool commit, struct target *target) {
  struct inner inner;
  if ((void *)(ip + 1) > end || *(__u8 *)ip != IPV4_WITHOUT_OPTIONS || ip->frag_off & bpf_htons(IPV4_FRAGMENTED) ||
      !ip->ttl)
    return UNKNOWN;
  inner.bytes = bpf_ntohs(ip->tot_len);
  if (inner.bytes > from->available ||
      !read_transport((void *)(ip + 1), end, ip->protocol, inner.bytes - sizeof *ip, &inner))
    return UNKNOWN;
  struct flow_key4 key = {ip->saddr, ip->daddr, inner.ports};
  return classify_ports(&flows4, &key, 4, from, &inner, commit, target);
}

static __always_inline enum verdict classify6(const struct ipv6hdr *ip, void *end, const struct received *from,
                                              bool commit, struct target *target) {
  struct inner inner;
  if ((void *)(ip + 1) > end || ip->version != 6 || !ip->hop_limit) return UNKNOWN;
  inner.bytes = bpf_ntohs(ip->payload_len) + sizeof *ip;
  if (inner.bytes > from->available ||
      !read_transport((void *)(ip + 1), end, ip->nexthdr, inner.bytes - sizeof *ip, &inner))
    return UNKNOWN;
  struct flow_key6 key = {.ports = inner.ports};
  __builtin_memcpy(key.source, &ip->saddr, sizeof key.source + sizeof key.destination);
  return classify_ports(&flows6, &key, 6, from, &inner, commit, target);
}
