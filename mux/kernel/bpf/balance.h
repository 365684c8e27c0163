// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Look-ups in the configuration tables: VIPs, ports, Maglev tables and members. The pipeline may write these tables
// concurrently.
//
// The verifier checks a global function once, and a static one at each call. But a call costs as much as two look-ups.
// So the first probe of each hash table search is inlined, and a global function does the further probes.
#pragma once
#include "../../../lib/linux/bpf/flow-hash.h"
#include "mux.h"

// Maximum numbers of probes in one hash table search.
#define VIP_PROBES_MAX 32 // `mux/dataplane/offload/kernel-vips.ts`
#define PORT_PROBES_MAX 4 // `mux/dataplane/offload/kernel-ports.ts`

#define RANGE_SHIFT 3 // `lib/dataplane/layouts.ts`

// Results of a failed look-up. ABSENT: no such record exists. UNSURE: the packet must go to the pipeline.
#define ABSENT (-1)
#define UNSURE (-2)
#define FURTHER (-3) // result of one probe: the search goes on

static __always_inline __u64 joined(__u32 high, __u32 low) { return (__u64)high << 32 | low; }

// An address as four words in host order, paired as in memory. IPv4 is ::ffff:a.b.c.d. Two 64-bit numbers can stay in
// registers, even as the arguments of a call.
struct host_address {
  __u64 first, last;
};

static __always_inline __u32 word_of(struct host_address address, int at) {
  return (at < 2 ? address.first : address.last) >> (at & 1) * 32;
}

static __always_inline struct host_address in_host_order(const __be32 *word) {
  return (struct host_address){joined(bpf_ntohl(word[1]), bpf_ntohl(word[0])),
                               joined(bpf_ntohl(word[3]), bpf_ntohl(word[2]))};
}

// `words` are aligned to 8 bytes.
static __always_inline void write_address(__u32 *words, struct host_address address) {
  ((__u64 *)words)[0] = address.first;
  ((__u64 *)words)[1] = address.last;
}

static __always_inline __u32 home_of_vip(struct host_address address) {
  return mix_words(word_of(address, 0), word_of(address, 1), word_of(address, 2), word_of(address, 3));
}

// Probes one index of `vip_addresses`. Returns the VIP as `find_vip` does, 0 if the index is free, or FURTHER.
static __always_inline __s64 probe_vip(struct host_address address, __u32 index) {
  const struct vip_address *vip = record_at(&vip_addresses, index & vip_address_mask);
  __u32 id = usually(vip) ? READ_ONCE(vip->id) : 0;
  if (!id) return 0;
  const __u64 *other = (const __u64 *)vip->address;
  if (rarely(other[1] != address.last) || rarely(other[0] != address.first)) return FURTHER;
  return usually(id != VIP_REMOVED) ? joined(vip->vip & ~(1u << 31), id) : FURTHER;
}

// As `find_vip`, but not inlined.
__noinline __s64 search_vip(__u64 first, __u64 last) {
  struct host_address address = {first, last};
  __u32 home = home_of_vip(address);
#pragma clang loop unroll(disable)
  for (__u32 probe = 0; probe < VIP_PROBES_MAX; probe++) {
    __s64 vip = probe_vip(address, home + probe);
    if (vip != FURTHER) return vip;
  }
  return 0;
}

// Returns the id of a VIP in the low half of the result, and its slot in the high half. 0: there is none.
static __always_inline __u64 find_vip(struct host_address address) {
  __s64 vip = probe_vip(address, home_of_vip(address));
  return rarely(vip == FURTHER) ? search_vip(address.first, address.last) : vip;
}

// Probes one bucket. `wanted`: `id` and `key` of a `struct port`. Returns as `search_port`, or FURTHER.
static __always_inline __s64 probe_port(__u64 wanted, __u32 index) {
  struct port_bucket *bucket = record_at(&port_buckets, index & port_bucket_mask);
  if (rarely(!bucket)) return UNSURE;
  volatile __u64 *port = (volatile __u64 *)bucket->ports;
#pragma clang loop unroll(disable)
  for (__s64 left = READ_ONCE(bucket->end) % (PORTS_IN_BUCKET + 1);; left--, port += 2) {
    asm volatile("" : "+r"(left)); // clang would test for 0, from which Linux 6.1 learns no bound
    if (left <= 0) break;
    if (port[0] != wanted) continue;
    __s64 owner = port[1];
    return usually(port[0] == wanted) ? owner : UNSURE; // the pipeline may have reused the record meanwhile
  }
  return rarely(bucket->spilled) ? FURTHER : ABSENT;
}

// Returns the bits of a record's `struct owner`, ABSENT or UNSURE.
__noinline __s64 search_port(__u32 id, __u32 key) {
  __u32 home = mix_words(0, 0, id, key);
#pragma clang loop unroll(disable)
  for (__u32 probe = 0; probe < PORT_PROBES_MAX; probe++) {
    __s64 owner = probe_port(joined(key, id), home + probe);
    if (owner != FURTHER) return owner;
  }
  return UNSURE;
}

// As `search_port`, with the first probe inlined for the hot path.
static __always_inline __s64 find_port(__u32 id, __u32 key) {
  __s64 owner = probe_port(joined(key, id), mix_words(0, 0, id, key));
  return rarely(owner == FURTHER) ? search_port(id, key) : owner;
}

// The owner of a VIP's port. `owner`: the bits of a `struct owner`, or ABSENT or UNSURE, for which `kind` is invalid.
struct service {
  enum port_kind kind;
  __s64 owner;
};

// `ownerOfPort` in `lib/dataplane/port-owner.ts`: exact rule, inbound NAT port, SNAT range, all-port rule.
static __always_inline struct service find_service(__u32 vip_id, __u32 protocol, __u16 port) {
  __u32 of_protocol = protocol << 16;
  __s64 owner = find_port(vip_id, RULE_PORT | of_protocol | port);
  if (usually(owner != ABSENT)) return (struct service){RULE_PORT, owner};
  owner = find_port(vip_id, NAT_PORT | of_protocol | port);
  if (owner != ABSENT) return (struct service){NAT_PORT, owner};
  owner = find_port(vip_id, SNAT_RANGE | of_protocol | port >> RANGE_SHIFT);
  if (owner != ABSENT) return (struct service){SNAT_RANGE, owner};
  owner = search_port(vip_id, RULE_PORT | of_protocol);
  return (struct service){RULE_PORT, owner == ABSENT ? search_port(vip_id, RULE_PORT) : owner};
}

// Returns the index in `dips`, ABSENT or UNSURE.
static __always_inline __s32 find_dip(__u32 dip_id) { return find_port(dip_id, DIP_SLOT); }

// Returns a word of an array of `struct two_words`; UNSURE if the index is beyond its end.
static __always_inline __s32 word_at(void *array, __u32 index) {
  const struct two_words *both = record_at(array, index / 2);
  return usually(both) ? both->word[index & 1] : UNSURE;
}

// A member's index in `dips`, which may be ABSENT or UNSURE, and the generation of its flows of one protocol.
struct backend {
  __s32 dip;
  __u32 generation;
};

static __always_inline struct backend backend_of(__u32 member, __u32 protocol) {
  const struct member *record = record_at(&members, member);
  if (rarely(!record)) return (struct backend){UNSURE};
  return (struct backend){record->dip, protocol == IPPROTO_TCP ? record->generations[0] : record->generations[1]};
}

// Returns the index in `dips` for a flow's binding; negative: the binding is stale, or the member has no host.
static __always_inline __s32 dip_of(struct binding binding, __u32 protocol) {
  struct backend backend = backend_of(binding.member, protocol);
  return usually(backend.generation == binding.generation) ? backend.dip : ABSENT;
}
