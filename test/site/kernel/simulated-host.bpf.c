// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The Host Agent's programs for sites on virtual time. Only the clock and the random numbers differ from the product's:
// they come from memory that the test writes, so that a seed repeats a run.
#include "../../../lib/linux/bpf/common.h"

struct {
  __u64 now_ns;
  __u32 random;
} simulated;

// A linear congruential generator (Numerical Recipes). Its low bits have short periods, so they are mixed.
static __always_inline __u32 next_random(void) {
  simulated.random = simulated.random * 1664525 + 1013904223;
  return simulated.random ^ simulated.random >> 16;
}

#define bpf_ktime_get_ns() simulated.now_ns
#define bpf_ktime_get_coarse_ns() simulated.now_ns
#define bpf_get_prandom_u32() next_random()

#include "../../../agent/kernel/bpf/host.bpf.c"
