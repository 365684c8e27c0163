// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Tables that the pipeline of a MUX shares with its programs in the kernel. Most are arrays that the pipeline maps into
// its memory. It reads counters and invalidates flows without a system call. A flow is valid while its epochs equal
// those of its VIP, its DIP, and its entry in the pipeline's flow table. They are compared only after something has
// changed. A processor handles packets one after another, at both hooks. Each therefore has its own `queue` of counters
// and records, which needs no lock.
//
// `mux/dataplane/kernel-tables.ts` is the other side.
#pragma once
#include "measure.h"
#include "ours.h"

#define QUEUES 256
#define HOPS 16            // places of a route; a power of two
#define SAMPLE_ONE_IN 1024 // number of forwarded packets of a queue per sample; a power of two
#define SAMPLES 64         // maximum number of samples that wait for the pipeline, per queue; a power of two
#define NEW_FLOWS 1024     // maximum number of new flows that wait for the pipeline, per queue and kind; a power of two
#define IN_BUCKET 8        // number of VIPs or rules in a bucket of their hash tables
#define YOUNG_FLOWS 65536  // per address family

// Key of a flow, in network order. The protocol is in the value, because shorter keys are hashed faster. A TCP and a
// UDP flow with equal addresses and ports therefore share an entry.
struct flow_key4 {
  __u32 source, destination, ports;
};
struct flow_key6 {
  __u32 source[4], destination[4], ports;
};

struct flow {
  __u32 protocol;
  __u32 vip, dip, entry; // indexes into the tables
  __u32 vip_epoch, dip_epoch, entry_epoch;
  __u32 map_epoch; // 0: the flow has an entry. Otherwise a Maglev table selected its DIP; pool changes invalidate it
  __u32 hash;      // selects the outer source port and flow label
  __u32 checked;   // `shared.changes` when the epochs were last compared
};
// A connection that `balance` has begun. `packets`: number of packets after the SYN. `reported`: the pipeline's clock
// when it was last told about one of them. `opening`: sequence number of the SYN.
struct young {
  struct flow flow;
  __u32 member, packets, reported, opening;
};

// The pipeline writes `epoch` and `drop` (share of packets to drop, out of 2^31) into the copy of each queue.
struct vip {
  __u32 epoch, drop, unused[2];
  __u64 packets, bytes;
};
// The pipeline writes this, in host order. `longest` is the maximum length in bytes of an inner packet that fits the
// path. Packets of up to `longest_udp` bytes take the tunnel in UDP, and longer ones IP-in-IP.
struct dip {
  __u32 locator[4], epoch, longest, is_ipv6, longest_udp, route, unused;
};
struct dip_traffic {
  __u64 packets, bytes;
};
struct entry {
  __u32 epoch;
  __u32 seen; // the pipeline's clock at the flow's last packet
};

// How a packet leaves, see `hop-table.ts`. Packets of a hop without one of these bits are for the pipeline.
enum way { OWN_INTERFACE = 1, OTHER_INTERFACE = 2, TO_AGENT = 4, HAS_FAR_END = 8 };
#define ALL_WAYS (OWN_INTERFACE | OTHER_INTERFACE | TO_AGENT)
struct hop {
  struct macs macs;
  enum way way;
  __u32 interface;
};
struct route {
  struct hop hops[HOPS]; // by the low bits of the flow hash
};

// Tables that select the DIP of a new connection. Addresses are in host order.
struct vip_address {
  __u32 address[4];
  __u32 id; // 0: free
  __u32 vip, unused[2];
};
struct vip_bucket {
  struct vip_address vips[IN_BUCKET];
};
struct rule {
  __u32 vip_id;
  __u32 service; // protocol and port; 0: free
  __u32 pool, distribution;
};
struct rule_bucket {
  struct rule rules[IN_BUCKET];
};
struct pool {
  __u32 first, slots; // place of its Maglev table in `maglev`
};
// Values of a BPF array have at least 8 bytes, so these contain two words each.
struct two_slots {
  __u32 members[2]; // of all Maglev tables
};
struct two_members {
  __s32 dips[2]; // -1: the member has no host
};

// What the pipeline reads about connections that `balance` has begun: first the SYN, then some of the next packets.
// A FIN or a RST of any flow is reported as `BEGUN`, so that it keeps its order with SYNs.
enum new_flow_kind { BEGUN, CONFIRMED, NEW_FLOW_KINDS };
#define NEW_FLOWS_OF_QUEUE (NEW_FLOW_KINDS * NEW_FLOWS)
struct new_flow {
  __u32 source[4], destination[4], ports, hash, vip, member, now, opening, sequence, tcp_flags;
};

struct queue {
  __u64 packets, bytes;                 // forwarded, without outer headers
  __u64 outer_bytes;                    // of their outer headers
  __u64 dropped_packets, dropped_bytes; // dropped because their VIP exceeded its fair share
  __u64 samples;                        // number of samples written so far
  __u64 new_flows[NEW_FLOW_KINDS];      // number of new flows written so far, by kind
};
struct sample {
  __u32 source[4], destination[4], ports, protocol, vip, dip, bytes, tcp_flags, unused[2];
};

struct shared {
  __u32 now;                 // the pipeline's clock, ms modulo 2^32
  __u32 map_epoch;           // never 0
  __u32 socket_packet_bytes; // maximum length of an IP packet that fits the frame of an AF_XDP socket
  __u32 agent_interface;     // index of the interface at which the Host Agent of this server takes tunnel packets
  __u32 balances;            // 0: the pipeline gets all SYNs
  __u32 hash_key[2];         // of the flow hash
  __u32 changes;             // the pipeline changes this after `now` or an epoch; never 0
  __u32 interface;           // index of the MUX's interface
  struct macs macs;          // its hardware address, twice
  __u32 failed;              // number of packets to which the kernel could not add an outer header
  __u32 unused[3];
  struct queue queues[QUEUES];
  struct sample samples[QUEUES][SAMPLES];
} shared;

// The process that loads the programs sets the sizes. It multiplies that of `new_flows` by the number of queues.
SHARED_ARRAY(vips, struct vip, 1); // [queue * vip_count + vip]
SHARED_ARRAY(dips, struct dip, 1);
SHARED_ARRAY(routes, struct route, 1);
SHARED_ARRAY(dip_traffic, struct dip_traffic, 1); // [queue * dip_count + dip]
SHARED_ARRAY(entries, struct entry, 1);
SHARED_ARRAY(vip_buckets, struct vip_bucket, 1);
SHARED_ARRAY(rule_buckets, struct rule_bucket, 1);
SHARED_ARRAY(pools, struct pool, 1);
SHARED_ARRAY(maglev, struct two_slots, 1);
SHARED_ARRAY(members, struct two_members, 1);
SHARED_ARRAY(new_flows, struct new_flow, NEW_FLOWS_OF_QUEUE); // [queue][kind][number % NEW_FLOWS]
LRU_MAP(flows4, struct flow_key4, struct flow, 1);
LRU_MAP(flows6, struct flow_key6, struct flow, 1);
LRU_MAP(young4, struct flow_key4, struct young, YOUNG_FLOWS);
LRU_MAP(young6, struct flow_key6, struct young, YOUNG_FLOWS);

// The connection whose SYN this processor handles. The stack has no room for it.
PER_PROCESSOR(beginning, struct young);

volatile const __u32 own_address = 0;      // outer IPv4 source, in network order
volatile const __u32 own_address6[4] = {}; // outer IPv6 source, likewise
volatile const __u32 vip_count = 1, dip_count = 1;
volatile const __u32 no_entry = 0; // index in `entries` of flows without an entry
volatile const __u32 vip_bucket_mask = 0, rule_bucket_mask = 0;
volatile const __u32 queue_mask = 0;      // number of queues in use, less one
volatile const __u32 reorders_stores = 0; // 1: other processors may see the stores of this one in another order
