// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Offloaded flows of a host: the agent has installed them in `flows`, and the programs translate their packets without
// the agent. The programs run at these interfaces:
//
//   the uplink (the wire)  tunnel packets from a MUX, or plain packets between backends
//   a backend's interface  veth or tap: every packet comes from the backend
//   a bridge               several backends behind one interface, among devices that the agent does not serve
//
// The agent gets the other packets that concern it through its tap device (`hand_over`).
#pragma once
#include "../../../lib/linux/bpf/parse.h"

#define FLOWS_MAX 131072 // capacity of `flows` and `records` in flows; each flow has two keys
#define FURTHER_ARRAYS 15

#define SEEN_SHIFT 20 // see `seen_now`

#define OF_WIRE 256

// Bytes of a packet's headers in a log record. It must not change, because a new agent reuses its predecessor's log.
#define HEAD_BYTES 144

// Key of a received packet. `at`: for packets from the wire, the outer destination, or zero without a tunnel; for
// packets from a backend, the interface index.
struct flow_key {
  struct address source, destination, at;
  __u16 source_port, destination_port;
  __u32 protocol; // transport protocol, plus `OF_WIRE` for packets from the wire
};
struct flow {
  struct address address; // new source for packets from a backend, new destination for packets from the wire
  union {
    struct address next_hop;  // from the wire: the backend's address, or its frames' MACs if `has_veth_peer`
    __u64 chosen_hop;         // from a backend: routing epoch << 32 | index in `hops`, see host-routes.h
    struct address other_end; // carried flow: new source (from the wire), or the client (from the backend)
  };
  __u32 interface;       // from the wire: interface that leads to the backend; 0: this server's network stack
  __u32 record, version; // the flow is valid only while the record has this version
  __u16 port;
  __u16 has_veth_peer; // 1: `interface` is a veth whose other end is in another network namespace
};
// A carried flow (host-carrier.h) has CARRIED_FLOW in the high byte of `interface`, and the port of `other_end` in the
// low 16 bits. The keys of its backend's packets have CARRIER_LINK in place of an interface index.
#define CARRIED_FLOW 0xfe000000
#define CARRIER_LINK 0xfffffffe
static __always_inline bool is_carried(const struct flow *flow) { return flow->interface >> 24 == CARRIED_FLOW >> 24; }

// Flags for a FIN that could not be reported because the log was full (host-log.h). A reset sets both.
// `lib/dataplane/offloaded-flow.ts` has the same bits.
enum lost_end { LOST_END_OF_REMOTE = 1 << 29, LOST_END_OF_BACKEND = 1 << 30, LOST_ENDS = 3 << 29 };
// State of a flow, in memory shared with the agent. In each pair, [0] belongs to packets from the wire and [1] to
// packets from the backend.
struct record {
  __u32 version;
  __u32 seen;            // time of the newest packet: monotonic clock in units of 2^20 ns
  __u32 acknowledged[2]; // newest acknowledgement numbers; a reset of an idle connection needs them
  __u64 packets[2], bytes[2];
  __u32 saved[4]; // the agent's own data; the programs use only `saved[COOKIE_INDEX]`
};
#define COOKIE_INDEX 3 // this word has the cookie that identifies the DIP in the log, and the `lost_end` flags

enum address_flag {
  LOCATOR = 1,           // tunnel address of a backend of this host: packets to it from the wire go to the agent
  SERVER = 2,            // this server's own tunnel address: only encapsulated packets to it go to the agent
  GATEWAY = 4,           // address of this server that backends may reach
  BACKEND = 8,           // own address of a backend, which distinguishes it from others behind the same bridge
  ROUTED = 16,           // address of a backend that this server routes to, such as a pod (local.bpf.c)
  NEIGHBOUR_SOURCE = 32, // source of health checks in a subnet of this server (agent/io/neighbour-sources.ts)

  SHARES_TUNNELS = 64, // with SERVER: other software's IP-in-IP tunnels may end at this address, too
  VIP = 128,           // a VIP; listed only if some address has SHARES_TUNNELS

  FLOATING = 256, // VIP that a backend of this host holds, and sends its replies from (agent/io/floating-vips.ts)
  CARRIED = 512,  // backend without an agent, whose flows this server carries
};

HASH_MAP(flows, struct flow_key, struct flow, 2 * FLOWS_MAX);
SHARED_ARRAY(records, struct record, FLOWS_MAX);
// The agent creates these maps while it has more than FLOWS_MAX flows, and chooses the size of `further_flows`
// (`agent/kernel/offload-tables.ts`).
ON_DEMAND(further_flows, 1, BPF_MAP_TYPE_HASH, struct flow_key, struct flow, 1, BPF_F_NO_PREALLOC);
SHARED_ON_DEMAND(further_records, FURTHER_ARRAYS, struct record, FLOWS_MAX);
HASH_MAP(addresses, struct address, enum address_flag, 16384);
// Outer source addresses that may send encapsulated packets.
HASH_MAP(muxes, struct address, __u32, 1024);

// Leading bits of the loopback, link-local and multicast prefixes.
enum { LOOPBACK = 127, LINK_LOCAL = 0xa9fe, MULTICAST_FIRST = 224, IPV6_LINK_LOCAL = 0x3fa, IPV6_MULTICAST = 0xff };

enum side { WIRE, CABLE, BRIDGE };
// RETURNED: a backend has refused a SYN, which goes back to its MUX (host-returns.h).
enum verdict { NOT_OURS, FOR_AGENT, FOR_KERNEL, WITHHELD, RETURNED };

struct tcp_state;

struct ports {
  __u16 source, destination;
};
// Packet metadata. `has_key`: the packet has ports, and `key`, `tcp_flags` and `tcp_bytes` are set. `mss_max`: MSS
// clamp for a SYN, or 0. `record`: 0 unless the flow is offloaded; other packets are logged unless `is_unlogged`.
// `has_valid_length`: the length in the transport header fits the packet. `cookie`: see kernel-ports.ts. `tcp_state`:
// see host-summaries.h; 0: the kernel does not track it. `ports`: after the translation. `source`: address and port of
// a carried flow that is not offloaded yet, see host-sources.h.
struct packet_meta {
  struct flow_key key;
  struct flow *flow;
  struct record *record;
  struct tcp_state *tcp_state;
  __u32 sequence, acknowledged, cookie, source;
  struct ports ports;
  __u16 mss_max, data_bytes, window;
  __u16 checksum; // of an inner IPv4 header
  __u8 outer_bytes;
  bool outer_is_ipv6, is_ipv6, is_congested, has_key, has_valid_length, is_unlogged;
  __u8 tcp_flags, tcp_bytes;
};

struct headers {
  struct ip outer, inner;
};

// Per-CPU scratch memory for values that would not fit the stack of older kernels. All share one map, because released
// versions of the agent can take over only programs with at most 32 maps.
enum room {
  FOR_HEADERS,
  FOR_PENDING_FLOW,
  FOR_OVERFLOW,
  FOR_SNAT,
  FOR_ENDPOINT_KEY,
  FOR_RETURN,
  FOR_OPTIONS,
  FOR_SOURCE,
  ROOMS
};
struct room_bytes {
  __u64 words[32];
};
MAP(rooms, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct room_bytes, ROOMS, 0);

static __always_inline void *room_for(enum room room) { return bpf_map_lookup_elem(&rooms, &room); }

// Returns `value` modulo a power of two. Without the barrier clang may drop the mask that the verifier needs.
static __always_inline __u64 index_below(__u64 value, __u64 limit) {
  asm volatile("" : "+r"(value));
  return value & (limit - 1);
}

// Monotonic clock in units of 2^20 ns, about a millisecond.
static __always_inline __u32 seen_now(void) { return bpf_ktime_get_ns() >> SEEN_SHIFT; }

// Index of the interface at which the program runs.
static __always_inline __u32 interface_of(struct __sk_buff *skb) { return RELOAD(skb, ifindex); }

static __always_inline bool has_flag(const struct address *address, enum address_flag flag) {
  enum address_flag *what = bpf_map_lookup_elem(&addresses, address);
  return what && *what & flag;
}

// Last 32 bits of the reserved addresses (`agent/dataplane/reserved.ts`), then the first 32 bits of their IPv6 forms.
#define HEALTH_CHECK_SOURCE 0xa9fe6401
#define HAIRPIN_SOURCE 0xa9fe6402
#define LINK_LOCAL_PREFIX 0xfe800000
#define ROUTABLE_PREFIX 0xfda900d7 // replaces LINK_LOCAL_PREFIX for routed backends (`agent/io/routed-packets.ts`)

// True for addresses used only between the agent and the server: sources of health checks, and of the server's
// connections to itself (agent/dataplane/reserved.ts).
static __always_inline bool is_reserved(const struct address *address) {
  const __u32 *word = address->word;
  if (word[3] != bpf_htonl(HEALTH_CHECK_SOURCE) && word[3] != bpf_htonl(HAIRPIN_SOURCE)) return false;
  if (word[1]) return false;
  if (!word[0]) return word[2] == bpf_htonl(IPV4_MAPPED);
  return !word[2] && (word[0] == bpf_htonl(LINK_LOCAL_PREFIX) || word[0] == bpf_htonl(ROUTABLE_PREFIX));
}

// Decides by its addresses whether a packet concerns the agent. False: it belongs to the server's network stack.
static __always_inline bool is_for_agent(struct __sk_buff *skb, enum side side, const struct ip *ip) {
  enum address_flag *what = bpf_map_lookup_elem(&addresses, &ip->destination);
  if (side == WIRE)
    return what && (*what & LOCATOR || (*what & SERVER && (ip->inner_family || is_tunnel_error(skb, ip))));
  if (side == BRIDGE && skb->mark == LIFTED) return true;
  if (skb->mark == DELIVERED) return false; // for this server itself, see `enter_at`
  if (what && *what & GATEWAY) return false;
  if (side == CABLE) return true;
  what = bpf_map_lookup_elem(&addresses, &ip->source);
  return what && *what & BACKEND;
}

// Fills the fields of `meta` that describe a packet with ports. Returns false if the kernel cannot handle it.
static __always_inline bool read_key(struct __sk_buff *skb, enum side side, __u32 from, struct headers *headers,
                                     struct packet_meta *meta) {
  struct ip *outer = &headers->outer, *inner = outer;
  __u32 at = ETH_HLEN;
  if (!outer->is_whole) return false;
  if (side == WIRE && outer->inner_family) {
    meta->outer_bytes = overhead_bytes(outer->is_ipv6, outer->protocol == IPPROTO_UDP);
    at += meta->outer_bytes;
    inner = &headers->inner;
    if (!bpf_map_lookup_elem(&muxes, &outer->source) || !read_ip(skb, IN_PLACE, at, outer->inner_family == 6, inner) ||
        !inner->is_whole)
      return false;
    if (outer->total_bytes != meta->outer_bytes + inner->total_bytes || had_ttl(outer->ttl, RETURNED_TTL)) return false;
    // After decapsulation a GSO packet is still marked as a UDP tunnel, so the kernel would segment it wrongly.
    if (outer->protocol == IPPROTO_UDP && inner->protocol == IPPROTO_UDP && RELOAD(skb, gso_size)) return false;
    if (outer->ecn == ECN_CONGESTED && !inner->ecn) return false; // RFC 6040: the agent drops it
    meta->outer_is_ipv6 = outer->is_ipv6;
    meta->is_congested = outer->ecn == ECN_CONGESTED;
    meta->key.at = outer->destination;
  } else if (side != WIRE) {
    meta->key.at.word[3] = from;
  }
  at += inner->bytes;
  meta->is_ipv6 = inner->is_ipv6;
  meta->checksum = inner->checksum;
  int transport_bytes = inner->total_bytes - inner->bytes;
  if (inner->protocol == IPPROTO_TCP) {
    struct tcphdr copy;
    const struct tcphdr *tcp = header_at(skb, IN_PLACE, at, &copy, sizeof copy);
    if (!tcp) return false;
    meta->key.source_port = tcp->source;
    meta->key.destination_port = tcp->dest;
    meta->sequence = bpf_ntohl(tcp->seq);
    meta->acknowledged = bpf_ntohl(tcp->ack_seq);
    meta->window = bpf_ntohs(tcp->window);
    meta->tcp_flags = tcp_flags_of(tcp);
    meta->tcp_bytes = tcp_bytes_of(tcp);
    meta->data_bytes = transport_bytes - meta->tcp_bytes;
    meta->has_valid_length = meta->tcp_bytes >= sizeof copy && meta->tcp_bytes <= transport_bytes;
  } else {
    struct udphdr copy;
    const struct udphdr *udp = inner->protocol == IPPROTO_UDP ? header_at(skb, IN_PLACE, at, &copy, sizeof copy) : 0;
    if (!udp) return false;
    meta->key.source_port = udp->source;
    meta->key.destination_port = udp->dest;
    meta->has_valid_length = bpf_ntohs(udp->len) >= sizeof copy && bpf_ntohs(udp->len) <= transport_bytes;
  }
  meta->key.source = inner->source;
  meta->key.destination = inner->destination;
  meta->key.protocol = inner->protocol | (side == WIRE ? OF_WIRE : 0);
  return meta->has_key = true;
}

// True for multicast and broadcast.
static __always_inline bool is_to_group(const struct ip *ip) {
  if (ip->is_ipv6) return (__u8)ip->destination.word[0] == IPV6_MULTICAST;
  return (__u8)ip->destination.word[3] >= MULTICAST_FIRST;
}

// True where most packets belong to offloaded flows. There, `addresses` is read only after a miss in `flows`.
static __always_inline bool is_mostly_offloaded(enum side side, bool is_tunnelled) {
  return side == CABLE || is_tunnelled;
}

// Returns NOT_OURS, or FOR_AGENT after parsing the headers into `meta`. The function is global, so that the verifier
// does not check the rest of the program once for each kind of header.
__noinline int read_headers(struct __sk_buff *skb, int side, __u32 from, struct packet_meta *meta) {
  struct headers *headers = room_for(FOR_HEADERS);
  if (!meta || !headers) return NOT_OURS;
  struct ip *ip = &headers->outer;
  // Ignore frames with a VLAN tag, and frames from the wire to another MAC address.
  if (skb->vlan_present || (side == WIRE && skb->pkt_type == PACKET_OTHERHOST)) return NOT_OURS;
  if (!read_outer(skb, IN_PLACE, ip) || is_to_group(ip) || is_discovery(skb, ip)) return NOT_OURS;
  ip->inner_family = side == WIRE ? read_tunnel(skb, IN_PLACE, ip) : 0;
  bool is_postponed = is_mostly_offloaded(side, ip->inner_family);
  if (!is_postponed && !is_for_agent(skb, side, ip)) return NOT_OURS;
  return read_key(skb, side, from, headers, meta) || !is_postponed || is_for_agent(skb, side, ip) ? FOR_AGENT
                                                                                                  : NOT_OURS;
}

static __always_inline bool is_closing(__u8 tcp_flags) { return tcp_flags & (TCP_FIN | TCP_RST); }

// True for the reset by which a backend refuses a segment. The agent may hold it back (second-chance.ts).
static __always_inline bool is_refusal(__u8 tcp_flags) { return (tcp_flags & (TCP_RST | TCP_ACK)) == TCP_RST; }

// True if a log record can hold all the segment's headers, which the pipeline reads.
static __always_inline bool fits_log(const struct packet_meta *meta) {
  return meta->has_valid_length && meta->outer_bytes + ip_header_bytes(meta->is_ipv6) + meta->tcp_bytes <= HEAD_BYTES;
}

// True if an offloaded flow may translate the packet.
static __always_inline bool may_be_offloaded(enum side side, const struct packet_meta *meta) {
  if (!(meta->tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST))) return true;
  return !(meta->tcp_flags & TCP_SYN) && (side == WIRE || !is_refusal(meta->tcp_flags)) && fits_log(meta);
}

static __always_inline struct flow *find_flow(const struct flow_key *key) {
  struct flow *flow = bpf_map_lookup_elem(&flows, key);
  void *further = flow ? 0 : only_value(&further_flows);
  return further ? bpf_map_lookup_elem(further, key) : flow;
}

static inline __noinline struct record *further_record(__u32 number) {
  __u32 index = number / FLOWS_MAX - 1, at = number % FLOWS_MAX;
  void *array = bpf_map_lookup_elem(&further_records, &index);
  return array ? bpf_map_lookup_elem(array, &at) : 0;
}

// Returns the record of an offloaded flow; 0: `flow` is null, or its version is outdated.
static __always_inline struct record *record_of(const struct flow *flow) {
  if (!flow) return 0;
  struct record *record = bpf_map_lookup_elem(&records, &flow->record);
  if (!record) record = further_record(flow->record);
  return record && record->version == flow->version ? record : 0;
}

// Returns the packet's ports, with the source port (`is_source`) or the destination port replaced by `port`.
static __always_inline struct ports ports_by(const struct packet_meta *meta, bool is_source, __u16 port) {
  return (struct ports){is_source ? port : meta->key.source_port, is_source ? meta->key.destination_port : port};
}

// Decides who handles a packet, and sets `meta`. `from`: interface index in a backend's flows.
static __always_inline enum verdict classify(struct __sk_buff *skb, enum side side, __u32 from,
                                             struct packet_meta *meta) {
  __builtin_memset(meta, 0, sizeof *meta);
  bool is_ours = read_headers(skb, side, from, meta) != NOT_OURS;
  meta->flow = 0; // after the call, the verifier no longer knows that these three pointers are null
  meta->record = 0;
  meta->tcp_state = 0;
  if (!is_ours) return NOT_OURS;
  if (!meta->has_key) return FOR_AGENT;
  struct flow *flow = may_be_offloaded(side, meta) ? find_flow(&meta->key) : 0;
  struct record *record = record_of(flow);
  if (record) {
    meta->flow = flow;
    meta->record = record;
    meta->ports = ports_by(meta, side != WIRE, flow->port);
    if (side != WIRE) meta->cookie = record->saved[COOKIE_INDEX] & ~LOST_ENDS;
    return FOR_KERNEL;
  }
  if (!is_mostly_offloaded(side, meta->outer_bytes)) return FOR_AGENT;
  if (side == WIRE) return has_flag(&meta->key.at, LOCATOR | SERVER) ? FOR_AGENT : NOT_OURS;
  return skb->mark == DELIVERED || has_flag(&meta->key.destination, GATEWAY) ? NOT_OURS : FOR_AGENT;
}

// True for FOR_KERNEL. That implies `meta->flow`, but older verifiers need the explicit null check.
static __always_inline bool is_for_kernel(enum verdict verdict, const struct packet_meta *meta) {
  return verdict == FOR_KERNEL && RELOAD(meta, flow);
}

// Value of skb->mark that makes `ananta_leaving` skip a packet: a returned SYN, a packet of a carried flow, or a
// handled reply from a floating VIP. The mark is not cleared, because the packet may pass several NICs.
#define HANDLED 0xa17a0044

// Sets HANDLED on a backend's packet from a floating VIP. Translation leaves its source address unchanged, so it would
// otherwise be translated again.
static __always_inline void mark_if_floating(struct __sk_buff *skb, const struct packet_meta *meta) {
  if (meta->flow->address.word[3] == meta->key.source.word[3] && has_flag(&meta->key.source, FLOATING))
    skb->mark = HANDLED;
}

static __always_inline bool is_of_tcp(const struct packet_meta *meta) {
  return (__u8)meta->key.protocol == IPPROTO_TCP;
}

// The bytes that NAT rewrites in an IPv4 packet, from the header checksum to the ports. `unused` aligns the addresses.
struct ends {
  __u16 unused, checksum;
  __u32 source, destination;
  struct ports ports;
};

// Translates one address and the ports. It updates complete checksums, those that a NIC will finish (CHECKSUM_PARTIAL),
// and sums that a NIC has computed (CHECKSUM_COMPLETE). Returns 0 if successful.
static __always_inline int translate(struct __sk_buff *skb, const struct packet_meta *meta, bool is_source,
                                     __u64 ipv6_flag) {
  const struct flow_key *key = &meta->key;
  bool is_tcp = (__u8)key->protocol == IPPROTO_TCP;
  __u32 transport = ETH_HLEN + ip_header_bytes(meta->is_ipv6);
  __u32 sum = transport + (is_tcp ? offsetof(struct tcphdr, check) : offsetof(struct udphdr, check));
  __u64 flags = is_tcp ? 0 : BPF_F_MARK_MANGLED_0;
  struct address old = is_source ? key->source : key->destination;
  struct address new = meta->flow->address;
  __u32 old_ports = key->source_port | (__u32)key->destination_port << 16;
  __u32 ports = meta->ports.source | (__u32)meta->ports.destination << 16;
  if (old_ports != ports && bpf_l4_csum_replace(skb, sum, old_ports, ports, flags | sizeof ports)) return -1;
  if (meta->is_ipv6) {
    __s64 change = bpf_csum_diff((void *)&old, sizeof old, (void *)&new, sizeof new, 0);
    __u32 address_at = is_source ? offsetof(struct ipv6hdr, saddr) : offsetof(struct ipv6hdr, daddr);
    return bpf_l4_csum_replace(skb, sum, 0, change, flags | BPF_F_PSEUDO_HDR | ipv6_flag) ||
           bpf_skb_store_bytes(skb, transport, &meta->ports, sizeof meta->ports, 0) ||
           bpf_skb_store_bytes(skb, ETH_HLEN + address_at, &new, sizeof new, 0);
  }
  if (bpf_l4_csum_replace(skb, sum, old.word[3], new.word[3], flags | BPF_F_PSEUDO_HDR | sizeof(__u32))) return -1;
  struct ends ends = {0, 0, key->source.word[3], key->destination.word[3], meta->ports};
  if (is_source)
    ends.source = new.word[3];
  else
    ends.destination = new.word[3];
  __u32 folded = (__u16)~meta->checksum + (__u16)~old.word[3] + (__u16)(~old.word[3] >> 16) + (__u16) new.word[3] +
                 (new.word[3] >> 16); // RFC 1624
  folded = (folded & 0xffff) + (folded >> 16);
  ends.checksum = ~(folded + (folded >> 16));
  return bpf_skb_store_bytes(skb, ETH_HLEN + offsetof(struct iphdr, check), &ends.checksum,
                             sizeof ends - sizeof ends.unused, 0);
}
