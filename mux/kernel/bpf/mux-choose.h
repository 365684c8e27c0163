// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Finds the DIP of a packet, as `mux/dataplane/dip-selector.ts` does and from the same tables. `choose`, at the end of
// this file, is the whole decision for both families and both hooks. The hot path makes no function call.
//
//   SNAT range          -> its DIP, without any state
//   rule, inbound NAT   -> the flow table, the pending flows, then the stick and Maglev tables, or the port's DIP
//   nothing             -> dropped
//
// A flow that the program begins is *pending*. The pipeline later reads the reports of its SYN and its second packet,
// creates an entry, and offloads the flow (HANDED_OVER). The pipeline gets none of the packets themselves.
//
// Invariants
// (C1) An entry of the flow table takes precedence over a pending flow.
// (C2) A single packet never evicts a trusted flow. It is not reported to the pipeline, unless it is a SYN.
// (C3) The pipeline gets the packets that may move a flow to another DIP, or that need an answer. See also
//      `mux-alone.h`.
// (C4) No packet is dropped for a missing rule or DIP while the pipeline is changing the tables.
// (C5) With least connections, a SYN with the five-tuple of an open or half-open connection stays with that member, if
//      the member is READY. So SYNs that a flood repeats do not reach the pipeline. The same holds after a close, if
//      the SYN would evict another flow's rival from the SYN cache: that flow's ACK would miss its member.
// (C6) In a flood, a flow is forwarded without state only if its next packets will find the same DIP: no table has its
//      five-tuple, and it goes to the owner of its Maglev slot. Least connections is suspended meanwhile.
#pragma once
#include "mux-alone.h"
#include "mux-floods.h"
#include "mux-sticky.h"

// True if the source is a VIP. False if `is_alone`, like `is_capturing`: FastPath and captures need the process.
static __always_inline bool is_from_vip(const struct flow *flow, bool is_alone) {
  return rarely(find_vip(flow->source)) && !is_alone;
}

static __always_inline bool is_capturing(bool is_alone) { return rarely(shared.is_capturing) && !is_alone; }

// True for path tests and, during a capture, for packets from a VIP, because a VIP's capture includes its outbound
// packets. The pipeline gets both kinds, unless their flow is offloaded.
static __always_inline bool is_awaited(const struct flow *flow, bool is_alone) {
  if (rarely((__u16)flow->ports == PATH_TEST_PORT) && flow->protocol == IPPROTO_UDP) return true;
  return is_capturing(is_alone) && search_vip(flow->source.first, flow->source.last);
}

// True if this MUX announces the VIP. `first`, `last`: the halves of its `struct host_address`.
__noinline int is_announced(__u64 first, __u64 last) {
  struct address vip;
  for (int at = 0; at < 4; at++) vip.word[at] = bpf_htonl(word_of((struct host_address){first, last}, at));
  return is_listed_vip(&vip);
}

// Drops the packet, unless its VIP is not announced: this server may then use the address for something else.
static __always_inline struct decision refuse(const struct flow *flow, enum drop_reason reason, enum role role,
                                              bool is_alone) {
  bool is_sure = !READ_ONCE(shared.is_changing) && !is_capturing(is_alone); // (C4)
  return without_flow(is_sure && is_announced(flow->destination.first, flow->destination.last) ? DROP(reason) : UNSURE,
                      role);
}

// Returns `decision`, or a drop with the reason NO_DIP if its `dip` is ABSENT.
static __always_inline struct decision or_refuse(const struct flow *flow, struct decision decision, bool is_alone) {
  return rarely(decision.dip == ABSENT) ? refuse(flow, NO_DIP, decision.role, is_alone) : decision;
}

// Decides about a packet to a port without an owner. `former`: the `dip` of a `struct former`.
static __always_inline struct decision to_closed_port(const struct flow *flow, __s32 former, bool is_alone) {
  if (former >= 0) return for_pipeline(); // its rule has been removed (C3)
  return shared.relay_credit > 0 ? without_flow(UNSURE, RELAYED) : refuse(flow, NO_RULE, STATELESS, is_alone);
}

// Picks a member of the rule's pool. `is_open`: the packet is in mid-stream. `open_at`, `counts`: see `dispatch`.
static __always_inline struct pick pick_member(const struct flow *flow, bool is_open, __s32 open_at, bool counts) {
  const struct pool *pool = pool_of(flow);
  if (rarely(!pool)) return (struct pick){UNSURE};
  enum pool_table table = READ_ONCE(pool->table);
  __u32 slots = pool->slots;
  if (rarely(table == NO_TABLE)) return (struct pick){UNSURE};
  if (rarely(!slots) || (rarely(table == RESTING_MEMBERS) && !is_open)) return (struct pick){ABSENT};
  __u32 hash = usually(table == MAGLEV_TABLE) ? flow->slot_hash : flow->hash;
  __s32 owner = word_at(&maglev, pool->first + hash % slots);
  __s32 sticky = rarely(has_flag(flow, STICKS)) ? sticky_member(hash, pool->id) : ABSENT;
  if (is_open || !has_flag(flow, DISPATCHES)) return (struct pick){sticky == ABSENT ? owner : sticky, NO_TAG};
  struct pick stay = sticky < 0 ? (struct pick){sticky} : stay_at(flow, pool, sticky, owner);
  if (rarely(stay.member != ABSENT)) return stay;
  return dispatch(flow, pool, owner, open_at, counts);
}

// Decides about a segment in mid-stream of an unknown connection to a rule's port. It begins no flow.
static __always_inline struct decision in_mid_stream(const struct flow *flow, bool is_alone) {
  __s32 member = pick_member(flow, true, ABSENT, false).member;
  __s32 dip = usually(member >= 0) ? backend_of(member, IPPROTO_TCP).dip : member;
  if (rarely(has_flag(flow, IS_MOVED)) && dip >= 0) return refuse(flow, RULE_MOVED, MID_STREAM, is_alone);
  return or_refuse(flow, without_flow(dip, MID_STREAM), is_alone);
}

// Selects the member and the DIP for a new flow. The result's `dip` may be ABSENT or UNSURE.
static __always_inline struct decision bind(const struct flow *flow, __s32 open_at, bool counts) {
  if (rarely(flow->kind == NAT_PORT))
    return (struct decision){find_dip(target_of(flow)), BEGINS, NO_TAG, {PINNED, target_of(flow)}};
  struct pick pick = pick_member(flow, false, open_at, counts);
  if (rarely(pick.member < 0)) return without_flow(pick.member, BEGINS);
  struct backend backend = backend_of(pick.member, flow->protocol);
  return (struct decision){backend.dip, BEGINS, pick.tag, {pick.member, backend.generation}};
}

// True if the stick table has another member than `member` for this client, and would send its next segment there.
static __always_inline bool bypasses_sticky(const struct flow *flow, __s32 member) {
  const struct pool *pool = pool_of(flow);
  __s32 sticky = pool ? sticky_member(flow->slot_hash, pool->id) : ABSENT;
  return sticky >= 0 && sticky != member;
}

// True if a flow needs state even in a flood (C6): it bypasses its slot's owner, or its next segments would be dropped
// (IS_MOVED) or left to the previous process. A sample of datagrams gets state too, so that busy flows get an entry.
static __always_inline bool needs_state(const struct flow *flow, __s32 tag, __s32 member) {
  if (rarely(tag > 0 && (tag & TAG_FIELD_BITS) != TO_OWNER)) return true;
  if (rarely(has_flag(flow, STICKS)) && tag > 0 && bypasses_sticky(flow, member)) return true;
  if (rarely(has_flag(flow, IS_MOVED)) || rarely(shared.defers)) return true;
  return is_flood_sample(flow->queue) && !begins_handshake(flow);
}

// True if `decision` sends an existing flow to another DIP or member, and only the pipeline may move the flow (C3).
static __always_inline bool would_move(const struct flow *flow, const struct former *former, struct decision decision) {
  bool differs =
      decision.dip != former->dip || (flow->kind == RULE_PORT && decision.binding.member != former->binding.member);
  return former->dip >= 0 && differs && (decision.dip < 0 || !may_move(flow, former->marks));
}

// Decides about a packet off the hot path, given where its flow went before. A constant `former` removes most code.
static __always_inline struct decision choose_after(const struct former *former, const struct flow *flow,
                                                    struct vip *vip, bool is_alone) {
  bool is_syn = begins_handshake(flow), is_of_rule = flow->kind == RULE_PORT;
  bool is_connection = is_of_rule && flow->protocol == IPPROTO_TCP;
  bool may_go_alone = is_alone && is_of_rule && (is_syn || !is_connection);
  enum role urgency = former->marks || shared.urgent_credit > URGENT_RESERVE ? URGENT : STATELESS;
  if (former->dip == UNSURE && !may_go_alone) return without_flow(UNSURE, urgency); // (C3)
  if (rarely(!flow->kind)) return to_closed_port(flow, former->dip, is_alone);
  if (former->marks & HANDED_OVER && former->dip >= 0 && !is_syn)
    return (struct decision){former->dip, CHANGES, NO_TAG, former->binding};
  if (is_connection && !is_syn && former->dip < 0) return in_mid_stream(flow, is_alone);
  if (is_connection && is_from_vip(flow, is_alone)) return for_pipeline(); // FastPath may redirect the connection
  if (is_capturing(is_alone)) return for_pipeline();
  if (!is_syn && former->dip >= 0) return (struct decision){former->dip, CONTINUES, NO_TAG, former->binding};

  // The packet begins a flow, which may reuse the five-tuple of an earlier one (C5).
  bool is_in_flood = is_flooded(vip, flow->queue) && former->dip == UNSEEN;
  bool counts = has_flag(flow, COUNTS) && !is_in_flood && !(former->dip == UNSEEN && vip->rest_ms);
  struct decision decision = bind(flow, former->stays ? former->binding.member : ABSENT, counts);
  if (former->dip == UNSURE || would_move(flow, former, decision)) {
    if (!may_go_alone) return without_flow(UNSURE, urgency); // (C3)
    if (decision.dip >= 0) return (struct decision){decision.dip, MOVES, decision.tag, decision.binding};
  }
  if (former->dip >= 0) decision.role = REOPENS;
  if (is_in_flood && !needs_state(flow, decision.tag, decision.binding.member)) decision.role = FLOODS;
  return or_refuse(flow, decision, is_alone);
}

// Per-CPU results of `read_former` and `choose_again`. They would not fit the stack of older kernels.
struct recall {
  struct former former;
  struct decision decision;
};
PER_PROCESSOR(recalls, struct recall);

// As `choose_after`, but not inlined.
__noinline int choose_again(const struct flow *flow, struct vip *vip, __u32 is_alone, struct recall *recall) {
  if (flow && vip && recall) recall->decision = choose_after(&recall->former, flow, vip, is_alone);
  return 0;
}

// Decides about a packet whose flow has this entry, or may be pending if `entry` is 0. `flow` is the per-CPU copy.
static __always_inline struct decision choose_for_seen(const struct flow *flow, struct flow_entry *entry,
                                                       struct vip *vip, bool is_alone) {
  struct recall *recall = only_value(&recalls);
  if (!recall) return for_pipeline();
  read_former(flow, entry, &recall->former);
  choose_again(flow, vip, is_alone, recall);
  if (is_alone && recall->decision.role == MOVES) choose_alone(flow, entry, &recall->decision);
  return recall->decision;
}

// Sets the VIP, the port's owner and the table hash of a flow that `read_packet` has parsed. Returns the VIP's slot, or
// UNSURE if the program cannot handle the packet.
static __always_inline __s32 locate(struct flow *flow) {
  __u64 vip = usually(shared.balances) ? find_vip(flow->destination) : 0;
  if (rarely(!vip)) return UNSURE;
  flow->vip_id = vip;
  struct service service = find_service(flow->vip_id, flow->protocol, flow->ports);
  if (rarely(service.owner == UNSURE)) return UNSURE;
  if (usually(service.owner != ABSENT)) {
    flow->kind = service.kind;
    flow->owner = service.owner;
  }
  flow->client = client_of(flow->source);
  flow->table_hash = table_hash_of(flow);
  return vip >> 32;
}

// Decides about a flow that `locate` has filled, and adds its hash. `vip`: the record of this queue. Counts nothing.
static __always_inline struct decision choose(struct flow *flow, struct vip *vip, bool is_alone) {
  // Replies to SNAT ports need no state, and their hash only spreads them over paths.
  if (flow->kind == SNAT_RANGE) {
    if (is_awaited(flow, is_alone)) return for_pipeline();
    flow->hash = flow->table_hash;
    return or_refuse(flow, without_flow(find_dip(target_of(flow)), STATELESS), is_alone);
  }

  // Hot path: the flow is offloaded, and its entry names the member. For HAS_OPENED see H7 in `handshakes.ts`.
  struct flow_entry *entry = find_entry(flow);
  __u64 state = entry ? state_of(entry) : 0;
  bool is_handed_over = state & HANDED_OVER && !begins_handshake(flow);
  if (usually(is_handed_over)) {
    if (rarely(entry->seen != shared.now)) entry->seen = shared.now;
    if (rarely(!(state & HAS_OPENED)) && !is_last(flow)) __sync_fetch_and_or(&entry->member, HAS_OPENED);
    flow->hash = entry->protocol_and_hash; // the tunnel needs only the low bits
    if (usually(!(state & HAS_SUCCESSOR)) && usually(!is_last(flow)) && usually(flow->kind) &&
        is_settled(flow, state & MEMBER_BITS)) {
      __s32 dip = dip_of(binding_in(state), flow->protocol);
      if (usually(dip >= 0)) return without_flow(dip, STATELESS);
    }
  }

  // All other packets need the flow hash. Most of them have neither an entry nor a pending flow.
  if (is_awaited(flow, is_alone) && !is_handed_over) return for_pipeline();
  bool may_be_seen = entry || may_be_pending(flow->table_hash);
  add_hashes(flow);
  if (rarely(may_be_seen)) return choose_for_seen(copy_of(flow), entry, vip, is_alone);
  return choose_after(&(struct former){UNSEEN}, flow, vip, is_alone);
}
