// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Definitions that all programs share: numbers of the protocols, numbers that MUX and host agree on, addresses, and
// declarations of maps.
#pragma once
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <stdbool.h>
#include <stddef.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

// ---- protocols ----

#define ETHER_TYPE_AT 12

#define IPV4_WITHOUT_OPTIONS 0x45 // first byte of the header: version and length
#define IPV4_DONT_FRAGMENT 0x4000
#define IPV4_MORE_FRAGMENTS 0x2000
#define IPV4_FRAGMENT_OFFSET 0x1fff
#define IPV4_FRAGMENTED (IPV4_MORE_FRAGMENTS | IPV4_FRAGMENT_OFFSET)
#define IPV6_FRAGMENT_OFFSET 0xfff8
#define IPV6_FLOW_LABEL 0xfffff
#define ECN_BITS 3
#define ECN_CONGESTED 3

#define TCP_LENGTH_AT 12 // the high four bits have the header's length in words
#define TCP_FLAGS_AT 13
#define TCP_FIN 1
#define TCP_SYN 2
#define TCP_RST 4
#define TCP_ACK 16
#define TCP_OPTION_MSS 2
#define TCP_OPTION_MSS_BYTES 4

#define ICMP_HEADER_BYTES 8 // in an ICMP error, the quoted packet follows this header
#define ICMP_ECHO_ID 4      // offset
#define ICMP_ECHO_REPLY 0
#define ICMP_UNREACHABLE 3
#define ICMP_ECHO 8
#define ICMP_TIME_EXCEEDED 11
#define ICMP_PARAMETER_PROBLEM 12
#define ICMPV6_UNREACHABLE 1
#define ICMPV6_PARAMETER_PROBLEM 4
#define ICMPV6_ECHO 128 // lower types are errors
#define ICMPV6_ECHO_REPLY 129
#define ROUTER_SOLICITATION 133
#define NEIGHBOUR_SOLICITATION 135
#define NEIGHBOUR_ADVERTISEMENT 136
#define ROUTER_REDIRECT 137

static __always_inline __u8 tcp_flags_of(const void *tcp) { return ((const __u8 *)tcp)[TCP_FLAGS_AT]; }

static __always_inline __u32 tcp_bytes_of(const void *tcp) { return (((const __u8 *)tcp)[TCP_LENGTH_AT] >> 4) * 4; }

// True for the flags of a connection's first segment.
static __always_inline bool starts_tcp_flow(__u8 tcp_flags) {
  return (tcp_flags & (TCP_SYN | TCP_ACK | TCP_RST | TCP_FIN)) == TCP_SYN;
}

// True for the ICMPv6 types of neighbour discovery (RFC 4861).
static __always_inline bool is_discovery_type(__u8 type) {
  return type >= ROUTER_SOLICITATION && type <= ROUTER_REDIRECT;
}

// True for the ICMP types by which routers report a problem with a tunnel packet.
static __always_inline bool is_path_error(__u8 type, bool is_ipv6) {
  return is_ipv6 ? type < ICMPV6_ECHO : type == ICMP_UNREACHABLE || type == ICMP_TIME_EXCEEDED;
}

// Returns the IP version (4 or 6) for an EtherType, or 0 if the frame is not IP.
static __always_inline int family_of_type(__be16 type) {
  if (type == bpf_htons(ETH_P_IP)) return 4;
  return type == bpf_htons(ETH_P_IPV6) ? 6 : 0;
}

static __always_inline __u32 ip_header_bytes(bool is_ipv6) {
  return is_ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr);
}

// Number of packets on the wire. The kernel leaves `gso_segs` 0 in a GSO packet from virtio or a tap device.
static __always_inline __u32 segments_of(__u32 gso_segs, __u32 gso_size, __u32 data_bytes) {
  return gso_segs ?: gso_size && data_bytes ? (data_bytes + gso_size - 1) / gso_size : 1;
}

// ---- between MUXes and hosts ----

#define PEER_PORT 46802               // messages between MUXes
#define PATH_TEST_PORT 46803          // a MUX's tests of the path
#define RELAY_ID 0xa17a               // `lib/packet/relay-mark.ts`
#define FASTPATH_ADDRESS 0xa9feff04   // `lib/dataplane/pinned-flows.ts`
#define HOST_MESSAGE_PORT 46803       // UDP port of a host's messages to a MUX, at FASTPATH_ADDRESS
#define HOST_PROBE_ADDRESS 0xa9feff05 // `lib/dataplane/host-probe.ts`
#define HOST_PROBE_MAGIC 0x41485031
#define HOST_PROBE 1
#define HOST_ANSWER 2

// Values of skb->mark. The program that reads one clears it.
#define DELIVERED 0x41    // the agent or a host program is delivering the packet to a backend
#define LIFTED 0x42       // a backend on a bridge has sent the packet, and it concerns a VIP (host-bridge.bpf.c)
#define TO_OWN_AGENT 0x4d // a MUX sends the packet to the agent of its server (`exits.ts`)

// ---- addresses ----

#define IPV4_MAPPED 0xffff // third word of ::ffff:a.b.c.d

// In network order; IPv4 as ::ffff:a.b.c.d.
struct address {
  __u32 word[4];
};

static __always_inline struct address mapped_ipv4(__be32 address) {
  return (struct address){{0, 0, bpf_htonl(IPV4_MAPPED), address}};
}

// ---- the kernel's interface ----

// Helper flags that older kernel headers lack. `probes.bpf.c` tests whether the running kernel supports them.
#define CHECKSUM_OF_IPV6 (1ULL << 7) // BPF_F_IPV6
#define INNER_IS_IPV4 (1ULL << 7)    // BPF_F_ADJ_ROOM_DECAP_L3_IPV4
#define INNER_IS_IPV6 (1ULL << 8)    // BPF_F_ADJ_ROOM_DECAP_L3_IPV6

// Reads a field of a program's context again. Without `volatile`, clang would keep the value in a register, or create a
// pointer into the context, which the verifier rejects.
#define RELOAD(context, field) (((volatile typeof(*(context)) *)(context))->field)

// `npm run build:bpf` writes the layouts of all keys and values to `lib/dataplane/kernel-layouts.ts`.
#define MAP(name, kind, key_type, value_type, entries, flags) \
  struct {                                                    \
    __uint(type, kind);                                       \
    __uint(max_entries, entries);                             \
    __uint(map_flags, flags);                                 \
    __type(key, key_type);                                    \
    __type(value, value_type);                                \
  } name SEC(".maps")
#define HASH_MAP(name, key, value, entries) MAP(name, BPF_MAP_TYPE_HASH, key, value, entries, BPF_F_NO_PREALLOC)
#define LRU_MAP(name, key, value, entries) MAP(name, BPF_MAP_TYPE_LRU_HASH, key, value, entries, 0)
#define PREFIX_MAP(name, key, value, entries) MAP(name, BPF_MAP_TYPE_LPM_TRIE, key, value, entries, BPF_F_NO_PREALLOC)
#define ARRAY(name, value, entries) MAP(name, BPF_MAP_TYPE_ARRAY, __u32, value, entries, 0)
// An array that the process maps into its memory.
#define SHARED_ARRAY(name, value, entries) MAP(name, BPF_MAP_TYPE_ARRAY, __u32, value, entries, BPF_F_MMAPABLE)
// One value for each processor.
#define PER_PROCESSOR(name, value) MAP(name, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, value, 1, 0)
#define PROGRAM_ARRAY(name, entries) MAP(name, BPF_MAP_TYPE_PROG_ARRAY, __u32, __u32, entries, 0)
// An array of `count` inner maps that the process creates on demand (`on-demand.ts`). They use no memory until then.
// The value is an array, because Linux 6.1 refuses a map without BTF if the values of the template are structs.
#define ON_DEMAND(name, count, kind, key_type, value_type, entries, flags)                    \
  const value_type *value_of_##name; /* clang describes the type only if a variable has it */ \
  struct {                                                                                    \
    __uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);                                                 \
    __uint(max_entries, count);                                                               \
    __uint(key_size, sizeof(__u32));                                                          \
    __array(                                                                                  \
        values, struct {                                                                      \
          __uint(type, kind);                                                                 \
          __uint(max_entries, entries);                                                       \
          __uint(map_flags, flags);                                                           \
          __type(key, key_type);                                                              \
          __type(value, value_type[1]);                                                       \
        });                                                                                   \
  } name SEC(".maps")
#define SHARED_ON_DEMAND(name, count, value, entries) \
  ON_DEMAND(name, count, BPF_MAP_TYPE_ARRAY, __u32, value, entries, BPF_F_MMAPABLE)

// Returns the value of a one-element array map. The look-up cannot fail, but the verifier demands a null check.
static __always_inline void *only_value(void *array) {
  __u32 first = 0;
  return bpf_map_lookup_elem(array, &first);
}
