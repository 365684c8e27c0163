// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Programs for the server itself as a backend: its own address is the DIP, and it has no veth or tap to attach to. The
// agent gets the packets that only it can handle on a tap device. If the agent ends, the tap device disappears and such
// packets are dropped. They never leave with the server's own address.
//
// The programs also serve routed backends, such as pods. Their packets use the same path, and the kernel forwards them
// through netfilter between a NIC and the backend.
//
//   ananta_leaving   each NIC,  egress    of a VIP's connection: offloaded, pending -> DIP:port -> VIP:port -> network
//                                                                else               -> agent
//                                         begins a flow to the outside, and the DIP has outbound NAT -> agent
//                                         has the mark `NEEDS_VIP`: handled like a packet of a VIP's connection
//   ananta_calling   each NIC,  ingress   records connections to the DIP itself, and those that `ananta_wire` begins
//                                         reply of an agentless backend -> VIP:port -> client (host-replies.h)
//   ananta_arriving  tap, ingress         packet from the agent -> a NIC's ingress, as if it had arrived there
//
// All other packets pass unchanged, except stray resets (W3 in host-reply-paths.h). host.bpf.c handles tunnels.
#include "host-outbound.h"
#include "host-replies.h"

volatile const __u32 uplink = 0; // interface indexes
volatile const __u32 tap = 0;
volatile const __u64 ipv6_flag = 0; // as in host.bpf.c

// Value of skb->mark with which nftables selects the outbound flows of routed backends (`agent/io/egress-rules.ts`).
#define NEEDS_VIP 0xa17a0043

#define PACKET_SOCKET 17 // AF_PACKET

// True for packets that the agent itself sends to the network.
static __always_inline bool is_sent_by_agent(const struct __sk_buff *skb) {
  struct routing *state = skb->ingress_ifindex ? routing_state() : 0;
  return state && skb->ingress_ifindex == state->tap;
}

// True if the server's stack sends the packet from a floating VIP. The agent's raw frames to backends do not count.
static __always_inline bool is_of_floating(struct __sk_buff *skb, const struct packet *packet) {
  if (!has_flag(&packet->source, FLOATING)) return false;
  const struct bpf_sock *socket = skb->sk;
  return !socket || socket->family != PACKET_SOCKET;
}

#define COLLIDES (-1) // returned instead of an `enum owner`: a carried flow has the packet's ports

// Returns who handles a packet that leaves.
static __noinline int owner_of_leaving(struct __sk_buff *skb) {
  struct packet packet;
  if (skb->vlan_present || is_sent_by_agent(skb) || !parse(skb, ETH_HLEN, &packet)) return OF_BACKEND;
  // This server's errors about packets that it cannot forward to a routed backend may have any of its addresses.
  bool is_own_error = !skb->ingress_ifindex && is_icmp_error(&packet);
  bool is_of_dip = is_own_error || has_flag(&packet.source, SERVER | ROUTED) || is_of_floating(skb, &packet);
  enum owner owner = is_of_dip ? owner_of(skb, &packet, uplink) : OF_BACKEND;
  if (owner != OF_BACKEND) return owner;
  if (!track_own_flow(&packet)) return COLLIDES;
  // The reply to a health check may also come from a floating VIP that has no endpoint here.
  return is_reserved(&packet.destination) || has_flag(&packet.destination, NEIGHBOUR_SOURCE) ? OF_VIP : OF_BACKEND;
}

// Accepts a packet with the mark `NEEDS_VIP`. Returns false if it was masqueraded, or if its backend is gone.
static __noinline bool accept_marked(struct __sk_buff *skb) {
  struct packet packet;
  skb->mark = 0;
  if (!parse(skb, ETH_HLEN, &packet) || !has_flag(&packet.source, ROUTED)) return false;
  track_marked(&packet);
  return true;
}

// Translates a packet of an offloaded or pending flow, and returns its action. `otherwise`: action for other packets.
static __noinline int send_translated(struct __sk_buff *skb, int otherwise) {
  struct packet_meta meta;
  enum verdict verdict = classify_all(skb, CABLE, uplink, &meta);
  if (verdict == WITHHELD) return TC_ACT_SHOT;
  if (verdict == RETURNED) return return_syn(skb, &meta, FROM_SERVER);
  if (!is_for_kernel(verdict, &meta)) return otherwise;
  report(skb, &meta, FROM_SERVER);
  if (translate(skb, &meta, true, ipv6_flag) || (meta.mss_max && clamp_mss(skb, &meta))) return lose(NOT_REWRITTEN);
  mark_if_floating(skb, &meta);
  const struct hop *hop = hop_of(&meta);
  // If the hop is on this NIC, keep the router that the kernel has chosen, unless the hop is forced.
  if (!hop || (hop->interface == interface_of(skb) && !hop->is_forced)) return TC_ACT_UNSPEC;
  return send_by(skb, hop, &meta);
}

#define TO_AGENT 64 // differs from every tc action

SEC("tc") int ananta_leaving(struct __sk_buff *skb) {
  if (skb->mark == HANDLED) return TC_ACT_UNSPEC;
  bool is_marked = skb->mark == NEEDS_VIP;
  if (is_marked && !accept_marked(skb)) return lose(NOT_REWRITTEN);
  int owner = is_marked ? OF_VIP : owner_of_leaving(skb);
  if (owner == COLLIDES) return lose(PORT_TAKEN);
  if (owner == OF_BACKEND) return TC_ACT_UNSPEC;
  int action = send_translated(skb, owner == OF_VIP ? TO_AGENT : TC_ACT_UNSPEC);
  return action == TO_AGENT ? bpf_redirect(tap, 0) : action;
}

// Records a packet that arrives at a NIC, and returns its action. `may_be_carried`: see `take_carried`.
static __noinline int arrive(struct __sk_buff *skb, bool may_be_carried) {
  struct packet packet;
  bool is_parsed = parse(skb, ETH_HLEN, &packet), initiates = is_parsed && may_initiate(&packet);
  if (skb->mark == DELIVERED) {
    if (initiates) track_delivered(&packet);
    skb->mark = 0;
    bpf_skb_change_type(skb, PACKET_HOST);
    return TC_ACT_OK; // skips later programs: a MUX on this server would intercept a packet to a floating VIP
  }
  int action = is_parsed && may_be_carried ? take_carried(skb, &packet) : TC_ACT_UNSPEC;
  if (action != TC_ACT_UNSPEC) return action;
  if (initiates && has_flag(&packet.destination, SERVER | ROUTED)) track_direct(&packet, uplink);
  return is_stray_reset(&packet) ? TC_ACT_SHOT : TC_ACT_UNSPEC;
}

// `take_reply` is not called from `arrive`, because both frames together would not fit the stack of older kernels.
SEC("tc") int ananta_calling(struct __sk_buff *skb) {
  int action = arrive(skb, true);
  if (action != MAY_BE_REPLY) return action;
  action = take_reply(skb, ipv6_flag);
  return action == TC_ACT_UNSPEC ? arrive(skb, false) : action;
}

// Offset of `hash_of_vip` in the agent's frames: the last four bytes of the sender's hardware address.
#define VIP_HASH_AT 8

SEC("tc") int ananta_arriving(struct __sk_buff *skb) {
  struct packet packet;
  __be32 vip_hash;
  if (!parse(skb, ETH_HLEN, &packet) || bpf_skb_load_bytes(skb, VIP_HASH_AT, &vip_hash, sizeof vip_hash))
    return lose(NOT_REWRITTEN);
  track_delivered(&packet);
  return enter_at(skb, ingress_nic(&packet.source, bpf_ntohl(vip_hash), uplink));
}

char _license[] SEC("license") = "Dual MIT/GPL";
