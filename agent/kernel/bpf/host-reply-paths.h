// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Some backends are also reachable without the agent: the server itself, routed backends (local.bpf.c), and backends on
// a bridge (host-bridge.bpf.c). Their replies must use the path of the request, so `connections` records which
// connections go through a VIP. All other packets are the backend's own traffic.
//
// A client may use one port for the VIP and for the DIP, and both connections then look the same to the backend.
// (W1) A TCP connection changes its reply path only when the backend answers a SYN that came by the other path. A
//      backend does not do that while the first connection is open.
// (W2) Replies to datagrams and pings use the path of the latest request.
// (W3) A reset sent directly to the DIP does not end a connection through a VIP. Such a reset answers a segment that
//      left untranslated by a new interface, before the programs were attached (`agent/io/quarantine.ts`).
// (W4) A backend in TIME-WAIT may answer a SYN with an ACK of the old connection. That ACK also changes the reply path,
//      because the client's reset of it ends TIME-WAIT. Such a reset would end an open connection, too, so the ACK must
//      have the sequence number after a FIN that the backend has sent.
#pragma once
#include "connections.h"

// Addresses and ports in network order.
struct connection {
  struct address dip, remote;
  __u16 dip_port, remote_port;
  __u32 protocol;
};
enum reply_path {
  BY_VIP = 1,  // the remote connected to the VIP
  DIRECT = 2,  // the remote connected to the DIP
  OWN = 3,     // the backend connected to a VIP, without outbound NAT
  BY_SNAT = 4, // the backend connected to the remote through outbound NAT
};
// `path`: the current `reply_path`. `asked`: the path of the latest SYN until the backend answers it (W1); else 0.
// `is_after_syn`: the backend has sent nothing since that SYN (W4).
struct reply_paths {
  __u8 path, asked;
  __u16 is_after_syn;
};
struct fragment {
  struct address remote;
  __u32 id;
};
// Key of an LPM trie. A *scope* lists the destinations of outbound NAT: the key is its full number and an address
// prefix. In the scope `SENDING_FIRST`, the key has a backend's full address and a prefix of its `sendFirst` ports.
struct scope {
  __u32 bits, number;
  struct address address;
  __be16 port, unused;
};
#define SENDING_FIRST 0 // shares `scopes`, because `ananta_leaving` already uses the maximum number of maps
// Linux gives ports from here on to any program (ip_local_port_range).
#define EPHEMERAL_PORT_MIN 32768

LRU_MAP(connections, struct connection, struct reply_paths, FLOWS_MAX / 2);
// The agent creates this map when it has many flows. New entries then go here; existing ones stay in `connections`.
ON_DEMAND(further_ways, 1, BPF_MAP_TYPE_LRU_HASH, struct connection, struct reply_paths, 2 * FLOWS_MAX, 0);
// Clients that send datagrams directly to a DIP with outbound NAT or `sendFirst`. A separate map, so that they never
// evict connections through a VIP. Do not name it `clients`: older agents expect another map type under that name.
ON_DEMAND(direct_callers, 1, BPF_MAP_TYPE_LRU_HASH, struct connection, __u32, 65536, 0);
// Packets whose first fragment was sent to the agent.
LRU_MAP(fragments, struct fragment, __u32, 4096);
// DIPs whose flows to the outside use a VIP as source, each with the number of its scope.
HASH_MAP(outbound, struct address, __u32, 1024);
// The longest matching prefix decides; 1: an outbound VIP covers the destination. No match also means covered.
PREFIX_MAP(scopes, struct scope, __u32, 65536);
// Destinations that are exempt from outbound NAT: the server sends to them with its own address.
PREFIX_MAP(inside, struct prefix, __u32, 16384);
HASH_MAP(vips, struct address, __u32, 65536);

// `sent` and `received` return the connection of a packet from and to a backend. A ping's id is the remote port.
static __always_inline struct connection sent(const struct packet *packet) {
  return (struct connection){packet->source, packet->destination, packet->source_port,
                             packet->destination_port | packet->echo_id, packet->protocol};
}
static __always_inline struct connection received(const struct packet *packet) {
  return (struct connection){packet->destination, packet->source, packet->destination_port,
                             packet->source_port | packet->echo_id, packet->protocol};
}

static __always_inline bool is_inside(const struct address *address) {
  struct prefix prefix = {WHOLE_ADDRESS, *address};
  return bpf_map_lookup_elem(&inside, &prefix) != 0;
}

// True if a rule with `sendFirst` leads to this UDP port of a backend.
static __always_inline bool is_sending_port(const struct address *backend, __be16 port) {
  struct scope scope = {32 + WHOLE_ADDRESS + 16, SENDING_FIRST, *backend, port};
  return bpf_map_lookup_elem(&scopes, &scope) != 0;
}

// Returns the reply paths recorded for a connection; 0: it has no entry.
static __always_inline struct reply_paths *paths_of(const struct connection *connection) {
  void *more = only_value(&further_ways);
  struct reply_paths *paths = more ? bpf_map_lookup_elem(more, connection) : 0;
  return paths ? paths : bpf_map_lookup_elem(&connections, connection);
}

static __always_inline void track_connection(const struct connection *connection, enum reply_path path,
                                             enum reply_path asked) {
  struct reply_paths paths = {path, asked, asked != 0};
  void *more = only_value(&further_ways);
  if (more && !bpf_map_lookup_elem(&connections, connection))
    bpf_map_update_elem(more, connection, &paths, BPF_ANY);
  else
    bpf_map_update_elem(&connections, connection, &paths, BPF_ANY);
}

static __always_inline void forget(const struct connection *connection) {
  void *more = only_value(&further_ways);
  if (more) bpf_map_delete_elem(more, connection);
  bpf_map_delete_elem(&connections, connection);
}

// True if the backend's packets of the connection have a VIP as source.
static __always_inline bool has_vip(const struct reply_paths *paths) {
  return paths->path == BY_VIP || paths->path == BY_SNAT;
}

// Parses the packet that an ICMP error quotes. The quote may end 8 bytes into the TCP header (RFC 792); `parse` then
// fails, but has read the ports.
static __always_inline bool parse_quoted(struct __sk_buff *skb, const struct packet *error, struct packet *quoted) {
  return parse(skb, error->transport + ICMP_HEADER_BYTES, quoted) || quoted->destination_port;
}

// ---- packets to a backend ----

static __always_inline void track_syn(struct reply_paths *paths, enum reply_path path) {
  paths->asked = path;
  paths->is_after_syn = true;
}

// Records that a packet to a backend came through a VIP, delivered by the agent or by a host program.
static __always_inline void track_delivered(const struct packet *packet) {
  if (!has_ports(packet) && !is_echo(packet)) return;
  if (is_reserved(&packet->source) || has_flag(&packet->source, NEIGHBOUR_SOURCE)) return;
  struct connection connection = received(packet);
  struct reply_paths *paths = paths_of(&connection);
  if (!paths && packet->is_syn)
    track_connection(&connection, DIRECT, BY_VIP); // (W1)
  else if (!paths)
    track_connection(&connection, BY_VIP, 0);
  else if (packet->is_syn)
    track_syn(paths, BY_VIP);
  else if (packet->protocol != IPPROTO_TCP && paths->path == DIRECT)
    paths->path = BY_VIP; // (W2)
}

// Returns the record of a connection's offloaded flow; 0: it has none. `interface`: index in the keys of such flows.
static __always_inline struct record *offloaded_record(const struct connection *connection, __u32 interface) {
  struct flow_key key = {connection->dip,      connection->remote,      {{0, 0, 0, interface}},
                         connection->dip_port, connection->remote_port, connection->protocol};
  return record_of(find_flow(&key));
}

// True for packets that may begin a connection.
static __always_inline bool may_initiate(const struct packet *packet) {
  return has_ports(packet) ? packet->is_syn || packet->protocol == IPPROTO_UDP : is_echo(packet);
}

// Records a packet that `may_initiate` and reaches the backend directly. `interface`: as for `offloaded_record`.
static __always_inline void track_direct(const struct packet *packet, __u32 interface) {
  struct connection connection = received(packet);
  struct reply_paths *paths = paths_of(&connection);
  if (packet->is_syn) {
    if (paths) track_syn(paths, DIRECT); // (W1)
  } else if (paths) {
    if (!has_vip(paths)) return;
    struct record *record = offloaded_record(&connection, interface);
    if (record) record->version++; // the next datagram to the VIP goes to the agent, and is recorded
    paths->path = DIRECT;          // (W2)
  } else if (has_ports(packet) && (bpf_map_lookup_elem(&outbound, &packet->destination) ||
                                   is_sending_port(&packet->destination, packet->destination_port))) {
    void *clients = only_value(&direct_callers);
    __u32 path = DIRECT;
    if (clients && !bpf_map_lookup_elem(clients, &connection))
      bpf_map_update_elem(clients, &connection, &path, BPF_ANY);
  }
}

// True if a packet that would reach the backend directly is a reset for a connection of a VIP (W3).
static __always_inline bool is_stray_reset(const struct packet *packet) {
  if (!packet->is_reset) return false;
  struct connection connection = received(packet);
  struct reply_paths *paths = paths_of(&connection);
  return paths && has_vip(paths) && !has_flag(&packet->destination, FLOATING); // a reset to a VIP is for a MUX
}

// ---- packets of a backend ----

enum owner {
  OF_BACKEND,    // the packet passes unchanged
  OF_VIP,        // an offloaded flow or the agent translates it
  OF_ENDED_SNAT, // outbound NAT has ended since the flow began: only an offloaded flow translates it
};

// True if the packet that the error quotes belongs to a VIP's connection.
static __always_inline bool is_about_vip(struct __sk_buff *skb, const struct packet *error) {
  struct packet quoted;
  if (!parse_quoted(skb, error, &quoted)) return false;
  struct connection connection = received(&quoted);
  struct reply_paths *paths = paths_of(&connection);
  return paths && (has_vip(paths) || paths->asked == BY_VIP); // a firewall may reject the SYN
}

// True for datagrams of a MUX that shares the backend's address.
static __always_inline bool is_of_mux(const struct packet *packet) {
  __u16 port = bpf_ntohs(packet->destination_port);
  return packet->protocol == IPPROTO_UDP && (port == TUNNEL_PORT || port == PEER_PORT || port == PATH_TEST_PORT);
}

// True if an outbound VIP of the packet's backend covers its destination.
static __always_inline bool has_outbound_vip(const struct packet *packet) {
  __u32 *number = bpf_map_lookup_elem(&outbound, &packet->source);
  if (!number) return false;
  struct scope scope = {32 + WHOLE_ADDRESS, *number, packet->destination};
  __u32 *is_covered = bpf_map_lookup_elem(&scopes, &scope);
  return !is_covered || *is_covered;
}

// True for a datagram from a `sendFirst` port that must have the VIP as source. That includes datagrams to addresses in
// `inside`, unless the port is ephemeral: any program, such as a resolver, may then have sent it.
static __always_inline bool sends_first(const struct packet *packet) {
  const struct address *to = &packet->destination;
  if (packet->protocol != IPPROTO_UDP || !is_sending_port(&packet->source, packet->source_port)) return false;
  if (is_odd_address(to, packet->is_ipv6) || has_flag(to, BACKEND | ROUTED | NEIGHBOUR_SOURCE)) return false;
  return !bpf_map_lookup_elem(&vips, to) && (bpf_ntohs(packet->source_port) < EPHEMERAL_PORT_MIN || !is_inside(to));
}

// True if the packet begins a flow of the backend that must use a VIP as source. For routed backends nftables decides.
static __always_inline bool begins_outbound(const struct packet *packet, const struct connection *connection) {
  if (!may_initiate(packet) || is_of_mux(packet)) return false;
  void *clients = packet->protocol == IPPROTO_UDP ? only_value(&direct_callers) : 0;
  if (clients && bpf_map_lookup_elem(clients, connection)) return false; // a reply to a direct client
  if (sends_first(packet)) {
    track_connection(connection, BY_VIP, 0);
    return true;
  }
  bool leaves = has_outbound_vip(packet) && !is_inside(&packet->destination) &&
                !has_flag(&packet->destination, BACKEND | ROUTED) && !has_flag(&packet->source, ROUTED);
  if (has_ports(packet) && (leaves || bpf_map_lookup_elem(&vips, &packet->destination)))
    track_connection(connection, leaves ? BY_SNAT : OWN, 0);
  else if (packet->is_syn)
    forget(connection); // an earlier connection may have had these ports
  return leaves;
}

// Records a packet with the mark `NEEDS_VIP`, so that its connection's unmarked packets also get the VIP as source.
static __always_inline void track_marked(const struct packet *packet) {
  if (!has_ports(packet)) return;
  struct connection connection = sent(packet);
  struct reply_paths *paths = paths_of(&connection);
  if (!paths || !has_vip(paths)) track_connection(&connection, BY_SNAT, 0);
}

// Records a backend's FIN. For another segment, returns true if it follows a recorded FIN (W4). A FIN's *mark* is the
// sequence number after it, mixed with the remote's address. It has no ports, which the server's own NAT may change, as
// for a NodePort. A later FIN may overwrite a mark, and one in 16,384 open connections matches another's mark.
static __noinline bool track_fin(struct __sk_buff *skb, const struct packet *packet) {
  struct served *served = only_value(&served_ports);
  struct tcphdr tcp;
  __be16 length; // the IP header's length field; the frame may be longer, with padding
  __u32 length_at = packet->is_ipv6 ? offsetof(struct ipv6hdr, payload_len) : offsetof(struct iphdr, tot_len);
  if (!served || bpf_skb_load_bytes(skb, ETH_HLEN + length_at, &length, sizeof length) ||
      bpf_skb_load_bytes(skb, packet->transport, &tcp, sizeof tcp))
    return false;
  __u32 end = ETH_HLEN + (packet->is_ipv6 ? sizeof(struct ipv6hdr) : 0) + bpf_ntohs(length);
  __u32 data_bytes = end - packet->transport - tcp_bytes_of(&tcp);
  __u32 mark = (bpf_ntohl(tcp.seq) + data_bytes + packet->is_fin) ^ packet->destination.word[3];
  __u32 *kept = &served->fins[index_below(mark, KEPT_FINS)];
  if (packet->is_fin) *kept = mark;
  return !packet->is_fin && !packet->is_reset && *kept == mark;
}

// Returns who handles a backend's packet that is unfragmented or a first fragment.
static __always_inline enum owner owner_by_ports(struct __sk_buff *skb, const struct packet *packet, __u32 interface) {
  if (is_icmp_error(packet)) return is_about_vip(skb, packet) ? OF_VIP : OF_BACKEND;
  struct connection connection = sent(packet);
  // A SYN begins a new connection, whatever had its ports before.
  struct reply_paths *paths = (has_ports(packet) ? !packet->is_syn : is_echo_reply(packet)) ? paths_of(&connection) : 0;
  bool may_answer = paths && paths->is_after_syn && !packet->answers_syn;
  bool is_time_wait = (packet->is_fin || may_answer) && track_fin(skb, packet);
  if (!paths && has_ports(packet) && !packet->is_syn && offloaded_record(&connection, interface)) {
    track_connection(&connection, BY_VIP, 0); // a SYN flood has evicted the connection's entry
    return OF_VIP;
  }
  if (!paths) return begins_outbound(packet, &connection) ? OF_VIP : OF_BACKEND;
  if (paths->is_after_syn) paths->is_after_syn = false;
  if ((packet->answers_syn || is_time_wait) && paths->asked) { // (W1), (W4)
    paths->path = paths->asked;
    paths->asked = 0;
  }
  if (!has_vip(paths)) return OF_BACKEND;
  bool is_snat = paths->path == BY_SNAT && packet->protocol == IPPROTO_UDP;
  return is_snat && !has_outbound_vip(packet) ? OF_ENDED_SNAT : OF_VIP;
}

// Returns who handles a backend's packet. Later fragments get the same result as their first fragment.
static __always_inline enum owner owner_of(struct __sk_buff *skb, const struct packet *packet, __u32 interface) {
  if (is_reserved(&packet->destination)) return OF_VIP;
  enum owner owner = packet->is_later_fragment ? OF_BACKEND : owner_by_ports(skb, packet, interface);
  if (!packet->is_fragment) return owner;
  // Several backends may use the same fragment id, so the source address is mixed in.
  struct fragment fragment = {packet->destination, packet->fragment_id ^ packet->source.word[3]};
  if (packet->is_later_fragment) return bpf_map_lookup_elem(&fragments, &fragment) ? OF_VIP : OF_BACKEND;
  __u32 yes = 1;
  if (owner == OF_VIP)
    bpf_map_update_elem(&fragments, &fragment, &yes, BPF_ANY);
  else
    bpf_map_delete_elem(&fragments, &fragment); // an earlier packet may have had the same fragment id
  return owner;
}
