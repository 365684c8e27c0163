// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Selects one of a Maglev slot's candidates for a TCP connection, and counts connections. `mux/dataplane/dispatch/` is
// the reference, and explains both. CPUs count without a lock: the hosts' reports correct lost updates.
#pragma once
#include "balance.h"
#include "mux-packet.h"

#define CANDIDATES_MAX 4 // `lib/dataplane/candidates.ts`
#define WINDOW_SLOTS 32
#define FULL_SHARE 256
#define FIRST_BYTES_MAX 65535 // `mux/dataplane/handshakes.ts`
#define LATE_BYTES (1u << 28) // `mux/dataplane/dispatch/syn-cache.ts`
#define MAY_RETURN 0x10000    // flag added to a backend tag: the SYN gets `RETURNABLE_TTL`

enum rank { READY, WARMING, AVOIDED };

// State of a search through a slot's candidates. `seen`: the last distinct members. The struct lives in a map, where
// the verifier does not track values and so checks the loops in few steps.
struct search {
  __u32 hash, rule_bit, counts;
  __s32 seen[CANDIDATES_MAX - 1], best;
  enum rank rank;
  __u32 left, connections, weight;
  bool has_passed; // `next_candidate` has passed the member that refused the SYN
};
PER_PROCESSOR(searches, struct search);

static __always_inline struct load *load_of(__u32 member) { return record_at(&loads, member); }

static __always_inline bool is_avoided(const struct load *load, __u32 rule_bit) {
  return load->avoided >> (rule_bit - 1) & 1;
}

// Ranks a member for a flow with this `slot_hash`. In slow start, the member is READY only for its share of hashes.
static __always_inline enum rank rank_of(const struct load *load, __u32 hash, __u32 rule_bit) {
  if (rarely(is_avoided(load, rule_bit))) return AVOIDED;
  if (usually(load->share == FULL_SHARE)) return READY;
  return (mix_words(hash, load->tag, 0, 0) & (FULL_SHARE - 1)) < load->share ? READY : WARMING;
}

static __always_inline void begin_search(struct search *search, const struct pool *pool) {
  search->seen[0] = search->seen[1] = search->seen[2] = ABSENT;
  search->left = pool->candidates;
}

// Adds the member to `seen`. Returns false if it is there already.
static __always_inline bool meets(struct search *search, __s32 member) {
  __s32 *seen = search->seen;
  if (member == seen[0] || member == seen[1] || member == seen[2]) return false;
  seen[2] = seen[1];
  seen[1] = seen[0];
  seen[0] = member;
  return true;
}

// Compares the member at this index of `maglev` with the best one so far. Returns true if the search is over.
static __always_inline bool consider(struct search *search, __u32 index) {
  __s32 member = word_at(&maglev, index);
  if (!meets(search, member)) return false;
  struct load *load = load_of(member);
  if (!load) {
    search->best = UNSURE;
    return true;
  }
  enum rank rank = rank_of(load, search->hash, search->rule_bit);
  __u32 connections = load->open + (load->is_flooded ? 0 : load->half_open);
  bool has_less = (__u64)connections * search->weight < (__u64)search->connections * load->weight;
  if (rank < search->rank || (rank == search->rank && search->counts && has_less)) {
    search->best = member;
    search->rank = rank;
    search->connections = connections;
    search->weight = load->weight;
  }
  return !--search->left || (rank == READY && !(search->counts && connections));
}

// Returns the best candidate of a pool that has a Maglev table, or UNSURE. `counts`: by least connections.
__noinline int best_candidate(const struct pool *pool, __u32 hash, __u32 rule_bit, __u32 counts) {
  struct search *search = only_value(&searches);
  if (!search || !pool) return UNSURE;
  __u32 first = pool->first, slots = pool->slots, slot = hash % slots;
  begin_search(search, pool);
  search->hash = hash;
  search->rule_bit = rule_bit;
  search->counts = counts;
  search->rank = AVOIDED + 1;
#pragma clang loop unroll(disable)
  for (int step = 0; step < WINDOW_SLOTS;) {
    __u32 index = first + (slot + step++) % slots;
    // clang would move the increment before the loop's head. Linux 6.1 refuses a loop that no jump closes.
    asm volatile("" : "+r"(step));
    if (consider(search, index)) break;
  }
  return search->best;
}

static __always_inline struct cached_syn *cached_syn_at(__u32 table_hash) {
  return record_at(&syn_cache, table_hash & (SYN_CACHE_SIZE - 1));
}

// Returns the SYN cache entry of the flow with this table hash, or 0.
static __always_inline struct cached_syn *find_cached_syn(__u32 table_hash) {
  struct cached_syn *cached = cached_syn_at(table_hash);
  return cached && cached->table_hash == table_hash && cached->stage != FREE ? cached : 0;
}

// True if `cached` holds another flow's half-open rival (`syn-cache.ts`), which may be that handshake's only state.
static __always_inline bool is_other_rival(const struct cached_syn *cached, __u32 table_hash) {
  return cached && cached->stage == HALF_OPEN && cached->is_rival && cached->table_hash != table_hash;
}

// Returns the member that got an earlier copy of this SYN, or ABSENT.
static __always_inline __s32 member_of_copy(__u32 table_hash, __u32 sequence) {
  struct cached_syn *cached = find_cached_syn(table_hash);
  return cached && cached->sequence == sequence ? cached->member : ABSENT;
}

// A member for a new flow; negative: ABSENT or UNSURE. `tag`: for its SYN, perhaps with MAY_RETURN; or NO_TAG.
struct pick {
  __s32 member, tag;
};

// Picks the member for a SYN to a rule with DISPATCHES. `owner`: the owner of its Maglev slot. `open_at`: the member of
// an earlier flow that `stays` (`struct former`), or ABSENT. `counts`: use least connections.
static __always_inline struct pick dispatch(const struct flow *flow, const struct pool *pool, __s32 owner,
                                            __s32 open_at, bool counts) {
  if (counts && !cached_syn_at(flow->table_hash)) return (struct pick){UNSURE}; // the array has not grown yet
  __u32 hash = flow->slot_hash, rule_bit = of_owner(flow, rule_bit);
  __s32 of_copy = counts ? member_of_copy(flow->table_hash, flow->sequence) : ABSENT;
  __s32 member = of_copy != ABSENT ? of_copy : counts ? open_at : owner;
  const struct load *load = load_of(member);
  if (rarely(!load || load->pool_id != pool->id || (of_copy == ABSENT && rank_of(load, hash, rule_bit) != READY))) {
    member = best_candidate(pool, hash, rule_bit, counts);
    load = load_of(member);
  }
  if (rarely(!load)) return (struct pick){UNSURE};
  bool has_other = pool->candidates > 1 && !is_avoided(load, rule_bit);
  return (struct pick){member, (member == owner ? TO_OWNER : load->tag) | (has_other ? MAY_RETURN : 0)};
}

static __always_inline void decrease(__u32 *count) {
  __u32 before = READ_ONCE(*count);
  if (before) *count = before - 1;
}

// Counts and caches a forwarded SYN. `moves`: it may evict a half-open entry with `is_rival`.
static __always_inline void count_syn(struct cached_syn syn, bool moves) {
  struct cached_syn *cached = cached_syn_at(syn.table_hash);
  struct load *load = load_of(syn.member);
  if (!cached || !load || member_of_copy(syn.table_hash, syn.sequence) == syn.member) return;
  if (moves || !is_other_rival(cached, syn.table_hash)) *cached = syn;
  load->begun++;
  load->half_open++;
}

// True for a reset that belongs to an earlier connection than the one that the SYN cache has at this member.
static __always_inline bool is_late_reset(const struct flow *flow, __u32 member) {
  const struct cached_syn *cached = flow->tcp_flags & TCP_RST ? find_cached_syn(flow->table_hash) : 0;
  if (!cached || cached->member != member) return false;
  return flow->sequence - cached->sequence > (cached->stage == HALF_OPEN ? FIRST_BYTES_MAX : ~LATE_BYTES);
}

// Updates the counts for a segment other than a SYN. A late segment of an earlier connection completes no handshake.
static __always_inline void count_segment(const struct flow *flow, __u32 member) {
  bool ends = is_last(flow);
  struct cached_syn *cached = find_cached_syn(flow->table_hash);
  struct load *load = load_of(member);
  if (!cached || !load || cached->member != member || (cached->stage == OPEN && !ends)) return;
  if (cached->stage == HALF_OPEN && flow->sequence - cached->sequence > FIRST_BYTES_MAX) return;
  if (cached->stage == HALF_OPEN) {
    decrease(&load->half_open);
    load->opened++;
    load->open++;
  }
  if (ends) decrease(&load->open);
  cached->stage = ends ? FREE : OPEN;
}
