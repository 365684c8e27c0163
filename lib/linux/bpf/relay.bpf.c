// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A short socket filter that runs a long one (socket-program.ts).
#include "common.h"

PROGRAM_ARRAY(filter, 1);

SEC("socket") int relay(struct __sk_buff *skb) {
  bpf_tail_call(skb, &filter, 0);
  return IGNORE; // the socket is being closed
}

char _license[] SEC("license") = "Dual MIT/GPL";
