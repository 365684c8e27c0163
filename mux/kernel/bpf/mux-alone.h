// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A program is *alone* while its process is late or has ended. It then forwards by the last tables, and decides what it
// would else leave to the pipeline:
//
//   a SYN or a datagram whose flow has another member   -> that member while the flow may be open, else the pool's
//   choice packets of captures, connections from other VIPs    -> forwarded like others, without capture and FastPath
#pragma once
#include "mux-choose.h"

// Returns the member of the flow that has these ports and may be open, with its generation; else NO_MEMBER.
static __always_inline struct binding former_binding(struct choice *choice, __u64 of_entry, bool has_entry) {
  if (has_entry) return (struct binding){of_entry & CLOSED ? NO_MEMBER : of_entry & MEMBER_BITS, of_entry >> 32};
  return follow_young(choice) < 0 ? (struct binding){NO_MEMBER} : choice->binding;
}

// Sends the packet to that member instead of the chosen one, even if it drains. So no SYN moves an open connection.
static __always_inline void keep(struct choice *choice, const struct binding *former) {
  __s32 dip = former->member == NO_MEMBER ? ABSENT : dip_of(former, choice->id.protocol);
  if (dip < 0 || former->member == choice->binding.member) return;
  struct load *load = choice->note == NO_NOTE ? 0 : load_of(former->member);
  choice->note = load ? load->tag : NO_NOTE;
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
  struct binding former = former_binding(choice, before, record);
  enum verdict verdict = choose_anew(choice, ABSENT);
  if (verdict != FORWARDED) return verdict;
  keep(choice, &former);
  if (!record) return FORWARDED;
  choice->role = REOPENS;
  __u32 kept = before & (CLASS_BITS << CLASS_SHIFT | HANDED_OVER);
  __u64 after = (__u64)choice->binding.generation << 32 | kept | choice->binding.member;
  return __sync_val_compare_and_swap((__u64 *)&record->member, before, after) == before ? FORWARDED : UNKNOWN;
}
