// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Selects the DIP of a new TCP connection, from the same rules and Maglev tables as the pipeline.
#pragma once
#include "mux.h"

// Length of the hashed message.
#define MESSAGE_BYTES 14
#define MESSAGE_BYTES_IPV6 38

// Fields that select the DIP, `Distribution` in `lib/dataplane/flow-hash.ts`.
enum distribution { BY_FIVE_TUPLE, BY_CLIENT_AND_PROTOCOL, BY_CLIENT };

static __always_inline __u32 rotated(__u32 word, int bits) { return word << bits | word >> (32 - bits); }

struct sip {
  __u32 v0, v1, v2, v3;
};

static __always_inline void sip_rounds(struct sip *s, int count) {
  for (int round = 0; round < count; round++) {
    s->v0 += s->v1;
    s->v1 = rotated(s->v1, 5) ^ s->v0;
    s->v0 = rotated(s->v0, 16);
    s->v2 += s->v3;
    s->v3 = rotated(s->v3, 8) ^ s->v2;
    s->v0 += s->v3;
    s->v3 = rotated(s->v3, 7) ^ s->v0;
    s->v2 += s->v1;
    s->v1 = rotated(s->v1, 13) ^ s->v2;
    s->v2 = rotated(s->v2, 16);
  }
}

static __always_inline void sip_word(struct sip *s, __u32 word) {
  s->v3 ^= word;
  sip_rounds(s, 2);
  s->v0 ^= word;
}

// The flow hash (HalfSipHash-2-4), see `lib/dataplane/flow-hash.ts`. `addresses`: those of the IP header, in network
// order. Fields that the distribution ignores are 0.
static __always_inline __u32 flow_hash(const __u32 *addresses, int family, __u32 ports, __u32 protocol,
                                       __u32 distribution) {
  struct sip s = {shared.hash_key[0], shared.hash_key[1], 0x6c796765 ^ shared.hash_key[0],
                  0x74656462 ^ shared.hash_key[1]};
  for (int at = 0; at < (family == 4 ? 2 : 8); at++) sip_word(&s, addresses[at]);
  sip_word(&s, ports);
  sip_word(&s, protocol | distribution << 8 | (family == 4 ? MESSAGE_BYTES : MESSAGE_BYTES_IPV6) << 24);
  s.v2 ^= 0xff;
  sip_rounds(&s, 4);
  return s.v1 ^ s.v3;
}

// Hash of configured keys, `mixWords` in `lib/dataplane/flow-hash.ts`.
static __always_inline __u32 mix_words(__u32 a, __u32 b, __u32 c, __u32 d) {
  __u32 h = (a ^ 0x9e3779b9) * 0x85ebca6b;
  h = (h ^ h >> 15 ^ b) * 0xc2b2ae35;
  h = (h ^ h >> 13 ^ c) * 0x27d4eb2f;
  h = (h ^ h >> 15 ^ d) * 0x165667b1;
  return h ^ h >> 16;
}

// The next two functions return the place of a record in the table plus 1; 0: there is none. They are global, because
// the kernel verifies global functions once, and others for each call.
__noinline int find_vip(const struct address *network) {
  if (!network) return 0;
  __u32 a = bpf_ntohl(network->word[0]);
  __u32 b = bpf_ntohl(network->word[1]);
  __u32 c = bpf_ntohl(network->word[2]);
  __u32 d = bpf_ntohl(network->word[3]);
  __u32 at = mix_words(a, b, c, d) & vip_bucket_mask;
  struct vip_bucket *bucket = bpf_map_lookup_elem(&vip_buckets, &at);
  if (!bucket) return 0;
  for (int place = 0; place < IN_BUCKET; place++) {
    struct vip_address *vip = &bucket->vips[place];
    if (vip->id && vip->address[3] == d && vip->address[2] == c && vip->address[1] == b && vip->address[0] == a)
      return at * IN_BUCKET + place + 1;
  }
  return 0;
}

__noinline int find_rule(__u32 vip_id, __u32 service) {
  __u32 at = mix_words(vip_id, service, 0, 0) & rule_bucket_mask;
  struct rule_bucket *bucket = bpf_map_lookup_elem(&rule_buckets, &at);
  if (!bucket) return 0;
  for (int place = 0; place < IN_BUCKET; place++) {
    struct rule *rule = &bucket->rules[place];
    if (rule->service == service && rule->vip_id == vip_id) return at * IN_BUCKET + place + 1;
  }
  return 0;
}

// Fills the flow of a SYN, except for its epochs. Returns false if the pipeline must handle the SYN: no rule has
// exactly this port, no member takes new connections, or the source is a VIP, whose flow FastPath may redirect.
// `addresses`: those of the IP header.
static __always_inline bool balance(const __u32 *addresses, int family, __u32 ports, __u32 tcp_flags,
                                    struct young *begun) {
  if (!shared.balances || !is_opening(tcp_flags)) return false;
  struct address source = mapped_ipv4(addresses[0]);
  struct address destination = mapped_ipv4(addresses[1]);
  if (family == 6) {
    __builtin_memcpy(&source, addresses, sizeof source);
    __builtin_memcpy(&destination, addresses + 4, sizeof destination);
  }
  __u32 port = bpf_ntohl(ports) & 0xffff;
  __u32 vip_place = port ? find_vip(&destination) : 0;
  if (!vip_place-- || find_vip(&source)) return false;
  __u32 at = vip_place / IN_BUCKET;
  struct vip_bucket *vips = bpf_map_lookup_elem(&vip_buckets, &at);
  if (!vips) return false;
  struct vip_address *vip = &vips->vips[vip_place % IN_BUCKET];
  __u32 rule_place = find_rule(vip->id, IPPROTO_TCP << 16 | port);
  if (!rule_place--) return false;
  at = rule_place / IN_BUCKET;
  struct rule_bucket *rules = bpf_map_lookup_elem(&rule_buckets, &at);
  if (!rules) return false;
  struct rule *rule = &rules->rules[rule_place % IN_BUCKET];
  struct pool *pool = bpf_map_lookup_elem(&pools, &rule->pool);
  if (!pool || !pool->slots) return false;
  __u32 hash = flow_hash(addresses, family, ports, IPPROTO_TCP, BY_FIVE_TUPLE);
  __u32 selecting = hash;
  __u32 distribution = rule->distribution;
  if (distribution != BY_FIVE_TUPLE)
    selecting = flow_hash(addresses, family, 0, distribution == BY_CLIENT_AND_PROTOCOL ? IPPROTO_TCP : 0, distribution);
  __u32 slot = pool->first + selecting % pool->slots;
  at = slot / 2;
  struct two_slots *slots = bpf_map_lookup_elem(&maglev, &at);
  if (!slots) return false;
  __u32 member = slots->members[slot & 1];
  at = member / 2;
  struct two_members *both = bpf_map_lookup_elem(&members, &at);
  __s32 dip = both ? both->dips[member & 1] : -1;
  if (dip < 0) return false;
  *begun = (struct young){
      .flow = {.protocol = IPPROTO_TCP,
               .vip = vip->vip,
               .dip = dip,
               .entry = no_entry,
               .map_epoch = shared.map_epoch,
               .hash = hash},
      .member = member,
  };
  return true;
}
