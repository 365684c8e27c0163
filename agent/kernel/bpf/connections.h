// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// New TCP connections and UDP flows from a MUX to an endpoint of this host. The kernel translates them from the first
// packet on, and logs the headers (host-log.h). The agent soon adds those that last to the known flows.
//
//   SYN or datagram -> endpoint? -> security groups -> `young_flows` -> machine
//                                                            '-> log -> agent
//
// The next packets of both ends follow until the agent has had a second to decide on the flow, however late it is. It
// gets the packets themselves only for endpoints that it has not added here
// (`agent/dataplane/flows/kernel-endpoints.ts`). host-floods.h limits both ways to the agent.
#pragma once
#include "host-choices.h"
#include "host-floods.h"
#include "host-guards.h"
#include "host-log.h"

#define YOUNG_SEEN 1000 // in units of 2^20 ns
#define WELL_KNOWN_PORT_MAX 1023

// Translation of packets to the machine and from it. `from`: index of the interface that the machine sends by. `mss`:
// longest segment that fits the tunnel. `tally`: place in `tallies`. `at`: as in its key. `ticket`: names the DIP in
// the log (`lib/dataplane/kernel-ports.ts`).
struct endpoint {
  struct flow in, out;
  struct address at;
  __u32 from, mss, tally, vip_guard, machine_guard, ticket;
  bool redispatches, is_limited; // `lib/dataplane/known-flow.ts`
};

enum stage {
  WITH_AGENT, // the agent gets the packets, without a limit
  TAKEN,      // the machine has begun a flow with these ports, so the agent decides about a client that uses them
  CALLING,    // the same, and the kernel has given it a SNAT port (host-outbound.h)
  UNLOGGED,   // the agent learns of the flow with the client's next packet
  OPENING,    // logged, and it has a token of its endpoint
  LOGGED,
  CLOSED_UNLOGGED, // it had a FIN or a reset while it was UNLOGGED, so the agent never learns of it
};
// `epoch`: that of the log; 0 in the first three stages. `place`, `first_end`: of an outbound flow, its place among the
// calls and the `end_of` its first packet.
struct young_flow {
  struct endpoint_key endpoint;
  __u32 epoch, begun;
  enum stage stage;
  union {
    struct course course;
    struct {
      __u32 place, first_end;
    };
  };
};

// `ports`: in network order; 1: an endpoint leads to this port of some machine. `has_all`: `vip_endpoints` has all
// endpoints of the host, and none of them needs the agent.
struct served {
  __u8 ports[65536];
  __u64 has_all;
};

// Older agents take over maps with the names `endpoints` and `connections`, and expect other layouts.
HASH_MAP(vip_endpoints, struct endpoint_key, struct endpoint, ENDPOINTS_MAX);
SHARED_ARRAY(served_ports, struct served, 1);
// The key is that of packets from the machine. A connection whose SYN has named its machine also has an entry with the
// key of packets from the wire, of which only `endpoint.at` is used.
LRU_MAP(young_flows, struct flow_key, struct young_flow, 65536);

static __always_inline bool is_same(const struct address *a, const struct address *b) {
  return a->word[3] == b->word[3] && a->word[2] == b->word[2] && a->word[1] == b->word[1] && a->word[0] == b->word[0];
}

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

static __always_inline bool is_of_tcp(const struct hit *hit) { return (__u8)hit->key.protocol == IPPROTO_TCP; }

// True while the kernel translates the flow: until the agent has looked a second after it began, and while it is late.
static __always_inline bool is_young(const struct young_flow *young, const struct log_state *state, __u32 now) {
  if (!young->epoch || young->epoch != state->epoch) return false;
  return (__s32)(state->alive - young->begun) <= YOUNG_SEEN || is_agent_late(state, now);
}

static __always_inline bool is_unlogged(const struct young_flow *young) {
  return young->stage == UNLOGGED || young->stage == CLOSED_UNLOGGED;
}

// True if the kernel can lower the MSS of a SYN: it has no options, or begins with this one, as usual.
static __always_inline bool has_usual_options(struct __sk_buff *skb, const struct hit *hit) {
  __u8 option[2];
  __u32 at = ETH_HLEN + hit->outer_bytes + ip_header_bytes(hit->is_ipv6) + sizeof(struct tcphdr);
  if (hit->tcp_bytes == sizeof(struct tcphdr)) return true;
  return !bpf_skb_load_bytes(skb, at, option, sizeof option) && option[0] == TCP_OPTION_MSS &&
         option[1] == TCP_OPTION_MSS_BYTES;
}

// True if the kernel can translate the packet as the pipeline does, and the log can hold all that the pipeline reads.
static __always_inline bool is_usual(struct __sk_buff *skb, const struct hit *hit) {
  if (!is_of_tcp(hit)) return hit->has_valid_length && !RELOAD(skb, gso_size); // several datagrams in one packet
  return fits_log(hit) && (!(hit->tcp_flags & TCP_SYN) || has_usual_options(skb, hit));
}

// Sets the translation of a packet whose flow is not known yet. `mss`: longest segment that fits the tunnel.
static __always_inline enum verdict translate_by(struct hit *hit, struct flow *flow, __u32 mss) {
  hit->flow = flow;
  hit->record = 0;
  hit->mss_max = hit->tcp_flags & TCP_SYN && hit->tcp_bytes > sizeof(struct tcphdr) ? mss : 0;
  return KNOWN;
}

// Notes a flow that the kernel does not translate.
static __always_inline void leave_to_agent(const struct flow_key *inside, enum stage stage) {
  struct young_flow *left = room_for(FOR_YOUNG_FLOW);
  if (!left) return;
  *left = (struct young_flow){.stage = stage};
  bpf_map_update_elem(&young_flows, inside, left, BPF_ANY);
}

static __always_inline struct tally *tally_of(const struct endpoint *endpoint) {
  return bpf_map_lookup_elem(&tallies, &endpoint->tally);
}

// Counts a further packet of a flow that the agent does not know. The flow stays young, since nobody else serves it.
static __always_inline void continue_unlogged(struct __sk_buff *skb, struct hit *hit, struct young_flow *young,
                                              struct tally *tally, bool from_machine) {
  if (is_closing(hit->tcp_flags)) young->stage = CLOSED_UNLOGGED;
  if (is_of_tcp(hit)) young->begun = seen_now();
  count_unlogged(skb, hit, tally, from_machine);
}

// ---- packets of a client ----

static __always_inline struct endpoint_key endpoint_key_of(const struct hit *hit, const struct address *at) {
  return (struct endpoint_key){*at, hit->key.destination, hit->key.destination_port, (__u8)hit->key.protocol};
}

// Returns the number of the machine that the SYN of a connection has named, or -1. `is_syn`: this packet is that SYN.
// It is static, because Linux 6.1 does not take an argument of a global function as the key of a map.
static __noinline int named_machine(const struct flow_key *key, bool is_syn) {
  struct young_flow *named = bpf_map_lookup_elem(&young_flows, key);
  if (!is_syn) return named ? named->endpoint.at.word[3] : -1;
  struct headers *headers = room_for(FOR_HEADERS);
  struct young_flow *room = room_for(FOR_YOUNG_FLOW);
  if (!headers || !room) return -1;
  __u32 tag = bpf_ntohs(headers->outer.id) & TAG_BITS;
  __u32 *machine = bpf_map_lookup_elem(&tagged, &tag);
  if (!machine) {
    if (named) bpf_map_delete_elem(&young_flows, key);
    return -1;
  }
  room->endpoint.at.word[3] = *machine;
  bpf_map_update_elem(&young_flows, key, room, BPF_ANY);
  return *machine;
}

// Returns the endpoint of a packet from the wire; 0: it has none here.
static __always_inline struct endpoint *endpoint_of(const struct hit *hit) {
  if (!hit->outer_bytes) return 0;
  struct endpoint_key key = endpoint_key_of(hit, &hit->key.at);
  struct endpoint *only = bpf_map_lookup_elem(&vip_endpoints, &key);
  if (only) return only;
  struct choice *choice = bpf_map_lookup_elem(&choices, &key);
  if (!choice) return 0;
  __s32 machine = choice->reads_notes ? named_machine(&hit->key, is_opening(hit->tcp_flags)) : -1;
  key.at = (struct address){{0, 0, 0, machine >= 0 ? machine : choose_machine(choice, &hit->key, hit->is_ipv6)}};
  return bpf_map_lookup_elem(&vip_endpoints, &key);
}

// Key of the machine's answers.
static __always_inline struct flow_key inside_key_of(const struct hit *hit, const struct endpoint *endpoint) {
  return (struct flow_key){endpoint->in.address, hit->key.source,      {{0, 0, 0, endpoint->from}},
                           endpoint->in.port,    hit->key.source_port, (__u8)hit->key.protocol};
}

static __always_inline bool is_allowed(const struct hit *hit, const struct endpoint *endpoint) {
  return passes(endpoint->vip_guard, &hit->key.source) && passes(endpoint->machine_guard, &hit->key.source);
}

// True for a packet that a peer relays to a MUX on this server.
static __always_inline bool is_relayed(struct __sk_buff *skb, const struct hit *hit) {
  __u16 id;
  return !hit->outer_is_ipv6 && !bpf_skb_load_bytes(skb, ETH_HLEN + offsetof(struct iphdr, id), &id, sizeof id) &&
         id == bpf_htons(RELAY_ID);
}

// True if no known flow has the ports of a first packet. A SYN ends a known connection to the same port of the machine,
// whose end the agent may not have read yet. If that is still open, it goes on as a young flow.
static __noinline bool frees_ports(const struct hit *hit, const struct endpoint *endpoint,
                                   const struct flow_key *inside) {
  struct flow *known = bpf_map_lookup_elem(&flows, &hit->key);
  if (!known) return !bpf_map_lookup_elem(&flows, inside);
  if (!is_of_tcp(hit) || known->port != endpoint->in.port || known->interface != endpoint->in.interface ||
      !is_same(&known->address, &endpoint->in.address))
    return false;
  struct record *record = record_of(known);
  if (record) record->version++;
  return true;
}

// True if the pipeline would begin a flow with this packet, and change nothing but its destination.
static __always_inline bool may_begin(struct __sk_buff *skb, const struct hit *hit, const struct endpoint *endpoint,
                                      const struct flow_key *inside, bool is_late) {
  const struct flow_key *key = &hit->key;
  if (is_odd_address(&key->source, hit->is_ipv6) || hit->is_ipv6 == is_mapped(&key->destination)) return false;
  if (is_same(&key->source, &endpoint->in.address)) return false; // hairpin
  if (!endpoint->in.interface && is_relayed(skb, hit)) return false;
  // Without an entry, the pipeline would take the answer to such a port for a request of the machine.
  if (!is_of_tcp(hit) && bpf_ntohs(key->source_port) <= WELL_KNOWN_PORT_MAX && !is_late) return false;
  return is_allowed(hit, endpoint) && frees_ports(hit, endpoint, inside);
}

// Returns the stage of a flow after a SYN or a datagram of its client. `continues`: the flow is young.
static __always_inline enum stage stage_after(const struct hit *hit, bool continues, struct tally *tally,
                                              const struct log_state *state, __u32 now) {
  if (unread_packets(state) >= LOG_FOR_NEW_FLOWS) return UNLOGGED;
  if (is_of_tcp(hit)) return may_log_opening(tally, now) ? OPENING : UNLOGGED;
  return continues || may_log_opening(tally, now) ? LOGGED : UNLOGGED;
}

// Handles a client's segment after the SYN of a young connection.
static __always_inline enum verdict classify_segment(struct __sk_buff *skb, struct hit *hit, struct endpoint *endpoint,
                                                     struct young_flow *young, const struct log_state *state) {
  if (young->stage != LOGGED) {
    struct tally *tally = tally_of(endpoint);
    if (!tally) return FOR_AGENT;
    bool has_room = unread_packets(state) < LOG_FOR_NEW_FLOWS && !is_closing(hit->tcp_flags);
    if (young->stage == OPENING) note_handshake(tally);
    if (young->stage == OPENING || (young->stage == UNLOGGED && has_room) || endpoint->is_limited)
      young->stage = LOGGED;
    else
      continue_unlogged(skb, hit, young, tally, false);
  }
  if (endpoint->is_limited) return FOR_AGENT;
  hit->course = &young->course;
  hit->ticket = endpoint->ticket;
  return translate_by(hit, &endpoint->in, endpoint->mss);
}

static __always_inline enum verdict classify_request(struct __sk_buff *skb, struct hit *hit) {
  struct endpoint *endpoint = endpoint_of(hit);
  struct log_state *state = endpoint ? only_value(&log_state) : 0;
  if (!state || !state->epoch || !is_usual(skb, hit)) return FOR_AGENT;
  __u32 now = seen_now();
  struct flow_key inside = inside_key_of(hit, endpoint);
  struct young_flow *young = bpf_map_lookup_elem(&young_flows, &inside);
  bool continues = young && is_young(young, state, now) && young->endpoint.port == hit->key.destination_port &&
                   is_same(&young->endpoint.vip, &hit->key.destination);
  if (is_of_tcp(hit) && !is_opening(hit->tcp_flags))
    return young && continues ? classify_segment(skb, hit, endpoint, young, state) : FOR_AGENT;
  if ((young && (young->stage == TAKEN || young->stage == CALLING)) ||
      !may_begin(skb, hit, endpoint, &inside, is_agent_late(state, now)))
    return FOR_AGENT;
  struct tally *tally = tally_of(endpoint);
  struct young_flow *begun = room_for(FOR_YOUNG_FLOW);
  if (!tally || !begun) return FOR_AGENT;
  bool is_copy = young && continues && young->course.progress != ESTABLISHED;
  begun->endpoint = endpoint_key_of(hit, &endpoint->at);
  begun->epoch = state->epoch;
  begun->begun = now;
  begun->stage = stage_after(hit, continues, tally, state, now);
  begun->course = course_from(hit, false, endpoint->mss);
  if (is_copy || begun->stage != OPENING || endpoint->is_limited) begun->course.progress = IRREGULAR;
  if (begun->stage == UNLOGGED) {
    count_unlogged(skb, hit, tally, false);
    if (is_of_tcp(hit) || !continues) __sync_fetch_and_add(&tally->begun, 1);
  }
  bpf_map_update_elem(&young_flows, &inside, begun, BPF_ANY);
  if (endpoint->is_limited && begun->stage == OPENING) return FOR_AGENT; // in a flood, the next segment is early enough
  hit->ticket = endpoint->ticket;
  return translate_by(hit, &endpoint->in, endpoint->mss);
}

// Decides whether the agent gets a packet from the wire that the kernel does not translate.
static __always_inline bool admit(const struct hit *hit) {
  struct endpoint *endpoint = hit->has_key ? endpoint_of(hit) : 0;
  if (!endpoint) return true;
  struct flow_key inside = inside_key_of(hit, endpoint);
  if (bpf_map_lookup_elem(&young_flows, &inside) || bpf_map_lookup_elem(&flows, &hit->key)) return true;
  struct tally *tally = tally_of(endpoint);
  if (!tally) return true;
  if (may_admit_stranger(tally, seen_now())) {
    leave_to_agent(&inside, WITH_AGENT);
    return true;
  }
  __sync_fetch_and_add(is_allowed(hit, endpoint) ? &tally->limited : &tally->denied, 1);
  return false;
}

// ---- packets of a machine ----

// Notes what a machine's packet says about a flow that the kernel does not translate. `young` may be 0.
static __always_inline void note_other_flow(const struct hit *hit, const struct young_flow *young) {
  if (hit->tcp_flags & TCP_RST) {
    if (young && young->stage == WITH_AGENT) bpf_map_delete_elem(&young_flows, &hit->key); // it is a stranger again
    return;
  }
  bool begins = !is_of_tcp(hit) || is_opening(hit->tcp_flags);
  // A SYN-ACK may answer a flood.
  bool is_news = begins ? !young || young->stage != TAKEN : !young && !(hit->tcp_flags & TCP_SYN);
  if (is_news) leave_to_agent(&hit->key, begins ? TAKEN : WITH_AGENT);
}

static __always_inline enum verdict classify_answer(struct __sk_buff *skb, struct hit *hit) {
  struct served *served = only_value(&served_ports);
  if (!served || !served->ports[hit->key.source_port]) return FOR_AGENT;
  struct young_flow *young = bpf_map_lookup_elem(&young_flows, &hit->key);
  struct log_state *state = only_value(&log_state);
  bool is_syn = (hit->tcp_flags & (TCP_SYN | TCP_ACK)) == TCP_SYN;
  if (!young || !state || is_syn || !is_young(young, state, seen_now())) {
    note_other_flow(hit, young);
    return FOR_AGENT;
  }
  struct endpoint *endpoint = bpf_map_lookup_elem(&vip_endpoints, &young->endpoint);
  if (!endpoint || is_refusal(hit->tcp_flags) || !is_usual(skb, hit)) return FOR_AGENT;
  struct tally *tally = is_unlogged(young) ? tally_of(endpoint) : 0;
  if (hit->tcp_flags & TCP_RST && !hit->sequence && endpoint->redispatches) {
    if (!tally) return FOR_AGENT;
    __sync_fetch_and_add(&tally->limited, 1);
    return WITHHELD; // the agent does not have the SYN; the client repeats it
  }
  if (tally) continue_unlogged(skb, hit, young, tally, true);
  if (is_of_tcp(hit)) hit->course = &young->course;
  return translate_by(hit, &endpoint->out, endpoint->mss);
}

// ---- both ----

// Handles a packet that `classify` has left to the agent. Returns KNOWN if it belongs to a young flow.
static __always_inline enum verdict classify_connection(struct __sk_buff *skb, enum side side, struct hit *hit) {
  if (!hit->has_key) return FOR_AGENT;
  return side == WIRE ? classify_request(skb, hit) : classify_answer(skb, hit);
}

// Lowers the first option of a translated SYN, its MSS. Returns 0 if successful.
static __always_inline int clamp_mss(struct __sk_buff *skb, const struct hit *hit) {
  __u32 transport = ETH_HLEN + ip_header_bytes(hit->is_ipv6);
  __u32 at = transport + sizeof(struct tcphdr) + TCP_OPTION_MSS_BYTES - sizeof(__u16);
  __u16 mss;
  __u16 max = bpf_htons(hit->mss_max);
  if (bpf_skb_load_bytes(skb, at, &mss, sizeof mss)) return -1;
  if (bpf_ntohs(mss) <= hit->mss_max) return 0;
  return bpf_l4_csum_replace(skb, transport + offsetof(struct tcphdr, check), mss, max, sizeof mss) ||
         bpf_skb_store_bytes(skb, at, &max, sizeof max, 0);
}
