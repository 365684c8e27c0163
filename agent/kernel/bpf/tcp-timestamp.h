// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The timestamp option of TCP (RFC 7323). It decides whether a SYN may follow a closed connection with the same ports.
#pragma once
#include "host.h"

#define TCP_OPTIONS_MAX 12 // usual SYNs have at most 8, with their padding
#define TCP_OPTION_END 0
#define TCP_OPTION_NOP 1
#define TCP_OPTION_TIMESTAMPS 8
#define TCP_OPTION_TIMESTAMPS_BYTES 10

// Scratch memory of `read_timestamp`. `timestamp` 0: the segment has none.
struct option_scratch {
  __u32 timestamp;
  __u8 option[2];
};

// Reads the options from `at` to `end` into the scratch memory. Returns false if they are unusual.
__noinline int read_timestamp(struct __sk_buff *skb, __u32 at, __u32 end) {
  struct option_scratch *scratch = room_for(FOR_OPTIONS);
  if (!scratch) return false;
  __u32 *timestamp = &scratch->timestamp;
  *timestamp = 0;
  for (int option = 0; option < TCP_OPTIONS_MAX; option++) {
    if (at + sizeof scratch->option > end) return true;
    if (bpf_skb_load_bytes(skb, at, scratch->option, sizeof scratch->option)) return false;
    __u32 kind = scratch->option[0], bytes = kind == TCP_OPTION_NOP ? 1 : scratch->option[1];
    if (kind == TCP_OPTION_END) return true;
    if ((kind != TCP_OPTION_NOP && bytes < sizeof scratch->option) || at + bytes > end) return false;
    if (kind == TCP_OPTION_TIMESTAMPS && bytes == TCP_OPTION_TIMESTAMPS_BYTES) {
      if (bpf_skb_load_bytes(skb, at + sizeof scratch->option, timestamp, sizeof *timestamp)) return false;
      *timestamp = bpf_ntohl(*timestamp);
      return *timestamp != 0;
    }
    at += bytes;
  }
  return false;
}

// Sets `timestamp` to that of a segment. Returns false if its options are unusual.
static __always_inline bool timestamp_of(struct __sk_buff *skb, const struct packet_meta *meta, __u32 *timestamp) {
  __u32 transport = ETH_HLEN + meta->outer_bytes + ip_header_bytes(meta->is_ipv6);
  if (!read_timestamp(skb, transport + sizeof(struct tcphdr), transport + meta->tcp_bytes)) return false;
  struct option_scratch *scratch = room_for(FOR_OPTIONS);
  if (scratch) *timestamp = scratch->timestamp;
  return scratch != 0;
}
