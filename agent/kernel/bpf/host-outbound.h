// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// New flows of a backend to the outside. The kernel decides as the pipeline does (`from-backend.ts`, `outbound.ts`),
// and allocates a SNAT port in the SNAT table (host-snat.h).
//
//   first packet -> SNAT policy? -> security groups -> VIP for the destination -> a port -> VIP:port -> router
//                                                                                       '-> log -> agent
//
// A reply finds its session by an index computed from its addresses and ports. A backend's packet finds it by a *hint*,
// an entry in `pending_flows`. The agent gets the first packets that the kernel cannot or may not send.
#pragma once
#include "connections.h"
#include "host-snat.h"

#define SNAT_POLICIES_MAX 2048
#define PORT_CLASSES 16
#define VIP_GROUPS 8
#define GROUP_VIPS 16
#define NO_SET 0xffff

// Numbers of random tries that accept only a free port, and of further tries that may reuse the port of an ended flow.
#define FREE_TRIES 8
#define REUSE_TRIES 32

// Key of `snat_policies`. `from`: index of the interface that the backend sends by.
struct snat_policy_key {
  struct address dip;
  __u32 from, protocol;
};
// The security groups for the remote ports from `first_port` to the next class.
struct port_class {
  __u32 first_port, acl;
};
// VIPs that serve the same destinations. `acl` ranks a remote by prefix length. A hash of the remote indexes `sets`.
struct vip_group {
  __u32 acl, count;
  __u16 sets[GROUP_VIPS];
};
// The outbound NAT policy of a backend for one protocol. `outside`: ACL of the destinations that need SNAT.
struct snat_policy {
  __u32 outside, remote_port_max, class_count, group_count;
  struct port_class classes[PORT_CLASSES];
  struct vip_group groups[VIP_GROUPS];
};

HASH_MAP(snat_policies, struct snat_policy_key, struct snat_policy, SNAT_POLICIES_MAX);
PREFIX_MAP(snat_acls, struct acl_key, __u32, ACL_ENTRIES_MAX);

// Per-CPU state for the current packet. `first_index`: see host-snat.h. `last_port`: the SNAT port of the previous
// connection from the same backend port, or 0. `index`, `word`: the session's index and state word.
struct snat_scratch {
  struct flow_key key;
  struct flow flow;
  struct snat_policy_key policy;
  struct session_packet packet;
  __u32 set, first_index, last_port, is_logged, index, word;
};

// ---- segments ----

// Fills `scratch->packet`. Returns false if the agent must get the packet.
static __always_inline bool read_session_packet(struct __sk_buff *skb, const struct packet_meta *meta,
                                                bool from_backend, struct snat_scratch *scratch) {
  scratch->packet = (struct session_packet){meta->sequence,  end_of(meta),    meta->acknowledged, 0,
                                            is_of_tcp(meta), meta->tcp_flags, from_backend};
  if (!from_backend || !(meta->tcp_flags & (TCP_SYN | TCP_FIN))) return true;
  return timestamp_of(skb, meta, &scratch->packet.timestamp);
}

// ---- the choice of a VIP ----

static __always_inline __u32 acl_of_port(const struct snat_policy *policy, __u32 port) {
  __u32 acl = policy->classes[0].acl;
  for (__u32 at = 1; at < PORT_CLASSES && at < policy->class_count; at++)
    if (port >= policy->classes[at].first_port) acl = policy->classes[at].acl;
  return acl;
}

// Returns the port set for the flow in the scratch memory; `NO_SET`: the agent decides.
__noinline __u32 choose_set(int is_ipv6) {
  struct snat_scratch *scratch = room_for(FOR_SNAT);
  struct snat_policy *policy = scratch ? bpf_map_lookup_elem(&snat_policies, &scratch->policy) : 0;
  if (!policy) return NO_SET;
  const struct address *remote = &scratch->key.destination;
  __u32 port = bpf_ntohs(scratch->key.destination_port);
  if (!port || port > policy->remote_port_max || is_odd_address(remote, is_ipv6)) return NO_SET;
  if (is_reserved(remote) || has_flag(remote, NEIGHBOUR_SOURCE)) return NO_SET;
  if (!rank_by(&snat_acls, policy->outside, remote) || !rank_by(&snat_acls, acl_of_port(policy, port), remote))
    return NO_SET;
  const __u32 *word = remote->word;
  __u32 hash = is_ipv6 ? mix_words(bpf_ntohl(word[0]), bpf_ntohl(word[1]), bpf_ntohl(word[2]), bpf_ntohl(word[3]))
                       : mix_words(bpf_ntohl(word[3]), 0, 0, 0); // the same hash as `firstIndexFor` in vip-choice.ts
  __u32 best = 0, set = NO_SET;
  for (__u32 at = 0; at < VIP_GROUPS && at < policy->group_count; at++) {
    const struct vip_group *group = &policy->groups[at];
    __u32 rank = rank_by(&snat_acls, group->acl, remote);
    if (rank <= best) continue;
    best = rank;
    set = group->count ? group->sets[index_below(hash % group->count, GROUP_VIPS)] : NO_SET;
  }
  return set;
}

// ---- the choice of a port ----

// True if a remote in TIME-WAIT after `closed` accepts the SYN (RFC 6191). `is_same`: both use the same backend port.
static __always_inline bool is_newer(const struct session_packet *syn, const struct tcp_numbers *closed, bool is_same) {
  __s32 later = syn->timestamp && closed->timestamp ? syn->timestamp - closed->timestamp : 0;
  return (is_same && later > 0) || (later >= 0 && (__s32)(syn->sequence - closed->sequence) > 0);
}

// True if the first packet in the scratch memory may reuse the port of an ended session, by that session's FOR_ flags.
static __always_inline bool meets_offer(const struct snat_session *session, __u32 word, __u32 port,
                                        const struct snat_scratch *scratch, __u32 now) {
  const struct flow_key *key = &scratch->key;
  if (session->set != scratch->set || session->vip_port != port || !is_same(&session->remote, &key->destination))
    return false;
  if (session->remote_port != bpf_ntohs(key->destination_port)) return false;
  bool is_same_port = session->backend_port == bpf_ntohs(key->source_port);
  if (is_same_port && word & FOR_SAME) return true;
  if ((__s32)(now - session->seen) < 0) return false;
  if (word & FOR_ANY) return !is_same_port; // the old backend port reset its own attempt, or needs another range
  return word & FOR_NEWER && is_newer(&scratch->packet, &session->backend, is_same_port);
}

// Tries to begin the session in the scratch memory on this SNAT port. Returns its state word; 0: the port is not free.
__noinline __u32 take_port(__u32 port, int may_be_free, int may_be_offered, __u32 now) {
  struct snat_scratch *scratch = room_for(FOR_SNAT);
  void *array = only_value(&snat_table);
  struct snat_table *table = array ? only_value(array) : 0;
  if (!scratch || !table) return 0;
  __u32 index = scratch->first_index + port;
  struct snat_session *session = session_at(table, index);
  struct port_set *set = set_at(table, scratch->set);
  volatile __u16 *pins = &table->pins[index_below(index, SNAT_SESSIONS)];
  __u32 word = word_of(session), state = word & SESSION_STATE;
  if (is_free(session, word, now)
          ? !may_be_free
          : !may_be_offered || state != SESSION_OVER || !meets_offer(session, word, port, scratch, now))
    return 0;
  __u32 generation = (word & GENERATIONS) + GENERATION;
  if (*pins || !swap_word(session, word, generation | SESSION_BUSY)) return 0;
  __sync_lock_test_and_set(&table->taken_at[range_mark(scratch->set, port / RANGE_PORTS)], now | 1);
  if (*pins || !is_usable(set, port)) { // (T2)
    __sync_lock_test_and_set((__u32 *)&session->word, word);
    return 0;
  }
  const struct session_packet *packet = &scratch->packet;
  scratch->index = index;
  session->seen = now;
  session->remote = scratch->key.destination;
  session->remote_port = bpf_ntohs(scratch->key.destination_port);
  session->backend_port = bpf_ntohs(scratch->key.source_port);
  session->vip_port = port;
  session->set = scratch->set;
  session->backend = (struct tcp_numbers){packet->end, 0};
  session->tcp_state =
      (struct tcp_state){{packet->end, packet->end}, .mss = set->mss, .progress = SYN_SENT, .initiator = true};
  word = generation | SESSION_OPEN | (scratch->is_logged ? SESSION_LOGGED : 0) | (packet->is_tcp ? 0 : QUERY);
  __sync_lock_test_and_set((__u32 *)&session->word, word);
  return word;
}

// Allocates a port for the session in the scratch memory: `last_port`, else a free one, else that of an ended flow, as
// `port-search.ts` does. Returns the session's state word; 0: no port was found.
static __always_inline __u32 search_port(struct snat_table *table, struct snat_scratch *scratch) {
  __u32 now = seen_now();
  __u32 word = scratch->last_port ? take_port(scratch->last_port, false, true, now) : 0;
  const struct port_set *set = set_at(table, scratch->set);
  for (int try = 0; !word && try < FREE_TRIES + REUSE_TRIES; try++) {
    __u32 ports = set->count * RANGE_PORTS;
    if (!ports) return 0;
    __u32 index = bpf_get_prandom_u32() % ports;
    __u32 range = table->offered[index_below(set->first + index / RANGE_PORTS, OFFERED_RANGES)];
    word = take_port(range * RANGE_PORTS + index % RANGE_PORTS, true, try >= FREE_TRIES, now);
  }
  return word;
}

// Begins the session in the scratch memory, and returns its state word or 0. Writes a hint with the session's index. If
// no port is found, the hint is OUTBOUND, so that retransmissions follow the first packet to the agent.
__noinline __u32 begin_session(void) {
  struct snat_scratch *scratch = room_for(FOR_SNAT);
  struct pending_flow *hint = room_for(FOR_PENDING_FLOW);
  struct snat_table *table = table_in_use();
  if (!scratch || !hint || !table) return 0;
  __u32 word = search_port(table, scratch);
  *hint = (struct pending_flow){.begun = seen_now(), .stage = word ? WITH_SNAT : OUTBOUND};
  hint->first_end = scratch->packet.end;
  hint->index = scratch->index;
  bpf_map_update_elem(&pending_flows, &scratch->key, hint, BPF_ANY);
  if (word && !scratch->is_logged) {
    __sync_fetch_and_add(&set_at(table, scratch->set)->begun, 1);
    __sync_fetch_and_add(&table->unlogged, 1);
  }
  return word;
}

// ---- packets ----

enum snat_step { NO_SESSION, BEGINS, CONTINUES };

// True if the first packet belongs to a flow that the agent has, or is about to get. `hint` may be 0.
static __always_inline bool is_of_agent(const struct packet_meta *meta, const struct snat_table *table,
                                        const struct pending_flow *hint, const struct log_state *state) {
  if (!is_of_tcp(meta) && table->inside_marks[inside_mark(&meta->key)]) return true;
  if (hint && hint->stage == OUTBOUND && hint->first_end == end_of(meta) &&
      (is_of_tcp(meta) || is_recent(hint, state, seen_now())))
    return true;
  // If the agent is late, an offloaded flow with these ports has probably ended unnoticed, so it is invalidated.
  struct record *record = record_of(find_flow(&meta->key));
  if (!record) return false;
  if (!is_agent_late(state, seen_now())) return true;
  record->version++;
  return false;
}

// Decides on a first packet, and fills the scratch memory for `begin_session`.
static __always_inline bool may_begin_session(const struct packet_meta *meta, struct snat_table *table,
                                              struct snat_scratch *scratch, const struct pending_flow *hint) {
  struct log_state *state = only_value(&log_state);
  if (!state || !meta->key.source_port || !has_lease(table)) return false;
  scratch->key = meta->key;
  scratch->policy = (struct snat_policy_key){meta->key.source, meta->key.at.word[3], meta->key.protocol};
  scratch->set = choose_set(meta->is_ipv6);
  if (scratch->set == NO_SET) return false;
  struct port_set *set = set_at(table, scratch->set);
  scratch->first_index =
      first_index(&meta->key.destination, bpf_ntohs(meta->key.destination_port), &set->vip, meta->key.protocol);
  scratch->is_logged = unread_packets(state) < LOG_FOR_NEW_FLOWS;
  return set->protocol && !is_same(&set->vip, &meta->key.destination) && !is_of_agent(meta, table, hint, state);
}

// True if a backend's packet has the addresses and ports of the session.
static __always_inline bool is_of_backend(const struct packet_meta *meta, const struct snat_session *session,
                                          const struct port_set *set) {
  const struct flow_key *key = &meta->key;
  return set->protocol == key->protocol && session->backend_port == bpf_ntohs(key->source_port) &&
         session->remote_port == bpf_ntohs(key->destination_port) && is_same(&session->remote, &key->destination) &&
         is_same(&set->in.address, &key->source) && set->from == key->at.word[3];
}

// Decides by the last session of this five-tuple, which `hint` names. BEGINS: there is none, or it has ended.
static __always_inline enum snat_step step_by_hint(const struct packet_meta *meta, struct snat_table *table,
                                                   struct snat_scratch *scratch, const struct pending_flow *hint) {
  scratch->last_port = 0;
  if (!hint || hint->stage != WITH_SNAT) return BEGINS;
  struct snat_session *session = session_at(table, scratch->index = hint->index);
  __u32 word = scratch->word = word_of(session);
  struct port_set *set = set_at(table, session->set);
  if ((word & SESSION_STATE) < SESSION_OPEN || !is_of_backend(meta, session, set)) return BEGINS;
  bool is_over = (word & SESSION_STATE) == SESSION_OVER;
  if (!is_of_tcp(meta)) {
    // Only a logged session may reopen: the agent would not learn of a further DNS query of an unlogged one.
    bool may_reopen = is_translated(session, word) && word & SESSION_LOGGED && is_usable(set, session->vip_port);
    return !is_over || (may_reopen && has_lease(table)) ? CONTINUES : BEGINS;
  }
  if (!starts_tcp_flow(meta->tcp_flags)) return is_translated(session, word) ? CONTINUES : NO_SESSION;
  scratch->last_port = session->vip_port;
  if (is_over) return BEGINS;
  return session->backend.sequence == end_of(meta) ? CONTINUES : NO_SESSION; // a new ISN, but it may still be open
}

static __noinline enum snat_step step_of_backend(struct __sk_buff *skb, const struct packet_meta *meta) {
  struct snat_table *table = table_in_use();
  struct served *served = only_value(&served_ports);
  struct snat_scratch *scratch = room_for(FOR_SNAT);
  // A packet from an endpoint's single port may be a reply. A port range may include the backend's ephemeral ports.
  if (!table || !served || !scratch || served->ports[meta->key.source_port] == SINGLE_PORT) return NO_SESSION;
  struct pending_flow *hint = bpf_map_lookup_elem(&pending_flows, &meta->key);
  if (hint && hint->endpoint.protocol == IPPROTO_UDP && served->ports[meta->key.source_port]) return NO_SESSION;
  if (!meta->has_valid_length) return NO_SESSION; // the agent drops the packet, so its flow keeps the hint
  // Several datagrams in one packet (UDP_SEGMENT) stay in the kernel, so that they get the port of single ones.
  bool is_readable = (!is_of_tcp(meta) || is_usual(skb, meta)) && read_session_packet(skb, meta, true, scratch);
  enum snat_step step = is_readable ? step_by_hint(meta, table, scratch, hint) : NO_SESSION;
  if (step == CONTINUES) return step;
  if (is_of_tcp(meta) && !starts_tcp_flow(meta->tcp_flags)) return NO_SESSION;
  if (step == BEGINS && may_begin_session(meta, table, scratch, hint)) return BEGINS;
  if (hint && hint->stage == WITH_SNAT) hint->stage = WITH_AGENT; // the agent may give the flow another port
  return NO_SESSION;
}

static __noinline enum snat_step step_of_remote(struct __sk_buff *skb, const struct packet_meta *meta) {
  const struct flow_key *key = &meta->key;
  bool may_be_snat = meta->outer_bytes && bpf_ntohs(key->destination_port) > WELL_KNOWN_PORT_MAX;
  struct snat_table *table = may_be_snat ? table_in_use() : 0;
  struct snat_scratch *scratch = table ? room_for(FOR_SNAT) : 0;
  if (!scratch) return NO_SESSION;
  __u32 remote_port = bpf_ntohs(key->source_port), port = bpf_ntohs(key->destination_port);
  scratch->index = first_index(&key->source, remote_port, &key->destination, key->protocol) + port;
  struct snat_session *session = session_at(table, scratch->index);
  scratch->word = word_of(session);
  struct port_set *set = set_at(table, session->set);
  bool is_its = is_translated(session, scratch->word) && session->vip_port == port &&
                session->remote_port == remote_port && set->protocol == (__u8)key->protocol &&
                is_same(&session->remote, &key->source) && is_same(&set->vip, &key->destination) &&
                is_same(&set->locator, &key->at);
  return is_its && is_usual(skb, meta) && read_session_packet(skb, meta, false, scratch) ? CONTINUES : NO_SESSION;
}

// Applies the packet in the scratch memory to its session. Returns the new state word; 0: the session is gone.
__noinline __u32 continue_session(void) {
  struct snat_scratch *scratch = room_for(FOR_SNAT);
  struct snat_table *table = scratch ? table_in_use() : 0;
  return table ? follow_session(session_at(table, scratch->index), scratch->word, &scratch->packet) : 0;
}

// Sets the translation of the packet in the scratch memory. `word`: the session's state word after this packet.
static __noinline enum verdict translate_session(struct __sk_buff *skb, struct packet_meta *meta, __u32 word,
                                                 bool is_first) {
  struct snat_scratch *scratch = room_for(FOR_SNAT);
  struct snat_table *table = scratch ? table_in_use() : 0;
  if (!table) return FOR_AGENT;
  struct snat_session *session = session_at(table, scratch->index);
  struct port_set *set = set_at(table, session->set);
  __u64 side = index_below(scratch->packet.from_backend, 2);
  scratch->flow = set->in;
  if (side) scratch->flow.address = set->vip;
  if (is_of_tcp(meta) && !is_first) meta->tcp_state = &session->tcp_state;
  meta->cookie = cookie_of(session, word);
  meta->is_unlogged = !(word & SESSION_LOGGED);
  if (meta->is_unlogged) {
    __sync_fetch_and_add(&set->packets[side], 1);
    __sync_fetch_and_add(&set->bytes[side], skb->len - ETH_HLEN - meta->outer_bytes);
  }
  __u16 port = bpf_htons(side ? session->vip_port : session->backend_port);
  return translate_by(meta, &scratch->flow, ports_by(meta, side, port), set->mss);
}

// Returns FOR_KERNEL if the packet begins or continues a SNAT session. The steps that are global functions are verified
// only once, and get their arguments in the scratch memory.
static __always_inline enum verdict classify_outbound(struct __sk_buff *skb, enum side side, struct packet_meta *meta) {
  enum snat_step step = side == WIRE ? step_of_remote(skb, meta) : step_of_backend(skb, meta);
  if (step == NO_SESSION) return FOR_AGENT;
  __u32 word = side != WIRE && step == BEGINS ? begin_session() : continue_session();
  return word ? translate_session(skb, meta, word, step == BEGINS) : FOR_AGENT;
}

// Decides who handles a packet, and sets `meta`. Looks for an offloaded flow, then for a pending flow or a SNAT
// session, and may begin one of the last two.
static __always_inline enum verdict classify_all(struct __sk_buff *skb, enum side side, __u32 from,
                                                 struct packet_meta *meta) {
  enum verdict verdict = classify(skb, side, from, meta);
  if (verdict == NOT_OURS || !meta->has_key) return verdict;
  if (side == WIRE) {
    if (meta->tcp_flags & TCP_RST && is_for_kernel(verdict, meta)) track_late_reset(skb, meta, meta->flow);
    if (verdict == FOR_AGENT) verdict = classify_outbound(skb, side, meta);
    return verdict == FOR_AGENT ? classify_request(skb, meta) : verdict;
  }
  if (verdict == FOR_AGENT) verdict = classify_answer(skb, meta);
  if (verdict == FOR_AGENT) verdict = classify_outbound(skb, side, meta);
  if (verdict == FOR_AGENT) track_other_flow(meta);
  if (is_closing(meta->tcp_flags) && (verdict == FOR_AGENT || meta->record)) track_late_end(&meta->key);
  return verdict;
}
