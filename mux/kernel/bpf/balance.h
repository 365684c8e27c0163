// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Look-ups in the tables of the pipeline: VIPs, ports, Maglev tables, members and the flow table. The pipeline writes
// them meanwhile. Functions that are not static are verified once, and static ones for each call.
#pragma once
#include "../../../lib/linux/bpf/flow-hash.h"
#include "mux.h"

// Longest search in the flow table. When the table is full, about one search in 100,000 needs more.
#define PROBES_MAX 64

// Results of a look-up that has found nothing. UNSURE: only the pipeline can tell.
#define ABSENT (-1)
#define UNSURE (-2)

// Both keys begin with the addresses of the IP header.
union flow_key {
  struct flow_key4 ipv4;
  struct flow_key6 ipv6;
  __u32 addresses[8];
};

// `ports`: in network order.
__noinline __u32 flow_hash(const union flow_key *key, int family, __u32 ports, __u32 protocol, __u32 distribution) {
  if (!key) return 0;
  struct sip s = begin_flow_hash(shared.hash_key[0], shared.hash_key[1]);
  for (int at = 0; at < (family == 4 ? 2 : 8); at++) sip_word(&s, key->addresses[at]);
  return end_flow_hash(&s, family, ports, protocol, distribution);
}

// Hash of configured keys, `mixWords` in `lib/dataplane/flow-hash.ts`.
static __always_inline __u32 mix_words(__u32 a, __u32 b, __u32 c, __u32 d) {
  __u32 h = (a ^ 0x9e3779b9) * 0x85ebca6b;
  h = (h ^ h >> 15 ^ b) * 0xc2b2ae35;
  h = (h ^ h >> 13 ^ c) * 0x27d4eb2f;
  h = (h ^ h >> 15 ^ d) * 0x165667b1;
  return h ^ h >> 16;
}

// Returns the id of a VIP in the low half of the result, and its index in `vips` in the high half. 0: there is none.
__noinline __u64 find_vip(const struct address *network) {
  if (!network) return 0;
  __u32 a = bpf_ntohl(network->word[0]);
  __u32 b = bpf_ntohl(network->word[1]);
  __u32 c = bpf_ntohl(network->word[2]);
  __u32 d = bpf_ntohl(network->word[3]);
  __u32 at = mix_words(a, b, c, d) & vip_bucket_mask;
  struct vip_bucket *bucket = bpf_map_lookup_elem(&vip_buckets, &at);
  if (!bucket) return 0;
  for (int place = 0; place < VIPS_IN_BUCKET; place++) {
    struct vip_address *vip = &bucket->vips[place];
    __u32 id = READ_ONCE(vip->id);
    if (id && vip->address[3] == d && vip->address[2] == c && vip->address[1] == b && vip->address[0] == a)
      return (__u64)vip->vip << 32 | id;
  }
  return 0;
}

// Returns the bits of a record's `struct owner`, ABSENT or UNSURE.
__noinline __s64 find_port(__u32 id, __u32 key) {
  __u32 at = mix_words(id, key, 0, 0) & port_bucket_mask;
  struct port_bucket *bucket = bpf_map_lookup_elem(&port_buckets, &at);
  if (!bucket) return UNSURE;
  __u64 wanted = (__u64)key << 32 | id;
  for (int place = 0; place < PORTS_IN_BUCKET; place++) {
    volatile __u64 *port = (volatile __u64 *)&bucket->ports[place];
    if (port[0] != wanted) continue;
    __s64 owner = port[1];
    return port[0] == wanted ? owner : UNSURE; // the pipeline may have used the record for another port meanwhile
  }
  return bucket->spilled ? UNSURE : ABSENT;
}

// Returns the index in `dips`, ABSENT or UNSURE.
static __always_inline __s32 find_dip(__u32 dip_id) { return find_port(dip_id, DIP_SLOT); }

// Returns a word of an array of `struct two_words`; ABSENT if the index is beyond its end.
static __always_inline __s32 word_at(void *array, __u32 index) {
  __u32 at = index / 2;
  struct two_words *both = bpf_map_lookup_elem(array, &at);
  return both ? both->word[index & 1] : ABSENT;
}

static __always_inline __u32 generation_of(__u32 member, __u32 protocol) {
  return word_at(&generations, member * 2 + (protocol != IPPROTO_TCP));
}

// Returns the index in `dips` to which a flow still goes; negative: its binding is stale.
__noinline int dip_of(const struct binding *binding, __u32 protocol) {
  if (!binding) return ABSENT;
  if (binding->dip_id) return find_dip(binding->dip_id);
  return generation_of(binding->member, protocol) == binding->generation ? word_at(&members, binding->member) : ABSENT;
}

// Returns the index of a flow's entry, ABSENT or UNSURE. `FlowTable.find` in `mux/dataplane/flow-table.ts`.
__noinline int probe_entry(const struct flow_id *id) {
  if (!id) return UNSURE;
#pragma clang loop unroll(disable)
  for (__u32 probe = 0; probe < PROBES_MAX; probe++) {
    __s32 entry = word_at(&flow_buckets, (id->hash + probe) & flow_bucket_mask) - 1;
    if (entry < 0) return ABSENT;
    __u32 at = entry;
    struct flow_record *record = bpf_map_lookup_elem(&flow_records, &at);
    if (!record) return UNSURE;
    const struct flow_id *other = &record->id;
    if (other->hash != id->hash) continue;
    __u32 difference = (other->ports ^ id->ports) | (other->protocol ^ id->protocol) | (other->vip_id ^ id->vip_id);
    for (int word = 0; word < 4; word++) difference |= other->source[word] ^ id->source[word];
    if (!difference) return entry;
  }
  return UNSURE;
}

// The same. A removal moves other entries towards their home bucket, and one may pass a search that is under way.
static __always_inline __s32 find_entry(const struct flow_id *id) {
  __u32 moves = READ_ONCE(shared.moves);
  __s32 entry = probe_entry(id);
  return entry == ABSENT && moves != READ_ONCE(shared.moves) ? probe_entry(id) : entry;
}
