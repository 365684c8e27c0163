// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// New flows of a machine to a busy destination. The agent has decided that such flows may leave, and by which VIP. It
// keeps a table of the VIP's ports for this destination in shared memory (`lib/dataplane/kernel-ports.ts`).
//
//   first packet -> destination? -> a port that the table offers -> VIP:port -> router
//                                                                '-> log -> agent
//
// Further packets of both ends find their flow in the table, and are logged too. The agent's pipeline tracks them, and
// offers the port again when the flow is over. The search is that of `port-search.ts`, with its terms of reuse.
//
// (T1) The kernel takes ports, and only the agent offers them. Both change a word only by compare-and-swap.
// (T2) A port's word counts the logged packets that the agent has not read. The agent offers or takes a port only while
//      this count is 0, so it never acts on an outdated state of the flow.
#pragma once
#include "connections.h"

#define DESTINATIONS_MAX 16
#define PORTS 65536
#define RANGE_PORTS 8
#define RANGES (PORTS / RANGE_PORTS)
#define RENEWED_SEEN 500 // a table that the agent has not renewed for so long is not used; in units of 2^20 ns

// Numbers of random tries for a free port, and for one whose flow is over.
#define FREE_TRIES 8
#define REUSE_TRIES 32
#define SWAP_TRIES 4 // the agent and both directions of a flow may change its word at the same time

#define TCP_OPTIONS_MAX 12 // usual SYNs have at most 8, with their padding
#define TCP_OPTION_END 0
#define TCP_OPTION_NOP 1
#define TCP_OPTION_TIMESTAMPS 8
#define TCP_OPTION_TIMESTAMPS_BYTES 10

// Fields of the word of a VIP's port. 0: the port is the agent's. `FOR_ANY` alone: it is free.
enum port_word {
  MACHINE_PORT = 0xffff, // port of the machine whose flow has this port
  TRANSLATED = 0x10000,  // the kernel translates the packets of this flow
  FOR_ANY = 0x20000,     // every first packet may take the port
  FOR_NEWER = 0x40000,   // a SYN with newer numbers may, or one from the same port with a newer timestamp
  FOR_SAME = 0x80000,    // every SYN from the same port of the machine may
  UNREAD = 0x100000,     // unit of the count (T2)
};
#define OFFERS (FOR_ANY | FOR_NEWER | FOR_SAME)
#define UNREAD_MAX 0xfff00000u

// Word of a machine's port. Lower values are the VIP's port that it had last, or 0.
enum machine_word {
  OTHER_FLOW = 0x10000,      // a flow that the table cannot describe has the port
  KERNEL_CHOOSING = 0x10001, // a first packet is getting a port
  AGENT_CHOOSING = 0x10002,
};

// The last sequence number and timestamp of a closed connection, or those of a SYN. `timestamp` 0: there is none.
struct tcp_numbers {
  __u32 sequence, timestamp;
};
// `renewed`: when the agent last confirmed the table; 0: it has ended. `ranges`: where to search, as port / 8.
struct port_table {
  __u32 renewed, range_count;
  __u16 ranges[RANGES];
  enum port_word by_vip_port[PORTS];
  enum machine_word by_machine_port[PORTS];
  struct tcp_numbers closed[PORTS]; // by the VIP's port, with `FOR_NEWER`
  struct course courses[PORTS];     // by the VIP's port
};
// Translation of one direction, without the port. `table`: index in `port_tables`. `mss`: as for an endpoint.
struct destination {
  struct flow flow;
  __u32 table, mss;
};
// Memory that would not fit the stack.
struct outbound_scratch {
  struct flow_key key;
  struct flow flow;
  struct tcp_numbers syn;
  __u32 mss;
  __u8 option[2];
};

// Two keys for each destination: those of its packets, with 0 as the port of the machine or of the VIP.
HASH_MAP(destinations, struct flow_key, struct destination, 2 * DESTINATIONS_MAX);
SHARED_ON_DEMAND(port_tables, DESTINATIONS_MAX, struct port_table, 1);
PER_PROCESSOR(outbound_room, struct outbound_scratch);

// Returns `value` modulo a power of two. Without the barrier clang may drop the mask that the verifier needs.
static __always_inline __u64 index_below(__u64 value, __u64 limit) {
  asm volatile("" : "+r"(value));
  return value & (limit - 1);
}

static __always_inline volatile __u32 *vip_word(struct port_table *table, __u32 port) {
  return (volatile __u32 *)&table->by_vip_port[index_below(port, PORTS)];
}

static __always_inline volatile __u32 *machine_word(struct port_table *table, __u32 port) {
  return (volatile __u32 *)&table->by_machine_port[index_below(port, PORTS)];
}

static __always_inline struct course *course_at(struct port_table *table, __u32 port) {
  return &table->courses[index_below(port, PORTS)];
}

static __always_inline bool swap(volatile __u32 *word, __u32 before, __u32 after) {
  return __sync_val_compare_and_swap(word, before, after) == before;
}

static __always_inline bool is_renewed(const struct port_table *table) {
  __u32 renewed = table->renewed, now = seen_now();
  return renewed && ((__s32)(now - renewed) <= RENEWED_SEEN || is_agent_late(now));
}

// True if the word lets the kernel translate another packet of this port of the machine.
static __always_inline bool is_translated(__u32 word, __u32 machine_port) {
  return (word & (TRANSLATED | MACHINE_PORT)) == (TRANSLATED | machine_port) && word < UNREAD_MAX;
}

// Counts a further packet of a flow (T2), which ends the offers of its port. Returns false if the flow has lost it.
static __always_inline bool add_unread(volatile __u32 *word, __u32 machine_port) {
  for (int try = 0; try < SWAP_TRIES; try++) {
    __u32 before = *word;
    if (!is_translated(before, machine_port)) return false;
    if (swap(word, before, (before & ~OFFERS) + UNREAD)) return true;
  }
  return false;
}

// Reads the numbers of a machine's SYN into `scratch`. Returns false if its options are unusual.
static __always_inline bool read_syn(struct __sk_buff *skb, const struct hit *hit, struct outbound_scratch *scratch) {
  struct tcp_numbers *syn = &scratch->syn;
  __u32 at = ETH_HLEN + ip_header_bytes(hit->is_ipv6), end = at + hit->tcp_bytes;
  if (bpf_skb_load_bytes(skb, at + offsetof(struct tcphdr, seq), &syn->sequence, sizeof syn->sequence)) return false;
  syn->sequence = bpf_ntohl(syn->sequence);
  syn->timestamp = 0;
  at += sizeof(struct tcphdr);
  for (int option = 0; option < TCP_OPTIONS_MAX; option++) {
    if (at + sizeof scratch->option > end) return true;
    if (bpf_skb_load_bytes(skb, at, scratch->option, sizeof scratch->option)) return false;
    __u32 kind = scratch->option[0], bytes = kind == TCP_OPTION_NOP ? 1 : scratch->option[1];
    if (kind == TCP_OPTION_END) return true;
    if ((kind != TCP_OPTION_NOP && bytes < sizeof scratch->option) || at + bytes > end) return false;
    if (kind == TCP_OPTION_TIMESTAMPS && bytes == TCP_OPTION_TIMESTAMPS_BYTES) {
      if (bpf_skb_load_bytes(skb, at + sizeof scratch->option, &syn->timestamp, sizeof syn->timestamp)) return false;
      syn->timestamp = bpf_ntohl(syn->timestamp);
      return syn->timestamp != 0;
    }
    at += bytes;
  }
  return false;
}

// True if the SYN may follow the closed connection. `is_same`: both have the same port of the machine.
static __always_inline bool is_newer(const struct tcp_numbers *syn, const struct tcp_numbers *closed, bool is_same) {
  __s32 later = syn->timestamp && closed->timestamp ? syn->timestamp - closed->timestamp : 0;
  return (is_same && later > 0) || (later >= 0 && (__s32)(syn->sequence - closed->sequence) > 0);
}

// Takes a port for a new flow if `word`, its present word, has one of the `offers`.
static __always_inline bool take_port(struct port_table *table, __u32 port, __u32 word, __u32 offers,
                                      __u32 machine_port, const struct tcp_numbers *syn) {
  offers &= word;
  if (offers == FOR_NEWER) {
    if (!is_newer(syn, &table->closed[index_below(port, PORTS)], (word & MACHINE_PORT) == machine_port)) return false;
  }
  return offers && swap(vip_word(table, port), word, machine_port | TRANSLATED | UNREAD);
}

// Takes a random port: a free one, else one whose flow is over. Returns 0 if it has found none.
static __always_inline __u32 search_port(struct port_table *table, __u32 machine_port, const struct tcp_numbers *syn) {
  for (int try = 0; try < FREE_TRIES + REUSE_TRIES; try++) {
    __u32 ports = table->range_count * RANGE_PORTS;
    if (!ports) return 0;
    __u32 index = bpf_get_prandom_u32() % ports;
    __u32 port = table->ranges[index_below(index / RANGE_PORTS, RANGES)] * RANGE_PORTS + index % RANGE_PORTS;
    __u32 word = *vip_word(table, port);
    if ((try < FREE_TRIES && word != FOR_ANY) || (word & MACHINE_PORT) == machine_port) continue;
    if (take_port(table, port, word, FOR_ANY | FOR_NEWER, machine_port, syn)) return port;
  }
  return 0;
}

// Gives a first packet a port, and returns it; 0: there is none. `last`: present word of the machine's port.
static __always_inline __u32 choose_port(struct port_table *table, __u32 machine_port, __u32 last,
                                         const struct tcp_numbers *syn) {
  if (!swap(machine_word(table, machine_port), last, KERNEL_CHOOSING)) return 0;
  __u32 word = *vip_word(table, last);
  bool keeps =
      (word & MACHINE_PORT) == machine_port && take_port(table, last, word, FOR_SAME | FOR_NEWER, machine_port, syn);
  __u32 port = keeps ? last : search_port(table, machine_port, syn);
  __sync_lock_test_and_set(machine_word(table, machine_port), port ? port : last);
  return port;
}

// Returns the table of a packet's destination, and sets its translation but for the port. 0: the agent gets the packet.
static __always_inline struct port_table *table_of(struct __sk_buff *skb, enum side side, struct hit *hit,
                                                   struct outbound_scratch *scratch) {
  scratch->key = hit->key;
  *(side == WIRE ? &scratch->key.destination_port : &scratch->key.source_port) = 0;
  struct destination *destination = bpf_map_lookup_elem(&destinations, &scratch->key);
  void *array = destination ? bpf_map_lookup_elem(&port_tables, &destination->table) : 0;
  struct port_table *table = array ? only_value(array) : 0;
  if (!table || !is_renewed(table) || !log_with_room() || !is_usual(skb, hit)) return 0;
  scratch->flow = destination->flow;
  scratch->mss = destination->mss;
  translate_by(hit, &scratch->flow, destination->mss);
  hit->ticket = destination->table * PORTS;
  return table;
}

static __noinline enum verdict classify_call(struct __sk_buff *skb, struct hit *hit) {
  struct outbound_scratch *scratch = only_value(&outbound_room);
  struct port_table *table = scratch ? table_of(skb, CABLE, hit, scratch) : 0;
  if (!table) return FOR_AGENT;
  __u32 machine_port = bpf_ntohs(hit->key.source_port);
  __u32 port = *machine_word(table, machine_port);
  if (port >= OTHER_FLOW || !machine_port) return FOR_AGENT;
  __u32 word = *vip_word(table, port);
  bool has_flow = (word & MACHINE_PORT) == machine_port;
  if (is_of_tcp(hit) ? !is_opening(hit->tcp_flags) : has_flow) {
    if (!add_unread(vip_word(table, port), machine_port)) return FOR_AGENT;
    if (is_of_tcp(hit)) hit->course = course_at(table, port);
  } else {
    // The agent handles a SYN with the ports of a connection that may be open.
    if ((has_flow && !(word & OFFERS)) || (is_of_tcp(hit) && !read_syn(skb, hit, scratch))) return FOR_AGENT;
    port = choose_port(table, machine_port, port, &scratch->syn);
    if (!port) return FOR_AGENT;
    if (is_of_tcp(hit)) *course_at(table, port) = course_from(hit, true, scratch->mss);
  }
  scratch->flow.port = bpf_htons(port);
  hit->ticket |= port;
  return KNOWN;
}

static __always_inline enum verdict classify_reply(struct __sk_buff *skb, struct hit *hit) {
  struct outbound_scratch *scratch = only_value(&outbound_room);
  struct port_table *table = scratch ? table_of(skb, WIRE, hit, scratch) : 0;
  if (!table) return FOR_AGENT;
  __u32 port = bpf_ntohs(hit->key.destination_port);
  __u32 machine_port = *vip_word(table, port) & MACHINE_PORT;
  if (*machine_word(table, machine_port) != port || !add_unread(vip_word(table, port), machine_port)) return FOR_AGENT;
  if (is_of_tcp(hit)) hit->course = course_at(table, port);
  scratch->flow.port = bpf_htons(machine_port);
  hit->ticket |= port;
  return KNOWN;
}

// Handles a packet that is left to the agent so far. Returns KNOWN if it belongs to a flow to a busy destination, and
// sets `hit->ticket` to the index of the table and the VIP's port.
static __always_inline enum verdict classify_outbound(struct __sk_buff *skb, enum side side, struct hit *hit) {
  if (!hit->has_key) return FOR_AGENT;
  return side == WIRE ? classify_reply(skb, hit) : classify_call(skb, hit);
}
