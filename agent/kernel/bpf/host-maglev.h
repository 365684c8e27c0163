// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Selects among backends that share a locator and a VIP port. As in `agent/dataplane/dip-choice.ts`, a new flow goes to
// the owner of its Maglev slot, unless the backend tag of its SYN or datagram names another backend. The agent gets the
// flow if the selected backend is not at this locator.
#pragma once
#include "../../../lib/linux/bpf/flow-hash.h"
#include "host.h"

#define MAGLEV_PARAMS_MAX 8192
#define PAGE_SLOTS 1024
#define OWNER_PAGES 2048 // 128 tables of the default size

// `at`: the backend's locator. If several backends share the locator and port, `at` has the backend's number in its
// last word instead. `port` is in network order.
struct endpoint_key {
  struct address at, vip;
  __u16 port, protocol;
};
// `first`, `size`: the slots of the pool in `slot_owners`.
struct maglev_params {
  __u32 hash_key[2], distribution, first, size, reads_tags;
};
// The number of the backend that owns each Maglev slot; 0: the owner is not at this locator.
struct owner_page {
  __u16 backends[PAGE_SLOTS];
};

// In the keys of this map, `at` is always the locator.
HASH_MAP(maglev_params, struct endpoint_key, struct maglev_params, MAGLEV_PARAMS_MAX);
SHARED_ON_DEMAND(slot_owners, 1, struct owner_page, OWNER_PAGES);
// Maps a backend tag to the backend's number.
HASH_MAP(tagged, __u32, __u32, 1024);

static __always_inline void hash_address(struct sip *sip, const struct address *address, bool is_ipv6) {
  for (int at = 0; is_ipv6 && at < 3; at++) sip_word(sip, address->word[at]);
  sip_word(sip, address->word[3]);
}

// Returns the number of the backend for a flow from the wire; 0: there is none.
static __noinline __u32 choose_backend(const struct maglev_params *maglev, const struct flow_key *flow, bool is_ipv6) {
  struct sip sip = begin_flow_hash(maglev->hash_key[0], maglev->hash_key[1]);
  hash_address(&sip, &flow->source, is_ipv6);
  hash_address(&sip, &flow->destination, is_ipv6);
  __u32 ports = flow->source_port | (__u32)flow->destination_port << 16;
  __u32 hash = end_flow_hash(&sip, is_ipv6 ? 6 : 4, ports, (__u8)flow->protocol, maglev->distribution);
  __u32 slot = maglev->first + hash % maglev->size;
  __u32 number = slot / PAGE_SLOTS;
  void *pages = only_value(&slot_owners);
  struct owner_page *page = pages ? bpf_map_lookup_elem(pages, &number) : 0;
  return page ? page->backends[slot % PAGE_SLOTS] : 0;
}
