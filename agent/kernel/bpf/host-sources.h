// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The *source* of a carried flow: the address and port of this server that a backend without an agent sees in place of
// the client's. `agent/dataplane/carrier/source-ports.ts` is the agent's side.
//
//   client's packet -> a key in `flows`?  -> its source
//                   -> a hint?            -> the source of its pending flow
//                   -> a first packet     -> a random free one, else the oldest evictable one (S2)
//
// (S1) A source is held by a key in `flows`, by a pending connection past its handshake, and by a flow of the server
//      itself. The agent gives keys to all its open flows, also to those that the kernel must not translate.
// (S2) Half-open and closed connections and pending UDP flows can be evicted, so that a flood cannot use up the
//      sources. A logged half-open connection keeps its source for a round trip. Most of a flood is not logged.
// (S3) The backend may have a closed connection in TIME-WAIT, and then accepts only a SYN with newer numbers (RFC
//      6191). Any other SYN costs its client a round trip, so such a source is not free.
#pragma once
#include "tcp-timestamp.h"
#include "pending-flows.h"

#define SOURCE_TRIES 16
#define CHOOSY_TRIES 4

// Times in units of 2^20 ns.
#define LAST_SEGMENTS_SEEN 2000 // minimum age of a closed connection for IN_TIME_WAIT: late segments may arrive
#define HANDSHAKE_SEEN 200
#define UNANSWERED_SEEN 9600
#define TIME_WAIT_SEEN 60000

// A source is encoded in 32 bits. Bits 0-15: the port, in network order. Bits 16-23: the index of the address in its
// endpoint's list. Bits 24-31, only in `meta.source`: the high byte of the SYN's timestamp.
#define SOURCE_INDEX_SHIFT 16
#define SOURCE_BITS 0xffffff
#define TIMESTAMP_SHIFT 24

// State for the current packet. `key`: of the backend's packets. `first`, `count`: the endpoint's `served.sources`.
struct source_scratch {
  struct flow_key key, hint_key;
  struct address client;
  __u32 first, count, sequence, timestamp;
  __u32 now, best_rank, best; // clock reading of `take_source`, and its best source so far
  struct flow flow;
};
_Static_assert(sizeof(struct source_scratch) <= sizeof(struct room_bytes), "FOR_SOURCE");

static __always_inline bool is_carrier(const struct endpoint *endpoint) { return endpoint->source_count; }

// Returns the key of a *hint*: an entry of `pending_flows` whose `index` is the source for this client's packets.
// The high half of `protocol` is the backend's port, because one address may be several members of a pool.
static __always_inline struct flow_key hint_key_of(const struct packet_meta *meta, const struct endpoint *endpoint) {
  const struct flow_key *key = &meta->key;
  __u32 protocol = (__u8)key->protocol | (__u32)bpf_ntohs(endpoint->in.port ?: key->destination_port) << 16;
  return (struct flow_key){key->source,      key->destination,      endpoint->in.address,
                           key->source_port, key->destination_port, protocol};
}

// Sets the destination of `scratch->key` to the address and port of `source`.
static __always_inline void use_source(struct source_scratch *scratch, const struct served *served, __u32 source) {
  __u64 index = scratch->first + (__u8)(source >> SOURCE_INDEX_SHIFT);
  scratch->key.destination = served->sources[index_below(index, SOURCE_ADDRESSES)];
  scratch->key.destination_port = source;
}

// True if the entry's flow still holds its source (S1). `key`: of the backend's packets.
static __always_inline bool holds_source(const struct pending_flow *pending, const struct flow_key *key, __u32 now) {
  bool is_open_tcp = key->protocol == IPPROTO_TCP && pending->closed != BOTH_CLOSED;
  if (pending->stage == OUTBOUND) return is_open_tcp || now - pending->begun < UDP_IDLE_SEEN;
  struct log_state *state = only_value(&log_state);
  return is_open_tcp && (pending->stage == LOGGED || pending->number) && state && is_pending(pending, state, now);
}

// True if the SYN is newer than the closed connection (S3): by the high bytes of their timestamps, else by sequence
// number. Equal bytes suffice for the same client, whose timestamps only rise.
static __always_inline bool is_newer_syn(const struct source_scratch *scratch, const struct pending_flow *closed) {
  __u8 first = scratch->timestamp >> TIMESTAMP_SHIFT;
  if (!first || !closed->timestamp_byte) return (__s32)(scratch->sequence - closed->tcp_state.next[0]) > 0;
  return (__s8)(first - closed->timestamp_byte) >= !is_same(&scratch->client, &closed->endpoint.at);
}

#define FREE_SOURCE 0xffffffff
#define IN_TIME_WAIT 0xfffffffe // the backend accepts this SYN, but would send no reset if its port is closed

// Ranks the source in the scratch memory; higher is better. Returns FREE_SOURCE, IN_TIME_WAIT, the age of a flow that
// can be evicted, or 0 if the source is held.
static __always_inline __u32 rank_source(const struct source_scratch *scratch) {
  if (find_flow(&scratch->key)) return 0;
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, &scratch->key);
  if (!pending) return FREE_SOURCE;
  if (holds_source(pending, &scratch->key, scratch->now)) return 0;
  __s32 age = scratch->now - pending->begun;
  bool is_new = age > -PENDING_SEEN && age < HANDSHAKE_SEEN; // another processor may have read the clock later
  if (is_new && pending->stage == HALF_OPEN && !pending->closed) return 0;
  if (is_new && age <= 0) return 1;
  if ((__u32)age >= (pending->closed ? TIME_WAIT_SEEN : UNANSWERED_SEEN)) return FREE_SOURCE;
  return pending->closed && age >= LAST_SEGMENTS_SEEN && is_newer_syn(scratch, pending) ? IN_TIME_WAIT : age;
}

// Allocates a source for the first packet in the scratch memory, and writes its hint. 0: all tried sources are held.
__noinline __u32 take_source(void) {
  struct source_scratch *scratch = room_for(FOR_SOURCE);
  struct pending_flow *hint = room_for(FOR_PENDING_FLOW);
  struct served *served = only_value(&served_ports);
  if (!scratch || !hint || !served || !served->flow_ports.count) return 0;
  scratch->now = seen_now();
  scratch->best_rank = scratch->best = 0;
  for (int try = 0; try < SOURCE_TRIES && scratch->best_rank < (try < CHOOSY_TRIES ? FREE_SOURCE : IN_TIME_WAIT);) {
    try++;
    asm volatile("" : "+r"(try)); // else clang closes the loop without a jump, which Linux 6.1 refuses
    __u32 random = bpf_get_prandom_u32(), ports = served->flow_ports.count;
    __u32 tried = random / ports % scratch->count << SOURCE_INDEX_SHIFT;
    tried |= bpf_htons((__u16)(served->flow_ports.first + random % ports));
    use_source(scratch, served, tried);
    __u32 rank = rank_source(scratch);
    if (rank <= scratch->best_rank) continue;
    scratch->best_rank = rank;
    scratch->best = tried;
  }
  __u32 source = scratch->best;
  if (!source) return 0;
  use_source(scratch, served, source);
  bpf_map_delete_elem(&pending_flows, &scratch->key);
  *hint = (struct pending_flow){.stage = WITH_AGENT};
  hint->index = source;
  bpf_map_update_elem(&pending_flows, &scratch->hint_key, hint, BPF_ANY);
  return source;
}

// Returns the source that the client's flow has already, or 0. Puts it into the key in the scratch memory.
static __always_inline __u32 hinted_source(const struct packet_meta *meta, struct source_scratch *scratch,
                                           const struct served *served) {
  struct pending_flow *hint = bpf_map_lookup_elem(&pending_flows, &scratch->hint_key);
  if (!hint) return 0;
  __u32 source = hint->index;
  use_source(scratch, served, source);
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, &scratch->key);
  // A SYN that was refused keeps its source, or `keep_syn` would not know it again, and it would circle.
  bool was_refused = repeats_kept_syn(meta, pending) && !pending->is_answered && !find_flow(&scratch->key);
  if (pending && pending->closed == BOTH_CLOSED && starts_tcp_flow(meta->tcp_flags) && !was_refused) return 0; // (S3)
  return pending && is_of_client(pending, meta) && is_same(&pending->endpoint.at, &meta->key.source) ? source : 0;
}

// (S3) True if a backend answers a SYN with the numbers of a connection that the map has forgotten. The client repeats
// its SYN at once, which must get another source: the client's reset may go to another carrier.
static __always_inline bool is_of_time_wait(const struct packet_meta *meta, const struct pending_flow *pending) {
  return !pending->is_answered && is_of_carried(&meta->key) && meta->tcp_flags == TCP_ACK && !find_flow(&meta->key);
}

// Deletes an offloaded connection if a SYN with its five-tuple goes to another backend of this carrier while the agent
// is late. The connection has most likely ended, and normally only the agent deletes its keys.
static __always_inline void end_if_replaced(const struct packet_meta *meta, const struct address *backend) {
  struct flow *offloaded = is_of_tcp(meta) ? find_flow(&meta->key) : 0;
  if (!offloaded || !is_carried(offloaded) || is_same(&offloaded->address, backend)) return;
  struct log_state *state = only_value(&log_state);
  if (!state || !is_agent_late(state, seen_now())) return;
  struct record *record = record_of(offloaded);
  if (record) record->version++;
  void *further = bpf_map_delete_elem(&flows, &meta->key) ? only_value(&further_flows) : 0;
  if (further) bpf_map_delete_elem(further, &meta->key);
}

// Puts the source for a client's packet into `inside` and `meta`. False: the agent must get the packet. As in
// `frees_ports`, a SYN invalidates an offloaded flow. The SYN keeps that source, so the backend can reject a forgery.
static __noinline bool choose_source(struct __sk_buff *skb, struct packet_meta *meta, const struct endpoint *endpoint,
                                     struct flow_key *inside, bool is_first) {
  struct source_scratch *scratch = room_for(FOR_SOURCE);
  struct served *served = only_value(&served_ports);
  if (!scratch || !served || is_to_tunnel(inside->protocol, inside->source_port)) return false;
  scratch->key = *inside;
  scratch->hint_key = hint_key_of(meta, endpoint);
  scratch->client = meta->key.source;
  scratch->first = endpoint->first_source;
  scratch->count = endpoint->source_count;
  scratch->sequence = meta->sequence;
  scratch->timestamp = 0;
  if (is_first && is_of_tcp(meta)) timestamp_of(skb, meta, &scratch->timestamp);
  __u32 source;
  if (is_first) end_if_replaced(meta, &inside->source);
  struct flow *offloaded = find_flow(&meta->key);
  if (offloaded) {
    if (!is_carried(offloaded) || offloaded->port != inside->source_port ||
        !is_same(&offloaded->address, &inside->source))
      return false;
    source = offloaded->interface & SOURCE_BITS;
    use_source(scratch, served, source);
    // The log identifies the address by its index in the list, so the address must still be at that index.
    if (source >> SOURCE_INDEX_SHIFT >= scratch->count || !is_same(&scratch->key.destination, &offloaded->other_end))
      return false;
    struct record *record = is_first ? record_of(offloaded) : 0;
    if (record) record->version++;
  } else {
    source = hinted_source(meta, scratch, served);
    if (!source && is_first) source = take_source();
    if (!source) return false;
  }
  inside->destination = scratch->key.destination;
  inside->destination_port = source;
  meta->source = source | (scratch->timestamp & ~SOURCE_BITS);
  return true;
}

// Returns the translation of a carried flow that is not offloaded yet: the endpoint's address, and `other_end`.
static __always_inline struct flow *carried_flow(const struct flow *of_endpoint, const struct address *other_end) {
  struct source_scratch *scratch = room_for(FOR_SOURCE);
  if (!scratch) return 0;
  scratch->flow.address = of_endpoint->address;
  scratch->flow.other_end = *other_end;
  scratch->flow.interface = CARRIED_FLOW;
  return &scratch->flow;
}
