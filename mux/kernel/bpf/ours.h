// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Selects the packets for the process that loads the program. The kernel gets all others.
//
//   address in `listed`, ALL       a VIP: every packet
//   address in `listed`, TUNNELS   this server: tunnel packets, ICMP errors about them, and messages of other MUXes
//   address in `listed`, SHARED    the same, but tunnel packets are for the Host Agent unless they are meant for a MUX
//   anything else                  for the kernel: BGP, BFD, ssh, the Managers, the server's own IP-in-IP
#pragma once
#include "../../../lib/linux/bpf/tunnel.h"

enum listing { ALL = 1, TUNNELS, SHARED };

HASH_MAP(listed, struct address, enum listing, 65536);

static __always_inline bool is_listed_vip(const struct address *address) {
  enum listing *what = bpf_map_lookup_elem(&listed, address);
  return what && *what == ALL;
}

struct packet {
  struct address to;
  __u8 protocol;
  void *transport;
};

// Returns the address family, 4 or 6, or 0 if the frame has no IP packet.
static __always_inline int parse(void *data, void *end, struct packet *packet) {
  struct ethhdr *eth = data;
  if ((void *)(eth + 1) > end) return 0;
  if (eth->h_proto == bpf_htons(ETH_P_IP)) {
    struct iphdr *ip = (void *)(eth + 1);
    if ((void *)(ip + 1) > end) return 0;
    packet->to = mapped_ipv4(ip->daddr);
    packet->protocol = ip->protocol;
    packet->transport = ip + 1;
    return 4;
  }
  if (eth->h_proto != bpf_htons(ETH_P_IPV6)) return 0;
  struct ipv6hdr *ip = (void *)(eth + 1);
  if ((void *)(ip + 1) > end) return 0;
  __builtin_memcpy(&packet->to, &ip->daddr, sizeof packet->to);
  packet->protocol = ip->nexthdr;
  packet->transport = ip + 1;
  return 6;
}

// ICMP errors quote the outer header, and at least the ports behind it.
struct error4 {
  __u8 icmp[ICMP_HEADER_BYTES];
  struct iphdr ip;
  __u16 source_port, destination_port;
};
struct error6 {
  __u8 icmp[ICMP_HEADER_BYTES];
  struct ipv6hdr ip;
  __u16 source_port, destination_port;
};

// True for packets of tunnels, among the packets to this server's own address.
static __always_inline bool is_of_tunnels(const struct packet *packet, int family, void *end) {
  if (is_ip_in_ip(packet->protocol)) return true;
  __u8 *at = packet->transport;
  if (packet->protocol == IPPROTO_UDP) {
    if ((void *)(at + sizeof(struct udphdr)) > end) return false;
    return is_tunnel_port(IPPROTO_UDP, ((struct udphdr *)at)->dest);
  }
  if (family == 4 && packet->protocol == IPPROTO_ICMP) {
    struct error4 *error = packet->transport;
    return (void *)(error + 1) <= end && is_path_error(error->icmp[0], false) &&
           is_to_tunnel(error->ip.protocol, error->destination_port);
  }
  if (family == 6 && packet->protocol == IPPROTO_ICMPV6) {
    struct error6 *error = packet->transport;
    return (void *)(error + 1) <= end && is_path_error(error->icmp[0], true) &&
           is_to_tunnel(error->ip.nexthdr, error->destination_port);
  }
  return false;
}

// The beginning of a message between a host and a MUX, inside a tunnel.
struct message {
  struct iphdr ip;
  struct udphdr udp;
  __u32 magic, kind;
};

static __always_inline bool has_relay_mark(const struct packet *packet, int family) {
  return family == 4 && ((struct iphdr *)packet->transport - 1)->id == bpf_htons(RELAY_ID);
}

// True for tunnel packets that are meant for a MUX and not for a Host Agent: relays of peers, and messages of hosts.
static __always_inline bool is_meant_for_mux(const struct packet *packet, int family, void *end) {
  if (has_relay_mark(packet, family)) return true;
  struct message *inner = packet->transport;
  if (packet->protocol == IPPROTO_UDP) inner = packet->transport + sizeof(struct gre_in_udp);
  if ((void *)(inner + 1) > end || inner->ip.version != 4 || inner->ip.protocol != IPPROTO_UDP) return false;
  if (inner->ip.daddr == bpf_htonl(HOST_PROBE_ADDRESS)) return inner->kind != bpf_htonl(HOST_PROBE);
  return inner->ip.daddr == bpf_htonl(FASTPATH_ADDRESS) && inner->udp.dest == bpf_htons(STRAY_FLOWS_PORT);
}

// True for neighbour discovery (RFC 4861), whose messages can be sent to a VIP.
static __always_inline bool is_discovery(const struct packet *packet, void *end) {
  __u8 *type = packet->transport;
  return packet->protocol == IPPROTO_ICMPV6 && (void *)(type + 1) <= end && is_discovery_type(*type);
}
