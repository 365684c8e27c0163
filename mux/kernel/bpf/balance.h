// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Look-ups in the tables of the pipeline: VIPs, ports, Maglev tables, members and the flow table. The pipeline writes
// them meanwhile.
//
// Functions that are not static are verified once, and static ones for each call. But a return costs as much as a
// look-up where the kernel guards against speculation. So the first probe of each search is inline, and the rest a
// call.
#pragma once
#include "../../../lib/linux/bpf/flow-hash.h"
#include "mux.h"

// Longest searches. When the flow table is full, about one search in 100,000 needs more.
#define FLOW_PROBES_MAX 64
#define VIP_PROBES_MAX 32 // `mux/dataplane/kernel-vips.ts`
#define PORT_PROBES_MAX 4 // `mux/dataplane/kernel-ports.ts`

// Results of a look-up that has found nothing. UNSURE: only the pipeline can tell.
#define ABSENT (-1)
#define UNSURE (-2)
#define FURTHER (-3) // result of one probe: the search goes on

// In host order; IPv4 as ::ffff:a.b.c.d.
struct host_address {
  __u32 word[4];
};

static __always_inline __s64 probe_vip(const __u32 *word, __u32 place) {
  __u32 at = place & vip_address_mask;
  struct vip_address *vip = bpf_map_lookup_elem(&vip_addresses, &at);
  __u32 id = vip ? READ_ONCE(vip->id) : 0;
  if (!id) return 0;
  const __u32 *other = vip->address;
  __u32 difference = (other[0] ^ word[0]) | (other[1] ^ word[1]) | (other[2] ^ word[2]) | (other[3] ^ word[3]);
  return !difference && id != VIP_REMOVED ? (__s64)vip->vip << 32 | id : FURTHER;
}

__noinline __s64 search_vip(const struct host_address *address, __u32 home) {
  if (!address) return 0;
#pragma clang loop unroll(disable)
  for (__u32 probe = 1; probe < VIP_PROBES_MAX; probe++) {
    __s64 vip = probe_vip(address->word, home + probe);
    if (vip != FURTHER) return vip;
  }
  return 0;
}

// Returns the id of a VIP in the low half of the result, and its slot in the high half. 0: there is none.
static __always_inline __u64 find_vip(const struct host_address *address) {
  const __u32 *word = address->word;
  __u32 home = mix_words(word[0], word[1], word[2], word[3]);
  __s64 vip = probe_vip(word, home);
  return vip == FURTHER ? search_vip(address, home) : vip;
}

// `wanted`: id and key of a `struct port`.
static __always_inline __s64 probe_port(__u64 wanted, __u32 place) {
  __u32 at = place & port_bucket_mask;
  struct port_bucket *bucket = bpf_map_lookup_elem(&port_buckets, &at);
  if (!bucket) return UNSURE;
  for (int index = 0; index < PORTS_IN_BUCKET; index++) {
    volatile __u64 *port = (volatile __u64 *)&bucket->ports[index];
    if (port[0] != wanted) continue;
    __s64 owner = port[1];
    return port[0] == wanted ? owner : UNSURE; // the pipeline may have used the record for another port meanwhile
  }
  return bucket->spilled ? FURTHER : ABSENT;
}

// Returns the bits of a record's `struct owner`, ABSENT or UNSURE.
__noinline __s64 search_port(__u32 id, __u32 key) {
  __u32 home = mix_words(id, key, 0, 0);
#pragma clang loop unroll(disable)
  for (__u32 probe = 0; probe < PORT_PROBES_MAX; probe++) {
    __s64 owner = probe_port((__u64)key << 32 | id, home + probe);
    if (owner != FURTHER) return owner;
  }
  return UNSURE;
}

// The same, for frequent searches.
static __always_inline __s64 find_port(__u32 id, __u32 key) {
  __s64 owner = probe_port((__u64)key << 32 | id, mix_words(id, key, 0, 0));
  return owner == FURTHER ? search_port(id, key) : owner;
}

// Returns the index in `dips`, ABSENT or UNSURE.
static __always_inline __s32 find_dip(__u32 dip_id) { return search_port(dip_id, DIP_SLOT); }

// Returns a word of an array of `struct two_words`; UNSURE if the index is beyond its end.
static __always_inline __s32 word_at(void *array, __u32 index) {
  __u32 at = index / 2;
  struct two_words *both = bpf_map_lookup_elem(array, &at);
  return both ? both->word[index & 1] : UNSURE;
}

static __always_inline __u32 generation_of(__u32 member, __u32 protocol) {
  return word_at(&generations, member * 2 + (protocol != IPPROTO_TCP));
}

// Returns the index in `dips` to which a flow still goes; negative: its binding is stale.
static __always_inline __s32 dip_of(const struct binding *binding, __u32 protocol) {
  if (binding->dip_id) return find_dip(binding->dip_id);
  return generation_of(binding->member, protocol) == binding->generation ? word_at(&members, binding->member) : ABSENT;
}

// Place of a flow in the tables of flows, `FlowIndex.placeOf` in `mux/dataplane/flow-index.ts`.
static __always_inline __u32 place_of(const struct flow_id *id) {
  const __u32 *source = id->source;
  __u32 key = shared.hash_key[1];
  __u32 prefix = source[0] | source[1] ? mix_words(source[0] ^ key, source[1], source[2], 0) : source[2];
  return mix_words(source[3] ^ shared.hash_key[0], id->ports, (id->vip_id << 9 | id->protocol) ^ key, prefix);
}

static __always_inline __s32 probe_entry(const struct flow_id *id, __u32 place, __u32 probe) {
  __u32 bucket = word_at(&flow_buckets, (place + probe) & flow_bucket_mask);
  if (!bucket) return ABSENT;
  if ((bucket ^ place) & ~flow_bucket_mask) return FURTHER;
  __u32 entry = (bucket & flow_bucket_mask) - 1;
  struct flow_record *record = bpf_map_lookup_elem(&flow_records, &entry);
  if (!record) return UNSURE;
  const struct flow_id *other = &record->id;
  __u32 difference = (other->ports ^ id->ports) | (other->protocol ^ id->protocol) | (other->vip_id ^ id->vip_id);
  for (int word = 0; word < 4; word++) difference |= other->source[word] ^ id->source[word];
  return difference ? FURTHER : entry;
}

__noinline int search_entry(const struct flow_id *id, __u32 place) {
  if (!id) return UNSURE;
#pragma clang loop unroll(disable)
  for (__u32 probe = 0; probe < FLOW_PROBES_MAX; probe++) {
    __s32 entry = probe_entry(id, place, probe);
    if (entry != FURTHER) return entry;
  }
  return UNSURE;
}

// Returns the index of a flow's entry, ABSENT or UNSURE, as `FlowIndex.find` does. A removal moves other entries
// towards their home bucket, and one may pass a search that is under way.
static __always_inline __s32 find_entry(const struct flow_id *id, __u32 place) {
  __u32 moves = READ_ONCE(shared.moves);
  __s32 entry = probe_entry(id, place, 0);
  if (entry == FURTHER) entry = search_entry(id, place);
  return entry == ABSENT && moves != READ_ONCE(shared.moves) ? search_entry(id, place) : entry;
}
