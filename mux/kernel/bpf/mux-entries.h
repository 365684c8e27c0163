// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Finds and changes entries of the flow table. `mux/dataplane/flow-index.ts` explains the table, and alone adds and
// removes entries. An entry never moves, so a search does not miss one that stays.
#pragma once
#include "mux-packet.h"

#define FLOW_PROBES_MAX 32
#define EACH_BYTE 0x0101010101010101ull
#define TAG_TOPS 0x0080808080808080ull // the highest bit of each tag in a group's word

// Compresses a source address to 64 bits, like `clientHigh` and `clientLow` in `flow-index.ts`.
static __always_inline __u64 client_of(struct host_address source) {
  __u64 last = joined(word_of(source, 2), word_of(source, 3));
  if (!source.first) return last;
  return last ^ joined(mix_words(word_of(source, 0) ^ shared.hash_key[0], word_of(source, 1), 0, 0),
                       mix_words(word_of(source, 1) ^ shared.hash_key[1], word_of(source, 0), 0, 0));
}

static __always_inline __u32 table_hash_of(const struct flow *flow) {
  __u32 service = (flow->vip_id << 9 | flow->protocol) ^ shared.hash_key[1];
  return mix_words(flow->client ^ shared.hash_key[0], flow->ports, service, flow->client >> 32);
}

static __always_inline __u32 group_of(__u32 probe) { return (__u64)probe * flow_groups >> 32; }

static __always_inline __u64 tags_of(__u32 group) {
  const __u64 *tags = record_at(&flow_tags, group);
  return usually(tags) ? READ_ONCE(*tags) : 0;
}

// Returns a mask with the high bit of each tag that equals the flow's. Only the lowest set bit is surely a match.
static __always_inline __u64 matching(__u64 tags, __u32 table_hash) {
  __u64 difference = tags ^ (((table_hash & 0xfff) * 255 >> 12) + 1) * EACH_BYTE;
  return (difference - EACH_BYTE) & ~difference & TAG_TOPS;
}

// True if an entry with this table hash may have overflowed from this group into another.
static __always_inline bool has_overflowed(__u64 tags, __u32 table_hash) { return tags >> 56 >> (table_hash & 7) & 1; }

// Returns the index in its group of the entry for the lowest set bit of `matches`.
static __always_inline __u32 first_match(__u64 matches) {
  return ((matches & -matches) >> 7) * 0x0001020304050607 >> 56;
}

// Returns the entry at `index` of the group; 0: there is no such group or entry.
static __always_inline struct flow_entry *entry_in(struct flow_group *group, __u64 index) {
  asm volatile("" : "+r"(index)); // else clang may bounds-check a copy, which the verifier rejects
  return usually(group) && usually(index < ENTRIES_IN_GROUP) ? &group->entries[index] : 0;
}

// `service`: the id of the VIP in the high half, and the ports in the low one.
static __always_inline bool has_key(const struct flow_entry *entry, __u64 client, __u64 service, __u32 protocol) {
  return usually(entry->client == client) && usually(*(const __u64 *)&entry->ports == service) &&
         usually(entry->protocol_and_hash >> PROTOCOL_SHIFT == protocol);
}

// Returns the index of the entry with this key among the matches of a group, or ABSENT.
__noinline int search_group(__u64 client, __u64 service, __u32 protocol, __u32 group, __u64 matches) {
  struct flow_group *entries = record_at(&flow_entries, group);
#pragma clang loop unroll(disable)
  for (int left = ENTRIES_IN_GROUP; matches && left; left--, matches &= matches - 1) {
    const struct flow_entry *entry = entry_in(entries, first_match(matches));
    if (entry && has_key(entry, client, service, protocol)) return first_match(matches);
  }
  return ABSENT;
}

// Returns the group of the entry with this key times 8, plus its index there; or ABSENT.
__noinline int search_entry(__u64 client, __u64 service, __u32 protocol, __u32 table_hash) {
  __u32 probe = table_hash;
#pragma clang loop unroll(disable)
  for (int left = FLOW_PROBES_MAX; left; left--, probe = probe * 0x915f77f5 + 1) {
    __u32 group = group_of(probe);
    __u64 tags = tags_of(group), matches = matching(tags, table_hash);
    __s32 index = matches ? search_group(client, service, protocol, group, matches) : ABSENT;
    if (index != ABSENT) return group * 8 + index;
    if (!has_overflowed(tags, table_hash)) break;
  }
  return ABSENT;
}

// As `find_entry`, without the inlined first probe.
static __always_inline struct flow_entry *entry_of(const struct flow *flow) {
  __u32 found = search_entry(flow->client, joined(flow->vip_id, flow->ports), flow->protocol, flow->table_hash);
  return entry_in(record_at(&flow_entries, found / 8), found % 8);
}

// Returns the flow's entry, or 0; the tags alone detect most misses. After a hit on this queue, the group's entries are
// prefetched, so that the cache misses for tags and entries overlap.
static __always_inline struct flow_entry *find_entry(const struct flow *flow) {
  __u32 table_hash = flow->table_hash, at = group_of(table_hash);
  struct flow_group *group = record_at(&flow_entries, at);
  __u64 *finds_entries = &queue_at(flow->queue)->finds_entries;
  if (rarely(!group)) return 0;
  if (*finds_entries)
    for (int index = 0; index <= 4; index += 2) READ_ONCE(group->entries[index].seen);
  __u64 tags = tags_of(at), matches = matching(tags, table_hash);
  if (matches) {
    struct flow_entry *entry = entry_in(group, first_match(matches));
    if (usually(entry) && has_key(entry, flow->client, joined(flow->vip_id, flow->ports), flow->protocol)) {
      *finds_entries = true;
      return entry;
    }
  } else if (usually(!has_overflowed(tags, table_hash))) {
    *finds_entries = false;
    return 0;
  }
  return entry_of(flow);
}

// Returns the word `member` of an entry in the low half, and its generation in the high half.
static __always_inline __u64 state_of(const struct flow_entry *entry) { return READ_ONCE(*(__u64 *)&entry->member); }

static __always_inline struct binding binding_in(__u64 state) {
  return (struct binding){state & MEMBER_BITS, state >> 32};
}

// Binds an entry to `to`, with HAS_OPENED as given and no CLOSED or HAS_SUCCESSOR. False: it is no longer `before`.
static __always_inline bool move_entry(struct flow_entry *entry, __u64 before, struct binding to, bool has_opened) {
  __u32 word = (before & (CLASS_BITS << CLASS_SHIFT | HANDED_OVER)) | (has_opened ? HAS_OPENED : 0) | to.member;
  return __sync_val_compare_and_swap((__u64 *)&entry->member, before, joined(to.generation, word)) == before;
}
