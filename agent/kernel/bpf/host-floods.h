// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Rate limits on the work that packets cause for the agent. Each endpoint has its own limits, so that a flood at one
// endpoint does not affect others.
//
//   handshakes  new flows that are logged. A completed handshake returns its token, so only floods and single
//               datagrams reach this limit. Further flows are served without the log, as the pipeline serves flows for
//               which its table has no room.
//   untracked   flows without any state here whose packets go to the agent: segments of connections that have moved,
//               and clients that a security group denies. Packets of further flows are dropped.
//
// A third limit is for the SYNs that go back to a MUX (host-returns.h), so that a flood is not amplified.
#pragma once
#include "host.h"

#define ENDPOINTS_MAX 16384

// Rates are flows per 2^20 ns. At HANDSHAKES_RATE, a SYN flood uses half of the agent's quota of half-open connections.
#define HANDSHAKES_RATE 1
#define HANDSHAKES_BURST 4096 // these SYNs and their replies fill half of the log
#define UNTRACKED_RATE 4
#define UNTRACKED_BURST 1024 // a quarter of the agent's queue
#define RETURNS_RATE 10
#define RETURNS_BURST 4096

// Limits and counters of an endpoint, in memory shared with the agent. The counters wrap around.
struct endpoint_stats {
  __u32 handshakes_due, untracked_due; // see `take_token`
  __u32 packets[2], bytes[2];          // served without the log: [0] from the wire, [1] from the backend
  __u32 begun;                         // flows that have begun without the log
  __u32 denied, limited;               // packets dropped by a security group, and other dropped ones
  __u32 returns_due;
};

SHARED_ARRAY(endpoint_stats, struct endpoint_stats, ENDPOINTS_MAX);

// Token bucket in one word (GCRA). `due`: time at which it is full again. Times are in tokens. Returns false if the
// bucket is empty.
static __always_inline bool take_token(__u32 *due, __u32 now, __u32 burst) {
  __u32 taken = *due - now;
  if (taken > 2 * burst)
    *due = now; // `due` is in the past: the bucket is full
  else if (taken >= burst)
    return false;
  __sync_fetch_and_add(due, 1);
  return true;
}

static __always_inline bool may_log_handshake(struct endpoint_stats *stats, __u32 now) {
  return take_token(&stats->handshakes_due, now * HANDSHAKES_RATE, HANDSHAKES_BURST);
}

static __always_inline void count_completed_handshake(struct endpoint_stats *stats) {
  __sync_fetch_and_add(&stats->handshakes_due, -1);
}

static __always_inline bool may_admit_untracked(struct endpoint_stats *stats, __u32 now) {
  return take_token(&stats->untracked_due, now * UNTRACKED_RATE, UNTRACKED_BURST);
}

static __always_inline bool may_return(struct endpoint_stats *stats, __u32 now) {
  return take_token(&stats->returns_due, now * RETURNS_RATE, RETURNS_BURST);
}

// Counts a packet that is served without the log.
static __always_inline void count_unlogged(struct __sk_buff *skb, struct packet_meta *meta,
                                           struct endpoint_stats *stats, bool from_backend) {
  meta->is_unlogged = true;
  __sync_fetch_and_add(&stats->packets[from_backend], 1);
  __sync_fetch_and_add(&stats->bytes[from_backend], skb->len - ETH_HLEN - meta->outer_bytes);
}
