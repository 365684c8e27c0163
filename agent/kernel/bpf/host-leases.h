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

enum lease { NO_LEASE, VALID_LEASE, ENDED_LEASE };

// Returns the lease of the VIP's port to which a packet from the wire goes.
static __always_inline enum lease lease_of(const struct packet_meta *meta) {
  struct lease_key key = {meta->key.destination, meta->key.destination_port, (__u8)meta->key.protocol};
  __u64 *until = bpf_map_lookup_elem(&leases, &key);
  return !until ? NO_LEASE : bpf_ktime_get_ns() < *until ? VALID_LEASE : ENDED_LEASE;
}
