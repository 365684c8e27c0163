// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// New TCP connections and UDP flows from a MUX to an endpoint of this host. The kernel translates them from the first
// packet on, and logs the headers (host-log.h). The agent soon adds those that last to the offloaded flows.
//
//   SYN or datagram -> endpoint? -> security groups -> connection limit -> `pending_flows` -> backend
//                                                                                '-> log -> agent
//
// The agent gets the packets themselves only where it must decide. host-floods.h rate-limits those and the log.
#pragma once
#include "host-leases.h"
#include "host-returns.h"
#include "host-sources.h"

#define WELL_KNOWN_PORT_MAX 1023
#define OTHER_PORTS 3                // substitute client ports to try, as in `lib/dataplane/kernel-ports.ts`
#define OTHER_PORT_STEP 16001        // distance between them, likewise
#define AVOIDED_SEEN 1907            // 2 s, more than the time between the first copies of a SYN
#define COOKIE_OTHER_SHIFT 29        // position in the cookie of the substitute port's number (`other_port`)
#define COOKIE_ESTABLISHED (1 << 28) // from the wire: the first logged segment of an established connection
#define COOKIE_RETURNED (1 << 28)    // from the backend: the kernel has returned the SYN that this reset refuses

static __always_inline bool is_mapped(const struct address *address) {
  return !address->word[0] && !address->word[1] && address->word[2] == bpf_htonl(IPV4_MAPPED);
}

// True for addresses that the pipeline may refuse, because no router forwards them (`lib/packet/address-scope.ts`).
static __always_inline bool is_odd_address(const struct address *address, bool is_ipv6) {
  __u32 high = bpf_ntohl(address->word[0]);
  if (is_ipv6) return (!high && !address->word[1]) || high >> 22 == IPV6_LINK_LOCAL || high >> 24 == IPV6_MULTICAST;
  __u32 ipv4 = bpf_ntohl(address->word[3]);
  __u32 first = ipv4 >> 24;
  return first == 0 || first == LOOPBACK || ipv4 >> 16 == LINK_LOCAL || first >= MULTICAST_FIRST;
}

// True if the kernel can clamp the MSS of a SYN: the SYN has no options, or the MSS is the first one, as usual.
static __always_inline bool has_usual_options(struct __sk_buff *skb, const struct packet_meta *meta) {
  __u8 option[2];
  __u32 at = ETH_HLEN + meta->outer_bytes + ip_header_bytes(meta->is_ipv6) + sizeof(struct tcphdr);
  if (meta->tcp_bytes == sizeof(struct tcphdr)) return true;
  return !bpf_skb_load_bytes(skb, at, option, sizeof option) && option[0] == TCP_OPTION_MSS &&
         option[1] == TCP_OPTION_MSS_BYTES;
}

// True if the kernel can translate the packet as the pipeline does, and the log can hold all that the pipeline reads.
static __always_inline bool is_usual(struct __sk_buff *skb, const struct packet_meta *meta) {
  if (!is_of_tcp(meta)) return meta->has_valid_length && !RELOAD(skb, gso_size); // GSO would join several datagrams
  return fits_log(meta) && (!(meta->tcp_flags & TCP_SYN) || has_usual_options(skb, meta));
}

// Sets the translation of a packet whose flow is not offloaded yet. `mss`: longest segment that fits the tunnel.
static __always_inline enum verdict translate_by(struct packet_meta *meta, struct flow *flow, struct ports ports,
                                                 __u32 mss) {
  meta->flow = flow;
  meta->ports = ports;
  meta->record = 0;
  meta->mss_max = meta->tcp_flags & TCP_SYN && meta->tcp_bytes > sizeof(struct tcphdr) ? mss : 0;
  return flow ? FOR_KERNEL : FOR_AGENT;
}

static __always_inline enum closed closed_by(const struct packet_meta *meta, enum closed side) {
  return meta->tcp_flags & TCP_RST ? BOTH_CLOSED : side;
}

// ---- the endpoint and the flow of a client's packet ----

// Returns the number of the backend in the backend tag of a datagram or of a connection's SYN, or -1. `is_syn`: this
// packet is that SYN. Static, because Linux 6.1 rejects a map key that points into an argument of a global function.
static __noinline int named_backend(const struct flow_key *key, bool is_syn) {
  bool is_datagram = (__u8)key->protocol == IPPROTO_UDP;
  struct pending_flow *named = is_datagram ? 0 : bpf_map_lookup_elem(&pending_flows, key);
  if (!is_syn && !is_datagram) return named ? named->endpoint.at.word[3] : -1;
  struct headers *headers = room_for(FOR_HEADERS);
  struct pending_flow *room = room_for(FOR_PENDING_FLOW);
  if (!headers || !room) return -1;
  __u32 tag = bpf_ntohs(headers->outer.id) & TAG_BITS;
  __u32 *backend = bpf_map_lookup_elem(&tagged, &tag);
  if (backend && is_datagram) return *backend;
  if (!backend) {
    if (named) bpf_map_delete_elem(&pending_flows, key);
    return -1;
  }
  room->endpoint.at.word[3] = *backend;
  bpf_map_update_elem(&pending_flows, key, room, BPF_ANY);
  return *backend;
}

static __always_inline struct endpoint_key endpoint_key_of(const struct packet_meta *meta, const struct address *at) {
  return (struct endpoint_key){*at, meta->key.destination, meta->key.destination_port, (__u8)meta->key.protocol};
}

// Returns the endpoint of a packet from the wire; 0: it has none here.
static __always_inline struct endpoint *endpoint_of(const struct packet_meta *meta) {
  struct served *served = meta->outer_bytes ? only_value(&served_ports) : 0;
  if (!served || !served->is_open) return 0;
  struct endpoint_key key = endpoint_key_of(meta, &meta->key.at);
  use_first_port(served, &key);
  struct endpoint *only = bpf_map_lookup_elem(&vip_endpoints, &key);
  if (only) return only;
  struct maglev_params *maglev = bpf_map_lookup_elem(&maglev_params, &key);
  if (!maglev) return 0;
  __s32 backend = maglev->reads_tags ? named_backend(&meta->key, starts_tcp_flow(meta->tcp_flags)) : -1;
  key.at = (struct address){{0, 0, 0, backend >= 0 ? backend : choose_backend(maglev, &meta->key, meta->is_ipv6)}};
  return bpf_map_lookup_elem(&vip_endpoints, &key);
}

// Returns the key of the backend's replies, assuming that the client's port is not translated.
static __always_inline struct flow_key inside_key_of(const struct packet_meta *meta, const struct endpoint *endpoint) {
  __u16 port = endpoint->in.port ? endpoint->in.port : meta->key.destination_port;
  return (struct flow_key){endpoint->in.address,  meta->key.source,        {{0, 0, 0, endpoint->from}}, port,
                           meta->key.source_port, (__u8)meta->key.protocol};
}

// Returns a substitute for the client's port, above 1023, like `otherPortOf`. If `other` is 0, the port is kept.
static __always_inline __u16 other_port(__u16 port, __u32 other) {
  const __u32 first = WELL_KNOWN_PORT_MAX + 1, ports = 65536 - first;
  return other ? bpf_htons(first + (bpf_ntohs(port) - first + other * OTHER_PORT_STEP + ports) % ports) : port;
}

// True if the flow of this entry still uses its ports, so that another flow must not get them.
static __always_inline bool holds_ports(const struct pending_flow *pending) {
  if (pending->endpoint.protocol == IPPROTO_UDP) return seen_now() - pending->begun < UDP_IDLE_SEEN;
  return pending->closed != BOTH_CLOSED;
}

// A client may use one port for two endpoints that lead to the same backend port. The backend must then see another
// client port for one flow. Puts that port into `inside`, and returns its number for `other_port`; -1: ask the agent.
static __noinline int choose_port(const struct packet_meta *meta, struct flow_key *inside,
                                  const struct log_state *state) {
  bool may_be_first = !is_of_tcp(meta) || starts_tcp_flow(meta->tcp_flags);
  bool is_offloaded = may_be_first && find_flow(&meta->key); // offloaded: the client's port is not translated
  int free = -1;
  for (int other = 0; other <= OTHER_PORTS && !is_offloaded; other++) {
    inside->destination_port = other_port(meta->key.source_port, other);
    struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, inside);
    bool is_over = pending && pending->closed == BOTH_CLOSED;
    // A segment beyond the end of a closed connection belongs to the next one, which may have another port.
    bool is_of_next = is_over && (may_be_first || pending->tcp_state.next[0] - meta->sequence > RESET_BEHIND_MAX);
    if (pending && is_of_client(pending, meta) && !is_of_next) return other;
    if (!may_be_first || free >= 0) continue;
    // Another flow's recent port is avoided: if it is busy, each copy of the SYN would meet a new TIME-WAIT.
    bool is_on_time = !is_agent_late(state, seen_now());
    bool is_avoided = is_over && !is_of_client(pending, meta) && seen_now() - pending->begun < AVOIDED_SEEN;
    // An entry with a stage below UNLOGGED names no VIP, so it may belong to this very flow.
    if (pending && pending->stage < UNLOGGED && (!is_over || is_avoided) && is_on_time) return -1;
    if ((!pending || !holds_ports(pending)) && !(is_avoided && is_on_time) && !find_flow(inside)) free = other;
  }
  inside->destination_port = other_port(meta->key.source_port, free > 0 ? free : 0);
  return is_offloaded ? 0 : free;
}

// ---- first packets ----

// True for a tunnel packet that another MUX relays to a MUX on this server (`lib/packet/relay-mark.ts`).
static __always_inline bool is_relayed(struct __sk_buff *skb, const struct packet_meta *meta) {
  __u16 id;
  return !meta->outer_is_ipv6 && !bpf_skb_load_bytes(skb, ETH_HLEN + offsetof(struct iphdr, id), &id, sizeof id) &&
         id == bpf_htons(RELAY_ID);
}

// True if no offloaded flow blocks the ports of a first packet. A SYN invalidates an offloaded connection to the same
// backend port, whose end the agent may not have read yet. If it is still open, it continues as a pending flow.
static __noinline bool frees_ports(const struct packet_meta *meta, const struct endpoint *endpoint,
                                   const struct flow_key *inside) {
  struct flow *offloaded = find_flow(&meta->key);
  if (!offloaded) return !find_flow(inside);
  if (!is_of_tcp(meta) || offloaded->port != inside->source_port || offloaded->interface != endpoint->in.interface ||
      !is_same(&offloaded->address, &endpoint->in.address))
    return false;
  struct record *record = record_of(offloaded);
  if (record) record->version++;
  return true;
}

static __always_inline bool may_be_snat_port(const struct packet_meta *meta, const struct endpoint *endpoint) {
  return endpoint->shares_vip && bpf_ntohs(meta->key.destination_port) > WELL_KNOWN_PORT_MAX;
}

// True for a datagram that the agent should handle, unless the agent is late.
static __always_inline bool is_ambiguous(const struct packet_meta *meta, const struct endpoint *endpoint) {
  if (is_of_tcp(meta) || is_carrier(endpoint)) return false;
  // Without a flow entry, the pipeline would mistake the backend's reply to a well-known port for an outbound request.
  return bpf_ntohs(meta->key.source_port) <= WELL_KNOWN_PORT_MAX || may_be_snat_port(meta, endpoint);
}

// True if the pipeline would begin a flow with this packet, and translate it as the kernel does.
static __always_inline bool may_begin(struct __sk_buff *skb, const struct packet_meta *meta,
                                      const struct endpoint *endpoint) {
  const struct address *client = &meta->key.source;
  if (is_odd_address(client, meta->is_ipv6) || meta->is_ipv6 == is_mapped(&meta->key.destination)) return false;
  if (is_same(client, &endpoint->own) || (!is_carrier(endpoint) && is_same(client, &endpoint->in.address)))
    return false; // hairpin
  if (!endpoint->in.interface && is_relayed(skb, meta)) return false;
  return is_allowed(endpoint, client) && passes(endpoint->region_acl, client);
}

// Returns the stage of a flow after a SYN or a datagram of its client. `continues`: the flow is pending.
static __always_inline enum stage stage_after(const struct packet_meta *meta, bool continues,
                                              struct endpoint_stats *stats, const struct log_state *state, __u32 now) {
  if (unread_packets(state) >= LOG_FOR_NEW_FLOWS) return UNLOGGED;
  if (is_of_tcp(meta)) return may_log_handshake(stats, now) ? HALF_OPEN : UNLOGGED;
  return continues || may_log_handshake(stats, now) ? LOGGED : UNLOGGED;
}

// Begins a flow, or continues that of `pending`, which may be 0. Returns false if the agent gets the packet.
static __always_inline bool begin_flow(struct __sk_buff *skb, struct packet_meta *meta, const struct endpoint *endpoint,
                                       const struct flow_key *inside, const struct pending_flow *pending,
                                       const struct log_state *state) {
  struct endpoint_stats *stats = stats_of(endpoint);
  struct pending_flow *begun = room_for(FOR_PENDING_FLOW);
  if (!stats || !begun) return false;
  __u32 now = seen_now();
  bool is_open = pending && pending->closed != BOTH_CLOSED && !is_abandoned(pending, now);
  begun->endpoint = endpoint_key_of(meta, is_carrier(endpoint) ? &meta->key.source : &endpoint->at);
  begun->timestamp_byte = meta->source >> TIMESTAMP_SHIFT;
  begun->begun = now;
  begun->stage = stage_after(meta, pending, stats, state, now);
  begun->client_port = meta->key.source_port;
  begun->closed = 0;
  begun->cookie = endpoint->cookie;
  begun->number = is_open ? pending->number : 0;
  // If the SYN has the five-tuple of an offloaded connection, any reply of the backend belongs to this VIP.
  begun->is_answered = (is_open && pending->is_answered) || (endpoint->shares_port && find_flow(&meta->key));
  // SYNs of a flood do not count towards `maxConnections`. The agent decides when the client's next segment arrives.
  bool is_flood = begun->stage == UNLOGGED && !is_agent_late(state, now);
  bool has_seat = pending && pending->seat == HAS_SEAT;
  bool lacks_seat = endpoint->seats && !has_seat && (is_flood || !take_seat(endpoint));
  begun->seat = lacks_seat ? LACKS_SEAT : endpoint->seats ? HAS_SEAT : NEEDS_NO_SEAT;
  begun->kept_at = endpoint->redispatches ? keep_syn(skb, meta, pending) : NOT_KEPT;
  begun->tcp_state = tcp_state_from(meta, false, endpoint->mss);
  bool is_copy = pending && pending->tcp_state.progress != ESTABLISHED;
  if (is_copy || begun->stage != HALF_OPEN || lacks_seat) begun->tcp_state.progress = IRREGULAR;
  if (lacks_seat && !is_flood) begun->stage = HALF_OPEN;
  bpf_map_update_elem(&pending_flows, inside, begun, BPF_ANY);
  if (begun->stage != UNLOGGED) return !lacks_seat;
  count_unlogged(skb, meta, stats, false);
  if (is_of_tcp(meta) || !pending) __sync_fetch_and_add(&stats->begun, 1);
  return true;
}

// ---- packets of a client ----

// Tracks a client's segment after the SYN of a pending connection. Returns false if the agent must get the segment.
static __always_inline bool continue_flow(struct __sk_buff *skb, struct packet_meta *meta,
                                          const struct endpoint *endpoint, struct pending_flow *pending,
                                          const struct log_state *state) {
  bool lacks_seat = pending->seat == LACKS_SEAT;
  if (is_distant_reset(meta, pending)) {
    struct endpoint_stats *stats = pending->stage == UNLOGGED && !lacks_seat ? stats_of(endpoint) : 0;
    if (stats) count_unlogged(skb, meta, stats, false);
    pending->tcp_state.progress = IRREGULAR; // so that no summary continues past this packet
    return !lacks_seat;
  }
  if (pending->stage != LOGGED) {
    struct endpoint_stats *stats = stats_of(endpoint);
    if (!stats) return false;
    if (pending->stage == HALF_OPEN) count_completed_handshake(stats);
    bool has_room = unread_packets(state) < LOG_FOR_NEW_FLOWS && !is_closing(meta->tcp_flags);
    if (pending->stage == HALF_OPEN || lacks_seat) {
      pending->stage = LOGGED;
    } else if (begins_log(pending, has_room && is_established(meta, pending))) {
      meta->cookie = COOKIE_ESTABLISHED;
    } else {
      follow_unlogged(meta, pending, false);
      count_unlogged(skb, meta, stats, false);
    }
  }
  if (is_closing(meta->tcp_flags)) track_closed(pending, endpoint, closed_by(meta, CLIENT_CLOSED));
  if (!lacks_seat) meta->tcp_state = &pending->tcp_state;
  return !lacks_seat;
}

static __always_inline enum verdict classify_request(struct __sk_buff *skb, struct packet_meta *meta) {
  struct endpoint *endpoint = endpoint_of(meta);
  struct log_state *state = endpoint ? only_value(&log_state) : 0;
  if (!state || !is_usual(skb, meta) || (endpoint->is_fenced && lease_of(meta) != VALID_LEASE)) return FOR_AGENT;
  bool is_first = !is_of_tcp(meta) || starts_tcp_flow(meta->tcp_flags);
  if (is_first && !may_begin(skb, meta, endpoint)) return FOR_AGENT;
  struct flow_key inside = inside_key_of(meta, endpoint);
  if (is_carrier(endpoint) && !choose_source(skb, meta, endpoint, &inside, is_first)) return FOR_AGENT;
  int other = endpoint->shares_port ? choose_port(meta, &inside, state) : 0;
  if (other < 0) return FOR_AGENT;
  __u32 now = seen_now();
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, &inside);
  if (is_first && pending && pending->stage == WITH_SNAT) return FOR_AGENT;
  if (is_first && ((pending && pending->stage == OUTBOUND) || is_ambiguous(meta, endpoint)) &&
      !is_agent_late(state, now))
    return FOR_AGENT;
  if (pending && is_of_client(pending, meta) && is_of_newer(meta, pending)) pending->stage = WITH_AGENT;
  if (pending && !(is_of_client(pending, meta) && is_pending(pending, state, now))) pending = 0;
  if (is_first && !is_carrier(endpoint) && !frees_ports(meta, endpoint, &inside)) return FOR_AGENT;
  if (is_first ? !begin_flow(skb, meta, endpoint, &inside, pending, state)
               : !pending || !continue_flow(skb, meta, endpoint, pending, state))
    return FOR_AGENT;
  meta->cookie |= endpoint->cookie | other << COOKIE_OTHER_SHIFT;
  struct flow *flow = is_carrier(endpoint) ? carried_flow(&endpoint->in, &inside.destination) : &endpoint->in;
  return translate_by(meta, flow, (struct ports){inside.destination_port, inside.source_port}, endpoint->mss);
}

// Decides whether the agent gets a client's packet that the kernel does not translate, and returns its queue.
static __always_inline enum tap_queue admit(const struct packet_meta *meta) {
  struct endpoint *endpoint = endpoint_of(meta);
  if (!endpoint) return OTHER_QUEUE;
  struct flow_key inside = is_carrier(endpoint) ? hint_key_of(meta, endpoint) : inside_key_of(meta, endpoint);
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, &inside);
  bool is_first = !is_of_tcp(meta) || starts_tcp_flow(meta->tcp_flags);
  if ((pending && is_tracked(meta, pending, is_first)) || find_flow(&meta->key)) return TRACKED_QUEUE;
  enum tap_queue queue = is_first ? OTHER_QUEUE : UNTRACKED_QUEUE;
  struct endpoint_stats *stats = pending || may_be_snat_port(meta, endpoint) ? 0 : stats_of(endpoint);
  if (!stats) return queue;
  if (may_admit_untracked(stats, seen_now())) {
    leave_to_agent(&inside, WITH_AGENT, false);
    return queue;
  }
  __sync_fetch_and_add(is_allowed(endpoint, &meta->key.source) ? &stats->limited : &stats->denied, 1);
  return NO_QUEUE;
}

// ---- packets of a backend ----

static __always_inline enum verdict classify_answer(struct __sk_buff *skb, struct packet_meta *meta) {
  struct served *served = only_value(&served_ports);
  if (!served || !served->is_open || !served->ports[meta->key.source_port]) return FOR_AGENT;
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, &meta->key);
  struct log_state *state = only_value(&log_state);
  bool is_syn = (meta->tcp_flags & (TCP_SYN | TCP_ACK)) == TCP_SYN;
  if (!pending || !state || is_syn || !is_pending(pending, state, seen_now())) return FOR_AGENT;
  if (meta->tcp_flags & TCP_SYN && is_of_carried(&meta->key)) pending->is_answered = true; // also if the agent gets it
  struct endpoint *endpoint = endpoint_of_flow(served, &meta->key, pending);
  if (!endpoint || is_refusal(meta->tcp_flags) || !is_usual(skb, meta)) return FOR_AGENT;
  // The endpoint may have been reassigned to another backend since the flow began.
  if (endpoint->from != meta->key.at.word[3] || !is_same(&endpoint->in.address, &meta->key.source)) return FOR_AGENT;
  if (meta->tcp_flags & TCP_SYN) pending->is_answered = true;
  // The backend has an older connection with these ports, perhaps by another VIP. The next SYN gets another port.
  if (endpoint->shares_port && is_of_tcp(meta) && !pending->is_answered && !(meta->tcp_flags & TCP_RST)) {
    track_closed(pending, endpoint, BACKEND_CLOSED);
    pending->stage = WITH_AGENT;
    return FOR_AGENT;
  }
  struct endpoint_stats *stats = pending->stage == UNLOGGED && !begins_log(pending, false) ? stats_of(endpoint) : 0;
  if (stats) follow_unlogged(meta, pending, true);
  if (is_closing(meta->tcp_flags)) track_closed(pending, endpoint, closed_by(meta, BACKEND_CLOSED));
  if (is_of_time_wait(meta, pending)) {
    track_closed(pending, endpoint, BOTH_CLOSED);
    pending->kept_at = NOT_KEPT; // so that the next copy of the SYN gets another source
  }
  bool is_refused = meta->tcp_flags & TCP_RST && !meta->sequence && endpoint->redispatches;
  bool is_returned = is_refused && take_syn(meta, pending, endpoint);
  // The agent returns the other SYNs. If it is late or lacks the SYN, the client repeats it (see host-returns.h).
  bool is_late = is_refused && is_agent_late(state, seen_now());
  if (is_refused && !is_returned && !(is_late && pending->kept_at == AFTER_ROUND)) {
    if (stats) __sync_fetch_and_add(&stats->limited, 1);
    return stats || is_late ? WITHHELD : FOR_AGENT;
  }
  if (stats) count_unlogged(skb, meta, stats, true);
  if (is_of_tcp(meta)) meta->tcp_state = &pending->tcp_state;
  meta->cookie = pending->cookie | (is_returned ? COOKIE_RETURNED : 0);
  if (is_returned) return RETURNED;
  struct flow *flow = is_of_carried(&meta->key) ? carried_flow(&endpoint->out, &pending->endpoint.at) : &endpoint->out;
  return translate_by(meta, flow, (struct ports){pending->endpoint.port, pending->client_port}, endpoint->mss);
}

// Clamps the MSS of a translated SYN, which must be its first option. Returns 0 if successful.
static __always_inline int clamp_mss(struct __sk_buff *skb, const struct packet_meta *meta) {
  __u32 transport = ETH_HLEN + ip_header_bytes(meta->is_ipv6);
  __u32 at = transport + sizeof(struct tcphdr) + TCP_OPTION_MSS_BYTES - sizeof(__u16);
  __u16 mss;
  __u16 max = bpf_htons(meta->mss_max);
  if (bpf_skb_load_bytes(skb, at, &mss, sizeof mss)) return -1;
  if (bpf_ntohs(mss) <= meta->mss_max) return 0;
  return bpf_l4_csum_replace(skb, transport + offsetof(struct tcphdr, check), mss, max, sizeof mss) ||
         bpf_skb_store_bytes(skb, at, &max, sizeof max, 0);
}
