// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// *Pending flows*: inbound flows that the kernel has begun (connections.h) and the agent has not offloaded yet. Their
// map also has entries for other flows that use a backend's ports, see `enum stage`.
#pragma once
#include "host-endpoints.h"
#include "host-log.h"

#define PENDING_SEEN 1000      // minimum time for which a new flow stays pending, in units of 2^20 ns
#define ABANDONED_SEEN 61000   // 64 s, after which Linux repeats no SYN-ACK
#define UDP_IDLE_SEEN 114500   // two minutes
#define FIRST_BYTES_MAX 65535  // number of bytes that a backend may send before the handshake completes
#define RESET_BEHIND_MAX 65535 // bytes by which a client's reset may precede its last segment
#define FAR_BYTES 65535        // as in `second-chance.ts`
#define RESET_RANGE (1 << 24)  // the same, plus the bytes in flight by which it may follow a retransmission

enum stage {
  WITH_AGENT, // the agent gets the flow's packets, without a rate limit
  OUTBOUND,   // the backend has begun a flow with these ports, so the agent decides about a client that uses them
  WITH_SNAT,  // as OUTBOUND, and the kernel has given the flow a SNAT port (host-outbound.h)
  UNLOGGED,   // first stage of pending flows: the agent learns of the flow with the client's next packet
  HALF_OPEN,  // the SYN is logged, and has used a token of the endpoint's handshake limit (host-floods.h)
  LOGGED,
};
enum closed { CLIENT_CLOSED = 1, BACKEND_CLOSED = 2, BOTH_CLOSED = 3 };
// Whether a connection counts for `maxConnections` (`struct seats`). LACKS_SEAT: the agent gets the client's packets.
enum seat { NEEDS_NO_SEAT, HAS_SEAT, LACKS_SEAT };
enum { NOT_KEPT = KEPT_SYNS, AFTER_ROUND }; // values of `kept_at` that are no index

// `endpoint.port`: the flow's actual VIP port, even in a range. `client_port`: the backend may see another one.
// `closed`: a reset counts for both sides. `is_answered`: the backend has sent its SYN-ACK, or for WITH_AGENT any
// packet but a reset. `index`, `first_end`: for an outbound flow, its index in the SNAT table and the `end_of` its
// first packet. `kept_at`: index of its saved SYN (host-returns.h). `number`: see `overflow_state.unlogged`; 0: none. A
// carried flow has its client's address in `endpoint.at`, and the high byte of its SYN's timestamp in `timestamp_byte`.
struct pending_flow {
  struct endpoint_key endpoint;
  __u32 begun, cookie, number;
  enum stage stage;
  __u16 client_port;
  __u8 closed, seat;
  bool is_answered;
  __u8 timestamp_byte;
  __u16 kept_at;
  union {
    struct tcp_state tcp_state;
    struct {
      __u32 index, first_end;
    };
  };
};

// Keyed like the packets from the backend. A connection whose SYN had a backend tag also has an entry under the key of
// its packets from the wire, in which only `endpoint.at` is used.
LRU_MAP(pending_flows, struct flow_key, struct pending_flow, 65536);

static __always_inline bool is_same(const struct address *a, const struct address *b) {
  return a->word[3] == b->word[3] && a->word[2] == b->word[2] && a->word[1] == b->word[1] && a->word[0] == b->word[0];
}

// True until the agent has processed the log up to a second after the entry began. An entry may stay in its map for
// weeks, so that a signed difference of the times would wrap. Another processor may have read the clock after `now`.
static __always_inline bool is_recent(const struct pending_flow *pending, const struct log_state *state, __u32 now) {
  __u32 oldest = state->alive - PENDING_SEEN;
  return pending->begun - oldest <= now + LATE_AFTER_TICKS - oldest;
}

// True while the kernel translates the flow: while it is recent, and while the agent is late. An open UNLOGGED
// connection stays pending, because the agent does not know it.
static __always_inline bool is_pending(const struct pending_flow *pending, const struct log_state *state, __u32 now) {
  if (pending->stage < UNLOGGED) return false;
  if (pending->stage == UNLOGGED && pending->endpoint.protocol == IPPROTO_TCP && pending->closed != BOTH_CLOSED)
    return true;
  return is_recent(pending, state, now) || is_agent_late(state, now);
}

// True for an UNLOGGED handshake that was never completed. A SYN with its ports begins another one.
static __always_inline bool is_abandoned(const struct pending_flow *pending, __u32 now) {
  bool is_old = now + LATE_AFTER_TICKS - pending->begun > ABANDONED_SEEN + LATE_AFTER_TICKS; // see `is_recent`
  return pending->stage == UNLOGGED && !pending->number && is_old;
}

// True if the client's packet has the addresses and ports with which the pending flow has begun.
static __always_inline bool is_of_client(const struct pending_flow *pending, const struct packet_meta *meta) {
  return pending->stage >= UNLOGGED && pending->client_port == meta->key.source_port &&
         pending->endpoint.port == meta->key.destination_port &&
         is_same(&pending->endpoint.vip, &meta->key.destination);
}

// True for a further copy of a SYN that the kernel has kept, and may have returned. `pending` may be 0.
static __always_inline bool repeats_kept_syn(const struct packet_meta *meta, const struct pending_flow *pending) {
  return pending && pending->tcp_state.next[0] == end_of(meta) && pending->kept_at != NOT_KEPT;
}

// True for the key of packets from a backend without an agent.
static __always_inline bool is_of_carried(const struct flow_key *inside) { return inside->at.word[3] == CARRIER_LINK; }

// Returns a pending flow's endpoint, or 0 if it is gone. The endpoint of a carried flow is also keyed by its cookie.
static __always_inline struct endpoint *endpoint_of_flow(const struct served *served, const struct flow_key *inside,
                                                         const struct pending_flow *pending) {
  struct endpoint_key *key = room_for(FOR_ENDPOINT_KEY);
  if (!key) return 0;
  *key = pending->endpoint;
  if (is_of_carried(inside)) key->at = (struct address){{0, 0, CARRIER_LINK, pending->cookie}};
  use_first_port(served, key);
  return bpf_map_lookup_elem(&vip_endpoints, key);
}

// Records that the agent handles the flow with this key.
static __always_inline void leave_to_agent(const struct flow_key *inside, enum stage stage, bool is_answered) {
  struct pending_flow *left = room_for(FOR_PENDING_FLOW);
  if (!left) return;
  *left = (struct pending_flow){.stage = stage, .is_answered = is_answered};
  bpf_map_update_elem(&pending_flows, inside, left, BPF_ANY);
}

// Begins to log an open UNLOGGED flow if `has_room`, or if the agent has claimed it and so must learn of its end.
static __always_inline bool begins_log(struct pending_flow *pending, bool has_room) {
  struct overflow_state *gaps = only_value(&overflow_state);
  bool is_claimed = gaps && pending->number && (__s32)(gaps->claimed - pending->number) >= 0;
  if (pending->closed || !(has_room || is_claimed)) return false;
  pending->stage = LOGGED;
  pending->begun = seen_now();
  return true;
}

// True if a client's segment shows that its UNLOGGED connection is established. A spoofer cannot guess the ACK number.
static __always_inline bool is_established(const struct packet_meta *meta, const struct pending_flow *pending) {
  return pending->number ||
         (pending->is_answered && (__u32)(pending->tcp_state.next[1] - meta->acknowledged) <= FIRST_BYTES_MAX);
}

// True if the entry shows that a client's packet belongs to a real flow. The single packets of a flood leave entries,
// too, but those show no such thing. `is_first`: the packet is a SYN or a datagram.
static __always_inline bool is_tracked(const struct packet_meta *meta, const struct pending_flow *pending,
                                       bool is_first) {
  if (pending->stage == WITH_AGENT) return pending->closed || (pending->is_answered && !is_first);
  if (pending->stage < UNLOGGED) return true;
  return is_of_client(pending, meta) && (pending->stage == LOGGED || is_established(meta, pending));
}

// True for a client's reset that is far from its last segment, so that the backend will ignore it (RFC 5961). False if
// other segments than a SYN-ACK have followed the SYN: the reset then ends an older connection with these ports.
static __always_inline bool is_distant_reset(const struct packet_meta *meta, const struct pending_flow *pending) {
  const __u32 *next = pending->tcp_state.next; // equal until a segment follows the SYN
  bool ends_older = !pending->is_answered && next[1] != next[0];
  return meta->tcp_flags & TCP_RST && !ends_older && meta->sequence - next[0] + RESET_BEHIND_MAX > RESET_RANGE;
}

// True for a client's ACK whose numbers are both far from those of the closed connection with its ports. It may be of
// a newer connection at another backend, whose SYN the MUX has missed. The agent must then give it a second chance.
static __always_inline bool is_of_newer(const struct packet_meta *meta, const struct pending_flow *pending) {
  const __u32 *next = pending->tcp_state.next;
  return pending->closed == BOTH_CLOSED && (meta->tcp_flags & (TCP_ACK | TCP_RST)) == TCP_ACK &&
         meta->sequence - next[0] + FAR_BYTES > 2 * FAR_BYTES &&
         meta->acknowledged - next[1] + FAR_BYTES > 2 * FAR_BYTES;
}

// Tracks the sequence numbers of a flow that stays UNLOGGED, and gives it a `number` once it is established.
static __always_inline void follow_unlogged(const struct packet_meta *meta, struct pending_flow *pending,
                                            bool from_backend) {
  struct overflow_state *gaps = only_value(&overflow_state);
  pending->tcp_state.next[from_backend] = end_of(meta);
  if (gaps && !from_backend && !pending->number && is_established(meta, pending))
    pending->number = __sync_fetch_and_add(&gaps->unlogged, 1) + 1;
}

// Records a FIN or a reset. A connection counts for `maxConnections` until the backend closes it. `endpoint` may be 0.
static __always_inline void track_closed(struct pending_flow *pending, const struct endpoint *endpoint,
                                         enum closed by) {
  pending->closed |= by;
  if (pending->stage == UNLOGGED || pending->stage == WITH_AGENT) pending->begun = seen_now();
  if (pending->seat != HAS_SEAT || by == CLIENT_CLOSED) return;
  pending->seat = NEEDS_NO_SEAT;
  if (endpoint) free_seat(endpoint);
}

// Records a backend's FIN, or a reset, for a connection that is no longer pending, and frees its `maxConnections` seat.
static inline __noinline int track_late_end(const struct flow_key *inside) {
  struct served *served = only_value(&served_ports);
  struct pending_flow *pending = served ? bpf_map_lookup_elem(&pending_flows, inside) : 0;
  if (pending)
    track_closed(pending, pending->seat == HAS_SEAT ? endpoint_of_flow(served, inside, pending) : 0, BOTH_CLOSED);
  return 0;
}

// As `track_late_end`, for a client's reset of an offloaded flow. If the backend is the server itself, its packets are
// assumed to leave by the NIC that has received the reset.
static inline __noinline int track_late_reset(struct __sk_buff *skb, const struct packet_meta *meta,
                                              const struct flow *flow) {
  __u32 from = flow->interface ? flow->interface : interface_of(skb);
  struct flow_key inside = {flow->address, meta->key.source,      {{0, 0, 0, from}},
                            flow->port,    meta->key.source_port, IPPROTO_TCP};
  if (is_carried(flow)) {
    inside.destination = flow->other_end;
    inside.destination_port = flow->interface;
    inside.at.word[3] = CARRIER_LINK;
  }
  return track_late_end(&inside);
}

// Updates `pending_flows` for a backend's packet from an endpoint's port that the kernel does not translate.
static inline __noinline int track_other_flow(const struct packet_meta *meta) {
  struct served *served = only_value(&served_ports);
  if (!served || !served->ports[meta->key.source_port]) return 0;
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, &meta->key);
  if (meta->tcp_flags & TCP_RST) {
    if (pending && pending->stage == WITH_AGENT)
      bpf_map_delete_elem(&pending_flows, &meta->key); // the rate limit for untracked flows applies again
    return 0;
  }
  if (pending && pending->stage == WITH_AGENT) pending->is_answered = true;
  bool begins = !is_of_tcp(meta) || starts_tcp_flow(meta->tcp_flags);
  // A datagram may be a late reply, so it changes no pending flow. A SYN-ACK may answer a flood, so it adds no entry.
  if (pending && pending->stage >= UNLOGGED && !is_of_tcp(meta)) return 0;
  bool is_change = begins ? !pending || pending->stage != OUTBOUND : !pending && !(meta->tcp_flags & TCP_SYN);
  if (is_change) leave_to_agent(&meta->key, begins ? OUTBOUND : WITH_AGENT, true);
  return 0;
}
