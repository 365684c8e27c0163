// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Replaces the clock and the random numbers of the programs that are included afterwards. Both then come from memory
// that a test can write, so that programs follow virtual time, and a seed repeats a run.
#pragma once
#include "../../../lib/linux/bpf/common.h"

// The initial value puts it into `.data`. The MUX's process takes `.bss` for its own.
struct {
  __u64 now_ns;
  __u32 random;
} simulated = {.random = 1};

// A linear congruential generator (Numerical Recipes). Its low bits have short periods, so they are mixed.
static __always_inline __u32 next_random(void) {
  simulated.random = simulated.random * 1664525 + 1013904223;
  return simulated.random ^ simulated.random >> 16;
}

#define bpf_ktime_get_ns() simulated.now_ns
#define bpf_ktime_get_coarse_ns() simulated.now_ns
#define bpf_get_prandom_u32() next_random()
