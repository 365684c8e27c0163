// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Pending flows: those that the program has begun and the pipeline has not offloaded yet. A first packet writes one
// cache line of a table that never grows, and evicts the oldest flow in that bucket. A flood therefore costs no memory.
//
// Each bucket has a word of *tags*: the highest byte of the table hash of each of its flows. The tags fit the CPU
// cache, so a look-up that misses, as in a flood, need not read the bucket from main memory.
//
// A flow is identified by 64 bits: its table hash and its flow hash. CPUs write without a lock, so `check` mixes the
// flow hash with the other words, and a torn record matches no flow. See also `mux/dataplane/pending-flows.ts`.
#pragma once
#include "mux-packet.h"

#define REPORT_MS 1000 // time after which a report counts as lost; far below the lifetimes of flows
#define UNTRUSTED 0    // index in `shared.lifetimes`

// Flags in `pending_flow.member`. Its other bits hold the member or PINNED, and the idle class.
#define IS_CONFIRMED (1 << 28) // the flow has had a second packet; `seen` is the time of its last report
#define IS_CLOSED (1 << 30)    // the client has sent a FIN or a reset
#define IS_RETURNED (1u << 31) // another member has refused the flow's SYN (`mux-returns.h`)

static __always_inline __u32 check_of(const struct flow *flow, const struct pending_flow *pending) {
  return flow->hash ^ shared.pending_epoch ^ pending->member ^ rotated(pending->generation, 16);
}

static __always_inline struct pending_bucket *pending_bucket_at(__u32 table_hash) {
  return record_at(&pending_buckets, table_hash & pending_bucket_mask);
}

// Returns the word with the tags of the hash's bucket; 0: the array has not grown that far.
static __always_inline __s32 *pending_tags_at(__u32 table_hash) {
  __u32 at = table_hash & pending_bucket_mask;
  struct two_words *both = record_at(&pending_tags, at / 2);
  return usually(both) ? &both->word[at & 1] : 0;
}

static __always_inline __u32 pending_tag_of(__u32 table_hash) { return table_hash >> 24; }

// False if no pending flow has this table hash. The bit trick finds a zero among the low three bytes of a word.
static __always_inline bool may_be_pending(__u32 table_hash) {
  const __s32 *tags = pending_tags_at(table_hash);
  __u32 difference = (usually(tags) ? *tags : 0) ^ pending_tag_of(table_hash) * 0x010101;
  return rarely((difference - 0x010101) & ~difference & 0x808080);
}

// Returns the lifetime in ms. As in the flow table, even a single datagram is kept for its rule's idle timeout.
static __always_inline __u32 lifetime_of(const struct pending_flow *pending, __u32 protocol) {
  __u32 idle = shared.lifetimes[pending->member >> CLASS_SHIFT & CLASS_BITS];
  __u32 untrusted = shared.lifetimes[UNTRUSTED];
  return pending->member & IS_CONFIRMED || (protocol != IPPROTO_TCP && idle > untrusted) ? idle : untrusted;
}

// Copies the flow's record to `found`. Returns true if the record is intact and has not expired.
static __always_inline bool find_pending(const struct flow *flow, struct pending_flow *found) {
  __u32 table_hash = flow->table_hash;
  struct pending_bucket *bucket = pending_bucket_at(table_hash);
  if (!bucket) return false;
  for (int at = 0; at < PENDING_IN_BUCKET; at++) {
    if (bucket->flows[at].table_hash != table_hash) continue;
    *found = bucket->flows[at];
    return found->check == check_of(flow, found) && shared.now - found->seen < lifetime_of(found, flow->protocol);
  }
  return false;
}

static __always_inline struct binding binding_of(const struct pending_flow *pending) {
  return (struct binding){pending->member & (PINNED | MEMBER_BITS), pending->generation};
}

// Stores the flow at the front of its bucket. That replaces the flow's own older record, or else evicts the last one.
static __always_inline void put_pending_first(__u32 table_hash, const struct pending_flow *pending) {
  struct pending_bucket *bucket = pending_bucket_at(table_hash);
  __s32 *tags = pending_tags_at(table_hash);
  if (!bucket || !tags) return;
  struct pending_flow *flows = bucket->flows;
  if (flows[0].table_hash != table_hash) {
    if (flows[1].table_hash != table_hash) flows[2] = flows[1];
    flows[1] = flows[0];
  }
  flows[0] = *pending;
  *tags =
      pending_tag_of(table_hash) | pending_tag_of(flows[1].table_hash) << 8 | pending_tag_of(flows[2].table_hash) << 16;
}

static __always_inline void store_pending(const struct flow *flow, struct binding binding, __u32 marks) {
  struct pending_flow pending = {.table_hash = flow->table_hash, .generation = binding.generation, .seen = shared.now};
  pending.member = binding.member | of_owner(flow, idle_class) << CLASS_SHIFT | marks;
  pending.check = check_of(flow, &pending);
  put_pending_first(flow->table_hash, &pending);
}
