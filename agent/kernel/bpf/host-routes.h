// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Routing of packets that leave a host: replies to clients, outbound flows, and tunnel packets of the agent.
//
//   destination -> `routes` (longest prefix) -> one of its hops, by the flow's hash -> the kernel finds the neighbour
//                   '-> the default route of the source's subnet (`source_routes`) overrides the main default route
//
// The agent copies the kernel's routes into these maps. `bpf_fib_lookup` cannot be used: it fails on a server that does
// not forward packets. An offloaded flow stores its hop until the routes change, so its packets need no look-up.
#pragma once
#include "../../../lib/linux/bpf/flow-hash.h"
#include "host.h"

#define ROUTES_MAX 16384
#define HOPS_MAX 4096
#define HOPS_PER_ROUTE 32 // a hop with a higher weight appears several times
#define HOP_TO_SERVER 0   // index in `hops` of the hop that leads back into this server
#define NO_HOP HOPS_MAX

#define NO_SUCH_DEVICE 22 // EINVAL, from `bpf_clone_redirect`
#define AF_INET 2
#define AF_INET6 10
#define WHOLE_ADDRESS 128 // length of a prefix
#define GOLDEN_RATIO 0x9e3779b1

enum hop_kind {
  ON_LINK,     // the destination is the neighbour
  ROUTER_IPV4, // `to` is the router's address
  ROUTER_IPV6,
  BY_FRAME,    // `to` begins with the Ethernet addresses of frames
  INTO_SERVER, // as BY_FRAME, but to the interface's ingress: for another backend, the server itself, or its MUX
};
// A next hop. `is_forced`: always redirect to it, because the kernel might choose another, such as a dead router.
struct hop {
  struct address to;
  __u32 interface;
  enum hop_kind kind;
  __u32 mtu, is_forced;
};
struct prefix {
  __u32 bits;
  struct address address;
};
// The hops of a prefix; `count` 0: unreachable. `is_overridable`: a matching entry of `source_routes` takes precedence.
struct route {
  __u32 count, is_overridable;
  __u16 hops[HOPS_PER_ROUTE];
};

// A value of `ingress_nics`. `is_overridable`: a matching entry of `vip_nics` takes precedence.
struct ingress_nic {
  __u32 nic, is_overridable;
};

// Reasons for which the programs drop a packet that they have accepted.
enum loss { NO_ROUTE, TOO_LONG, NOT_REWRITTEN, PORT_TAKEN, LOSSES };

// `epoch` changes with the routes. `tap`: index of the agent's device, see `hand_over`.
// `ingress_count`: number of prefixes in `ingress_nics`.
struct routing {
  __u32 epoch, tap, ingress_count, unused;
  __u64 lost[LOSSES];
};

PREFIX_MAP(routes, struct prefix, struct route, ROUTES_MAX);
// Default routes of subnets with VIPs, by the prefix of a packet's source.
PREFIX_MAP(source_routes, struct prefix, struct route, ROUTES_MAX);
// NICs at which this server itself gets packets, by the prefix of their source (`agent/io/ingress-nics.ts`).
PREFIX_MAP(ingress_nics, struct prefix, struct ingress_nic, ROUTES_MAX);
// Ingress NICs of the VIPs that are in further subnets of this server, by `hash_of_vip`.
HASH_MAP(vip_nics, __u32, __u32, ROUTES_MAX);
ARRAY(hops, struct hop, HOPS_MAX);
SHARED_ARRAY(routing, struct routing, 1);

static __always_inline struct routing *routing_state(void) { return only_value(&routing); }

// Counts a packet as lost, and returns the action that drops it.
static __always_inline int lose(enum loss loss) {
  struct routing *state = routing_state();
  if (state) __sync_fetch_and_add(&state->lost[loss], 1);
  return TC_ACT_SHOT;
}

// Identifies a VIP in 32 bits. The agent puts this hash into the Ethernet header of the packets that it has translated.
static __always_inline __u32 hash_of_vip(const struct address *vip) {
  const __u32 *word = vip->word;
  return mix_words(bpf_ntohl(word[0]), bpf_ntohl(word[1]), bpf_ntohl(word[2]), bpf_ntohl(word[3]));
}

// False if `ingress_nics` is empty, so that all client packets enter the network stack at the uplink.
static __always_inline bool has_ingress_nics(void) {
  struct routing *state = routing_state();
  return state && state->ingress_count;
}

// Returns the index of the NIC at which this server's network stack gets a packet from `source` to the VIP.
static __always_inline __u32 ingress_nic(const struct address *source, __u32 vip_hash, __u32 otherwise) {
  struct prefix prefix = {WHOLE_ADDRESS, *source};
  struct ingress_nic *entry = bpf_map_lookup_elem(&ingress_nics, &prefix);
  if (!entry) return otherwise;
  __u32 *of_vip = entry->is_overridable ? bpf_map_lookup_elem(&vip_nics, &vip_hash) : 0;
  return of_vip ? *of_vip : entry->nic;
}

// Passes a packet to this server's network stack as if it had arrived at the NIC. `ananta_calling` receives it there.
static __always_inline int enter_at(struct __sk_buff *skb, __u32 nic) {
  skb->mark = DELIVERED;
  return bpf_redirect(nic, BPF_F_INGRESS);
}

// Returns the index in `hops` for the packet with this key, or `NO_HOP`. `source`: its source address after NAT.
static __always_inline __u32 choose_hop(const struct flow_key *key, const struct address *source) {
  struct prefix prefix = {WHOLE_ADDRESS, key->destination};
  struct route *route = bpf_map_lookup_elem(&routes, &prefix);
  if (route && route->is_overridable) {
    prefix.address = *source;
    struct route *of_source = bpf_map_lookup_elem(&source_routes, &prefix);
    if (of_source) route = of_source;
  }
  if (!route || !route->count) return NO_HOP;
  // Multiplicative hashing (Knuth). The source is left out: it differs before and after the translation.
  __u32 hash = (key->destination.word[3] ^ key->destination.word[1]) * GOLDEN_RATIO;
  hash = (hash ^ bpf_ntohs(key->destination_port)) * GOLDEN_RATIO;
  hash = (hash ^ bpf_ntohs(key->source_port)) * GOLDEN_RATIO;
  return route->hops[(hash >> 16) % route->count % HOPS_PER_ROUTE];
}

static __always_inline const struct hop *hop_at(__u32 index) { return bpf_map_lookup_elem(&hops, &index); }

// Returns the hop of a backend's packet that has been translated; 0: there is none.
static __always_inline const struct hop *hop_of(const struct packet_meta *meta) {
  struct routing *state = routing_state();
  if (!state) return 0;
  __u32 epoch = *(volatile __u32 *)&state->epoch;
  volatile __u64 *stored = &meta->flow->chosen_hop; // one word, so that other processors never see half of it
  __u64 chosen = *stored;
  if (meta->record && chosen >> 32 == epoch) return hop_at(chosen);
  struct flow_key key = meta->key;
  key.source_port = meta->flow->port;
  __u32 index = choose_hop(&key, &meta->flow->address);
  if (meta->record) *stored = (__u64)epoch << 32 | index; // only offloaded flows have a `flow` of their own
  return hop_at(index);
}

// Sends the packet to a neighbour, whose hardware address the kernel finds. `is_ipv6`: family of the neighbour.
static __always_inline int to_neighbour(__u32 interface, const struct address *neighbour, bool is_ipv6) {
  struct bpf_redir_neigh next = {.nh_family = is_ipv6 ? AF_INET6 : AF_INET};
  if (is_ipv6)
    __builtin_memcpy(next.ipv6_nh, neighbour, sizeof *neighbour);
  else
    next.ipv4_nh = neighbour->word[3];
  return bpf_redirect_neigh(interface, &next, sizeof next, 0);
}

// Overwrites the MAC addresses of a packet for the agent, in network order. `mtu` not 0: the packet exceeds this MTU,
// and the agent handles it as a router would. `mtu` 0: the packet is for the pipeline, and `from` is the interface
// index of its backend, or FROM_WIRE.
struct handed_over {
  __u32 mtu, from;
};
#define FROM_WIRE 0

// Queues of the agent's tap device (`agent/kernel/ports/wire-port.ts`). A flood fills only the queue of its kind.
enum tap_queue {
  MESSAGE_QUEUE,     // host probes, and other messages of MUXes
  BACKEND_QUEUE,     // first of the queues that the backends share by interface, and oversized packets
  TRACKED_QUEUE = 8, // packets of flows that the kernel tracks, and packets from the wire without a tunnel
  UNTRACKED_QUEUE,   // an endpoint's other TCP segments after the SYN: second chance, and floods of ACKs
  HOSTS_QUEUE,       // tunnel packets of other hosts, which may be passing on such a flood
  OTHER_QUEUE,       // other packets of clients, such as first ones, fragments, and those to SNAT ports
  NO_QUEUE,          // the packet is dropped
};

// Passes a packet to the agent through its tap device. It is dropped if there is no agent.
static __always_inline int hand_over(struct __sk_buff *skb, __u32 mtu, __u32 from) {
  struct routing *state = routing_state();
  struct handed_over words = {bpf_htonl(mtu), bpf_htonl(from)};
  if (!state || bpf_skb_store_bytes(skb, 0, &words, sizeof words, 0)) return lose(NOT_REWRITTEN);
  return bpf_redirect(state->tap, 0);
}

// Passes a packet from the wire to the agent, in this queue. `hand_over` alone would choose `MESSAGE_QUEUE`.
static inline __noinline int hand_over_in(struct __sk_buff *skb, enum tap_queue queue) {
  skb->mark = queue; // for `ananta_steering`
  return queue == NO_QUEUE ? TC_ACT_SHOT : hand_over(skb, 0, FROM_WIRE);
}

// Passes a copy of a packet from the wire to the agent, and leaves the packet unchanged. Returns false if the tap
// device is gone, because the agent's process has ended.
static __always_inline bool hand_over_copy(struct __sk_buff *skb) {
  struct routing *state = routing_state();
  struct handed_over words = {0, FROM_WIRE}, before;
  if (!state || bpf_skb_load_bytes(skb, 0, &before, sizeof before) ||
      bpf_skb_store_bytes(skb, 0, &words, sizeof words, 0))
    return true;
  bool has_device = bpf_clone_redirect(skb, state->tap, 0) != -NO_SUCH_DEVICE;
  bpf_skb_store_bytes(skb, 0, &before, sizeof before, 0);
  return has_device;
}

// Sends a packet by a hop. `meta` has its destination, family and `tcp_bytes`.
static __always_inline int send_by(struct __sk_buff *skb, const struct hop *hop, const struct packet_meta *meta) {
  if (!hop) return lose(NO_ROUTE);
  __u32 header_bytes = ip_header_bytes(meta->is_ipv6);
  header_bytes += meta->tcp_bytes ? meta->tcp_bytes : sizeof(struct udphdr);
  __u32 longest = skb->gso_size ? header_bytes + skb->gso_size : skb->len - ETH_HLEN;
  if (longest > hop->mtu) return hand_over(skb, hop->mtu, 0);
  if (hop->kind == ON_LINK) return to_neighbour(hop->interface, &meta->key.destination, meta->is_ipv6);
  if (hop->kind < BY_FRAME) return to_neighbour(hop->interface, &hop->to, hop->kind == ROUTER_IPV6);
  if (bpf_skb_store_bytes(skb, 0, &hop->to, 2 * ETH_ALEN, 0)) return lose(NOT_REWRITTEN);
  return bpf_redirect(hop->interface, hop->kind == INTO_SERVER ? BPF_F_INGRESS : 0);
}

// Sends a packet that needs no translation. `meta`: as for `send_by`.
static __always_inline int route(struct __sk_buff *skb, const struct packet_meta *meta, const struct address *source,
                                 bool is_tunnel) {
  // A backend on the uplink's bridge is reached like any neighbour, but its tunnel ends here.
  bool ends_here = is_tunnel && has_flag(&meta->key.destination, LOCATOR);
  return send_by(skb, hop_at(ends_here ? HOP_TO_SERVER : choose_hop(&meta->key, source)), meta);
}
