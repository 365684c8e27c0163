// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Security groups as tables in which the longest prefix of the peer's address decides (`lib/dataplane/guard.ts`). A
// verdict takes one look-up, however many rules there are.
//
// The kernel only lets flows pass. The agent decides about all others, because it may have an entry for them already.
#pragma once
#include "../../../lib/linux/bpf/common.h"

#define GUARD_ENTRIES_MAX 65536
#define OPEN 0 // number of the guard that allows everything

// `bits` includes those of `guard`.
struct guard_key {
  __u32 bits, guard;
  struct address peer;
};

// Those of endpoints. Value 0: denied.
PREFIX_MAP(guards, struct guard_key, __u32, GUARD_ENTRIES_MAX);

// Returns the value of the peer's longest prefix; 0: the guard does not allow a new flow with it.
static __always_inline __u32 rank_by(void *map, __u32 guard, const struct address *peer) {
  if (guard == OPEN) return 1;
  struct guard_key key = {8 * (sizeof key.guard + sizeof key.peer), guard, *peer};
  __u32 *rank = bpf_map_lookup_elem(map, &key);
  return rank ? *rank : 0;
}

static __always_inline bool passes(__u32 guard, const struct address *peer) {
  return rank_by(&guards, guard, peer) != 0;
}
