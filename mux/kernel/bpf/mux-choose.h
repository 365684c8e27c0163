// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Finds the DIP of a packet, as `mux/dataplane/dip-selector.ts` does and from the same tables.
//
//   SNAT range          -> its DIP, without any state
//   rule, inbound NAT   -> the flow table, then the young flows, then the Maglev table or the port's DIP
//   nothing             -> dropped
//
// A flow that the program begins is *young*. The pipeline reads later about its SYN and its second packet, gives it an
// entry, and hands it over. No packet of it reaches the pipeline.
//
// Invariants
// (C1) An entry of the flow table comes before a young flow.
// (C2) A single packet takes no room from trusted flows. Unless it is a SYN, the pipeline does not hear of it.
// (C3) The pipeline gets the packets that may move a flow to another DIP, or that need an answer. See also
//      `mux-alone.h`.
// (C4) Tables in the middle of a change drop no packet.
// (C5) With least connections, a client that uses its port again mostly gets another member. If it has closed the
//      former connection, the program itself moves the entry when the handshake ends. Else the SYN stays with the
//      member of that one, if it is ready.
#pragma once
#include "mux-dispatch.h"
#include "mux-young.h"

#define RANGE_SHIFT 3      // `lib/dataplane/layouts.ts`
#define MAY_RETURN 0x10000 // beside a note: the SYN gets `RETURNABLE_TTL`

// `header_bytes`: length of the IP and the transport header. `sequence`, `checksum`: in network order.
struct inner {
  __u32 bytes, sequence;
  __u16 header_bytes, checksum;
  __u8 family, tcp_flags;
};

// The received packet. `available` is the length of the IP packet as received. `segment_bytes`: size of the pieces of a
// super-packet; 0: it is none. `ways`: those that the program can take. `is_alone`: see `mux-alone.h`.
struct received {
  __u32 available, segment_bytes, segments;
  __u16 queue;
  __u8 ways;
  bool is_alone;
};

// UNKNOWN: the program does not handle the packet, and has counted nothing.
enum verdict { UNKNOWN, FORWARDED, DROPPED };

// What a packet means for its flow. KNOWN: the flow has been handed over. REOPENS: a SYN for the ports of a flow.
// RETURNS: a SYN that comes back from a host. RELAYED: it has no owner, and goes to the pipeline.
enum role { STATELESS, KNOWN, BEGINS, REOPENS, RETURNS, CONTINUES, RELAYED };

// A packet with ports, and what was found out about it. It would not fit the stack of older kernels.
struct choice {
  // The caller fills these, and the source, ports and protocol of the id.
  struct flow_id id;
  struct host_address destination;
  struct received from;
  struct inner inner;
  enum verdict verdict;
  enum drop_reason reason;
  enum role role;
  enum port_kind kind; // of `owner`; 0: the port has none
  __u32 vip, dip;      // slots
  __u32 place;         // in the flow table
  __u32 entry, marks;  // of the flow there; `marks` 0: it has none, or no entry
  __s32 note;          // for a SYN, perhaps with MAY_RETURN; or NO_NOTE
  __s32 open_at;       // member of an open flow with these ports, or ABSENT
  bool is_unknown;     // a segment in mid-stream of a connection that the tables lack
  enum dispatch dispatch;
  struct owner owner;
  struct binding binding;
  struct search search;
};
PER_PROCESSOR(choices, struct choice);

// True for a SYN without ACK.
static __always_inline bool is_first(const struct inner *inner) {
  return (inner->tcp_flags & (TCP_SYN | TCP_ACK)) == TCP_SYN;
}

static __always_inline bool is_mapped(const __u32 *word) { return !(word[0] | word[1] | (word[2] ^ IPV4_MAPPED)); }

// Both are false for a program that is alone, since only the pipeline captures and redirects.
static __always_inline bool is_from_vip(const struct choice *choice) {
  return find_vip((const struct host_address *)choice->id.source) && !choice->from.is_alone;
}

static __always_inline bool is_capturing(const struct choice *choice) {
  return shared.is_capturing && !choice->from.is_alone;
}

// True if the checksum is only that of the pseudo header: a virtual card has left it to hardware that does not exist.
// XDP does not report this state. The third word of a mapped address is a zero in this arithmetic.
static __always_inline bool is_unfinished(const struct choice *choice) {
  const struct inner *inner = &choice->inner;
  __u64 sum = choice->id.protocol + inner->bytes - ip_header_bytes(inner->family == 6);
  for (int at = 0; at < 4; at++) sum += (__u64)choice->id.source[at] + choice->destination.word[at];
  for (int fold = 0; fold < 4; fold++) sum = (sum & 0xffff) + (sum >> 16);
  return sum == bpf_ntohs(inner->checksum);
}

__noinline __u32 flow_hash(const struct choice *choice, __u32 distribution) {
  if (!choice) return 0;
  const struct flow_id *id = &choice->id;
  struct sip s = begin_flow_hash(shared.hash_key[0], shared.hash_key[1]);
  int family = choice->inner.family;
  if (family == 6)
    for (int at = 0; at < 3; at++) sip_word(&s, bpf_htonl(id->source[at]));
  sip_word(&s, bpf_htonl(id->source[3]));
  if (family == 6)
    for (int at = 0; at < 3; at++) sip_word(&s, bpf_htonl(choice->destination.word[at]));
  sip_word(&s, bpf_htonl(choice->destination.word[3]));
  return end_flow_hash(&s, family, bpf_htonl(id->ports), id->protocol, distribution);
}

static __always_inline __s64 try_port(struct choice *choice, enum port_kind kind, __u32 service) {
  choice->kind = kind;
  return find_port(choice->id.vip_id, kind | service);
}

// Fills `kind` and `owner`: exact rule, inbound NAT port, SNAT range, all-port rule. Returns false if unsure.
static __always_inline bool find_owner(struct choice *choice) {
  __u32 protocol = choice->id.protocol << 16;
  __u32 port = choice->id.ports & 0xffff;
  __s64 owner = try_port(choice, RULE_PORT, protocol | port);
  if (owner == ABSENT) owner = try_port(choice, NAT_PORT, protocol | port);
  if (owner == ABSENT) owner = try_port(choice, SNAT_RANGE, protocol | port >> RANGE_SHIFT);
  if (owner == ABSENT) owner = try_port(choice, RULE_PORT, protocol);
  if (owner == ABSENT) owner = try_port(choice, RULE_PORT, 0);
  if (owner == ABSENT || owner == UNSURE) choice->kind = 0;
  __builtin_memcpy(&choice->owner, &owner, sizeof owner);
  return owner != UNSURE;
}

// Drops the packet, unless its VIP is not announced: its address may then still serve another purpose here.
__noinline int refuse(struct choice *choice, __u32 reason) {
  if (!choice || READ_ONCE(shared.is_changing) || is_capturing(choice)) return UNKNOWN; // (C4)
  struct address vip;
  for (int at = 0; at < 4; at++) vip.word[at] = bpf_htonl(choice->destination.word[at]);
  enum listing *what = bpf_map_lookup_elem(&listed, &vip);
  if (!what || *what != ALL) return UNKNOWN;
  choice->reason = reason;
  return DROPPED;
}

// `dip`: index in `dips`, ABSENT or UNSURE.
static __always_inline enum verdict send_to(struct choice *choice, __s32 dip) {
  if (dip < 0) return dip == UNSURE ? UNKNOWN : refuse(choice, NO_DIP);
  choice->dip = dip;
  return FORWARDED;
}

// Fills the binding of the flow's entry, and returns its index in `dips`, ABSENT or UNSURE.
static __always_inline __s32 follow_entry(struct choice *choice) {
  choice->place = place_of(&choice->id);
  __s32 entry = find_entry(&choice->id, choice->place);
  if (entry < 0) return entry;
  struct flow_record *record = bpf_map_lookup_elem(&flow_records, &entry);
  if (!record) return UNSURE;
  __u32 member = READ_ONCE(record->member);
  struct binding binding = {member & MEMBER_BITS, record->generation, .idle_class = choice->owner.idle_class};
  choice->binding = binding;
  choice->id.hash = record->id.hash;
  choice->entry = entry;
  choice->marks = member & (CLOSED | HANDED_OVER | HAS_SUCCESSOR);
  if (choice->marks == HANDED_OVER) choice->open_at = binding.member;
  if (member & HANDED_OVER && !is_first(&choice->inner)) {
    choice->role = KNOWN;
    if (record->seen_by_kernel != shared.now) record->seen_by_kernel = shared.now;
  }
  __s32 dip = member & HAS_SUCCESSOR ? UNSURE : dip_of(&binding, choice->id.protocol);
  return dip < 0 ? UNSURE : dip; // (C3)
}

// Likewise for a young flow. One that is closed gives way to a SYN if its report was lost.
static __always_inline __s32 follow_young(struct choice *choice) {
  struct young young = {};
  if (!find_young(&choice->id, choice->place, &young)) return ABSENT;
  if (young.member & IS_CLOSED && is_first(&choice->inner) && shared.now - young.seen >= REPORT_MS) return ABSENT;
  choice->binding = binding_of(&young);
  if ((young.member & (IS_CONFIRMED | IS_CLOSED)) == IS_CONFIRMED) choice->open_at = choice->binding.member;
  return dip_of(&choice->binding, choice->id.protocol);
}

static __always_inline struct pool *pool_of(const struct choice *choice) {
  __u32 at = choice->owner.target;
  return bpf_map_lookup_elem(&pools, &at);
}

static __always_inline enum dispatch dispatch_of(const struct choice *choice) {
  struct pool *pool = choice->kind == RULE_PORT && choice->owner.lane ? pool_of(choice) : 0;
  if (!pool) return BY_OWNER;
  return pool->dispatch && choice->owner.distribution != BY_FIVE_TUPLE ? BY_RANK : pool->dispatch;
}

static __always_inline struct flow_record *entry_of(const struct choice *choice) {
  __u32 at = choice->entry; // Linux 6.1 takes no key from the argument of a global function
  return choice->marks & HANDED_OVER ? bpf_map_lookup_elem(&flow_records, &at) : 0;
}

static __always_inline bool may_move(const struct choice *choice) {
  return choice->dispatch == BY_CONNECTIONS && choice->marks & CLOSED && choice->marks & HANDED_OVER; // (C5)
}

// Opens an entry for another binding. `before`: its member and generation. False: someone else has changed them.
static __always_inline bool move_entry(struct flow_record *record, __u64 before, const struct binding *binding) {
  __u32 kept = before & (CLASS_BITS << CLASS_SHIFT | HANDED_OVER);
  __u64 after = (__u64)binding->generation << 32 | kept | binding->member;
  return __sync_val_compare_and_swap((__u64 *)&record->member, before, after) == before;
}

// Returns `former`, unless a newer handshake has the flow's ports. Then it returns that one's index in `dips` if the
// packet completes it (C5), and else UNSURE.
__noinline int follow_opening(struct choice *choice, int former) {
  struct opening *opening = choice ? find_opening(choice->place) : 0;
  if (!opening || opening->member == choice->binding.member) return former;
  struct flow_record *record = entry_of(choice);
  bool completes = opening->stage == OPENING && bpf_ntohl(choice->inner.sequence) == opening->sequence + 1;
  if (!record || !completes || !may_move(choice) || is_first(&choice->inner)) return UNSURE;
  struct binding *binding = &choice->binding;
  __u32 kept = record->member & CLASS_BITS << CLASS_SHIFT;
  __u64 before = (__u64)binding->generation << 32 | kept | choice->marks | binding->member;
  binding->member = opening->member;
  binding->generation = opening->generation;
  __s32 dip = dip_of(binding, IPPROTO_TCP);
  return dip >= 0 && move_entry(record, before, binding) ? dip : UNSURE;
}

// Returns the member for a SYN to a pool that dispatches, or UNSURE. `owner`: that of its slot. Sets the note.
static __always_inline __s32 dispatch(struct choice *choice, const struct pool *pool, __u32 hash, __s32 owner) {
  struct search *search = &choice->search;
  search->hash = hash;
  search->lane = choice->owner.lane;
  search->counts = choice->dispatch == BY_CONNECTIONS;
  if (search->counts && !opening_at(choice->place)) return UNSURE; // the array has not grown yet
  __s32 member = search->counts ? member_of_copy(choice->place, bpf_ntohl(choice->inner.sequence)) : owner;
  bool is_copy = search->counts && member != ABSENT;
  if (search->counts && !is_copy) member = choice->open_at; // (C5)
  struct load *load = load_of(member);
  if (!load || load->pool_id != pool->id || (!is_copy && rank_of(load, search) != READY)) {
    member = best_candidate(search, pool);
    load = load_of(member);
  }
  if (!load) return UNSURE;
  bool has_other = pool->candidates > 1 && !is_avoided(load, search);
  choice->note = (member == owner ? TO_OWNER : load->tag) | (has_other ? MAY_RETURN : 0);
  return member;
}

// Returns the member that the rule's pool selects, ABSENT or UNSURE. `is_open`: the flow has begun elsewhere.
static __always_inline __s32 select_member(struct choice *choice, bool is_open) {
  struct pool *pool = pool_of(choice);
  if (!pool) return UNSURE;
  enum pool_table table = READ_ONCE(pool->table);
  __u32 slots = pool->slots;
  if (table == NO_TABLE) return UNSURE;
  if (!slots || (table == RESTING_MEMBERS && !is_open)) return ABSENT;
  __u32 hash = choice->id.hash;
  __u32 distribution = choice->owner.distribution;
  if (table == MAGLEV_TABLE && distribution != BY_FIVE_TUPLE) hash = flow_hash(choice, distribution);
  __s32 owner = word_at(&maglev, pool->first + hash % slots);
  return choice->dispatch && !is_open ? dispatch(choice, pool, hash, owner) : owner;
}

// Decides about a segment in mid-stream of an unknown connection to a rule's port. It begins no flow.
static __always_inline enum verdict choose_in_mid_stream(struct choice *choice) {
  if (!shared.second_chance) return UNKNOWN;
  choice->is_unknown = true;
  __s32 member = select_member(choice, true);
  __s32 dip = member < 0 ? member : word_at(&members, member);
  return dip >= 0 && choice->owner.is_moved ? refuse(choice, RULE_MOVED) : send_to(choice, dip);
}

// Gives the flow a new binding. `former`: index in `dips` of its present one; negative: it has none.
__noinline int choose_anew(struct choice *choice, int former) {
  if (!choice) return UNKNOWN;
  struct binding *binding = &choice->binding;
  __u32 former_member = binding->member;
  *binding =
      (struct binding){NO_MEMBER, .idle_class = choice->owner.idle_class, .opening = bpf_ntohl(choice->inner.sequence)};
  if (choice->kind == NAT_PORT) {
    binding->dip_id = choice->owner.target;
  } else {
    __s32 member = select_member(choice, false);
    if (former >= 0 && (member < 0 || (member != former_member && !may_move(choice)))) return UNKNOWN; // (C3)
    if (member < 0) return send_to(choice, member);
    binding->member = member;
    binding->generation = generation_of(member, choice->id.protocol);
  }
  __s32 dip = dip_of(binding, choice->id.protocol);
  if (former >= 0 && dip != former && (dip < 0 || !may_move(choice))) return UNKNOWN; // (C3)
  choice->role = former < 0 ? BEGINS : REOPENS;
  return send_to(choice, dip);
}

// Decides about a SYN, and about any packet whose flow has not been handed over. `former`: as its entry says.
__noinline int choose_unknown(struct choice *choice, int former) {
  if (!choice) return UNKNOWN;
  choice->role = STATELESS;
  if (choice->id.protocol == IPPROTO_UDP && (__u16)choice->id.ports == PATH_TEST_PORT) return UNKNOWN;
  if (shared.is_capturing && is_from_vip(choice)) return UNKNOWN; // a capture of a VIP has its outbound packets, too
  if (choice->kind != SNAT_RANGE) prefetch_young(choice->place);
  if (former < 0) choice->id.hash = flow_hash(choice, BY_FIVE_TUPLE);
  if (choice->kind == SNAT_RANGE) return send_to(choice, find_dip(choice->owner.target));
  if (former < 0) {
    former = follow_young(choice); // (C1)
    if (former >= 0 && choice->dispatch == BY_CONNECTIONS) former = follow_opening(choice, former);
  }
  if (former == UNSURE) return UNKNOWN;
  if (!choice->kind) {
    if (former >= 0) return UNKNOWN; // its rule has been removed (C3)
    if (shared.relay_credit <= 0) return refuse(choice, NO_RULE);
    choice->role = RELAYED;
    return UNKNOWN;
  }
  bool is_syn = is_first(&choice->inner);
  if (choice->kind == RULE_PORT && choice->id.protocol == IPPROTO_TCP) {
    if (!is_syn && former < 0) return choose_in_mid_stream(choice);
    if (is_from_vip(choice)) return UNKNOWN; // FastPath may redirect the connection
  }
  if (is_capturing(choice)) return UNKNOWN;
  if (is_syn || former < 0) return choose_anew(choice, former);
  choice->role = CONTINUES;
  return send_to(choice, former);
}

// Fills the VIP, the owner of the port and the way to dispatch. Returns false if the packet is not for the program.
static __always_inline bool find_service(struct choice *choice) {
  if (!shared.balances) return false;
  if (choice->inner.family == 6 && (is_mapped(choice->id.source) || is_mapped(choice->destination.word))) return false;
  __u64 vip = find_vip(&choice->destination);
  if (!vip) return false;
  choice->id.vip_id = vip;
  choice->vip = vip >> 32;
  if (!find_owner(choice)) return false;
  choice->dispatch = dispatch_of(choice);
  return true;
}

// Returns FORWARDED with `dip`, DROPPED with `reason`, or UNKNOWN. Changes only the choice, and a flow's entry.
__noinline int choose(struct choice *choice) {
  if (!choice) return UNKNOWN;
  choice->role = STATELESS;
  if (!find_service(choice)) return UNKNOWN;
  choice->note = NO_NOTE;
  choice->marks = 0;
  choice->open_at = ABSENT;
  __s32 former = choice->kind == SNAT_RANGE ? ABSENT : follow_entry(choice);
  if (former != ABSENT && choice->dispatch == BY_CONNECTIONS) former = follow_opening(choice, former);
  if (former == UNSURE) return UNKNOWN;
  if (choice->role != KNOWN || !choice->kind) return choose_unknown(choice, former);
  choice->dip = former;
  return FORWARDED;
}

// ---- after the packet has been forwarded ----

static __always_inline void report(const struct choice *choice, enum new_flow_kind kind, bool is_end) {
  __u32 index = choice->from.queue;
  __u64 *count = &shared.queues[index & (QUEUES - 1)].new_flows[kind & 1];
  __u32 at = (index * NEW_FLOW_KINDS + kind) * NEW_FLOWS + (*count & (NEW_FLOWS - 1));
  struct new_flow *new = bpf_map_lookup_elem(&new_flows, &at);
  if (!new) return;
  new->id = choice->id;
  new->binding = choice->binding;
  new->now = shared.now;
  new->tcp_flags = choice->inner.tcp_flags;
  new->is_end = is_end;
  publish(count);
}

// A further packet of a flow that has not been handed over. The young flow limits the rate of reports.
static __always_inline void confirm(const struct choice *choice) {
  struct young young = {};
  __u32 marks = IS_CONFIRMED | (choice->inner.tcp_flags & (TCP_FIN | TCP_RST) ? IS_CLOSED : 0);
  bool is_young = find_young(&choice->id, choice->place, &young);
  struct binding own = binding_of(&young);
  bool is_own = is_young && own.member == choice->binding.member && own.generation == choice->binding.generation;
  if (is_own) marks |= young.member & IS_RETURNED;
  if (is_own && young.member & IS_CONFIRMED) {
    bool closes = marks & ~young.member;
    marks |= young.member & IS_CLOSED;
    if (shared.now - young.seen < REPORT_MS) {
      if (closes)
        store_young(&choice->id, choice->place, &choice->binding, marks);
      else if (choice->from.is_alone)
        put_young_first(choice->place, &young); // nobody gives it an entry
      return;
    }
  }
  store_young(&choice->id, choice->place, &choice->binding, marks);
  report(choice, CONFIRMED, false);
}

// The pipeline sets and clears this mark, too, but it may be late, and a report may be lost.
static __always_inline void mark_closed(const struct choice *choice) {
  struct flow_record *record = entry_of(choice);
  if (record) __sync_fetch_and_or(&record->member, CLOSED);
}

// A SYN to the member of a closed flow opens it again.
static __always_inline void mark_reopened(const struct choice *choice) {
  struct flow_record *record = choice->marks & CLOSED ? entry_of(choice) : 0;
  if (record && (record->member & MEMBER_BITS) == choice->binding.member)
    __sync_fetch_and_and(&record->member, ~CLOSED);
  struct young young = {};
  bool is_closed = find_young(&choice->id, choice->place, &young) && young.member & IS_CLOSED;
  // The mark of a return counts even after the young flow's end, until a SYN goes to another member.
  bool has_moved = (young.member & MEMBER_BITS) != choice->binding.member;
  if (is_closed || (young.member & IS_RETURNED && has_moved))
    store_young(&choice->id, choice->place, &choice->binding, has_moved ? 0 : young.member & IS_RETURNED);
}

// Counts a packet of a pool with least connections.
__noinline int count_connection(const struct choice *choice) {
  if (!choice) return 0;
  const struct binding *binding = &choice->binding;
  if (is_first(&choice->inner))
    count_syn(choice->place, binding);
  else
    count_segment(choice->place, choice->inner.tcp_flags, binding->member);
  return 0;
}

// Stores and reports what a forwarded packet means for its flow.
__noinline int remember(const struct choice *choice) {
  if (!choice) return 0;
  enum role role = choice->role;
  if (role == BEGINS || role == RETURNS)
    store_young(&choice->id, choice->place, &choice->binding, role == RETURNS ? IS_RETURNED : 0);
  if (role == REOPENS) mark_reopened(choice);
  if (role == BEGINS || role == REOPENS || role == RETURNS) {
    if (choice->id.protocol == IPPROTO_TCP) report(choice, BEGUN, false); // (C2); a SYN extends no life
    return 0;
  }
  if (choice->inner.tcp_flags & (TCP_FIN | TCP_RST)) {
    report(choice, BEGUN, true);
    mark_closed(choice);
  }
  if (role == CONTINUES) confirm(choice);
  return 0;
}
