// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// New connections from a MUX to an endpoint of this host. The kernel translates their packets from the SYN on, and logs
// the headers. The agent reads the log every 20 ms, and before it does anything else. Its pipeline then tracks the
// connections as if it had translated these packets, and soon adds those that last to the known flows.
//
//   SYN from a MUX -> endpoint? -> `connections` -> machine        the next packets of both ends follow for a second
//                                       '-> log  -> agent
//
// The agent gets the packets themselves if it has not kept up with the log, and for endpoints with security groups,
// floating IP or several ways to one port of the machine, which it does not add to `endpoints`.
#pragma once
#include "host-probes.h"

#define LOG_SIZE 16384
#define LOG_SPARE 1024 // for packets that other processors are writing
// All headers of nearly every packet. The length is fixed, because an agent takes over its forerunner's log.
#define HEAD_BYTES 144
#define YOUNG_SEEN 1000 // life of a connection here, in units of 2^20 ns
#define ALIVE_SEEN 1000 // the same for the silence of the agent

// Ports in network order. `at`: locator of the machine.
struct endpoint_key {
  struct address at, vip;
  __u32 port;
};
// Translation of packets to the machine and from it. `from`: index of the interface that the machine sends by. `mss`:
// longest segment that fits the tunnel.
struct endpoint {
  struct flow in, out;
  __u32 from, mss;
};
// `epoch` 0: the machine has begun a connection with these ports.
struct connection {
  struct endpoint_key endpoint;
  __u32 epoch, begun;
};
// The agent changes `epoch` to end all connections here; 0: the kernel begins none. `read`: number of packets that the
// agent has read. `alive`: when it last looked. Without it the kernel begins no connections.
struct log_state {
  __u32 epoch, written, read, alive;
};
// `number` is set last: the packet's number, starting with 1. `interface` 0: the wire. `seen`: as in `struct record`.
struct logged {
  __u32 number, interface, length, seen;
  __u8 head[HEAD_BYTES];
};

HASH_MAP(endpoints, struct endpoint_key, struct endpoint, 16384);
// The key is that of packets from the machine.
LRU_MAP(connections, struct flow_key, struct connection, 65536);
SHARED_ARRAY(log_state, struct log_state, 1);
SHARED_ARRAY(log_packets, struct logged, LOG_SIZE);

static __always_inline bool is_same(const struct address *a, const struct address *b) {
  return a->word[3] == b->word[3] && a->word[2] == b->word[2] && a->word[1] == b->word[1] && a->word[0] == b->word[0];
}

// True for sources that the pipeline may refuse, because no router forwards them (`lib/packet/address-scope.ts`).
static __always_inline bool is_odd_source(const struct address *source) {
  const __u32 *word = source->word;
  __u32 high = bpf_ntohl(word[0]);
  if (high || word[1]) return high >> 22 == IPV6_LINK_LOCAL || high >> 24 == IPV6_MULTICAST;
  if (word[2] != bpf_htonl(IPV4_MAPPED)) return true;
  __u32 address = bpf_ntohl(word[3]);
  __u32 first = address >> 24;
  return first == 0 || first == LOOPBACK || address >> 16 == LINK_LOCAL || first >= MULTICAST_FIRST;
}

// True if the agent has read the log lately, or will do so: it is only late.
static __always_inline bool is_logged_for_agent(const struct log_state *state, __u32 now) {
  return now - state->alive <= ALIVE_SEEN || is_agent_late(now);
}

// True while the kernel translates the connection. For a late agent, its time counts until the agent's last look.
static __always_inline bool is_young(const struct connection *known, const struct log_state *state, __u32 now) {
  if (known->epoch != state->epoch) return false;
  return now - known->begun <= YOUNG_SEEN || ((__s32)(state->alive - known->begun) <= YOUNG_SEEN && is_agent_late(now));
}

// True if the kernel can lower the MSS of a SYN: it has no options, or begins with this one, as usual.
static __always_inline bool has_usual_options(struct __sk_buff *skb, const struct hit *hit) {
  __u8 option[2];
  __u32 at = ETH_HLEN + hit->outer_bytes + ip_header_bytes(hit->is_ipv6) + sizeof(struct tcphdr);
  if (hit->tcp_bytes == sizeof(struct tcphdr)) return true;
  return !bpf_skb_load_bytes(skb, at, option, sizeof option) && option[0] == TCP_OPTION_MSS &&
         option[1] == TCP_OPTION_MSS_BYTES;
}

// Handles a packet that `classify` has left to the agent. Returns KNOWN if it belongs to a new connection. Without
// `commit` it changes nothing.
static __always_inline enum verdict classify_connection(struct __sk_buff *skb, enum side side, struct hit *hit,
                                                        bool commit) {
  if (!hit->has_key || (__u8)hit->key.protocol != IPPROTO_TCP) return FOR_AGENT;
  if (side != WIRE && (hit->tcp_flags & (TCP_SYN | TCP_ACK)) == TCP_SYN) {
    // The machine begins a connection itself. The agent then decides about a client that uses the same ports.
    struct connection taken = {};
    if (commit) bpf_map_update_elem(&connections, &hit->key, &taken, BPF_ANY);
    return FOR_AGENT;
  }
  __u32 now = seen_now();
  struct log_state *state = only_value(&log_state);
  if (!state || !state->epoch || state->written - state->read >= LOG_SIZE - LOG_SPARE) return FOR_AGENT;
  __u32 ip_bytes = ip_header_bytes(hit->is_ipv6);
  if (hit->outer_bytes + ip_bytes + hit->tcp_bytes > HEAD_BYTES) return FOR_AGENT;
  if ((hit->tcp_flags & TCP_SYN) && !has_usual_options(skb, hit)) return FOR_AGENT;

  struct endpoint *endpoint;
  struct connection *known;
  if (side == WIRE) {
    struct endpoint_key to = {hit->key.at, hit->key.destination, hit->key.destination_port};
    endpoint = hit->outer_bytes ? bpf_map_lookup_elem(&endpoints, &to) : 0;
    if (!endpoint) return FOR_AGENT;
    struct flow_key inside = {endpoint->in.address, hit->key.source,      {{0, 0, 0, endpoint->from}},
                              endpoint->in.port,    hit->key.source_port, IPPROTO_TCP};
    if (is_opening(hit->tcp_flags)) {
      if (!is_logged_for_agent(state, now) || is_odd_source(&hit->key.source) ||
          is_same(&hit->key.source, &endpoint->in.address))
        return FOR_AGENT;
      // an open flow of the client or of the machine has these ports
      if (bpf_map_lookup_elem(&flows, &hit->key) || bpf_map_lookup_elem(&flows, &inside)) return FOR_AGENT;
      known = bpf_map_lookup_elem(&connections, &inside);
      if (known && !known->epoch) return FOR_AGENT;
      struct connection begun = {to, state->epoch, now};
      if (commit) bpf_map_update_elem(&connections, &inside, &begun, BPF_ANY);
    } else {
      known = bpf_map_lookup_elem(&connections, &inside);
      if (!known || !is_young(known, state, now) || known->endpoint.port != to.port ||
          !is_same(&known->endpoint.vip, &to.vip))
        return FOR_AGENT;
    }
    hit->flow = &endpoint->in;
  } else {
    known = bpf_map_lookup_elem(&connections, &hit->key);
    if (!known || !is_young(known, state, now)) return FOR_AGENT;
    endpoint = bpf_map_lookup_elem(&endpoints, &known->endpoint);
    if (!endpoint) return FOR_AGENT;
    hit->flow = &endpoint->out;
  }
  hit->record = 0;
  hit->mss_max = hit->tcp_flags & TCP_SYN && hit->tcp_bytes > sizeof(struct tcphdr) ? endpoint->mss : 0;
  return KNOWN;
}

// Logs the headers of a packet, before it is changed.
static __always_inline void log_packet(struct __sk_buff *skb, enum side side) {
  __u32 bytes = skb->len - ETH_HLEN;
  struct log_state *state = only_value(&log_state);
  if (!state) return;
  __u32 number = __sync_fetch_and_add(&state->written, 1);
  __u32 at = number & (LOG_SIZE - 1);
  struct logged *logged = bpf_map_lookup_elem(&log_packets, &at);
  if (!logged) return;
  logged->interface = side == WIRE ? 0 : interface_of(skb);
  logged->length = bytes;
  logged->seen = seen_now();
  if (bytes > HEAD_BYTES) bytes = HEAD_BYTES;
  if (bytes < sizeof(struct iphdr) || bpf_skb_load_bytes(skb, ETH_HLEN, logged->head, bytes)) logged->length = 0;
  __sync_lock_test_and_set(&logged->number, number + 1); // a full barrier: the agent sees a complete record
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
