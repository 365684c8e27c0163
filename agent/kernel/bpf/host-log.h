// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Log of the packets that the kernel translates before their flow is known. The agent reads it every 20 ms, and before
// it does anything else. Its pipeline then tracks the flows as if it had translated these packets.
#pragma once
#include "host-probes.h"
#include "host-sequels.h"

#define LOG_SPARE 1024 // for packets that other processors are writing
// All headers of nearly every packet. The length is fixed, because an agent takes over its forerunner's log.
#define HEAD_BYTES 144
#define ALIVE_SEEN 1000 // longest silence of the agent, in units of 2^20 ns

// Value of `logged.interface` that is no index of an interface, like `FROM_WIRE`.
#define FROM_SERVER 0xffffffff // this server itself has sent the packet

// The agent changes `epoch` to end all young flows; 0: the kernel begins none. `read`: number of packets that the agent
// has read. `alive`: when it last looked. Without it the kernel begins no flows.
struct log_state {
  __u32 epoch, written, read, alive;
};
// `number` is set last: the packet's number, starting with 1. `seen`: as in `struct record`.
struct logged {
  __u32 number, interface, length, seen;
  __u8 head[HEAD_BYTES];
};

SHARED_ARRAY(log_state, struct log_state, 1);
SHARED_ARRAY(log_packets, struct logged, LOG_SIZE);

static __always_inline __u32 unread_packets(const struct log_state *state) { return state->written - state->read; }

// Returns the state of the log; 0: the log is full.
static __always_inline struct log_state *log_with_room(void) {
  struct log_state *state = only_value(&log_state);
  return state && unread_packets(state) < LOG_SIZE - LOG_SPARE ? state : 0;
}

// True if the agent has read the log lately, or will do so: it is only late.
static __always_inline bool is_logged_for_agent(const struct log_state *state, __u32 now) {
  return now - state->alive <= ALIVE_SEEN || is_agent_late(now);
}

// Logs the headers of a packet, before it is changed.
static __always_inline void log_packet(struct __sk_buff *skb, const struct hit *hit, __u32 interface) {
  __u32 bytes = skb->len - ETH_HLEN;
  struct log_state *state = only_value(&log_state);
  if (!state) return;
  __u32 number = __sync_fetch_and_add(&state->written, 1);
  __u32 at = number & (LOG_SIZE - 1);
  struct logged *logged = bpf_map_lookup_elem(&log_packets, &at);
  if (!logged) return;
  logged->interface = interface;
  logged->length = bytes;
  logged->seen = seen_now();
  begin_sequel(hit, number, logged->seen);
  // clang may test a copy of the length. Older verifiers follow only copies of 64 bits, which the barrier enforces.
  __u64 copied = bytes;
  asm volatile("" : "+r"(copied));
  if (copied > HEAD_BYTES) copied = HEAD_BYTES;
  if (copied < sizeof(struct iphdr) || bpf_skb_load_bytes(skb, ETH_HLEN, logged->head, copied)) logged->length = 0;
  __sync_lock_test_and_set(&logged->number, number + 1); // a full barrier: the agent sees a complete record
}

// Reports a packet that the kernel translates to the agent, before it is changed. `interface`: as in the log.
static __always_inline void report(struct __sk_buff *skb, const struct hit *hit, __u32 interface) {
  if (hit->record)
    count(hit->record, interface != FROM_WIRE, skb->gso_segs, skb->len - ETH_HLEN - hit->outer_bytes,
          hit->acknowledged);
  else if (!hit->is_unlogged && !add_to_sequel(skb, hit, interface != FROM_WIRE))
    log_packet(skb, hit, interface);
}
