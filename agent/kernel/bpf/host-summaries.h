// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The kernel tracks the state of a pending TCP connection. It adds each regular segment to the *summary* of the
// connection's last record in the log, until the agent reads that record. A short connection thus has two records:
//
//   SYN  |  SYN-ACK, and as its summary: ACK, request, response, FINs, last ACK
//
// A segment is regular if it is in sequence and acknowledges nothing unsent. After an irregular one, each segment of
// the connection gets its own record, so only the agent decides about resets, losses and forgeries.
// `agent/dataplane/offload/segment-summary.ts` reads the summaries. In each pair, [0] is the wire and [1] the backend.
#pragma once
#include "host.h"

#define LOG_SIZE 16384
#define SUMMARY_PACKETS_MAX 100
#define SUMMARY_SEEN_MAX 250
#define TIMESTAMPS_FIRST 0x0101080a // the usual options of a segment: two NOPs, and the timestamps

enum progress { IRREGULAR, SYN_SENT, SYN_ANSWERED, ESTABLISHED };

// `next`: each side's next sequence number. `head`: number of the flow's last log record. `mss`: as in `endpoint`.
struct tcp_state {
  __u32 next[2], head;
  __u16 mss;
  __u8 progress, initiator, has_closed[2];
};

// `state` is the number of the record times `SUMMARY_STATES`, plus one of these. A processor changes a summary only
// while it is BUSY, and the agent reads it only after it has made it COMPLETE.
enum summary_state { COMPLETE, GROWING, BUSY, SUMMARY_STATES = 4 };

// A log record's metadata and summary. `cookie`, `source`: see `struct packet_meta`. `seen`: the record's time.
// `received_bytes` includes outer headers. `timestamp`: of the backend's FIN. `run`: number of consecutive last packets
// from one side, negative for the backend. `fins`: a bit for each side. Times are in units of 2^20 ns after `seen`;
// those that end in `_at` have 1 added, so that 0 means "not yet".
struct summary {
  enum summary_state state;
  __u32 cookie, seen;
  __u32 next[2], acknowledged[2], bytes[2], received_bytes, timestamp;
  __u16 window;
  __u8 packets[2], last[2], data_at[2], first, closed_at, pause_before_close, pause, pause_end, fins, first_fin;
  __s8 run;
  __u32 source;
};

// The summaries, at the same index as their records in `log_packets`. The agent clears the cookies that it has read.
// The map keeps the name that it had in release 0.4.0.
SHARED_ARRAY(log_sequels, struct summary, LOG_SIZE);

struct segment {
  __u32 sequence, end, acknowledged;
  __u16 data_bytes, window;
  __u8 ip_bytes, tcp_bytes, tcp_flags, from_backend;
};

static __always_inline __u32 end_of(const struct packet_meta *meta) {
  return meta->sequence + meta->data_bytes + !!(meta->tcp_flags & (TCP_SYN | TCP_FIN));
}

// Returns the TCP state of a connection that begins with this SYN.
static __always_inline struct tcp_state tcp_state_from(const struct packet_meta *meta, bool from_backend, __u32 mss) {
  return (struct tcp_state){{end_of(meta), end_of(meta)}, .mss = mss, .progress = SYN_SENT, .initiator = from_backend};
}

static __always_inline bool is_regular(const struct tcp_state *tcp_state, const struct segment *segment, int side) {
  __u8 flags = segment->tcp_flags & (TCP_SYN | TCP_ACK | TCP_RST | TCP_FIN);
  if (tcp_state->progress == SYN_SENT) return flags == (TCP_SYN | TCP_ACK) && side != tcp_state->initiator;
  __s32 unacknowledged = tcp_state->next[side ^ 1] - segment->acknowledged;
  if (!tcp_state->progress || (flags & ~TCP_FIN) != TCP_ACK || segment->sequence != tcp_state->next[side] ||
      unacknowledged < 0)
    return false;
  if (tcp_state->has_closed[side]) return segment->end == segment->sequence;
  return !(flags & TCP_FIN) ||
         (tcp_state->progress == ESTABLISHED && !(tcp_state->has_closed[side ^ 1] && unacknowledged));
}

// Applies a segment to the TCP state. Returns false if the segment is irregular.
static __always_inline bool advance(struct tcp_state *tcp_state, const struct segment *segment, int side) {
  bool regular = is_regular(tcp_state, segment, side);
  tcp_state->next[side] = segment->end;
  if (!regular)
    tcp_state->progress = IRREGULAR;
  else if (tcp_state->progress != ESTABLISHED)
    tcp_state->progress++;
  if (segment->tcp_flags & TCP_FIN) tcp_state->has_closed[side] = true;
  return regular;
}

// Adds a segment to the summary. Returns false, and changes nothing, if the summary cannot describe the segment.
static __always_inline bool extend(struct summary *summary, struct __sk_buff *skb, const struct segment *segment,
                                   int side) {
  struct {
    struct tcphdr tcp;
    __be32 kinds, timestamp;
  } copy = {};
  __u32 now = seen_now() - summary->seen;
  bool is_fin = segment->tcp_flags & TCP_FIN;
  if (now > SUMMARY_SEEN_MAX || summary->packets[side] == SUMMARY_PACKETS_MAX) return false;
  if (summary->packets[side] && (__s32)(segment->acknowledged - summary->acknowledged[side]) < 0) return false;
  if (is_fin && summary->fins && segment->acknowledged != summary->next[side ^ 1]) return false; // crossing FINs
  if (side && is_fin && segment->tcp_bytes > sizeof copy.tcp) {
    if (bpf_skb_load_bytes(skb, ETH_HLEN + segment->ip_bytes, &copy, sizeof copy) ||
        copy.kinds != bpf_htonl(TIMESTAMPS_FIRST))
      return false;
    summary->timestamp = bpf_ntohl(copy.timestamp);
  }
  __u8 before = summary->last[0] > summary->last[1] ? summary->last[0] : summary->last[1];
  __u8 pause = now > before ? now - before : 0;
  if (!summary->run) summary->first = now;
  if (pause > summary->pause) {
    summary->pause = pause;
    summary->pause_end = now;
  }
  if (is_fin && !summary->fins) {
    summary->closed_at = now + 1;
    summary->pause_before_close = pause;
    summary->first_fin = side;
  }
  if (segment->data_bytes && !summary->data_at[side]) summary->data_at[side] = now + 1;
  if (side) summary->window = segment->window;
  summary->fins |= is_fin << side;
  summary->run = side ? (summary->run < 0 ? summary->run - 1 : -1) : (summary->run > 0 ? summary->run + 1 : 1);
  summary->next[side] = segment->end;
  summary->acknowledged[side] = segment->acknowledged;
  summary->last[side] = now;
  summary->packets[side]++;
  summary->bytes[side] += segment->ip_bytes + segment->tcp_bytes + segment->data_bytes;
  summary->received_bytes += skb->len - ETH_HLEN;
  return true;
}

// As `add_to_summary`. The verifier examines a function that is not static only once.
__noinline int add_segment(struct __sk_buff *skb, struct tcp_state *tcp_state, const struct segment *segment) {
  if (!tcp_state || !segment) return false;
  int side = segment->from_backend & 1;
  if (!advance(tcp_state, segment, side) || segment->tcp_flags & TCP_SYN) return false;
  if (segment->data_bytes + segment->tcp_bytes > tcp_state->mss + sizeof(struct tcphdr))
    return false; // longer than the MSS: a GSO or GRO packet of several segments
  __u32 head = tcp_state->head, at = head & (LOG_SIZE - 1), states = head * SUMMARY_STATES;
  struct summary *summary = bpf_map_lookup_elem(&log_sequels, &at);
  if (!summary) return false;
  __u32 *state = (__u32 *)&summary->state;
  if (__sync_val_compare_and_swap(state, states + GROWING, states + BUSY) != states + GROWING) return false;
  bool is_added = extend(summary, skb, segment, side);
  __sync_lock_test_and_set(state, states + GROWING);
  return is_added;
}

// Tracks a segment, and adds it to its connection's summary. Returns false if it needs a log record of its own.
static __always_inline bool add_to_summary(struct __sk_buff *skb, const struct packet_meta *meta, bool from_backend) {
  struct segment segment = {meta->sequence,   end_of(meta),    meta->acknowledged,
                            meta->data_bytes, meta->window,    ip_header_bytes(meta->is_ipv6),
                            meta->tcp_bytes,  meta->tcp_flags, from_backend};
  return meta->tcp_state && add_segment(skb, meta->tcp_state, &segment);
}

// Initialises the summary of a new log record. Call it before the record becomes visible to the agent.
static __always_inline void begin_summary(const struct packet_meta *meta, __u32 number, __u32 seen) {
  __u32 at = number & (LOG_SIZE - 1);
  struct summary *summary = bpf_map_lookup_elem(&log_sequels, &at);
  struct tcp_state *tcp_state = meta->tcp_state;
  if (!summary) return;
  *summary = (struct summary){.cookie = meta->cookie, .seen = seen, .source = meta->source};
  if (!tcp_state || !tcp_state->progress) return;
  __sync_lock_test_and_set((__u32 *)&summary->state, number * SUMMARY_STATES + GROWING);
  tcp_state->head = number;
}
