// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Decides whether a program of the MUX forwards a packet, and where to. All hooks share these functions.
//
// A SYN begins a new connection. `balance` selects its DIP, and the next packets follow it. The pipeline reads later
// that the flow has begun, so a flood of SYNs does not reach it. After `YOUNG_PACKETS` packets the pipeline takes over,
// and adds the flow to the table of known flows.
//
// The pipeline gets fragments, ICMP, packets with IP options, packets that do not fit the path to their host, and SYNs
// that `balance` refuses.
#pragma once
#include "balance.h"

#define YOUNG_PACKETS 12
#define REPORT_MS 10000 // far below the idle times of flows
#define OPEN_MS 240000  // time after its last report in which a young connection counts as open
#define NO_DIP 0xffffffff

// `header_bytes`: length of the IP and the transport header. `sequence`: in network order.
// `is_known`: the table of known flows has a segment's ports.
struct inner {
  __u32 bytes, ports, sequence;
  __u16 header_bytes;
  __u8 protocol, tcp_flags;
  bool is_known;
};

// Returns false if the transport header has no ports, is incomplete or has a wrong length. `length`: number of bytes of
// the IP packet after its header.
static __always_inline bool read_transport(void *at, void *end, __u32 protocol, __s32 length, struct inner *inner) {
  struct udphdr *udp = at;
  if (at + sizeof *udp > end) return false;
  inner->ports = *(__u32 *)at;
  inner->protocol = protocol;
  inner->tcp_flags = 0;
  inner->sequence = 0;
  inner->is_known = false;
  __s32 bytes = sizeof *udp;
  inner->header_bytes = inner->bytes - length + bytes;
  if (protocol == IPPROTO_UDP) {
    __s32 datagram = bpf_ntohs(udp->len);
    return datagram >= bytes && datagram <= length;
  }
  if (protocol != IPPROTO_TCP || at + sizeof(struct tcphdr) > end) return false;
  inner->tcp_flags = tcp_flags_of(at);
  inner->sequence = ((struct tcphdr *)at)->seq;
  bytes = tcp_bytes_of(at);
  inner->header_bytes = inner->bytes - length + bytes;
  return bytes >= (__s32)sizeof(struct tcphdr) && bytes <= length;
}

// The received packet. `available` is the length of the IP packet as received. `segment_bytes`: size of the pieces of a
// super-packet; 0: it is none. `ways`: those that the program can take.
struct received {
  __u32 available, segment_bytes, segments;
  __u16 queue, ways;
};

#define LONG_HEAD_BYTES 92 // of an IP packet, up to the end of the ports that an ICMP error quotes

// The first bytes of a frame. The IP header is aligned.
struct head {
  __u16 unused, macs[6], type;
  __u8 ip[LONG_HEAD_BYTES];
} __attribute__((aligned(8)));

// Copies that would not fit the stack of older kernels.
struct scratch {
  struct head head;
  struct received from;
  struct inner inner;
};
PER_PROCESSOR(scratch, struct scratch);

// Where the program sends a packet. `hash` is the flow hash. `is_udp`: format of the tunnel.
struct target {
  struct dip *dip;
  struct hop *hop;
  __u32 hash, is_udp;
};

// FOR_TC: only the tc program can reach the next hop. Nothing has been counted.
enum verdict { UNKNOWN, FORWARDED, DROPPED, FOR_TC };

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

// Counts a record that has just been written. The pipeline must not see the count before the record.
static __always_inline void publish(__u64 *count) {
  if (reorders_stores)
    __sync_lock_test_and_set(count, *count + 1);
  else
    ++*count;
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

// Reports a segment to the pipeline. `young` may be null.
static __always_inline void report(enum new_flow_kind kind, __u32 queue_index, const void *key, int family,
                                   const struct inner *inner, const struct flow *flow, const struct young *young) {
  struct queue *queue = &shared.queues[queue_index & (QUEUES - 1)];
  __u32 at = (queue_index * NEW_FLOW_KINDS + kind) * NEW_FLOWS + (queue->new_flows[kind] & (NEW_FLOWS - 1));
  struct new_flow *new = bpf_map_lookup_elem(&new_flows, &at);
  if (!new) return;
  copy_addresses(key, family, new->source, new->destination);
  new->ports = bpf_ntohl(inner->ports);
  new->hash = flow->hash;
  new->vip = flow->vip;
  new->member = young ? young->member : 0;
  new->opening = young ? young->opening : 0;
  new->sequence = bpf_ntohl(inner->sequence);
  new->tcp_flags = inner->tcp_flags;
  new->now = shared.now;
  publish(&queue->new_flows[kind]);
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

// Returns false if the packet is to be dropped, because its VIP exceeds its fair share.
static __always_inline bool count(const struct flow *flow, struct vip *vip, __u32 outer_bytes, const void *key,
                                  int family, const struct received *from, const struct inner *inner) {
  struct queue *queue = &shared.queues[from->queue & (QUEUES - 1)];
  __u32 packets = from->segments;
  __u32 bytes = inner->bytes + (packets - 1) * inner->header_bytes;
  vip->packets += packets;
  vip->bytes += bytes;
  if (vip->drop && bpf_get_prandom_u32() >> 1 < vip->drop) {
    queue->dropped_packets += packets;
    queue->dropped_bytes += bytes;
    return false;
  }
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
  return true;
}

// Decides about a packet of this flow. Without `commit` it changes nothing.
static __always_inline enum verdict classify_flow(struct flow *flow, const void *key, int family,
                                                  const struct received *from, const struct inner *inner, bool commit,
                                                  struct target *target) {
  __u32 longest = from->segment_bytes ? inner->header_bytes + from->segment_bytes : inner->bytes;
  __u32 vip_at = from->queue * vip_count + flow->vip;
  struct vip *vip = bpf_map_lookup_elem(&vips, &vip_at);
  struct dip *dip = bpf_map_lookup_elem(&dips, &flow->dip);
  if (!vip || !dip || (flow->checked != shared.changes && !is_valid(flow, vip, dip, commit)) || longest > dip->longest)
    return UNKNOWN;
  struct route *route = bpf_map_lookup_elem(&routes, &dip->route);
  if (!route) return UNKNOWN;
  struct hop *hop = &route->hops[flow->hash & (HOPS - 1)];
  if (!(hop->way & from->ways)) return hop->way & ALL_WAYS & ~from->ways ? FOR_TC : UNKNOWN;
  target->dip = dip;
  target->hop = hop;
  target->hash = flow->hash;
  target->is_udp = longest <= dip->longest_udp;
  if (!commit) return FORWARDED;
  return count(flow, vip, overhead_bytes(dip->is_ipv6, target->is_udp), key, family, from, inner) ? FORWARDED : DROPPED;
}

// Decides about a SYN, and begins its connection. The pipeline gets the SYN if a connection with its ports may be open
// at another DIP (`mux/dataplane/handshakes.ts`). A young flow without DIP then leaves the next SYNs to it, too.
static __always_inline enum verdict classify_syn(void *flows, void *young_flows, const void *key, int family,
                                                 const struct received *from, const struct inner *inner, bool commit,
                                                 struct target *target) {
  struct young *begun = only_value(&beginning);
  if (!begun) return UNKNOWN;
  enum verdict verdict = UNKNOWN;
  bool has_dip = balance(key, family, inner->ports, inner->tcp_flags, begun);
  struct flow *former = inner->is_known ? bpf_map_lookup_elem(flows, key) : 0;
  struct young *young = former ? 0 : bpf_map_lookup_elem(young_flows, key);
  if (young && shared.now - young->reported < OPEN_MS) former = &young->flow;
  if (has_dip && (!former || former->dip == begun->flow.dip)) {
    begun->flow.checked = shared.changes; // nothing has changed since
    verdict = classify_flow(&begun->flow, key, family, from, inner, commit, target);
  }
  if (!commit || verdict == DROPPED || verdict == FOR_TC) return verdict;
  if (inner->is_known) bpf_map_delete_elem(flows, key);
  if (verdict == UNKNOWN) {
    begun->flow.dip = NO_DIP;
    begun->packets = YOUNG_PACKETS;
    begun->reported = young ? young->reported : shared.now;
    if (former || young) bpf_map_update_elem(young_flows, key, begun, BPF_ANY);
    return UNKNOWN;
  }
  begun->opening = bpf_ntohl(inner->sequence);
  begun->reported = shared.now;
  __u32 vip_at = from->queue * vip_count + begun->flow.vip;
  struct vip *vip = bpf_map_lookup_elem(&vips, &vip_at);
  if (vip) begun->flow.vip_epoch = vip->epoch;
  begun->flow.dip_epoch = target->dip->epoch; // `no_entry` has epoch 0
  bpf_map_update_elem(young_flows, key, begun, BPF_ANY);
  report(BEGUN, from->queue, key, family, inner, &begun->flow, begun);
  return FORWARDED;
}

// Decides about a packet of TCP that has no known flow, or that begins or ends a connection.
static __always_inline enum verdict classify_young(void *flows, void *young_flows, const void *key, int family,
                                                   const struct received *from, const struct inner *inner, bool commit,
                                                   struct target *target) {
  if (inner->tcp_flags & TCP_SYN) return classify_syn(flows, young_flows, key, family, from, inner, commit, target);
  struct flow *flow = inner->is_known ? bpf_map_lookup_elem(flows, key) : 0;
  struct young *young = flow ? 0 : bpf_map_lookup_elem(young_flows, key);
  if (young && young->packets < YOUNG_PACKETS) flow = &young->flow;
  if (!flow) return UNKNOWN;
  enum verdict verdict = classify_flow(flow, key, family, from, inner, commit, target);
  if (!commit || verdict != FORWARDED) return verdict;
  if (young && (!young->packets++ || shared.now - young->reported >= REPORT_MS)) {
    young->reported = shared.now;
    report(CONFIRMED, from->queue, key, family, inner, flow, young);
  }
  if (inner->tcp_flags & (TCP_FIN | TCP_RST)) report(BEGUN, from->queue, key, family, inner, flow, 0);
  return FORWARDED;
}

static __noinline enum verdict classify_young4(const struct flow_key4 *key, const struct received *from,
                                               const struct inner *inner, bool commit, struct target *target) {
  return classify_young(&flows4, &young4, key, 4, from, inner, commit, target);
}

static __noinline enum verdict classify_young6(const struct flow_key6 *key, const struct received *from,
                                               const struct inner *inner, bool commit, struct target *target) {
  return classify_young(&flows6, &young6, key, 6, from, inner, commit, target);
}

// Decides about a packet with ports. Packets of known flows pass few instructions: the rest is in functions of its own,
// which get copies, so that the originals stay in registers.
static __always_inline enum verdict classify_ports(void *flows, const void *key, int family,
                                                   const struct received *from, struct inner *inner, bool commit,
                                                   struct target *target) {
  struct flow *flow = bpf_map_lookup_elem(flows, key);
  if (flow && flow->protocol == inner->protocol && !(inner->tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST)))
    return classify_flow(flow, key, family, from, inner, commit, target);
  if (inner->protocol != IPPROTO_TCP) return UNKNOWN;
  inner->is_known = flow && flow->protocol == IPPROTO_TCP;
  // The socket filter needs no copies, and spares their stack.
  if (!commit && family == 4) return classify_young4(key, from, inner, false, target);
  if (!commit) return classify_young6(key, from, inner, false, target);
  struct scratch *copy = only_value(&scratch);
  if (!copy) return UNKNOWN;
  copy->from = *from;
  copy->inner = *inner;
  struct target found = {};
  enum verdict verdict = family == 4 ? classify_young4(key, &copy->from, &copy->inner, commit, &found)
                                     : classify_young6(key, &copy->from, &copy->inner, commit, &found);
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
