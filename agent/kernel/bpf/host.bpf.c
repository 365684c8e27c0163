// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Programs of a Host Agent. They stay attached when the agent ends, and continue to begin and translate flows. A
// backend's packets that need the agent are then dropped, so none leaves this server untranslated.
//
//   ananta_wire     uplink, ingress           removes the tunnel header, VIP:port -> DIP:port, to the backend
//   ananta_cable    a backend's interface     DIP:port -> VIP:port, to the router
//   ananta_bridge   a bridge with backends    the same
//   ananta_shared   a bridge that is uplink   as `ananta_bridge` for packets of its backends, else as `ananta_wire`
//   ananta_sending  the agent's tap device    routes the packets that the agent sends to the wire
//   ananta_steering the same                  chooses the queue of a packet that the programs above pass to the agent
#include "host-carrier.h"
#include "host-outbound.h"
#include "host-probes.h"

// BPF_F_IPV6 if the kernel supports it (6.16), else 0. It preserves checksums that a NIC has verified.
volatile const __u64 ipv6_flag = 0;

// Passes a translated packet from the wire to its backend.
static __always_inline int deliver(struct __sk_buff *skb, const struct packet_meta *meta) {
  const struct flow *flow = meta->flow;
  // A flow's first packet gets the mark DELIVERED, so that host-reply-paths.h records that it came through a VIP.
  bool may_be_first = !meta->record && (!is_of_tcp(meta) || meta->tcp_flags & TCP_SYN);
  if (!flow->interface) {
    __u32 nic = interface_of(skb);
    if (has_ingress_nics()) nic = ingress_nic(&meta->key.source, hash_of_vip(&meta->key.destination), nic);
    return nic == interface_of(skb) && !may_be_first ? TC_ACT_OK : enter_at(skb, nic); // no further program runs
  }
  if (flow->has_veth_peer) {
    if (bpf_skb_store_bytes(skb, 0, &flow->next_hop, 2 * ETH_ALEN, 0)) return lose(NOT_REWRITTEN);
    return bpf_redirect_peer(flow->interface, 0);
  }
  if (!meta->outer_bytes && has_flag(&meta->key.source, FLOATING)) skb->mark = HANDLED;
  if (may_be_first) skb->mark = DELIVERED;
  return to_neighbour(flow->interface, &flow->next_hop, meta->is_ipv6);
}

// Removes the outer headers. Returns 0 if successful.
static __always_inline int decapsulate(struct __sk_buff *skb, const struct packet_meta *meta) {
  __u64 flags = BPF_F_ADJ_ROOM_FIXED_GSO;
  // Only IP-in-IP keeps the checksum state. With UDP, the NIC has verified the outer checksum and not the inner one.
  if (meta->outer_bytes == overhead_bytes(meta->outer_is_ipv6, false)) flags |= BPF_F_ADJ_ROOM_NO_CSUM_RESET;
  if (meta->outer_is_ipv6 != meta->is_ipv6) {
    flags |= meta->is_ipv6 ? INNER_IS_IPV6 : INNER_IS_IPV4; // since Linux 6.3
    __be16 type = bpf_htons(meta->is_ipv6 ? ETH_P_IPV6 : ETH_P_IP);
    if (bpf_skb_store_bytes(skb, offsetof(struct ethhdr, h_proto), &type, sizeof type, 0)) return -1;
  }
  return bpf_skb_adjust_room(skb, -(int)meta->outer_bytes, BPF_ADJ_ROOM_MAC, flags);
}

enum receiver { AGENT, MUX, AGENT_AND_MUX };

// Returns who needs a packet from the wire. A MUX may share its address with this server's DIP, and its program may run
// after this one.
__noinline int receiver_of(struct __sk_buff *skb) {
  struct ip outer;
  if (!read_outer(skb, BY_COPY, &outer)) return AGENT;
  if (!has_flag(&outer.destination, SERVER)) return AGENT;
  if (!read_tunnel(skb, BY_COPY, &outer)) return is_tunnel_error(skb, &outer) ? AGENT_AND_MUX : AGENT;
  return had_ttl(outer.ttl, RETURNED_TTL) || is_meant_for_mux(skb, &outer) ? MUX : AGENT;
}

// True for IP-in-IP of other software, such as Calico. Its sender may be a MUX, too, so the inner destination decides.
__noinline int is_foreign_tunnel(struct __sk_buff *skb) {
  struct ip ip;
  if (!read_outer(skb, BY_COPY, &ip)) return false;
  int family = family_in_ip(ip.protocol);
  if (!family || !has_flag(&ip.destination, SHARES_TUNNELS)) return false;
  if (!ip.is_whole || !read_ip(skb, BY_COPY, ETH_HLEN + ip.bytes, family == 6, &ip)) return true;
  if (is_reserved(&ip.source)) return false; // a packet copy that a mirror session sends to a DIP
  return !(family == 4 && is_message_address(ip.destination.word[3])) && !has_flag(&ip.destination, VIP);
}

// Sends the reply that `hand_over_probe` has made from a MUX's host probe. Overwrites `meta`.
static __noinline int send_answer(struct __sk_buff *skb, struct packet_meta *meta) {
  struct headers *headers = room_for(FOR_HEADERS);
  if (!headers) return TC_ACT_SHOT;
  meta->key.destination = headers->outer.source;
  meta->is_ipv6 = meta->outer_is_ipv6;
  return route(skb, meta, &meta->key.at, true);
}

// Returns the queue in which a packet from the wire waits for the agent.
static __always_inline enum tap_queue queue_of(const struct packet_meta *meta) {
  struct headers *headers = room_for(FOR_HEADERS);
  if (!meta->outer_bytes || !headers) return TRACKED_QUEUE;
  if (!meta->has_key) return bpf_map_lookup_elem(&muxes, &headers->outer.source) ? OTHER_QUEUE : HOSTS_QUEUE;
  return !meta->is_ipv6 && is_message_address(meta->key.destination.word[3]) ? MESSAGE_QUEUE : admit(meta);
}

// Passes on a packet from the wire that the kernel does not translate.
static __always_inline int pass_on(struct __sk_buff *skb, struct packet_meta *meta) {
  // A flow may outlast the agent that listed its VIP. Its packets then look like those of a foreign tunnel.
  if (is_foreign_tunnel(skb) && !(meta->has_key && find_flow(&meta->key))) return TC_ACT_UNSPEC;
  enum receiver receiver = receiver_of(skb);
  if (receiver == AGENT_AND_MUX) hand_over_copy(skb);
  if (receiver != AGENT) return TC_ACT_UNSPEC;
  enum tap_queue queue = queue_of(meta);
  if (queue == MESSAGE_QUEUE && meta->key.destination.word[3] == bpf_htonl(HOST_PROBE_ADDRESS)) {
    int action = hand_over_probe(skb, meta->outer_bytes, meta->outer_is_ipv6);
    return action == SEND_ANSWER ? send_answer(skb, meta) : action;
  }
  return hand_over_in(skb, queue);
}

static __always_inline int handle(struct __sk_buff *skb, enum side side) {
  struct packet_meta meta;
  enum verdict verdict = classify_all(skb, side, interface_of(skb), &meta);
  if (verdict == WITHHELD) return TC_ACT_SHOT;
  if (side != WIRE && verdict == RETURNED) return return_syn(skb, &meta, interface_of(skb));
  if (verdict == FOR_AGENT) return side == WIRE ? pass_on(skb, &meta) : hand_over(skb, 0, interface_of(skb));
  if (!is_for_kernel(verdict, &meta)) return TC_ACT_UNSPEC;
  if (side == WIRE && meta.record && meta.outer_bytes && lease_of(&meta) == ENDED_LEASE) return TC_ACT_SHOT;
  report(skb, &meta, side == WIRE ? FROM_WIRE : interface_of(skb));
  if (side == WIRE && meta.outer_bytes && decapsulate(skb, &meta)) return lose(NOT_REWRITTEN);
  if (side == WIRE && is_carried(meta.flow)) return carry(skb, &meta, false, ipv6_flag);
  if (translate(skb, &meta, side != WIRE, ipv6_flag) || (meta.mss_max && clamp_mss(skb, &meta)))
    return lose(NOT_REWRITTEN);
  if (side == WIRE && meta.is_congested) bpf_skb_ecn_set_ce(skb);
  if (side == BRIDGE) skb->mark = 0;
  if (side != WIRE) mark_if_floating(skb, &meta);
  return side == WIRE ? deliver(skb, &meta) : send_by(skb, hop_of(&meta), &meta);
}

SEC("tc") int ananta_wire(struct __sk_buff *skb) {
  asm volatile("" ::"r"(&snat_policies), "r"(&snat_acls)); // lets the next agent find these maps via this program
  return handle(skb, WIRE);
}
SEC("tc") int ananta_cable(struct __sk_buff *skb) { return handle(skb, CABLE); }
SEC("tc") int ananta_bridge(struct __sk_buff *skb) { return handle(skb, BRIDGE); }
SEC("tc") int ananta_shared(struct __sk_buff *skb) {
  return skb->mark == LIFTED ? handle(skb, BRIDGE) : handle(skb, WIRE);
}

SEC("tc") int ananta_sending(struct __sk_buff *skb) {
  struct ip ip;
  if (!read_ip(skb, IN_PLACE, ETH_HLEN, skb->protocol == bpf_htons(ETH_P_IPV6), &ip)) return lose(NOT_REWRITTEN);
  struct packet_meta meta = {.key.destination = ip.destination, .is_ipv6 = ip.is_ipv6};
  __u32 transport = ETH_HLEN + ip.bytes;
  if (ip.is_whole && (ip.protocol == IPPROTO_TCP || ip.protocol == IPPROTO_UDP))
    bpf_skb_load_bytes(skb, transport, &meta.key.source_port, 2 * sizeof meta.key.source_port);
  if (ip.protocol == IPPROTO_TCP && !bpf_skb_load_bytes(skb, transport + TCP_LENGTH_AT, &meta.tcp_bytes, 1))
    meta.tcp_bytes = (meta.tcp_bytes >> 4) * 4;
  bool is_tunnel = read_tunnel(skb, IN_PLACE, &ip);
  if (is_tunnel && skb->len <= PROBE_FRAME_BYTES_MAX)
    track_answer(skb, overhead_bytes(ip.is_ipv6, ip.protocol == IPPROTO_UDP));
  return route(skb, &meta, &ip.source, is_tunnel);
}

// Returns the `enum tap_queue` of a packet that the programs above pass to the agent.
SEC("socket") int ananta_steering(struct __sk_buff *skb) {
  struct handed_over words;
  if (bpf_skb_load_bytes(skb, 0, &words, sizeof words) || !(words.from | words.mtu))
    return skb->mark >= TRACKED_QUEUE && skb->mark < NO_QUEUE ? skb->mark : MESSAGE_QUEUE;
  return BACKEND_QUEUE + bpf_ntohl(words.from) % (TRACKED_QUEUE - BACKEND_QUEUE);
}

char _license[] SEC("license") = "Dual MIT/GPL";
