// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A program is *alone* while its process is late or has ended. It then forwards by the last tables, and decides what it
// would else leave to the pipeline:
//
// - A SYN for the ports of a flow goes to the flow's member while the flow may be open, or while that member takes new
//   connections. Else it moves the flow to the pool's choice, and so does a datagram whose DIP is gone.
// - Packets of captures and connections from other VIPs are forwarded like others, without capture and FastPath.
//
// Only pools that dispatch tell which members take new connections. In the others, a SYN therefore moves a handshake or
// a half-closed connection whose slot has a new owner.
#pragma once
#include "mux-choose.h"

// The flow that has a packet's ports already. `member` NO_MEMBER: there is none.
struct former {
  __u32 member, generation;
  bool may_be_open, has_successor, was_returned;
};

// `record`: the flow's entry, or 0. `of_entry`: its member and generation.
static __always_inline struct former former_flow(const struct choice *choice, const struct flow_record *record,
                                                 __u64 of_entry) {
  struct young young = {};
  bool is_young = find_young(&choice->id, choice->place, &young);
  bool is_confirmed = is_young && young.member & IS_CONFIRMED;
  if (!record)
    return (struct former){is_young ? binding_of(&young).member : NO_MEMBER, young.generation, is_confirmed, false,
                           young.member & IS_RETURNED};
  bool has_opened = record->queue != UNTRUSTED || is_confirmed;
  return (struct former){of_entry & MEMBER_BITS, of_entry >> 32, has_opened && !(of_entry & CLOSED),
                         of_entry & HAS_SUCCESSOR};
}

// Sends the packet to the former member instead of the chosen one, unless the flow is to move.
static __always_inline void keep(struct choice *choice, const struct former *former) {
  if (former->member == NO_MEMBER || former->member == choice->binding.member) return;
  __s32 dip = dip_of(&(struct binding){former->member, former->generation}, choice->id.protocol);
  struct load *load = choice->note == NO_NOTE ? 0 : load_of(former->member);
  struct pool *pool = pool_of(choice);
  bool takes_new = load && pool && load->pool_id == pool->id && rank_of(load, &choice->search) != AVOIDED;
  // An earlier copy of the SYN may have gone to the chosen member.
  bool is_copy = former->has_successor || member_of_copy(choice->place, choice->binding.opening) != ABSENT;
  if (dip < 0 || !(former->may_be_open || (takes_new && !is_copy))) return;
  choice->note = load ? load->tag | (choice->note & MAY_RETURN) : NO_NOTE;
  choice->binding.member = former->member;
  choice->binding.generation = former->generation;
  choice->dip = dip;
}

// Decides about a packet to a rule's port that `choose` has left to the pipeline.
__noinline int choose_alone(struct choice *choice) {
  if (!choice || choice->kind != RULE_PORT) return UNKNOWN;
  bool is_tcp = choice->id.protocol == IPPROTO_TCP;
  if (is_tcp ? !is_first(&choice->inner) : (__u16)choice->id.ports == PATH_TEST_PORT) return UNKNOWN;
  __s32 entry = find_entry(&choice->id, choice->place);
  struct flow_record *record = entry < 0 ? 0 : bpf_map_lookup_elem(&flow_records, &entry);
  if (!record && entry != ABSENT) return UNKNOWN;
  __u64 before = record ? READ_ONCE(*(__u64 *)&record->member) : 0;
  choice->id.hash = flow_hash(choice, BY_FIVE_TUPLE);
  struct former former = former_flow(choice, record, before);
  enum verdict verdict = choose_anew(choice, ABSENT);
  if (verdict != FORWARDED) return verdict;
  keep(choice, &former);
  if (former.was_returned && former.member == choice->binding.member) choice->role = RETURNS; // the mark stays
  if (!record) return FORWARDED;
  choice->role = REOPENS;
  return move_entry(record, before, &choice->binding) ? FORWARDED : UNKNOWN;
}
