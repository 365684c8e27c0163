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

// Value 1: allowed.
PREFIX_MAP(guards, struct guard_key, __u32, GUARD_ENTRIES_MAX);

// True if the guard allows a new flow with this peer.
static __always_inline bool passes(__u32 guard, const struct address *peer) {
  if (guard == OPEN) return true;
  struct guard_key key = {8 * (sizeof key.guard + sizeof key.peer), guard, *peer};
  __u32 *allows = bpf_map_lookup_elem(&guards, &key);
  return allows && *allows;
}
