// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The programs of a MUX. The TypeScript pipeline decides where a flow goes, and adds it to the table of known flows.
// A program encapsulates further packets of the flow, and sends them to the next hop of their DIP's route.
//
//   packet of a valid known flow                 -> outer header added -> next hop
//   for a VIP, or for this MUX's tunnels         -> AF_XDP or packet socket -> pipeline
//   anything else                                -> the kernel
//
// A SYN begins a new connection. `balance` selects its DIP, and the next packets follow it. The pipeline reads later
// that the flow has begun, so a flood of SYNs does not reach it. After `YOUNG_PACKETS` packets the pipeline takes over,
// and adds the flow to the table of known flows.
//
// The pipeline gets fragments, ICMP, packets with IP options, packets that do not fit the path to their host, and SYNs
// that `balance` refuses.
//
// Every interface runs `ananta_mux` at its tc hook: super-packets of 64 KiB pass whole, and checksums that their sender
// left unfinished stay so. The packet socket of the pipeline sees each packet before the tc hook does, and `hears_mux`
// selects those that the tc program then drops. A network card first runs `take`, before the kernel does anything for a
// packet. It passes on to the tc hook what it cannot handle itself.
#include <linux/pkt_cls.h>
#include <stdbool.h>
#include "balance.h"
#include "mux-local.h"

#define YOUNG_PACKETS 12
#define REPORT_MS 10000 // far below the idle times of flows
#define OPEN_MS 240000  // time after its last report in which a young connection counts as open
#define NO_DIP 0xffffffff
#define PACKET_BYTES_MAX 65535

// `header_bytes`: length of the IP and the transport header. `sequence`: in network order.
// `is_known`: the table of known flows has a segment's ports.
struct inner {
  __u32 bytes, ports, sequence;
  __u16 header_bytes;
  __u8 protocol, tcp_flags;
  bool is_known;
};

// Returns 0 if the transport header has no ports, is incomplete or has a wrong length. `length`: number of bytes of the
// IP packet after its header.
static __always_inline int read_transport(void *at, void *end, __u32 protocol, __s32 length, struct inner *inner) {
  struct udphdr *udp = at;
  if (at + sizeof *udp > end) return 0;
  inner->ports = *(__u32 *)at;
  inner->protocol = protocol;
  inner->tcp_flags = 0;
  inner->sequence = 0;
  inner->is_known = false;
  __s32 bytes = sizeof *udp;
  inner->header_bytes = inner->bytes - length + bytes;
  if (protocol == IPPROTO_UDP) {
    __s32 datagram = bpf_ntohs(udp->len);
    return datagram >= bytes && datagram <= length;
  }
  if (protocol != IPPROTO_TCP || at + sizeof(struct tcphdr) > end) return 0;
  inner->tcp_flags = ((__u8 *)at)[13];
  inner->sequence = ((struct tcphdr *)at)->seq;
  bytes = ((__u8 *)at)[12] >> 4 << 2;
  inner->header_bytes = inner->bytes - length + bytes;
  return bytes >= (__s32)sizeof(struct tcphdr) && bytes <= length;
}

// The received packet. `available` is the length of the IP packet as received. `segment_bytes`: size of the pieces of a
// super-packet; 0: it is none. `ways`: those that the program can take.
struct received {
  __u32 available, segment_bytes, segments;
  __u16 queue, ways;
};

#define LONG_HEAD_BYTES 92 // of an IP packet, up to the end of the ports that an ICMP error quotes

// The first bytes of a frame. The IP header is aligned.
struct head {
  __u16 unused, macs[6], type;
  __u8 ip[LONG_HEAD_BYTES];
} __attribute__((aligned(8)));

// Copies that would not fit the stack of older kernels.
struct scratch {
  struct head head;
  struct received from;
  struct inner inner;
};
struct {
  __uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
  __uint(max_entries, 1);
  __type(key, __u32);
  __type(value, struct scratch);
} scratch SEC(".maps");

// Where the program sends a packet. `hash` is the flow hash. `is_udp`: format of the tunnel.
struct target {
  struct dip *dip;
  struct hop *hop;
  __u32 hash, is_udp;
};

// FOR_TC: only the tc program can reach the next hop. Nothing has been counted.
enum verdict { UNKNOWN, FORWARDED, DROPPED, FOR_TC };

// Copies the addresses of a `struct flow_key4` or `flow_key6` in host order.
static __always_inline void copy_addresses(const __u32 *key, int family, __u32 *source, __u32 *destination) {
  if (family == 4) {
    source[0] = source[1] = destination[0] = destination[1] = 0;
    source[2] = destination[2] = 0xffff;
    source[3] = bpf_ntohl(key[0]);
    destination[3] = bpf_ntohl(key[1]);
    return;
  }
  for (int at = 0; at < 4; at++) {
    source[at] = bpf_ntohl(key[at]);
    destination[at] = bpf_ntohl(key[4 + at]);
  }
}

// Counts a record that has just been written. The pipeline must not see the count before the record.
static __always_inline void publish(__u64 *count) {
  if (reorders_stores)
    __sync_lock_test_and_set(count, *count + 1);
  else
    ++*count;
}

// Stores one packet in `SAMPLE_ONE_IN`, for the export of flows and the sketch of heavy hitters.
static __noinline void sample(__u32 queue, const void *key, int family, const struct inner *inner,
                              const struct flow *flow) {
  queue &= QUEUES - 1;
  struct sample *sample = &shared.samples[queue][shared.queues[queue].samples & (SAMPLES - 1)];
  copy_addresses(key, family, sample->source, sample->destination);
  sample->ports = bpf_ntohl(inner->ports);
  sample->protocol = inner->protocol;
  sample->vip = flow->vip;
  sample->dip = flow->dip;
  sample->bytes = inner->bytes;
  sample->tcp_flags = inner->tcp_flags;
  publish(&shared.queues[queue].samples);
}

// Reports a segment to the pipeline. `young` may be null.
static __always_inline void report(enum new_flow_kind kind, __u32 queue_index, const void *key, int family,
                                   const struct inner *inner, const struct flow *flow, const struct young *young) {
  struct queue *queue = &shared.queues[queue_index & (QUEUES - 1)];
  __u32 at = (queue_index * 2 + kind) * NEW_FLOWS + (queue->new_flows[kind] & (NEW_FLOWS - 1));
  struct new_flow *new = bpf_map_lookup_elem(&new_flows, &at);
  if (!new) return;
  copy_addresses(key, family, new->source, new->destination);
  new->ports = bpf_ntohl(inner->ports);
  new->hash = flow->hash;
  new->vip = flow->vip;
  new->member = young ? young->member : 0;
  new->opening = young ? young->opening : 0;
  new->sequence = bpf_ntohl(inner->sequence);
  new->tcp_flags = inner->tcp_flags;
  new->now = shared.now;
  publish(&queue->new_flows[kind]);
}

// Returns 0 if a change concerns the flow.
static __noinline int is_valid(struct flow *flow, const struct vip *vip, const struct dip *dip, int acts) {
  __u32 changes = shared.changes;
  struct entry *entry = bpf_map_lookup_elem(&entries, &flow->entry);
  if (!entry || flow->entry_epoch != entry->epoch || flow->vip_epoch != vip->epoch || flow->dip_epoch != dip->epoch ||
      (flow->map_epoch && flow->map_epoch != shared.map_epoch))
    return 0;
  if (acts) entry->seen = shared.now, flow->checked = changes;
  return 1;
}

// Returns 0 if the packet is to be dropped, because its VIP exceeds its fair share.
static __always_inline int count(const struct flow *flow, struct vip *vip, __u32 outer_bytes, const void *key,
                                 int family, const struct received *from, const struct inner *inner) {
  struct queue *queue = &shared.queues[from->queue & (QUEUES - 1)];
  __u32 packets = from->segments, bytes = inner->bytes + (packets - 1) * inner->header_bytes;
  vip->packets += packets, vip->bytes += bytes;
  if (vip->drop && bpf_get_prandom_u32() >> 1 < vip->drop) {
    queue->dropped_packets += packets, queue->dropped_bytes += bytes;
    return 0;
  }
  __u32 traffic_at = from->queue * dip_count + flow->dip;
  struct dip_traffic *traffic = bpf_map_lookup_elem(&dip_traffic, &traffic_at);
  if (traffic) traffic->packets += packets, traffic->bytes += bytes;
  __u64 before = queue->packets;
  queue->packets += packets, queue->bytes += bytes;
  queue->outer_bytes += packets * outer_bytes;
  if ((before ^ queue->packets) & -SAMPLE_ONE_IN) {
    struct inner copy = *inner; // so that the original stays in registers
    sample(from->queue, key, family, &copy, flow);
  }
  return 1;
}

// Decides about a packet of this flow. With `acts` 0 it changes nothing.
static __always_inline enum verdict judge_flow(struct flow *flow, const void *key, int family,
                                               const struct received *from, const struct inner *inner, int acts,
                                               struct target *target) {
  __u32 longest = from->segment_bytes ? inner->header_bytes + from->segment_bytes : inner->bytes;
  __u32 vip_at = from->queue * vip_count + flow->vip;
  struct vip *vip = bpf_map_lookup_elem(&vips, &vip_at);
  struct dip *dip = bpf_map_lookup_elem(&dips, &flow->dip);
  if (!vip || !dip || (flow->checked != shared.changes && !is_valid(flow, vip, dip, acts)) || longest > dip->longest)
    return UNKNOWN;
  struct route *route = bpf_map_lookup_elem(&routes, &dip->route);
  if (!route) return UNKNOWN;
  struct hop *hop = &route->hops[flow->hash & (HOPS - 1)];
  if (!(hop->way & from->ways)) return hop->way & ALL_WAYS & ~from->ways ? FOR_TC : UNKNOWN;
  target->dip = dip;
  target->hop = hop;
  target->hash = flow->hash;
  target->is_udp = longest <= dip->longest_udp;
  if (!acts) return FORWARDED;
  return count(flow, vip, overhead_bytes(dip->is_ipv6, target->is_udp), key, family, from, inner) ? FORWARDED : DROPPED;
}

// Decides about a SYN, and begins its connection. The pipeline gets the SYN if a connection with its ports may be open
// at another DIP (`mux/dataplane/handshakes.ts`). A young flow without DIP then leaves the next SYNs to it, too.
static __always_inline enum verdict judge_syn(void *flows, void *young_flows, const void *key, int family,
                                              const struct received *from, const struct inner *inner, int acts,
                                              struct target *target) {
  __u32 first = 0;
  struct young *begun = bpf_map_lookup_elem(&beginning, &first);
  if (!begun) return UNKNOWN;
  enum verdict verdict = UNKNOWN;
  bool has_dip = balance(key, family, inner->ports, inner->tcp_flags, begun);
  struct flow *former = inner->is_known ? bpf_map_lookup_elem(flows, key) : 0;
  struct young *young = former ? 0 : bpf_map_lookup_elem(young_flows, key);
  if (young && shared.now - young->reported < OPEN_MS) former = &young->flow;
  if (has_dip && (!former || former->dip == begun->flow.dip)) {
    begun->flow.checked = shared.changes; // nothing has changed since
    verdict = judge_flow(&begun->flow, key, family, from, inner, acts, target);
  }
  if (!acts || verdict == DROPPED || verdict == FOR_TC) return verdict;
  if (inner->is_known) bpf_map_delete_elem(flows, key);
  if (verdict == UNKNOWN) {
    begun->flow.dip = NO_DIP;
    begun->packets = YOUNG_PACKETS;
    begun->reported = young ? young->reported : shared.now;
    if (former || young) bpf_map_update_elem(young_flows, key, begun, BPF_ANY);
    return UNKNOWN;
  }
  begun->opening = bpf_ntohl(inner->sequence);
  begun->reported = shared.now;
  __u32 vip_at = from->queue * vip_count + begun->flow.vip;
  struct vip *vip = bpf_map_lookup_elem(&vips, &vip_at);
  if (vip) begun->flow.vip_epoch = vip->epoch;
  begun->flow.dip_epoch = target->dip->epoch; // `no_entry` has epoch 0
  bpf_map_update_elem(young_flows, key, begun, BPF_ANY);
  report(BEGUN, from->queue, key, family, inner, &begun->flow, begun);
  return FORWARDED;
}

// Decides about a packet of TCP that has no known flow, or that begins or ends a connection.
static __always_inline enum verdict judge_young(void *flows, void *young_flows, const void *key, int family,
                                                const struct received *from, const struct inner *inner, int acts,
                                                struct target *target) {
  if (inner->tcp_flags & TCP_SYN) return judge_syn(flows, young_flows, key, family, from, inner, acts, target);
  struct flow *flow = inner->is_known ? bpf_map_lookup_elem(flows, key) : 0;
  struct young *young = flow ? 0 : bpf_map_lookup_elem(young_flows, key);
  if (young && young->packets < YOUNG_PACKETS) flow = &young->flow;
  if (!flow) return UNKNOWN;
  enum verdict verdict = judge_flow(flow, key, family, from, inner, acts, target);
  if (!acts || verdict != FORWARDED) return verdict;
  if (young && (!young->packets++ || shared.now - young->reported >= REPORT_MS)) {
    young->reported = shared.now;
    report(CONFIRMED, from->queue, key, family, inner, flow, young);
  }
  if (inner->tcp_flags & (TCP_FIN | TCP_RST)) report(BEGUN, from->queue, key, family, inner, flow, 0);
  return FORWARDED;
}

static __noinline enum verdict judge_young4(const struct flow_key4 *key, const struct received *from,
                                            const struct inner *inner, int acts, struct target *target) {
  return judge_young(&flows4, &young4, key, 4, from, inner, acts, target);
}

static __noinline enum verdict judge_young6(const struct flow_key6 *key, const struct received *from,
                                            const struct inner *inner, int acts, struct target *target) {
  return judge_young(&flows6, &young6, key, 6, from, inner, acts, target);
}

// Decides about a packet with ports. Packets of known flows pass few instructions: the rest is in functions of its own,
// which get copies, so that the originals stay in registers.
static __always_inline enum verdict judge_ports(void *flows, const void *key, int family, const struct received *from,
                                                struct inner *inner, int acts, struct target *target) {
  struct flow *flow = bpf_map_lookup_elem(flows, key);
  if (flow && flow->protocol == inner->protocol && !(inner->tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST)))
    return judge_flow(flow, key, family, from, inner, acts, target);
  if (inner->protocol != IPPROTO_TCP) return UNKNOWN;
  inner->is_known = flow && flow->protocol == IPPROTO_TCP;
  // The socket filter needs no copies, and spares their stack.
  if (!acts && family == 4) return judge_young4(key, from, inner, 0, target);
  if (!acts) return judge_young6(key, from, inner, 0, target);
  __u32 first = 0;
  struct scratch *copy = bpf_map_lookup_elem(&scratch, &first);
  if (!copy) return UNKNOWN;
  copy->from = *from;
  copy->inner = *inner;
  struct target found = {};
  enum verdict verdict = family == 4 ? judge_young4(key, &copy->from, &copy->inner, acts, &found)
                                     : judge_young6(key, &copy->from, &copy->inner, acts, &found);
  if (verdict == FORWARDED && (!found.dip || !found.hop)) return UNKNOWN; // never; for the verifier
  *target = found;
  return verdict;
}

static __always_inline enum verdict judge4(const struct iphdr *ip, void *end, const struct received *from, int acts,
                                           struct target *target) {
  struct inner inner;
  if ((void *)(ip + 1) > end || *(__u8 *)ip != 0x45 || ip->frag_off & bpf_htons(0x3fff) || !ip->ttl) return UNKNOWN;
  inner.bytes = bpf_ntohs(ip->tot_len);
  if (inner.bytes > from->available ||
      !read_transport((void *)(ip + 1), end, ip->protocol, inner.bytes - sizeof *ip, &inner))
    return UNKNOWN;
  struct flow_key4 key = {ip->saddr, ip->daddr, inner.ports};
  return judge_ports(&flows4, &key, 4, from, &inner, acts, target);
}

static __always_inline enum verdict judge6(const struct ipv6hdr *ip, void *end, const struct received *from, int acts,
                                           struct target *target) {
  struct inner inner;
  if ((void *)(ip + 1) > end || ip->version != 6 || !ip->hop_limit) return UNKNOWN;
  inner.bytes = bpf_ntohs(ip->payload_len) + sizeof *ip;
  if (inner.bytes > from->available ||
      !read_transport((void *)(ip + 1), end, ip->nexthdr, inner.bytes - sizeof *ip, &inner))
    return UNKNOWN;
  struct flow_key6 key = {.ports = inner.ports};
  __builtin_memcpy(key.source, &ip->saddr, 32);
  return judge_ports(&flows6, &key, 6, from, &inner, acts, target);
}

// Writes the outer headers for the packet `inner` of `family`.
static __always_inline void write_tunnel(__u32 *outer, const struct target *target, const void *inner, int family,
                                         bool is_ipv6, bool is_udp) {
  const __u32 *to = target->dip->locator;
  if (is_ipv6)
    write_tunnel6(outer, own_address6, to, inner, family, is_udp, target->hash);
  else
    write_tunnel4(outer, own_address, bpf_htonl(to[3]), inner, family, is_udp, target->hash);
}

static __always_inline __u16 own_queue(void) { return bpf_get_smp_processor_id() & queue_mask; }

static __always_inline void count_failure(void) { __sync_fetch_and_add(&shared.failed, 1); }

// ---- XDP ----

// Makes room for an outer header of `bytes`, and writes an Ethernet header to the next hop. Returns the outer header.
static __always_inline void *make_room(struct xdp_md *ctx, int bytes, const struct hop *hop, int outer_family) {
  if (bpf_xdp_adjust_head(ctx, -bytes)) return 0;
  void *eth = (void *)(long)ctx->data;
  if (eth + ETH_HLEN + bytes + sizeof(struct iphdr) > (void *)(long)ctx->data_end) return 0;
  write_ethernet(eth, hop->macs, outer_family);
  return eth + ETH_HLEN;
}

static __always_inline int encapsulate_as(struct xdp_md *ctx, const struct target *target, int family, bool is_ipv6,
                                          bool is_udp) {
  __u32 bytes = overhead_bytes(is_ipv6, is_udp);
  void *outer = make_room(ctx, bytes, target->hop, is_ipv6 ? 6 : 4);
  if (!outer) return XDP_DROP;
  write_tunnel(outer, target, outer + bytes, family, is_ipv6, is_udp);
  return XDP_TX;
}

// Each format gets its own code, in which all offsets are constants.
static __always_inline int encapsulate(struct xdp_md *ctx, const struct target *target, int family) {
  if (target->dip->is_ipv6) {
    if (target->is_udp) return encapsulate_as(ctx, target, family, true, true);
    return encapsulate_as(ctx, target, family, true, false);
  }
  if (target->is_udp) return encapsulate_as(ctx, target, family, false, true);
  return encapsulate_as(ctx, target, family, false, false);
}

// Encapsulates the packet of a flow, unless it is to be dropped.
static __always_inline int forward(struct xdp_md *ctx, enum verdict verdict, const struct target *target, int family) {
  if (verdict != FORWARDED) return verdict == FOR_TC ? XDP_PASS : XDP_DROP;
  if (encapsulate(ctx, target, family) != XDP_TX) {
    count_failure();
    return XDP_DROP;
  }
  if (!is_measured) return XDP_TX;
  void *eth = (void *)(long)ctx->data;
  return eth + ETH_HLEN > (void *)(long)ctx->data_end ? XDP_DROP : undo(ctx, reversed(read_macs(eth)), family);
}

SEC("xdp") int take(struct xdp_md *ctx) {
  __u16 queue = own_queue();
  void *eth = (void *)(long)ctx->data, *end = (void *)(long)ctx->data_end, *ip = eth + ETH_HLEN;
  if (ip > end) return XDP_PASS;
  // Generic XDP also sees frames that this server sends to itself. Only the tc hook knows their offloads.
  if (*(__u32 *)(eth + 2) == *(__u32 *)(eth + ETH_ALEN + 2)) return XDP_PASS;
  __u16 type = *(__u16 *)(eth + 12);
  struct received from = {.available = end - ip, .segments = 1, .queue = queue, .ways = OWN_INTERFACE};
  struct target target = {};
  enum verdict verdict;
  if (type == bpf_htons(ETH_P_IP)) {
    if ((verdict = judge4(ip, end, &from, 1, &target)) != UNKNOWN) return forward(ctx, verdict, &target, 4);
  } else if (type == bpf_htons(ETH_P_IPV6)) {
    if ((verdict = judge6(ip, end, &from, 1, &target)) != UNKNOWN) return forward(ctx, verdict, &target, 6);
  }
  // reading the pointers again frees their registers above
  eth = (void *)(long)((volatile struct xdp_md *)ctx)->data,
  end = (void *)(long)((volatile struct xdp_md *)ctx)->data_end;
  if (receiver_of(eth, end) != PIPELINE || end - eth > ETH_HLEN + shared.socket_packet_bytes) return XDP_PASS;
  return bpf_redirect_map(&sockets, ctx->rx_queue_index, XDP_PASS);
}

// ---- tc ----

#define PACKET_OTHERHOST 3
#define PACKET_OUTGOING 4
// Marks of a Host Agent (`host.h`): packets to a machine of this server, and from one.
#define DELIVERED 0x41
#define LIFTED 0x42

// False for packets of VLAN interfaces, for other network cards, and of the agent.
static __always_inline bool is_ours(const struct __sk_buff *skb) {
  return !skb->vlan_present && skb->pkt_type != PACKET_OTHERHOST && skb->mark != DELIVERED && skb->mark != LIFTED;
}

static __always_inline enum verdict judge_skb(struct __sk_buff *skb, void *ip, void *end, __u16 type, int acts,
                                              struct target *target) {
  struct received from = {.available = skb->len - ETH_HLEN,
                          .segment_bytes = skb->gso_size,
                          .segments = skb->gso_segs ? skb->gso_segs : 1,
                          .queue = own_queue(),
                          .ways = ALL_WAYS};
  // longer super-packets have no room for an outer header
  if (from.available > PACKET_BYTES_MAX - overhead_bytes(true, true)) return UNKNOWN;
  if (type == bpf_htons(ETH_P_IP)) return judge4(ip, end, &from, acts, target);
  return type == bpf_htons(ETH_P_IPV6) ? judge6(ip, end, &from, acts, target) : UNKNOWN;
}

// Adds the outer headers to a packet of `family`. Returns false if the kernel refuses. It is a function of its own, so
// that its stack does not add to that of `judge_young`.
static __noinline bool encapsulate_skb(struct __sk_buff *skb, const struct target *target, int family) {
  void *ip = (void *)(long)skb->data + ETH_HLEN;
  if (ip + sizeof(struct iphdr) > (void *)(long)skb->data_end) return false;
  bool is_ipv6 = target->dip->is_ipv6;
  bool is_udp = target->is_udp;
  __u32 outer[OUTER_WORDS_MAX] = {};
  __u32 outer_bytes = overhead_bytes(is_ipv6, is_udp);
  __u32 ethernet[4];
  write_ethernet(ethernet, target->hop->macs, is_ipv6 ? 6 : 4);
  write_tunnel(outer, target, ip, family, is_ipv6, is_udp);
  return !bpf_skb_adjust_room(skb, outer_bytes, BPF_ADJ_ROOM_MAC, room_flags(is_ipv6, is_udp)) &&
         !bpf_skb_store_bytes(skb, ETH_HLEN, outer, outer_bytes, BPF_F_RECOMPUTE_CSUM) &&
         !bpf_skb_store_bytes(skb, 0, ethernet, ETH_HLEN, 0);
}

SEC("tc") int ananta_mux(struct __sk_buff *skb) {
  if (!is_ours(skb)) return TC_ACT_UNSPEC;
  __u32 head_bytes = skb->len < ETH_HLEN + LONG_HEAD_BYTES ? skb->len : ETH_HLEN + LONG_HEAD_BYTES;
  if (skb->data_end - skb->data < head_bytes && bpf_skb_pull_data(skb, head_bytes)) return TC_ACT_UNSPEC;
  void *eth = (void *)(long)skb->data, *end = (void *)(long)skb->data_end, *ip = eth + ETH_HLEN;
  if (ip > end) return TC_ACT_UNSPEC;
  __u16 type = *(__u16 *)(eth + 12);
  struct target target = {};
  enum verdict verdict = judge_skb(skb, ip, end, type, 1, &target);
  // reading the pointers again frees their registers above
  eth = (void *)(long)((volatile struct __sk_buff *)skb)->data;
  end = (void *)(long)((volatile struct __sk_buff *)skb)->data_end;
  if (verdict == UNKNOWN) return receiver_of(eth, end) == PIPELINE ? TC_ACT_SHOT : TC_ACT_UNSPEC;
  if (verdict != FORWARDED) return TC_ACT_SHOT;
  if (!encapsulate_skb(skb, &target, type == bpf_htons(ETH_P_IP) ? 4 : 6)) {
    count_failure();
    return TC_ACT_SHOT;
  }
  const struct hop *hop = target.hop;
  if (hop->way & HAS_FAR_END) return bpf_redirect_peer(hop->interface, 0);
  return bpf_redirect(hop->interface, hop->way & TO_AGENT ? BPF_F_INGRESS : 0);
}

SEC("socket") int hears_mux(struct __sk_buff *skb) {
  if (!is_ours(skb) || skb->pkt_type == PACKET_OUTGOING) return 0;
  __u32 first = 0;
  struct scratch *copy = bpf_map_lookup_elem(&scratch, &first);
  if (!copy) return 0;
  struct head *head = &copy->head; // a filter cannot read the frame in place
  struct target target = {};
  __u32 length = skb->len;
  if (length > ETH_HLEN + LONG_HEAD_BYTES) length = ETH_HLEN + LONG_HEAD_BYTES;
  if (length < ETH_HLEN + 1 || bpf_skb_load_bytes(skb, 0, head->macs, length)) return 0;
  void *end = head->ip + length - ETH_HLEN;
  if (judge_skb(skb, head->ip, end, head->type, 0, &target) != UNKNOWN) return 0;
  return receiver_of(head->macs, end) == KERNEL ? 0 : 0xffffffff;
}

// ---- stubs for kernels without tcx, see `mux-attach.ts` ----

struct {
  __uint(type, BPF_MAP_TYPE_PROG_ARRAY);
  __uint(max_entries, 3);
  __type(key, __u32);
  __type(value, __u32);
} jumps SEC(".maps");

static __always_inline int jump(struct __sk_buff *skb, __u32 index) {
  bpf_tail_call(skb, &jumps, index);
  return TC_ACT_UNSPEC; // the process has ended
}

SEC("tc") int ananta_mux_in(struct __sk_buff *skb) { return jump(skb, 0); }
SEC("tc") int ananta_mux_out(struct __sk_buff *skb) { return jump(skb, 1); }
SEC("tc") int ananta_mux_vip(struct __sk_buff *skb) { return jump(skb, 2); }

char _license[] SEC("license") = "Dual MIT/GPL";
