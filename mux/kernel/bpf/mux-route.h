// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Applies a decision of `choose`: finds the next hop, and counts the packet. XDP and tc share these functions.
#pragma once
#include "mux-choose.h"
#include "mux-remember.h"

// UNKNOWN: the program does not handle the packet, and has counted nothing.
enum verdict { UNKNOWN, FORWARDED, DROPPED };

// How a packet has arrived. `segment_bytes`: GSO segment size; 0: not a GSO packet. `hop_kinds`: the kinds of next hop
// to which this hook can send. `is_alone`: see `mux-alone.h`.
struct arrival {
  __u32 segment_bytes, segments, hop_kinds;
  bool is_alone;
};

// Where the program sends a packet that is FORWARDED. `hash` is the flow hash. `is_udp`: format of the tunnel.
struct target {
  enum verdict verdict;
  const struct dip *dip;
  const struct hop *hop;
  __u32 hash, is_udp;
  __s32 tag;
};

// Returns the record of a VIP's slot for the flow's queue. 0: the slot is negative, or the array has not grown yet.
static __always_inline struct vip *vip_of(const struct flow *flow, __s32 slot) {
  return usually(slot >= 0) ? record_at(&vips, of_queue(flow->queue, slot)) : 0;
}

// Stores a sample for the heavy-hitter sketch. `index`: the queue. `first`, `last`: the halves of the source address.
__noinline int sample(__u32 index, __u32 vip_id, __u64 first, __u64 last) {
  struct queue *queue = queue_at(index);
  struct sample *sample = record_at(&samples, index * SAMPLES + (queue->samples & (SAMPLES - 1)));
  if (!sample) return 0;
  write_address(sample->source, (struct host_address){first, last});
  sample->vip_id = vip_id;
  publish(&queue->samples);
  return 0;
}

// Packets and bytes on the wire: each segment of a GSO packet counts as one IP packet.
struct traffic {
  __u32 packets, bytes;
};

static __always_inline void count_drop(const struct flow *flow, __u32 reason, struct traffic traffic) {
  struct queue *queue = queue_at(flow->queue);
  queue->dropped_packets[reason % DROP_REASONS] += traffic.packets;
  queue->dropped_bytes += traffic.bytes;
}

// Counts a packet for its VIP. Returns false if it is dropped, because the VIP exceeds its fair share.
static __always_inline bool admit(const struct flow *flow, struct vip *vip, struct traffic traffic) {
  vip->packets += traffic.packets;
  vip->bytes += traffic.bytes;
  if (usually(!vip->drop) || bpf_get_prandom_u32() >> 1 >= (vip->drop & ~IS_WATCHED)) return true;
  count_drop(flow, FAIR_SHARE, traffic);
  return false;
}

// Counts a packet that is forwarded to the DIP with this index.
static __always_inline void count(const struct flow *flow, __u32 dip, struct traffic traffic, __u32 outer_bytes) {
  struct dip_traffic *of_dip = record_at(&dip_traffic, of_queue(flow->queue, dip));
  if (usually(of_dip)) {
    of_dip->packets += traffic.packets;
    of_dip->bytes += traffic.bytes;
  }
  struct queue *queue = queue_at(flow->queue);
  __u64 before = queue->packets, after = before + traffic.packets;
  queue->packets = after;
  queue->bytes += traffic.bytes;
  queue->outer_bytes += traffic.packets * outer_bytes;
  if (rarely((before ^ after) & -SAMPLE_ONE_IN))
    sample(flow->queue, flow->vip_id, flow->source.first, flow->source.last);
}

static __always_inline const struct hop *hop_of(const struct dip *dip, __u32 hash) {
  const struct route *route = record_at(&routes, dip->route);
  return usually(route) ? &route->hops[hash & (HOPS - 1)] : 0;
}

// Returns the packet's target, and counts and records the packet. The pipeline gets captured and oversized packets.
static __always_inline struct target apply_decision(const struct flow *flow, struct decision decision, struct vip *vip,
                                                    struct inner inner, struct arrival from) {
  __u32 segments = segments_of(from.segments, from.segment_bytes, inner.bytes - inner.header_bytes);
  struct traffic traffic = {segments, inner.bytes + (segments - 1) * inner.header_bytes};
  if (rarely(decision.dip == UNSURE) || (rarely(vip->drop & IS_WATCHED) && !from.is_alone))
    return (struct target){UNKNOWN};
  if (rarely(decision.dip < 0)) {
    if (admit(flow, vip, traffic)) count_drop(flow, DROP(decision.dip), traffic);
    return (struct target){DROPPED};
  }
  __u32 longest = from.segment_bytes ? inner.header_bytes + from.segment_bytes : inner.bytes;
  const struct dip *dip = record_at(&dips, decision.dip);
  if (rarely(!dip) || (rarely(dip->is_watched) && !from.is_alone) || rarely(longest > dip->longest))
    return (struct target){UNKNOWN};
  const struct hop *hop = hop_of(dip, flow->hash);
  if (rarely(!hop) || rarely(!(hop->kind & from.hop_kinds))) return (struct target){UNKNOWN};
  if (!admit(flow, vip, traffic)) return (struct target){DROPPED};
  bool is_udp = longest <= dip->longest_udp;
  count(flow, decision.dip, traffic, overhead_bytes(dip->is_ipv6, is_udp));
  remember(flow, decision, vip, from.is_alone);
  __s32 tag = names_dip(flow) && decision.tag == NO_TAG ? dip->tag : decision.tag;
  return (struct target){FORWARDED, dip, hop, flow->hash, is_udp, tag};
}
