// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The endpoints to which the kernel begins flows (`agent/dataplane/offload/kernel-endpoints.ts`). An endpoint is a port
// of a VIP at one backend, or a *part* of a port range. The agent splits all ranges of a host at the same ports, so one
// array maps any port to the first port of its part. Map keys contain that first port.
#pragma once
#include "host-maglev.h"
#include "host-floods.h"
#include "host-acls.h"

#define LIMITED_MEMBERS 1024
#define KEPT_SYNS 1024       // size of `served.syns`; a power of two
#define SOURCE_ADDRESSES 256 // size of `served.sources`; a power of two
#define KEPT_FINS 262144     // size of `served.fins`; a power of two

// `in`, `out`: translation of packets to and from the backend; port 0: unchanged. `at`: as in `endpoint_key`. `own`:
// the backend's own address, even with floating IP. `from`: index of the interface that the backend sends by. `mss`:
// longest segment that fits the tunnel. `stats`: index in `endpoint_stats`. `cookie`: identifies the DIP in the log
// (`lib/dataplane/kernel-ports.ts`). `seats`: index in `served.seats` plus 1; 0: the member has no connection limit.
// `first_source`, `source_count`: its slice of `served.sources`, if this server carries the backend's flows.
// `lib/dataplane/offloaded-flow.ts` explains the flags.
struct endpoint {
  struct flow in, out;
  struct address at, own;
  __u32 from, mss, stats, vip_acl, backend_acl, region_acl, cookie, seats;
  __u16 first_source, source_count;
  bool redispatches, is_fenced, shares_port, shares_vip;
};

// Enforces a member's `maxConnections`. The kernel counts the connections that it begins (`taken`) and their ends
// (`freed`). Each tick, the agent sets `allowed`, the limit for `taken - freed`, from its own count. All wrap around.
struct seats {
  __u32 taken, freed, allowed;
};

// The headers of a recent SYN, and the tunnel by which it came (host-returns.h). The options are padded with zeros.
struct kept_syn {
  struct address mux, locator, client;
  __u32 ip[10];
  struct tcphdr tcp;
  __u32 options[10];
  __u16 tag;
  __u8 outer_bytes;
  bool outer_is_ipv6;
};

enum __attribute__((packed)) port_use { UNUSED_PORT, PORT_OF_RANGE, SINGLE_PORT };

struct port_run {
  __u32 first, count;
};

// `ports`: how endpoints use each backend port. `part_of`: for each VIP port, the first port of its part; 0: it is in
// no range. Both use network order. `is_open`: false while the agent changes the endpoints. `stands_in`: the kernel
// answers host probes for a stalled or missing agent. `syns` is a ring, and `syn_count` wraps around. `carrier_ports`:
// all ports of `sources` (host-sources.h). `flow_ports`: those that are not for health checks. `fins`: the marks of
// the backends' latest FINs (host-reply-paths.h).
struct served {
  enum port_use ports[65536];
  __u16 part_of[65536];
  struct seats seats[LIMITED_MEMBERS];
  __u32 is_open, stands_in, syn_count;
  struct kept_syn syns[KEPT_SYNS];
  struct port_run carrier_ports, flow_ports;
  struct address sources[SOURCE_ADDRESSES];
  __u32 fins[KEPT_FINS];
};

// Do not name a map `endpoints` or `connections` here: older agents would take it over, and expect another layout.
HASH_MAP(vip_endpoints, struct endpoint_key, struct endpoint, ENDPOINTS_MAX);
SHARED_ARRAY(served_ports, struct served, 1);

// If the key's port is in a range, replaces it with the first port of its part, as the maps' keys have it.
static __always_inline void use_first_port(const struct served *served, struct endpoint_key *key) {
  __u16 first = served->part_of[key->port];
  if (first) key->port = first;
}

static __always_inline struct endpoint_stats *stats_of(const struct endpoint *endpoint) {
  return bpf_map_lookup_elem(&endpoint_stats, &endpoint->stats);
}

static __always_inline bool is_allowed(const struct endpoint *endpoint, const struct address *client) {
  return passes(endpoint->vip_acl, client) && passes(endpoint->backend_acl, client);
}

// Returns the member's connection counters; 0: it has no limit, or its index is beyond LIMITED_MEMBERS.
static __always_inline struct seats *seats_of(const struct endpoint *endpoint) {
  struct served *served = only_value(&served_ports);
  __u64 index = endpoint->seats - 1;
  asm volatile("" : "+r"(index)); // else clang may bounds-check a copy, which the verifier rejects
  return served && index < LIMITED_MEMBERS ? &served->seats[index] : 0;
}

// Counts a new connection. Returns false, and counts nothing, if the member may have reached `maxConnections`.
static __always_inline bool take_seat(const struct endpoint *endpoint) {
  struct seats *seats = seats_of(endpoint);
  if (!seats) return false;
  __u32 before = __sync_fetch_and_add(&seats->taken, 1);
  if ((__s32)(before - RELOAD(seats, freed) - RELOAD(seats, allowed)) < 0) return true;
  __sync_fetch_and_add(&seats->taken, -1);
  return false;
}

static __always_inline void free_seat(const struct endpoint *endpoint) {
  struct seats *seats = seats_of(endpoint);
  if (seats) __sync_fetch_and_add(&seats->freed, 1);
}
