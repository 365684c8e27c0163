// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// The flow hash (HalfSipHash-2-4), see `lib/dataplane/flow-hash.ts`. Between `begin_flow_hash` and `end_flow_hash`,
// callers pass the words of the source and of the destination to `sip_word`, in network order.
#pragma once
#include "common.h"

// Length of the hashed message.
#define MESSAGE_BYTES 14
#define MESSAGE_BYTES_IPV6 38

// Fields that select the DIP, `Distribution` in `lib/dataplane/flow-hash.ts`.
enum distribution { BY_FIVE_TUPLE, BY_CLIENT_AND_PROTOCOL, BY_CLIENT };

static __always_inline __u32 rotated(__u32 word, int bits) { return word << bits | word >> (32 - bits); }

struct sip {
  __u32 v0, v1, v2, v3;
};

// One SipHash round, on v0 to v3 in registers 1 to 4. eBPF has no rotate instruction. Multiplying by 2^32 + 1 (register
// 5) copies a word into the high half, and a shift then leaves the rotation in the low half. That needs 20
// instructions, and clang needs 32. The high halves of v1 and v3 must be 0, as after any 32-bit operation.
#define SIP_ROUND                                                 \
  "w1 += w2; r2 *= r5; r2 >>= 27; w2 ^= w1; r1 *= r5; r1 >>= 16;" \
  "w3 += w4; r4 *= r5; r4 >>= 24; w4 ^= w3;"                      \
  "w1 += w4; r4 *= r5; r4 >>= 25; w4 ^= w1;"                      \
  "w3 += w2; r2 *= r5; r2 >>= 19; w2 ^= w3; r3 *= r5; r3 >>= 16;"

static __always_inline void sip_two_rounds(struct sip *s) {
  register __u32 v0 asm("w1") = s->v0, v1 asm("w2") = s->v1, v2 asm("w3") = s->v2, v3 asm("w4") = s->v3;
  register __u64 doubler asm("r5") = (1ull << 32) + 1;
  asm(SIP_ROUND SIP_ROUND : "+w"(v0), "+w"(v1), "+w"(v2), "+w"(v3) : "r"(doubler));
  *s = (struct sip){v0, v1, v2, v3};
}

static __always_inline void sip_word(struct sip *s, __u32 word) {
  s->v3 ^= word;
  sip_two_rounds(s);
  s->v0 ^= word;
}

static __always_inline struct sip begin_flow_hash(__u32 key0, __u32 key1) {
  return (struct sip){key0, key1, 0x6c796765 ^ key0, 0x74656462 ^ key1};
}

// `ports`: in network order.
static __always_inline __u32 end_flow_hash(struct sip *s, int family, __u32 ports, __u32 protocol, __u32 distribution) {
  if (distribution != BY_FIVE_TUPLE) ports = 0;
  if (distribution == BY_CLIENT) protocol = 0;
  sip_word(s, ports);
  sip_word(s, protocol | distribution << 8 | (family == 4 ? MESSAGE_BYTES : MESSAGE_BYTES_IPV6) << 24);
  s->v2 ^= 0xff;
  sip_two_rounds(s);
  sip_two_rounds(s);
  return s->v1 ^ s->v3;
}

// A fast, non-cryptographic hash of four words. It must equal `mixWords` in `lib/dataplane/flow-hash.ts`.
static __always_inline __u32 mix_words(__u32 a, __u32 b, __u32 c, __u32 d) {
  __u32 h = (a ^ 0x9e3779b9) * 0x85ebca6b;
  h = (h ^ h >> 15 ^ b) * 0xc2b2ae35;
  h = (h ^ h >> 13 ^ c) * 0x27d4eb2f;
  h = (h ^ h >> 15 ^ d) * 0x165667b1;
  return h ^ h >> 16;
}
