// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Young flows: those that the program has begun, and that the pipeline has not handed over yet. A first packet writes
// one cache line of a table that never grows, and displaces the oldest flow there. A flood therefore costs no memory.
//
// A flow is known by 64 bits: its place, and its flow hash. Processors write without a lock, so the hash is mixed with
// the other words, and a record of two writers matches no flow. `mux/dataplane/young-flows.ts` is the other side.
#pragma once
#include "balance.h"

#define REPORT_MS 1000 // time after which a report counts as lost; far below the lifetimes of flows
#define UNTRUSTED 0    // index in `shared.lifetimes`
#define NO_MEMBER 0xffffffff

// Marks in `young.member`, beside the member and the idle class.
#define IS_CONFIRMED (1 << 28) // it has had a second packet; `seen` is the time of its last report
#define IS_PINNED (1 << 29)    // `generation` is the id of the DIP of an inbound NAT port
#define IS_CLOSED (1 << 30)    // its client has sent a FIN or a reset
#define IS_RETURNED (1u << 31) // its SYN has come back from another member (`mux-returns.h`)

static __always_inline __u32 check_of(const struct flow_id *id, const struct young *young) {
  return id->hash ^ shared.young_epoch ^ young->member ^ rotated(young->generation, 16);
}

static __always_inline struct young_bucket *young_bucket_at(__u32 place) {
  __u32 at = place & young_bucket_mask;
  return bpf_map_lookup_elem(&young_buckets, &at);
}

// The processor loads the bucket while it computes the flow hash.
static __always_inline void prefetch_young(__u32 place) {
  struct young_bucket *bucket = young_bucket_at(place);
  if (bucket) READ_ONCE(bucket->unused);
}

// As in the flow table, a single datagram lingers for the idle time of its rule.
static __always_inline __u32 lifetime_of(const struct young *young, __u32 protocol) {
  __u32 idle = shared.lifetimes[young->member >> CLASS_SHIFT & CLASS_BITS];
  __u32 untrusted = shared.lifetimes[UNTRUSTED];
  return young->member & IS_CONFIRMED || (protocol != IPPROTO_TCP && idle > untrusted) ? idle : untrusted;
}

// Copies the flow's record, and returns true if it has one that lives.
static __always_inline bool find_young(const struct flow_id *id, __u32 place, struct young *found) {
  struct young_bucket *bucket = young_bucket_at(place);
  if (!bucket) return false;
  for (int at = 0; at < YOUNG_IN_BUCKET; at++) {
    if (bucket->flows[at].place != place) continue;
    *found = bucket->flows[at];
    return found->check == check_of(id, found) && shared.now - found->seen < lifetime_of(found, id->protocol);
  }
  return false;
}

static __always_inline struct binding binding_of(const struct young *young) {
  __u32 idle_class = young->member >> CLASS_SHIFT & CLASS_BITS;
  if (young->member & IS_PINNED) return (struct binding){NO_MEMBER, 0, young->generation, idle_class};
  return (struct binding){young->member & MEMBER_BITS, young->generation, 0, idle_class};
}

// The newest flow comes first. The others move back, up to the flow's own record or the end.
static __always_inline void put_young_first(__u32 place, const struct young *young) {
  struct young_bucket *bucket = young_bucket_at(place);
  if (!bucket) return;
  struct young *flows = bucket->flows;
  if (flows[0].place != place) {
    if (flows[1].place != place) flows[2] = flows[1];
    flows[1] = flows[0];
  }
  flows[0] = *young;
}

// `marks`: any but IS_PINNED.
static __always_inline void store_young(const struct flow_id *id, __u32 place, const struct binding *binding,
                                        __u32 marks) {
  struct young young = {.place = place, .seen = shared.now};
  young.member = (binding->dip_id ? IS_PINNED : binding->member) | binding->idle_class << CLASS_SHIFT | marks;
  young.generation = binding->dip_id ? binding->dip_id : binding->generation;
  young.check = check_of(id, &young);
  put_young_first(place, &young);
}
