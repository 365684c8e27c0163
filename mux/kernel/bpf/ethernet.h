// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Reads and writes Ethernet headers with few instructions. clang would copy the packed `struct ethhdr` byte by byte.
#pragma once
#include "../../../lib/linux/bpf/common.h"

// Destination and source address, 12 bytes in network order.
struct macs {
  __u32 word[3];
};

static __always_inline struct macs read_macs(const void *eth) {
  const __u32 *word = eth;
  return (struct macs){{word[0], word[1], word[2]}};
}

// Swaps destination and source. Assumes a little-endian CPU.
static __always_inline struct macs reversed(struct macs macs) {
  const __u32 *word = macs.word;
  return (struct macs){{word[1] >> 16 | word[2] << 16, word[2] >> 16 | word[0] << 16, word[0] >> 16 | word[1] << 16}};
}

// `family` is 4 or 6.
static __always_inline void write_ethernet(void *eth, struct macs macs, int family) {
  __u32 *word = eth;
  word[0] = macs.word[0];
  word[1] = macs.word[1];
  word[2] = macs.word[2];
  *(__u16 *)(word + 3) = family == 4 ? bpf_htons(ETH_P_IP) : bpf_htons(ETH_P_IPV6);
}
