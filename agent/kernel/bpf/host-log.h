// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The log in which the kernel reports translated packets: those of flows that are not offloaded yet, and the FINs and
// resets of offloaded flows. The agent reads it every 20 ms, and before it does anything else.
//
// No packet waits for room in the log. The fuller it is, the less the agent learns:
//
//   log half full      new flows are only counted, and the agent finds the open connections among them later
//   log full           `log_overflow` keeps only the latest packet of each kind for each other flow
//   overflow full too  the FINs and resets of offloaded flows are marked in their records
//
// Only in the last case can the agent miss a close: that of a pending flow, or a reset that may be forged.
#pragma once
#include "host-routes.h"
#include "host-summaries.h"

#define LOG_FOR_NEW_FLOWS (LOG_SIZE / 2)
#define LOG_FOR_OPEN_FLOWS (LOG_SIZE - 1024) // the rest is for packets that other processors are writing
#define LATE_AFTER_TICKS 1000 // ticks of 2^20 ns after which the agent is late; an idle one pauses for less

// A special value of `logged.interface`, like `FROM_WIRE`.
#define FROM_SERVER 0xffffffff // this server itself has sent the packet

// State of the log. `epoch`: only older programs use it. `read`: number of packets that the agent has read. `alive`:
// time (`seen_now`) up to which the agent has processed all logged packets.
struct log_state {
  __u32 epoch, written, read, alive;
};
// A log record. `number`: its position in the log, from 1; written last. `seen`: as in `struct record`.
struct logged {
  __u32 number, interface, length, seen;
  __u8 head[HEAD_BYTES];
};
// Key of `log_overflow`. `kind`: the packet's TCP flags SYN, FIN and RST.
struct overflow_key {
  struct flow_key flow;
  __u32 kind;
};
// A value of `log_overflow`. `packet.number` orders these values among themselves, and is no position in the log.
struct overflowed {
  struct logged packet;
  __u32 cookie;
};
// `written`: number of packets written to `log_overflow`. `unlogged`: number of connections that completed their
// handshake unlogged. `claimed`: how many of those the agent has searched for in `pending_flows`. All wrap around.
struct overflow_state {
  __u32 written, unlogged, claimed;
};
struct overflow_scratch {
  struct overflow_key key;
  struct overflowed value;
};

SHARED_ARRAY(log_state, struct log_state, 1);
SHARED_ARRAY(log_packets, struct logged, LOG_SIZE);
HASH_MAP(log_overflow, struct overflow_key, struct overflowed, FLOWS_MAX);
SHARED_ARRAY(overflow_state, struct overflow_state, 1);

static __always_inline __u32 unread_packets(const struct log_state *state) { return state->written - state->read; }

static __always_inline bool is_agent_late(const struct log_state *state, __u32 now) {
  return now + LATE_AFTER_TICKS - state->alive > 2 * LATE_AFTER_TICKS; // `alive` may be slightly later than `now`
}

// Fills a record, except for its number.
static __always_inline void copy_head(struct __sk_buff *skb, __u32 interface, struct logged *logged) {
  __u32 bytes = skb->len - ETH_HLEN;
  logged->interface = interface;
  logged->length = bytes;
  logged->seen = seen_now();
  // clang may bounds-check a copy of the length. Older verifiers track only 64-bit copies, which the barrier enforces.
  __u64 copied = bytes;
  asm volatile("" : "+r"(copied));
  if (copied > HEAD_BYTES) copied = HEAD_BYTES;
  if (copied < sizeof(struct iphdr) || bpf_skb_load_bytes(skb, ETH_HLEN, logged->head, copied)) logged->length = 0;
}

static __always_inline void append_to_log(struct __sk_buff *skb, const struct packet_meta *meta, __u32 interface,
                                          struct log_state *state) {
  __u32 number = __sync_fetch_and_add(&state->written, 1);
  __u32 at = number & (LOG_SIZE - 1);
  struct logged *logged = bpf_map_lookup_elem(&log_packets, &at);
  if (!logged) return;
  copy_head(skb, interface, logged);
  begin_summary(meta, number, logged->seen);
  __sync_lock_test_and_set(&logged->number, number + 1); // a full barrier: the agent sees a complete record
}

static __always_inline void mark_lost_end(const struct packet_meta *meta, struct record *record, bool from_backend) {
  if (!(meta->tcp_flags & TCP_RST))
    __sync_fetch_and_or(&record->saved[COOKIE_INDEX], from_backend ? LOST_END_OF_BACKEND : LOST_END_OF_REMOTE);
  else if (from_backend || meta->sequence == record->acknowledged[1]) // other resets may be forged
    __sync_fetch_and_or(&record->saved[COOKIE_INDEX], LOST_ENDS);
}

// Stores the packet in `log_overflow`, where it replaces the flow's previous packet with the same SYN, FIN and RST.
static __noinline int keep_in_overflow(struct __sk_buff *skb, const struct packet_meta *meta, __u32 interface) {
  struct overflow_scratch *scratch = room_for(FOR_OVERFLOW);
  struct overflow_state *state = only_value(&overflow_state);
  if (!meta || !scratch || !state) return 0;
  scratch->key.flow = meta->key;
  scratch->key.kind = meta->tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST);
  scratch->value.cookie = meta->cookie;
  scratch->value.packet.number = state->written;
  copy_head(skb, interface, &scratch->value.packet);
  struct record *record = meta->record;
  if (bpf_map_update_elem(&log_overflow, &scratch->key, &scratch->value, BPF_ANY) && record)
    mark_lost_end(meta, record, interface != FROM_WIRE);
  __sync_fetch_and_add(&state->written, 1); // only now: the agent reads the map when this number changes
  return 0;
}

// Counts a packet or logs it for the agent. Call it before the translation. `interface`: as in `struct logged`.
static __always_inline void report(struct __sk_buff *skb, const struct packet_meta *meta, __u32 interface) {
  bool from_backend = interface != FROM_WIRE;
  struct record *record = meta->record;
  if (record && !is_closing(meta->tcp_flags)) {
    __u32 bytes = skb->len - ETH_HLEN - meta->outer_bytes;
    __u32 headers = ip_header_bytes(meta->is_ipv6) + (is_of_tcp(meta) ? meta->tcp_bytes : sizeof(struct udphdr));
    record->packets[from_backend] += segments_of(skb->gso_segs, skb->gso_size, bytes > headers ? bytes - headers : 0);
    record->bytes[from_backend] += bytes;
    if (meta->acknowledged) record->acknowledged[from_backend] = meta->acknowledged;
    record->seen = bpf_ktime_get_coarse_ns() >> SEEN_SHIFT; // the coarse clock lags by a few ms
    return;
  }
  if (meta->is_unlogged || add_to_summary(skb, meta, from_backend)) return;
  struct log_state *state = only_value(&log_state);
  if (!state) return;
  if (unread_packets(state) < LOG_FOR_OPEN_FLOWS) {
    append_to_log(skb, meta, interface, state);
    return;
  }
  if (meta->tcp_state) meta->tcp_state->progress = IRREGULAR; // so that no summary continues past this packet
  keep_in_overflow(skb, meta, interface);
}
