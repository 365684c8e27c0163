// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// A MUX's regular tc programs are detached when its process ends. Each has a *lasting* copy, which runs after it and
// stays attached (`lasting-filters.ts`). The copy handles packets that the regular program has not marked as seen.
//
// A CPU runs all programs of a hook on one packet before the next, so one per-CPU marker for each hook suffices. The
// marker is the packet's length, not a flag, so that one left uncleared rarely matches a later packet.
#pragma once
#include "mux.h"

#define LASTS_FOR (86400000000000 >> 20) // a day, in units of 2^20 ns

enum hook { AT_INGRESS, AT_EGRESS, HOOKS };
struct passed {
  __u32 bytes[HOOKS];
};
PER_PROCESSOR(passed, struct passed);

// Returns `action`. If the packet continues to the lasting program, marks it as seen, for `is_skipped`.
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

// True if a lasting program must skip the packet: the regular tc program has seen it, or the tables have expired.
static __always_inline bool is_skipped(const struct __sk_buff *skb, enum hook hook) {
  struct passed *last = only_value(&passed);
  if (!last) return false;
  __u32 bytes = last->bytes[hook];
  last->bytes[hook] = 0;
  return bytes == skb->len || has_expired();
}
