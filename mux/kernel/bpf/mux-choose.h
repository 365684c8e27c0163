// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Finds the DIP of a packet that has no known flow, as `mux/dataplane/dip-selector.ts` does and from the same tables.
//
//   SNAT range          -> its DIP, without any state
//   rule, inbound NAT   -> the pipeline's flow table, then the young flows, then the Maglev table or the port's DIP
//   nothing             -> dropped
//
// A flow that the program begins is *young*. The pipeline reads later about its SYN and its second packet, gives it an
// entry, and hands it over. The program then adds it to the known flows. No packet of it reaches the pipeline.
//
// Invariants
// (C1) An entry of the flow table comes before a young flow.
// (C2) A single packet takes no room from known flows. Unless it begins a connection, the pipeline does not hear of it.
// (C3) The pipeline gets the packets that may move a flow to another DIP, or that need an answer.
// (C4) Tables in the middle of a change drop no packet, and make no flow known.
#pragma once
#include "balance.h"

#define RANGE_SHIFT 3  // `lib/dataplane/layouts.ts`
#define REPORT_MS 1000 // time after which a report counts as lost; far below the lifetimes of flows
#define UNTRUSTED 0    // index in `shared.lifetimes`
#define NO_MEMBER 0xffffffff

// `header_bytes`: length of the IP and the transport header. `ports`, `sequence`, `checksum`: in network order.
struct inner {
  __u32 bytes, ports, sequence;
  __u16 header_bytes, checksum;
  __u8 protocol, tcp_flags;
};

// The received packet. `available` is the length of the IP packet as received. `segment_bytes`: size of the pieces of a
// super-packet; 0: it is none. `ways`: those that the program can take.
struct received {
  __u32 available, segment_bytes, segments;
  __u16 queue;
  __u8 ways;
  bool is_xdp;
};

// UNKNOWN: for the pipeline. FOR_TC: only the tc program can reach the next hop. OUTDATED: a change concerns the known
// flow. Nothing has been counted in these three cases.
enum verdict { UNKNOWN, FORWARDED, DROPPED, FOR_TC, OUTDATED };

// What a packet means for its flow. REOPENS: a SYN for the ports of a flow, to the same DIP. RELAYED: it has no owner,
// and goes to the pipeline.
enum role { STATELESS, BEGINS, REOPENS, CONTINUES, RELAYED };

// A packet without a known flow, and what was found out about it. The stack has no room for this. Global
// functions look it up themselves: Linux 6.1 takes no key of a map from the memory of their arguments.
struct choice {
  // The caller fills these. `is_known`: the table of known flows has the packet's flow, which may be outdated.
  union flow_key key;
  struct received from;
  struct inner inner;
  __u8 family;
  bool is_known;
  // True from the socket filter's choice until the tc program has used it.
  bool is_waiting;
  bool has_entry;
  enum verdict verdict;
  enum drop_reason reason;
  enum role role;
  enum port_kind kind; // of `owner`; 0: the port has none
  __u32 changes;       // `shared.changes` before the first look-up
  struct address source, destination;
  struct flow_id id;
  struct owner owner;
  struct young young;
  struct flow flow;
};
PER_PROCESSOR(choices, struct choice);

// True for a SYN without ACK.
static __always_inline bool is_first(const struct inner *inner) {
  return (inner->tcp_flags & (TCP_SYN | TCP_ACK)) == TCP_SYN;
}

static __always_inline bool is_mapped(const struct address *address) {
  return !(address->word[0] | address->word[1] | (address->word[2] ^ bpf_htonl(IPV4_MAPPED)));
}

// True if the checksum is only that of the pseudo header, see `mux/kernel/ports/unfinished-checksum.ts`.
static __always_inline bool is_unfinished(const struct choice *choice) {
  const struct inner *inner = &choice->inner;
  __u64 sum = bpf_htons(inner->protocol) + bpf_htons(inner->bytes - ip_header_bytes(choice->family == 6));
  for (int at = 0; at < (choice->family == 4 ? 2 : 8); at++) sum += choice->key.addresses[at];
  for (int fold = 0; fold < 4; fold++) sum = (sum & 0xffff) + (sum >> 16);
  return sum == inner->checksum;
}

// Fills the addresses, the VIP and the id of the flow. Returns false for packets that are not for this code.
__noinline int identify(void) {
  struct choice *choice = only_value(&choices);
  if (!choice) return false;
  const struct inner *inner = &choice->inner;
  if (choice->family == 4) {
    choice->source = mapped_ipv4(choice->key.ipv4.source);
    choice->destination = mapped_ipv4(choice->key.ipv4.destination);
  } else {
    __builtin_memcpy(&choice->source, choice->key.ipv6.source, sizeof choice->source);
    __builtin_memcpy(&choice->destination, choice->key.ipv6.destination, sizeof choice->destination);
    if (is_mapped(&choice->source) || is_mapped(&choice->destination)) return false;
  }
  __u64 vip = find_vip(&choice->destination);
  if (!vip || (choice->from.is_xdp && is_unfinished(choice))) return false;
  struct flow_id *id = &choice->id;
  id->ports = bpf_ntohl(inner->ports);
  if (inner->protocol == IPPROTO_UDP && (__u16)id->ports == PATH_TEST_PORT) return false;
  for (int at = 0; at < 4; at++) id->source[at] = bpf_ntohl(choice->source.word[at]);
  id->protocol = inner->protocol;
  id->vip_id = vip;
  id->hash = flow_hash(&choice->key, choice->family, inner->ports, inner->protocol, BY_FIVE_TUPLE);
  choice->flow = (struct flow){.protocol = inner->protocol, .vip = vip >> 32, .hash = id->hash};
  return true;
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
  if (owner == ABSENT) choice->kind = 0;
  __builtin_memcpy(&choice->owner, &owner, sizeof owner);
  return owner != UNSURE;
}

// Drops the packet, unless its VIP is not announced: its address may then still serve another purpose here.
__noinline int refuse(__u32 reason) {
  struct choice *choice = only_value(&choices);
  if (!choice || READ_ONCE(shared.is_changing)) return UNKNOWN; // (C4)
  enum listing *what = bpf_map_lookup_elem(&listed, &choice->destination);
  if (!what || *what != ALL) return UNKNOWN;
  choice->reason = reason;
  return DROPPED;
}

// `dip`: index in `dips`, ABSENT or UNSURE.
static __always_inline enum verdict send_to(struct choice *choice, __s32 dip) {
  if (dip < 0) return dip == UNSURE ? UNKNOWN : refuse(NO_DIP);
  choice->flow.dip = dip;
  return FORWARDED;
}

static __always_inline struct young *find_young(const struct flow_id *id) {
  struct young *young = bpf_map_lookup_elem(&young_flows, id);
  return young && young->epoch == shared.young_epoch && shared.now - young->seen < young->lifetime ? young : 0;
}

// Fills the binding that the flow has so far (C1), and returns its index in `dips`, ABSENT or UNSURE.
__noinline int find_binding(void) {
  struct choice *choice = only_value(&choices);
  if (!choice) return UNSURE;
  struct binding *binding = &choice->young.binding;
  __s32 index = find_entry(&choice->id);
  if (index == UNSURE) return UNSURE;
  if (index < 0) {
    struct young *young = find_young(&choice->id);
    if (!young) return ABSENT;
    *binding = young->binding;
    return dip_of(binding, choice->id.protocol);
  }
  choice->flow.entry = index;
  struct entry *entry = bpf_map_lookup_elem(&entries, &choice->flow.entry);
  struct flow_record *record = bpf_map_lookup_elem(&flow_records, &choice->flow.entry);
  if (!entry || !record) return UNSURE;
  choice->flow.entry_epoch = READ_ONCE(entry->epoch); // first, so that a later change invalidates the known flow
  __u32 member = READ_ONCE(record->member);
  choice->has_entry = true;
  *binding = (struct binding){member & MEMBER_BITS, record->generation, .idle_class = choice->owner.idle_class};
  __s32 dip = member & HAS_SUCCESSOR ? UNSURE : dip_of(binding, choice->id.protocol);
  return dip < 0 ? UNSURE : dip; // (C3)
}

// Returns the member that the rule's pool selects, ABSENT or UNSURE. `is_open`: the flow has begun elsewhere.
__noinline int select_member(bool is_open) {
  struct choice *choice = only_value(&choices);
  if (!choice) return UNSURE;
  struct pool *pool = bpf_map_lookup_elem(&pools, &choice->owner.target);
  if (!pool) return UNSURE;
  enum pool_table table = READ_ONCE(pool->table);
  __u32 slots = pool->slots;
  if (table == NO_TABLE) return UNSURE;
  if (!slots || (table == RESTING_MEMBERS && !is_open)) return ABSENT;
  __u32 hash = choice->id.hash;
  __u32 distribution = choice->owner.distribution;
  if (table == MAGLEV_TABLE && distribution != BY_FIVE_TUPLE)
    hash = flow_hash(&choice->key, choice->family, 0, choice->id.protocol, distribution);
  return word_at(&maglev, pool->first + hash % slots);
}

// Decides about a segment in mid-stream of an unknown connection to a rule's port. It begins no flow.
static __always_inline enum verdict choose_in_mid_stream(struct choice *choice) {
  if (!shared.second_chance) return UNKNOWN;
  __s32 member = select_member(true);
  __s32 dip = member < 0 ? member : word_at(&members, member);
  return dip >= 0 && choice->owner.is_moved ? refuse(RULE_MOVED) : send_to(choice, dip);
}

// Gives the flow a new binding. `former`: index in `dips` of its present one; negative: it has none.
__noinline int choose_anew(int former) {
  struct choice *choice = only_value(&choices);
  if (!choice) return UNKNOWN;
  struct binding *binding = &choice->young.binding;
  __u32 former_member = binding->member;
  *binding =
      (struct binding){NO_MEMBER, .idle_class = choice->owner.idle_class, .opening = bpf_ntohl(choice->inner.sequence)};
  if (choice->kind == NAT_PORT) {
    binding->dip_id = choice->owner.target;
  } else {
    __s32 member = select_member(false);
    if (former >= 0 && (member < 0 || member != former_member)) return UNKNOWN; // (C3)
    if (member < 0) return send_to(choice, member);
    binding->member = member;
    binding->generation = generation_of(member, choice->id.protocol);
  }
  __s32 dip = dip_of(binding, choice->id.protocol);
  if (former >= 0 && dip != former) return UNKNOWN; // (C3)
  choice->role = former < 0 ? BEGINS : REOPENS;
  return send_to(choice, dip);
}

// Returns FORWARDED with `flow`, DROPPED with `reason`, or UNKNOWN. Changes nothing but the choice.
__noinline int choose(void) {
  struct choice *choice = only_value(&choices);
  if (!choice) return UNKNOWN;
  choice->changes = READ_ONCE(shared.changes);
  choice->role = STATELESS;
  choice->has_entry = false;
  if (!shared.balances || !identify() || !find_owner(choice)) return UNKNOWN;
  if (choice->kind == SNAT_RANGE) return send_to(choice, find_dip(choice->owner.target));
  __s32 former = find_binding();
  if (former == UNSURE) return UNKNOWN;
  if (!choice->kind) {
    if (former >= 0) return UNKNOWN; // its rule has been removed (C3)
    if (shared.relay_credit <= 0) return refuse(NO_RULE);
    choice->role = RELAYED;
    return UNKNOWN;
  }
  bool is_syn = is_first(&choice->inner);
  if (choice->kind == RULE_PORT && choice->id.protocol == IPPROTO_TCP) {
    if (!is_syn && former < 0) return choose_in_mid_stream(choice);
    if (find_vip(&choice->source)) return UNKNOWN; // FastPath may redirect the connection
  }
  if (is_syn || former < 0) return choose_anew(former);
  choice->role = CONTINUES;
  return send_to(choice, former);
}

// ---- after the packet has been forwarded ----

static __noinline void report(const struct choice *choice, enum new_flow_kind kind, bool is_end) {
  __u32 index = choice->from.queue;
  __u64 *count = &shared.queues[index & (QUEUES - 1)].new_flows[kind & 1];
  __u32 at = (index * NEW_FLOW_KINDS + kind) * NEW_FLOWS + (*count & (NEW_FLOWS - 1));
  struct new_flow *new = bpf_map_lookup_elem(&new_flows, &at);
  if (!new) return;
  new->id = choice->id;
  new->binding = choice->young.binding;
  new->now = shared.now;
  new->tcp_flags = choice->inner.tcp_flags;
  new->is_end = is_end;
  publish(count);
}

static __always_inline __u32 idle_time(const struct binding *binding) {
  return shared.lifetimes[binding->idle_class & (IDLE_CLASSES - 1)];
}

static __always_inline void store_young(struct choice *choice, __u32 lifetime, __u32 reported) {
  struct young *young = &choice->young;
  young->seen = shared.now;
  young->lifetime = lifetime;
  young->reported = reported;
  young->epoch = shared.young_epoch;
  bpf_map_update_elem(&young_flows, &choice->id, young, BPF_ANY);
}

// The first packet of a flow. As in the flow table, a datagram lingers for the idle time of its rule.
static __always_inline void begin(struct choice *choice) {
  bool is_tcp = choice->id.protocol == IPPROTO_TCP;
  __u32 lifetime = shared.lifetimes[UNTRUSTED];
  if (!is_tcp && idle_time(&choice->young.binding) > lifetime) lifetime = idle_time(&choice->young.binding);
  store_young(choice, lifetime, shared.now - REPORT_MS);
  if (is_tcp) report(choice, BEGUN, false); // (C2)
}

// A further packet of a flow that has not been handed over. The young flow limits the rate of reports.
static __always_inline void confirm(struct choice *choice) {
  const struct binding *binding = &choice->young.binding;
  struct young *young = find_young(&choice->id);
  __u32 now = shared.now;
  if (young && young->binding.member == binding->member && young->binding.generation == binding->generation) {
    young->seen = now;
    if (now - young->reported < REPORT_MS) return;
    young->reported = now;
    young->lifetime = idle_time(binding);
  } else {
    store_young(choice, idle_time(binding), now);
  }
  report(choice, CONFIRMED, false);
}

// Adds a flow that has been handed over to the known flows.
static __always_inline void promote(struct choice *choice) {
  struct flow *flow = &choice->flow;
  struct vip *vip = bpf_map_lookup_elem(&vips, &flow->vip); // all queues have the same epoch
  struct dip *dip = bpf_map_lookup_elem(&dips, &flow->dip);
  if (!vip || !dip) return;
  flow->vip_epoch = READ_ONCE(vip->epoch);
  flow->dip_epoch = READ_ONCE(dip->epoch);
  if (READ_ONCE(shared.is_changing) || READ_ONCE(shared.changes) != choice->changes) return; // (C4)
  if (choice->family == 4)
    bpf_map_update_elem(&flows4, &choice->key.ipv4, flow, BPF_ANY);
  else
    bpf_map_update_elem(&flows6, &choice->key.ipv6, flow, BPF_ANY);
  bpf_map_delete_elem(&young_flows, &choice->id);
}

// Stores and reports what a forwarded packet means for its flow.
__noinline int remember(void) {
  struct choice *choice = only_value(&choices);
  if (!choice) return 0;
  if (choice->role == BEGINS) begin(choice);
  if (choice->role == REOPENS) report(choice, BEGUN, false); // a SYN does not extend the life of its flow
  if (choice->role != CONTINUES) return 0;
  __u8 tcp_flags = choice->inner.tcp_flags;
  if (tcp_flags & (TCP_FIN | TCP_RST)) report(choice, BEGUN, true);
  if (!choice->has_entry || !(choice->flow.entry_epoch & 1)) {
    confirm(choice);
    return 0;
  }
  struct entry *entry = bpf_map_lookup_elem(&entries, &choice->flow.entry);
  if (entry) entry->seen = shared.now;
  if (!(tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST))) promote(choice);
  return 0;
}
