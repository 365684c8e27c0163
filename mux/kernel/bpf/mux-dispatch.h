// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The choice among the candidates for a TCP connection, and the counting of connections. `mux/dataplane/dispatch/` is
// the reference, and explains both. Processors count without a lock: the hosts' reports make up for a lost addition.
#pragma once
#include "balance.h"

#define CANDIDATES_MAX 4 // `lib/dataplane/candidates.ts`
#define WINDOW_SLOTS 32
#define FULL_SHARE 256

enum rank { READY, WARMING, AVOIDED };

// The search for the best candidate. The caller fills the first three fields. `seen`: the last different members.
struct search {
  __u32 hash, lane, counts;
  __s32 seen[CANDIDATES_MAX - 1], best;
  enum rank rank;
  __u32 left, connections, weight;
  bool has_passed; // see `next_candidate`
};

static __always_inline struct load *load_of(__u32 member) { return bpf_map_lookup_elem(&loads, &member); }

static __always_inline bool is_avoided(const struct load *load, const struct search *search) {
  return load->avoided >> (search->lane - 1) & 1;
}

static __always_inline enum rank rank_of(const struct load *load, const struct search *search) {
  if (is_avoided(load, search)) return AVOIDED;
  if (load->share == FULL_SHARE) return READY;
  return (mix_words(search->hash, load->tag, 0, 0) & (FULL_SHARE - 1)) < load->share ? READY : WARMING;
}

static __always_inline void begin_search(struct search *search, const struct pool *pool) {
  search->seen[0] = search->seen[1] = search->seen[2] = ABSENT;
  search->left = pool->candidates;
}

// True if the search meets the member for the first time.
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
  enum rank rank = rank_of(load, search);
  __u32 connections = load->open + (load->is_flooded ? 0 : load->opening);
  bool has_less = (__u64)connections * search->weight < (__u64)search->connections * load->weight;
  if (rank < search->rank || (rank == search->rank && search->counts && has_less)) {
    search->best = member;
    search->rank = rank;
    search->connections = connections;
    search->weight = load->weight;
  }
  return !--search->left || (rank == READY && !(search->counts && connections));
}

// Returns the best candidate of a pool that has a Maglev table, or UNSURE.
__noinline int best_candidate(struct search *search, const struct pool *pool) {
  if (!search || !pool) return UNSURE;
  __u32 first = pool->first, slots = pool->slots, slot = search->hash % slots;
  begin_search(search, pool);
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

static __always_inline struct opening *opening_at(__u32 place) {
  __u32 at = place & (OPENINGS - 1);
  return bpf_map_lookup_elem(&openings, &at);
}

// Returns 0 if the flow with this place has no record.
static __always_inline struct opening *find_opening(__u32 place) {
  struct opening *opening = opening_at(place);
  return opening && opening->place == place && opening->stage != FREE ? opening : 0;
}

// Returns the member that got an earlier copy of this SYN, or ABSENT.
static __always_inline __s32 member_of_copy(__u32 place, __u32 sequence) {
  struct opening *opening = find_opening(place);
  return opening && opening->sequence == sequence ? opening->member : ABSENT;
}

static __always_inline void decrease(__u32 *count) {
  __u32 before = READ_ONCE(*count);
  if (before) *count = before - 1;
}

// Counts a SYN that has been forwarded.
static __always_inline void count_syn(__u32 place, const struct binding *binding) {
  __u32 sequence = binding->opening, member = binding->member;
  struct opening *opening = opening_at(place);
  struct load *load = load_of(member);
  if (!opening || !load || member_of_copy(place, sequence) == member) return;
  *opening = (struct opening){place, sequence, member, binding->generation, OPENING};
  load->begun++;
  load->opening++;
}

// Counts another segment.
static __always_inline void count_segment(__u32 place, __u32 tcp_flags, __u32 member) {
  bool ends = tcp_flags & (TCP_FIN | TCP_RST);
  struct opening *opening = find_opening(place);
  struct load *load = load_of(member);
  if (!opening || !load || opening->member != member || (opening->stage == OPEN && !ends)) return;
  if (opening->stage == OPENING) {
    decrease(&load->opening);
    load->opened++;
    load->open++;
  }
  if (ends) decrease(&load->open);
  opening->stage = ends ? FREE : OPEN;
}
