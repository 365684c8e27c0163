// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Answers ARP and neighbour discovery for the VIPs that this MUX holds on a local network. Duplicate address probes,
// and requests that get no reply here, reach the process (`lib/linux/network/address-responder.ts`).
//
// (N1) When another server announces a VIP, the program stops answering for that VIP until the process has run again.
// (N2) While the process is late or has ended, each reply is also broadcast. A MUX that has taken over the VIP then
//      announces it again, which repairs a lost announcement.
// (N3) A neighbour repeats its request if nobody answers: the announcer may have died since. The program of a late
//      process then answers again, as the process would. That of an ended process stays silent.
#pragma once
#include "mux.h"

#define GROUP_BIT 0x0100 // in the first two bytes of a hardware address: multicast or broadcast
#define ARP_REQUEST 1
#define ARP_REPLY 2
#define DISCOVERY_HOP_LIMIT 255
#define SOLICITED 0x40
#define OVERRIDE 0x20
#define TARGET_LINK_ADDRESS 2
// Bounds of the time after which a request counts as repeated, in units of 2^20 ns. Neighbours wait 1 or 2 s. An
// earlier copy may come from a bond or a loop.
#define REPEATED_FROM 300
#define REPEATED_UNTIL 3000

struct mac {
  __u16 half[3];
};

struct held_key {
  struct address vip;
  __u32 interface;
};
// A VIP that this MUX answers for. `claimed`: value of `shared.alive` when another server last announced the VIP.
// `asker`, `asked_at`: sender and time of a later request that the program has left to that server.
struct held_vip {
  struct mac mac, asker;
  __u32 claimed, asked_at;
};
HASH_MAP(held_vips, struct held_key, struct held_vip, 16384);

// RFC 826, for Ethernet and IPv4. Addresses are in halves because they are not aligned.
struct arp {
  __be16 hardware, protocol, lengths, operation;
  struct mac sender_mac;
  __u16 sender[2];
  struct mac target_mac;
  __u16 target[2];
};

// A solicitation or an advertisement (RFC 4861).
struct discovery {
  struct ipv6hdr ip;
  __u8 type, code;
  __u16 checksum;
  __u8 flags, reserved[3];
  struct address target;
};
struct advertisement {
  struct discovery message;
  __u8 option, option_words;
  struct mac mac;
};

static __always_inline bool is_same_mac(const struct mac *a, const struct mac *b) {
  return !((a->half[0] ^ b->half[0]) | (a->half[1] ^ b->half[1]) | (a->half[2] ^ b->half[2]));
}

// True if `asker` repeats the request stored in `held`. If the stored request is too old, stores this one instead.
static __always_inline bool is_repeated(struct held_vip *held, const struct mac *asker) {
  __u32 now = bpf_ktime_get_coarse_ns() >> 20, waited = now - held->asked_at;
  if (waited <= REPEATED_UNTIL) return waited >= REPEATED_FROM && is_same_mac(asker, &held->asker);
  held->asker = *asker;
  held->asked_at = now;
  return false;
}

// Returns the VIP's entry if the program should reply to a request or an announcement of `sender`.
static __always_inline struct held_vip *to_answer(const struct held_key *key, const struct mac *sender,
                                                  bool is_announcement, bool is_orphan) {
  struct held_vip *held = bpf_map_lookup_elem(&held_vips, key);
  if (!held) return 0;
  if (is_announcement) {
    if (is_same_mac(sender, &held->mac)) return 0; // from this process or the next one
    held->claimed = shared.alive;                  // (N1)
    held->asked_at = 0;
    return 0;
  }
  if (held->claimed == shared.alive && !is_orphan && is_repeated(held, sender)) held->claimed = 0; // (N3)
  return held->claimed == shared.alive ? 0 : held;
}

// Sends the reply that the caller has written into `skb`, and returns the action.
static __always_inline int send_answer(struct __sk_buff *skb, const struct mac *to, const struct mac *own,
                                       bool is_alone) {
  struct mac everybody = {{0xffff, 0xffff, 0xffff}};
  if (bpf_skb_store_bytes(skb, ETH_ALEN, own, ETH_ALEN, 0)) return TC_ACT_SHOT;
  if (is_alone && !bpf_skb_store_bytes(skb, 0, &everybody, ETH_ALEN, 0))
    bpf_clone_redirect(skb, skb->ifindex, 0); // (N2)
  if (bpf_skb_store_bytes(skb, 0, to, ETH_ALEN, 0)) return TC_ACT_SHOT;
  return bpf_redirect(skb->ifindex, is_same_mac(to, own) ? BPF_F_INGRESS : 0);
}

// This and `answer_solicitation` return the tc action. `is_orphan`: the process has ended.
static __noinline int answer_arp(struct __sk_buff *skb, bool is_orphan) {
  struct arp arp;
  if (bpf_skb_load_bytes(skb, ETH_HLEN, &arp, sizeof arp)) return TC_ACT_UNSPEC;
  if (arp.hardware != bpf_htons(1) || arp.protocol != bpf_htons(ETH_P_IP) || arp.lengths != bpf_htons(0x0604))
    return TC_ACT_UNSPEC;
  __be32 sender = arp.sender[0] | arp.sender[1] << 16, target = arp.target[0] | arp.target[1] << 16;
  if (!sender || (sender != target && arp.operation != bpf_htons(ARP_REQUEST))) return TC_ACT_UNSPEC;
  struct held_key key = {mapped_ipv4(target), skb->ifindex};
  struct mac asker = arp.sender_mac;
  struct held_vip *held = to_answer(&key, &asker, sender == target, is_orphan);
  if (!held) return TC_ACT_UNSPEC;
  struct mac own = held->mac;
  arp = (struct arp){arp.hardware, arp.protocol,           arp.lengths, bpf_htons(ARP_REPLY),
                     own,          {target, target >> 16}, asker,       {sender, sender >> 16}};
  if (bpf_skb_store_bytes(skb, ETH_HLEN, &arp, sizeof arp, 0)) return TC_ACT_SHOT;
  return send_answer(skb, &asker, &own, is_orphan || is_process_late());
}

static __noinline int answer_solicitation(struct __sk_buff *skb, bool is_orphan) {
  struct advertisement answer;
  struct discovery *message = &answer.message;
  struct mac asker;
  if (bpf_skb_load_bytes(skb, ETH_HLEN, message, sizeof *message) ||
      bpf_skb_load_bytes(skb, ETH_ALEN, &asker, ETH_ALEN))
    return TC_ACT_UNSPEC;
  const __u32 *from = message->ip.saddr.in6_u.u6_addr32;
  bool is_question = message->type == NEIGHBOUR_SOLICITATION && from[0] | from[1] | from[2] | from[3];
  bool is_announcement = message->type == NEIGHBOUR_ADVERTISEMENT && !(message->flags & SOLICITED);
  if (message->ip.hop_limit != DISCOVERY_HOP_LIMIT || message->code || (!is_question && !is_announcement))
    return TC_ACT_UNSPEC;
  struct held_key key = {message->target, skb->ifindex};
  struct held_vip *held = to_answer(&key, &asker, is_announcement, is_orphan);
  if (!held) return TC_ACT_UNSPEC;
  __u32 bytes = sizeof answer - sizeof message->ip;
  message->ip.payload_len = bpf_htons(bytes);
  message->ip.daddr = message->ip.saddr;
  __builtin_memcpy(&message->ip.saddr, &key.vip, sizeof key.vip);
  message->type = NEIGHBOUR_ADVERTISEMENT;
  message->checksum = 0;
  *(__be32 *)&message->flags = bpf_htonl((SOLICITED | OVERRIDE) << 24);
  answer.option = TARGET_LINK_ADDRESS;
  answer.option_words = 1;
  answer.mac = held->mac;
  // The two addresses lie directly before the message, and are the rest of the pseudo header.
  __u32 sum =
      bpf_csum_diff(0, 0, (__be32 *)&message->ip.saddr, 2 * sizeof key.vip + bytes, bpf_htons(bytes + IPPROTO_ICMPV6));
  sum = (sum & 0xffff) + (sum >> 16);
  message->checksum = ~(sum + (sum >> 16));
  if (bpf_skb_change_tail(skb, ETH_HLEN + sizeof answer, 0) ||
      bpf_skb_store_bytes(skb, ETH_HLEN, &answer, sizeof answer, 0))
    return TC_ACT_SHOT;
  return send_answer(skb, &asker, &answer.mac, is_orphan || is_process_late());
}

// Returns the action for a frame that is no packet of a VIP or a tunnel.
static __always_inline int answer_neighbour(struct __sk_buff *skb, bool is_orphan) {
  if (skb->protocol == bpf_htons(ETH_P_ARP)) return answer_arp(skb, is_orphan);
  if (skb->protocol != bpf_htons(ETH_P_IPV6)) return TC_ACT_UNSPEC;
  __u8 copy;
  const __u8 *protocol = header_at(skb, IN_PLACE, ETH_HLEN + offsetof(struct ipv6hdr, nexthdr), &copy, sizeof copy);
  bool is_icmpv6 = protocol && *protocol == IPPROTO_ICMPV6;
  return is_icmpv6 ? answer_solicitation(skb, is_orphan) : TC_ACT_UNSPEC;
}
