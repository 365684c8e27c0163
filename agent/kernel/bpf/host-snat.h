// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The table of SNAT *sessions*: outbound flows that the kernel translates before they are offloaded. Kernel and agent
// share its memory (`agent/kernel/snat-table.ts`). A session's index is a hash of its destination, plus its SNAT port.
// Owning that table entry therefore reserves the port for this destination.
//
//   FREE --first packet--> OPEN --both FINs acknowledged, a reset, all DNS answers--> OVER --hold time--> FREE
//                           ^------------ a first packet that may reuse the port -------'
//
// (T1) Kernel and agent change an entry's state word only by compare-and-swap, and its other fields only while BUSY.
// (T2) The agent pins the entry of each flow that it translates itself or has offloaded, and the kernel uses no pinned
//      entry. Each side first writes its own mark (the pin, or BUSY), and then checks for the other's.
// (T3) The kernel begins sessions for 100 s after the agent's last renewal. Ports that an agent has not released get
//      another owner only after a quarantine of 120 s.
#pragma once
#include "../../../lib/linux/bpf/flow-hash.h"
#include "host-summaries.h"

#define SNAT_SESSIONS FLOWS_MAX
#define PORT_SETS 512
#define OFFERED_RANGES 65536
#define INSIDE_MARKS (4 * FLOWS_MAX)
#define RANGE_PORTS 8
#define RANGES (65536 / RANGE_PORTS)
#define DNS_PORT 53
#define SWAP_TRIES 4 // the agent and both directions of a flow may change its word at the same time

// Times in units of 2^20 ns. HOLD_: how long an ended session keeps its port; see `NAT_TIMEOUTS` and `tcp-track.ts`.
#define LEASE_SEEN 95000
#define HOLD_OWN_SEEN 4800
#define HOLD_REMOTE_SEEN 62000
#define HOLD_RESET_SEEN 15300
#define HOLD_ANSWERED_SEEN 9600
#define AHEAD_SEEN 1000 // a time just written by the agent or another CPU may be this far ahead of our clock reading

// Fields of a session's state word. FIN_OF and FIN_ACKED are for the remote; the next higher bit is for the backend.
enum session_word {
  SESSION_FREE,
  SESSION_BUSY,
  SESSION_OPEN,
  SESSION_OVER,
  SESSION_STATE = 3,
  SESSION_LOGGED = 4,   // the session's packets are logged for the agent
  SESSION_ANSWERED = 8, // the remote has sent something
  SESSION_LINGERS = 16, // the session is over, but the kernel still translates retransmissions of its last packets
  FIN_OF = 0x20,        // the side has sent its FIN
  FIN_ACKED = 0x80,     // the other side has acknowledged that FIN
  REMOTE_CLOSED_FIRST = 0x200,
  // Which new flows may reuse the port of a session that is over (`reuse-terms.ts`).
  FOR_ANY = 0x400,       // any first packet
  FOR_NEWER = 0x800,     // a SYN with a higher ISN and no older timestamp, or from the same port with a newer one
  FOR_SAME = 0x1000,     // any SYN from the same port of the backend
  QUERY = 0x2000,        // lowest bit of the counter of unanswered DNS queries
  QUERIES = 0xfe000,     // mask of that counter; once at its maximum, the counter stays there
  GENERATION = 0x100000, // lowest bit of a counter that each first packet and each DNS query increments
};
#define GENERATIONS 0xfff00000u

// Fields of a cookie (`lib/dataplane/kernel-ports.ts`).
#define COOKIE_SET_SHIFT 16
#define COOKIE_GENERATION_SHIFT 25
#define COOKIE_GENERATIONS 64

// The last sequence number and timestamp of a closed connection, or those of a SYN. `timestamp` 0: there is none.
struct tcp_numbers {
  __u32 sequence, timestamp;
};
// A SNAT session; ports are in host order. `seen`: time of the last packet; FOR_ANY and FOR_NEWER apply from then on.
// `free_at`: end of the hold time. `backend`: sequence number and timestamp after the backend's SYN, later after its
// FIN. `acknowledged`: the backend's last ACK number.
struct snat_session {
  enum session_word word;
  __u32 seen, free_at;
  struct address remote;
  __u16 remote_port, backend_port, vip_port, set;
  struct tcp_numbers backend;
  __u32 remote_fin_end, acknowledged;
  struct tcp_state tcp_state;
};
// The ports of one backend at one VIP for one protocol. `protocol` 0: the set is not in use. `in`: translation of
// replies, without the port. `from`, `mss`: as for an endpoint. `first`, `count`: its part of `offered`. `usable`: a
// bit for each range in which flows may begin. The counters are for sessions without the log, and wrap around.
struct port_set {
  struct flow in;
  struct address vip, locator;
  __u32 protocol, from, mss, first, count;
  __u32 begun, packets[2], bytes[2];
  __u32 usable[RANGES / 32];
};
// The SNAT table. `renewed`: time of the last renewal (T3); 0: the agent gets all packets. `unlogged`: number of
// sessions begun unlogged. `offered`: port ranges to search. `taken_at`: when a flow last began in each range, indexed
// by `range_mark`. `inside_marks`: counts of the agent's UDP flows, which the kernel must not begin again, indexed by
// `inside_mark`.
struct snat_table {
  __u32 renewed, unlogged;
  struct port_set sets[PORT_SETS];
  __u16 offered[OFFERED_RANGES];
  __u32 taken_at[OFFERED_RANGES];
  __u16 pins[SNAT_SESSIONS];
  __u16 inside_marks[INSIDE_MARKS];
  struct snat_session sessions[SNAT_SESSIONS];
};

SHARED_ON_DEMAND(snat_table, 1, struct snat_table, 1);

// Returns the table; 0: there is none, or the agent wants all packets of sessions.
static __always_inline struct snat_table *table_in_use(void) {
  void *array = only_value(&snat_table);
  struct snat_table *table = array ? only_value(array) : 0;
  return table && RELOAD(table, renewed) ? table : 0;
}

// True while the kernel may begin sessions (T3). Open sessions continue without a lease, as offloaded flows do.
static __always_inline bool has_lease(const struct snat_table *table) {
  return seen_now() + AHEAD_SEEN - RELOAD(table, renewed) <= LEASE_SEEN + AHEAD_SEEN;
}

static __always_inline __u32 folded(const struct address *address) {
  return bpf_ntohl(address->word[0] ^ address->word[1] ^ address->word[2] ^ address->word[3]);
}

// Returns the session index for SNAT port 0 and this destination. UDP ignores the remote port (RFC 4787 REQ-8).
static __always_inline __u32 first_index(const struct address *remote, __u32 remote_port, const struct address *vip,
                                         __u8 protocol) {
  return mix_words(folded(remote), folded(vip), protocol == IPPROTO_TCP ? remote_port : 0, protocol);
}

// Returns the index in `inside_marks` for the key of a backend's datagram.
static __always_inline __u64 inside_mark(const struct flow_key *key) {
  __u32 hash = mix_words(folded(&key->source), folded(&key->destination), bpf_ntohs(key->source_port),
                         bpf_ntohs(key->destination_port));
  return index_below(hash, INSIDE_MARKS);
}

static __always_inline __u64 range_mark(__u32 set, __u32 range) {
  return index_below(mix_words(set, 0, 0, 0) + range, OFFERED_RANGES);
}

static __always_inline struct snat_session *session_at(struct snat_table *table, __u32 index) {
  return &table->sessions[index_below(index, SNAT_SESSIONS)];
}

static __always_inline struct port_set *set_at(struct snat_table *table, __u32 set) {
  return &table->sets[index_below(set, PORT_SETS)];
}

static __always_inline bool is_usable(struct port_set *set, __u32 port) {
  __u32 range = port / RANGE_PORTS;
  return *(volatile __u32 *)&set->usable[index_below(range / 32, RANGES / 32)] >> range % 32 & 1;
}

static __always_inline __u32 word_of(const struct snat_session *session) { return *(volatile __u32 *)&session->word; }

static __always_inline bool swap_word(struct snat_session *session, __u32 before, __u32 after) {
  return __sync_val_compare_and_swap((__u32 *)&session->word, before, after) == before;
}

// True if the entry is unused, or its hold time has expired. Times wrap, so a `free_at` far ahead is long past.
static __always_inline bool is_free(const struct snat_session *session, __u32 word, __u32 now) {
  if ((word & SESSION_STATE) != SESSION_OVER) return (word & SESSION_STATE) == SESSION_FREE;
  return session->free_at - now - 1 > HOLD_REMOTE_SEEN + AHEAD_SEEN;
}

// True if the kernel translates the further packets of a session with this word.
static __always_inline bool is_translated(const struct snat_session *session, __u32 word) {
  if ((word & SESSION_STATE) != SESSION_OVER) return (word & SESSION_STATE) == SESSION_OPEN;
  return word & SESSION_LINGERS && !is_free(session, word, seen_now());
}

static __always_inline __u32 cookie_of(const struct snat_session *session, __u32 word) {
  return word / GENERATION % COOKIE_GENERATIONS << COOKIE_GENERATION_SHIFT | session->set << COOKIE_SET_SHIFT |
         session->vip_port;
}

// ---- the end of a session ----

// What `follow_session` needs of a packet. `end`: see `end_of`. `timestamp`: of a backend's FIN.
struct session_packet {
  __u32 sequence, end, acknowledged, timestamp;
  __u8 is_tcp, tcp_flags, from_backend;
};

static __always_inline __u32 over_after(struct snat_session *session, __u32 word, __u32 hold, __u32 terms) {
  session->free_at = session->seen + hold;
  return (word & ~SESSION_STATE) | SESSION_OVER | terms;
}

// True for a reset that its receiver is sure to accept (RFC 5961 §3.2). The agent decides about all other resets.
static __always_inline bool is_sure_reset(const struct snat_session *session, __u32 word,
                                          const struct session_packet *packet) {
  if (packet->from_backend) return true;
  if (word & SESSION_ANSWERED) return packet->sequence == session->acknowledged;
  return packet->tcp_flags & TCP_ACK && packet->acknowledged == session->backend.sequence;
}

static __always_inline __u32 word_after_segment(struct snat_session *session, __u32 word,
                                                const struct session_packet *packet) {
  int side = packet->from_backend & 1, other = side ^ 1;
  if ((word & SESSION_STATE) == SESSION_OVER) return word;
  if (packet->tcp_flags & TCP_RST) {
    bool is_refused = !side && !(word & SESSION_ANSWERED);
    return is_sure_reset(session, word, packet)
               ? over_after(session, word, HOLD_RESET_SEEN, is_refused ? FOR_ANY | FOR_SAME : 0)
               : word;
  }
  if (!side) word |= SESSION_ANSWERED;
  if (packet->tcp_flags & TCP_ACK) {
    if (side) session->acknowledged = packet->acknowledged;
    __u32 fin_end = side ? session->remote_fin_end : session->backend.sequence;
    if (word & FIN_OF << other && packet->acknowledged == fin_end) word |= FIN_ACKED << other;
  }
  if (packet->tcp_flags & TCP_FIN && !(word & FIN_ACKED << side)) {
    if (side)
      session->backend = (struct tcp_numbers){packet->end, packet->timestamp};
    else
      session->remote_fin_end = packet->end;
    bool is_remote_first = word & FIN_OF << other ? side || !(word & FIN_ACKED << other) : !side;
    if (is_remote_first && !(word & FIN_OF << side)) word |= REMOTE_CLOSED_FIRST;
    word |= FIN_OF << side;
  }
  if ((word & 3 * FIN_ACKED) != 3 * FIN_ACKED) return word;
  if (word & REMOTE_CLOSED_FIRST) return over_after(session, word, HOLD_REMOTE_SEEN, SESSION_LINGERS | FOR_NEWER);
  return over_after(session, word, HOLD_OWN_SEEN, SESSION_LINGERS | FOR_NEWER | FOR_SAME);
}

static __always_inline __u32 word_after_datagram(struct snat_session *session, __u32 word, bool from_backend) {
  if (session->remote_port != DNS_PORT || (word & QUERIES) == QUERIES) return word;
  if (from_backend) return (word & ~(SESSION_STATE | SESSION_LINGERS | FOR_ANY)) + SESSION_OPEN + QUERY + GENERATION;
  if (!(word & QUERIES)) return word;
  word -= QUERY;
  return word & QUERIES ? word : over_after(session, word, HOLD_ANSWERED_SEEN, SESSION_LINGERS | FOR_ANY);
}

// Applies a packet to a session whose state word was `word`. Returns the new word; 0: the session is gone.
static __always_inline __u32 follow_session(struct snat_session *session, __u32 word,
                                            const struct session_packet *packet) {
  __u32 now = seen_now();
  for (int try = 0; try < SWAP_TRIES; try++) {
    session->seen = now;
    __u32 next = packet->is_tcp ? word_after_segment(session, word, packet)
                                : word_after_datagram(session, word, packet->from_backend);
    if (next == word || swap_word(session, word, next)) return next;
    next = word_of(session);
    if (!is_translated(session, next) || (next ^ word) & GENERATIONS) return 0;
    word = next;
  }
  return 0;
}
