// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Security groups as tables in which the longest prefix of the peer's address decides (`lib/dataplane/acl.ts`). A
// verdict takes one look-up, however many rules there are.
//
// The kernel only admits flows. A denied packet goes to the agent, which may already have an entry for its flow.
#pragma once
#include "../../../lib/linux/bpf/common.h"

#define ACL_ENTRIES_MAX 65536
#define OPEN 0 // number of the ACL that allows everything

// Key of an LPM trie. `bits`: the prefix length, including the 32 bits of `acl`.
struct acl_key {
  __u32 bits, acl;
  struct address peer;
};

// The ACLs of endpoints. Value 0: denied.
PREFIX_MAP(acls, struct acl_key, __u32, ACL_ENTRIES_MAX);

// Looks the peer up in an ACL. Returns the value of the longest matching prefix; 0: a new flow with it is denied.
static __always_inline __u32 rank_by(void *map, __u32 acl, const struct address *peer) {
  if (acl == OPEN) return 1;
  struct acl_key key = {8 * (sizeof key.acl + sizeof key.peer), acl, *peer};
  __u32 *rank = bpf_map_lookup_elem(map, &key);
  return rank ? *rank : 0;
}

static __always_inline bool passes(__u32 acl, const struct address *peer) { return rank_by(&acls, acl, peer) != 0; }
