// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A short socket filter that runs a long one (socket-program.ts).
#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

struct {
  __uint(type, BPF_MAP_TYPE_PROG_ARRAY);
  __uint(max_entries, 1);
  __type(key, __u32);
  __type(value, __u32);
} filter SEC(".maps");

SEC("socket") int relay(struct __sk_buff *skb) {
  bpf_tail_call(skb, &filter, 0);
  return 0; // the socket is being closed
}

char _license[] SEC("license") = "Dual MIT/GPL";
