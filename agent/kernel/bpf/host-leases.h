// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Leases of the active members of fenced pools (agent/dataplane/tables/member-gates.ts). When a lease ends, its member
// gets no packet any more, also if the agent hangs or has been killed. The next agent takes the map over.
#pragma once
#include "host.h"

struct lease_key {
  struct address vip;
  __u16 port, protocol;
};
// End of the lease: monotonic clock in ns.
HASH_MAP(leases, struct lease_key, __u64, 16384);

// True if the packet from the wire goes to a port of a VIP whose lease has ended.
static __always_inline bool lacks_lease(const struct hit *hit) {
  struct lease_key key = {hit->key.destination, hit->key.destination_port, (__u8)hit->key.protocol};
  __u64 *until = bpf_map_lookup_elem(&leases, &key);
  return until && bpf_ktime_get_ns() >= *until;
}
