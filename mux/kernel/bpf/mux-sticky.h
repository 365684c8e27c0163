// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Reads the stick table, in which the pipeline keeps the member of each sticky client. `mux/dataplane/stick-table.ts`
// is the TypeScript side.
#pragma once
#include "mux-dispatch.h"

static __always_inline __u32 sticky_word(__u32 member, __u32 tag) { return 1u << 31 | (tag & 0x1ff) << 22 | member; }

// Returns the member in a `sticky_word`; ABSENT if its backend tag has changed, or it takes no new flows of the pool.
__noinline int member_of_client(__u32 word, __u32 pool_id) {
  __u32 member = word & MEMBER_BITS;
  const struct load *load = load_of(member);
  return load && load->pool_id == pool_id && word == sticky_word(member, load->tag) ? member : ABSENT;
}

// Returns as `sticky_member`, for one bucket.
static __always_inline int search_clients(__u32 index, __u32 hash, __u32 pool_id) {
  const struct sticky_bucket *bucket = record_at(&sticky_buckets, index & (STICKY_BUCKETS - 1));
  if (!bucket) return UNSURE; // the array has not grown yet
#pragma clang loop unroll(full)
  for (int at = 0; at < CLIENTS_IN_BUCKET; at++) {
    __u64 client = READ_ONCE(bucket->clients[at]);
    __s32 member = (__u32)client == hash ? member_of_client(client >> 32, pool_id) : ABSENT;
    if (member != ABSENT) return member;
  }
  return ABSENT;
}

// Returns the member of a sticky client, ABSENT or UNSURE. `hash`: the flow's `slot_hash`.
__noinline int sticky_member(__u32 hash, __u32 pool_id) {
  __s32 member = search_clients(hash, hash, pool_id);
  return member == ABSENT ? search_clients(hash >> 16, hash, pool_id) : member;
}

// Picks a sticky client's member, or ABSENT if that member is avoided. Slow start does not apply, but redispatch does.
static __always_inline struct pick stay_at(const struct flow *flow, const struct pool *pool, __s32 member,
                                           __s32 owner) {
  const struct load *load = load_of(member);
  if (!load || is_avoided(load, of_owner(flow, rule_bit))) return (struct pick){ABSENT};
  return (struct pick){member, (member == owner ? TO_OWNER : load->tag) | (pool->candidates > 1 ? MAY_RETURN : 0)};
}

// True if the packet needs a backend tag, because a host cannot derive a sticky client's member from the hash.
static __always_inline bool names_dip(const struct flow *flow) {
  return rarely(has_flag(flow, STICKS)) && (flow->protocol == IPPROTO_UDP || begins_handshake(flow));
}
