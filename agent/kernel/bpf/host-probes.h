// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The kernel answers the host probes of MUXes (lib/dataplane/host-probe.ts) when the agent does not, and reports how
// late the agent is. MUXes then prefer other hosts, and use this one only when no other is left.
//
//   probe -> agent -> answer -> tap device -> the answer's `agent_mark` is saved
//   probe, while an earlier one has waited for `LATE_SEEN` -> a copy to the agent, and an answer with that mark
//
// If the agent is stalled or missing, the kernel answers only if it can serve some endpoint by itself, and only to
// MUXes that read the lateness (READS_LATENESS).
#pragma once
#include "connections.h"

// Times in units of 2^20 ns.
#define LATE_SEEN 90 // after this wait the kernel answers; less than a MUX's pause before it repeats a probe
#define STALLED_SEEN 4800

// An answer of the kernel has the lateness of the agent as its source port, in units of 2^27 ns.
#define READS_LATENESS 1 // flag in the first word of a probe's `agent_mark`: the MUX understands the lateness
#define LATENESS_SHIFT 7
#define LATENESS_MAX 0x7ffe
#define LATENESS_MISSING 0x7fff // the agent has no process

// The datagram in the tunnel.
struct probe {
  struct udphdr udp;
  __u32 magic, kind, host, sequence, mux_mark[2], agent_mark[2];
};
#define PROBE_FRAME_BYTES_MAX (ETH_HLEN + 4 * OUTER_WORDS_MAX + sizeof(struct iphdr) + sizeof(struct probe))

// `waiting_since`: time of the oldest probe since the agent's last answer; 0: there is none. A restarted agent reuses
// this map, so that the kernel keeps answering while the agent starts.
struct answers {
  __u32 waiting_since, agent_mark[2];
  bool has_answered;
};
ARRAY(answers, struct answers, 1);

static __always_inline struct answers *last_answers(void) { return only_value(&answers); }

// Reads the message of this kind behind outer headers of `outer_bytes`. Returns false if the packet is something else.
static __always_inline bool read_probe(struct __sk_buff *skb, __u32 outer_bytes, __u32 kind, struct probe *probe) {
  __u32 inner = ETH_HLEN + outer_bytes, to;
  if (skb->len != inner + sizeof(struct iphdr) + sizeof *probe) return false;
  if (bpf_skb_load_bytes(skb, inner + offsetof(struct iphdr, daddr), &to, sizeof to)) return false;
  if (to != bpf_htonl(HOST_PROBE_ADDRESS)) return false;
  if (bpf_skb_load_bytes(skb, inner + sizeof(struct iphdr), probe, sizeof *probe)) return false;
  return probe->magic == bpf_htonl(HOST_PROBE_MAGIC) && probe->kind == bpf_htonl(kind);
}

// If a tunnel packet from the agent answers a host probe, saves its `agent_mark` and clears `waiting_since`.
static inline __noinline int track_answer(struct __sk_buff *skb, __u32 outer_bytes) {
  struct probe answer;
  struct answers *last = last_answers();
  if (!last || !read_probe(skb, outer_bytes, HOST_ANSWER, &answer)) return 0;
  last->waiting_since = 0;
  last->has_answered = true;
  last->agent_mark[0] = answer.agent_mark[0];
  last->agent_mark[1] = answer.agent_mark[1];
  return 0;
}

// Exchanges the addresses of the outer header. Its checksum stays right.
static __always_inline bool turn_around(struct __sk_buff *skb, __u32 source_at, __u32 address_bytes) {
  for (__u32 at = ETH_HLEN + source_at; at < ETH_HLEN + source_at + address_bytes; at += sizeof(__u32)) {
    __u32 source, destination;
    if (bpf_skb_load_bytes(skb, at, &source, sizeof source) ||
        bpf_skb_load_bytes(skb, at + address_bytes, &destination, sizeof destination) ||
        bpf_skb_store_bytes(skb, at, &destination, sizeof destination, 0) ||
        bpf_skb_store_bytes(skb, at + address_bytes, &source, sizeof source, 0))
      return false;
  }
  return true;
}

static __always_inline bool may_stand_in(const struct probe *probe) {
  struct served *served = only_value(&served_ports);
  return served && served->stands_in && probe->agent_mark[0] & bpf_htonl(READS_LATENESS);
}

// Records that a probe goes to the agent. Returns how long the oldest unanswered probe has waited, in 2^20 ns.
static __always_inline __u32 track_probe(struct answers *last) {
  __u32 since = RELOAD(last, waiting_since); // read before the clock, so that it is never later than `now`
  __u32 now = seen_now();
  if (!since) last->waiting_since = now;
  return since ? now - since : 0;
}

#define SEND_ANSWER 64 // differs from every tc action

// Passes a datagram of a MUX to the agent, and returns the action. `SEND_ANSWER`: the agent has got a copy, and the
// packet is now the kernel's answer.
static inline __noinline int hand_over_probe(struct __sk_buff *skb, __u32 outer_bytes, bool is_ipv6) {
  struct probe probe;
  struct answers *last = last_answers();
  if (!last || !last->has_answered || !read_probe(skb, outer_bytes, HOST_PROBE, &probe))
    return hand_over(skb, 0, FROM_WIRE);
  __u32 waited = track_probe(last);
  if (waited < LATE_SEEN) return hand_over(skb, 0, FROM_WIRE);
  bool is_missing = !hand_over_copy(skb);
  if ((is_missing || waited > STALLED_SEEN) && !may_stand_in(&probe)) return TC_ACT_SHOT;
  __u32 lateness = waited >> LATENESS_SHIFT;
  probe.udp.source = bpf_htons(is_missing ? LATENESS_MISSING : lateness < LATENESS_MAX ? lateness : LATENESS_MAX);
  probe.udp.check = 0;
  probe.kind = bpf_htonl(HOST_ANSWER);
  probe.agent_mark[0] = last->agent_mark[0];
  probe.agent_mark[1] = last->agent_mark[1];
  if (bpf_skb_store_bytes(skb, ETH_HLEN + outer_bytes + sizeof(struct iphdr), &probe, sizeof probe, 0))
    return TC_ACT_SHOT;
  bool is_turned = is_ipv6 ? turn_around(skb, offsetof(struct ipv6hdr, saddr), sizeof(struct in6_addr))
                           : turn_around(skb, offsetof(struct iphdr, saddr), sizeof(struct in_addr));
  return is_turned ? SEND_ANSWER : TC_ACT_SHOT;
}
