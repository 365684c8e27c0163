// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Each tc program of a MUX ends with its process, and has a *lasting* twin behind it (`lasting-filters.ts`). The twin
// handles the packets that its program has not seen, and so goes on at the instant at which the process ends.
//
// A processor takes a packet through all programs of a hook before the next one, so one note for each hook suffices.
// The note has the packet's length, because it stays if other software takes the packet, or there is no twin yet.
#pragma once
#include "mux.h"

#define LASTS_FOR (86400000000000 >> 20) // a day, in units of 2^20 ns

enum hook { AT_INGRESS, AT_EGRESS, HOOKS };
struct passed {
  __u32 bytes[HOOKS];
};
PER_PROCESSOR(passed, struct passed);

// Returns `action`, and tells the twin if the packet goes on to it.
static __always_inline int track_passed(const struct __sk_buff *skb, enum hook hook, int action) {
  struct passed *last = action == TC_ACT_UNSPEC ? only_value(&passed) : 0;
  if (last) last->bytes[hook] = skb->len;
  return action;
}

// True once the process has not run for a day, and from then on. The VIPs may belong elsewhere by now.
static __always_inline bool has_expired(void) {
  if (shared.alive && since_alive() > LASTS_FOR) shared.alive = 0;
  return !shared.alive;
}

// True if the twin leaves the packet alone.
static __always_inline bool is_skipped(const struct __sk_buff *skb, enum hook hook) {
  struct passed *last = only_value(&passed);
  if (!last) return false;
  __u32 bytes = last->bytes[hook];
  last->bytes[hook] = 0;
  return bytes == skb->len || has_expired();
}
