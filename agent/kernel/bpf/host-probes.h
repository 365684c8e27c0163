// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The kernel answers the probes of MUXes (lib/dataplane/host-probe.ts) for an agent that is late. A host that is only
// busy therefore stays in its pools, since its kernel still forwards.
//
//   answer of the agent -> tap device -> time and mark noted
//   probe, and no answer for `LATE_SEEN` -> turned into an answer with that mark -> tap device -> MUX
//
// (L1) The tap device ends with the agent's process, so nobody answers for an agent that has been killed.
// (L2) An agent that has not answered for `HUNG_SEEN` is not late, but hangs. Its host falls silent.
#pragma once
#include "host-routes.h"

// Times in units of 2^20 ns.
#define LATE_SEEN 280 // more than the pause between two probes, and less than the silence that a MUX tolerates
#define HUNG_SEEN 4800
#define RECENT_SEEN 1000

// The datagram in the tunnel. The kernel's own answers have no checksum.
struct probe {
  struct udphdr udp;
  __u32 magic, kind, host, sequence, mux_mark[2], agent_mark[2];
};
#define PROBE_FRAME_BYTES_MAX (ETH_HLEN + 4 * OUTER_WORDS_MAX + sizeof(struct iphdr) + sizeof(struct probe))

// Times of the last answers of the agent and of the kernel; 0: there was none. Each process has its own.
struct answers {
  __u32 by_agent, by_kernel, agent_mark[2];
};
ARRAY(answers, struct answers, 1);

static __always_inline struct answers *last_answers(void) { return only_value(&answers); }

// True if the agent's process exists, and the kernel answers for it.
static __always_inline bool is_agent_late(__u32 now) {
  struct answers *last = last_answers();
  return last && last->by_kernel && now - last->by_kernel <= RECENT_SEEN;
}

// Reads the message of this kind behind outer headers of `outer_bytes`. Returns false if the packet is something else.
static __always_inline bool read_probe(struct __sk_buff *skb, __u32 outer_bytes, __u32 kind, struct probe *probe) {
  __u32 inner = ETH_HLEN + outer_bytes, to;
  if (skb->len != inner + sizeof(struct iphdr) + sizeof *probe) return false;
  if (bpf_skb_load_bytes(skb, inner + offsetof(struct iphdr, daddr), &to, sizeof to)) return false;
  if (to != bpf_htonl(HOST_PROBE_ADDRESS)) return false;
  if (bpf_skb_load_bytes(skb, inner + sizeof(struct iphdr), probe, sizeof *probe)) return false;
  return probe->magic == bpf_htonl(HOST_PROBE_MAGIC) && probe->kind == bpf_htonl(kind);
}

// Notes a tunnel packet from the tap device if it is an answer.
static inline __noinline int note_answer(struct __sk_buff *skb, __u32 outer_bytes) {
  struct probe answer;
  struct answers *last = last_answers();
  if (!last || !read_probe(skb, outer_bytes, HOST_ANSWER, &answer)) return 0;
  __u32 now = seen_now();
  if (!answer.udp.check) {
    last->by_kernel = now; // (L1)
    return 0;
  }
  last->by_agent = now;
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

// Passes a datagram of a MUX to the agent. If it is a probe and the agent is late, answers it too. Returns the action.
static inline __noinline int hand_over_probe(struct __sk_buff *skb, __u32 outer_bytes, bool is_ipv6) {
  struct probe probe;
  struct answers *last = last_answers();
  struct routing *routing = routing_state();
  if (!last || !routing) return TC_ACT_SHOT;
  __u32 silence = seen_now() - last->by_agent;
  bool is_late = last->by_agent && silence >= LATE_SEEN && silence <= HUNG_SEEN; // (L2)
  if (!is_late || !read_probe(skb, outer_bytes, HOST_PROBE, &probe)) return hand_over(skb, 0, FROM_WIRE);
  hand_over_copy(skb);
  probe.udp.check = 0;
  probe.kind = bpf_htonl(HOST_ANSWER);
  probe.agent_mark[0] = last->agent_mark[0];
  probe.agent_mark[1] = last->agent_mark[1];
  if (bpf_skb_store_bytes(skb, ETH_HLEN + outer_bytes + sizeof(struct iphdr), &probe, sizeof probe, 0))
    return TC_ACT_SHOT;
  bool is_turned = is_ipv6 ? turn_around(skb, offsetof(struct ipv6hdr, saddr), sizeof(struct in6_addr))
                           : turn_around(skb, offsetof(struct iphdr, saddr), sizeof(struct in_addr));
  return is_turned ? bpf_redirect(routing->tap, BPF_F_INGRESS) : TC_ACT_SHOT;
}
