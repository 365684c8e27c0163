// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Tells whether a VIP is *flooded*: it gets more new flows at one queue than are worth remembering. Each new flow adds
// to the VIP's backlog there, and time drains it. `mux/dataplane/floods.ts` reads the result.
#pragma once
#include "mux.h"

#define DRAINED_PER_MS 64
#define FLOOD_BACKLOG 65536                                // a VIP is flooded from here on
#define BACKLOG_MAX (FLOOD_BACKLOG + 208 * DRAINED_PER_MS) // the rest outlasts a step of the pipeline's clock
#define DRAINED_MS (BACKLOG_MAX / DRAINED_PER_MS)
#define FLOOD_SAMPLE_ONE_IN 256 // a power of two

// The pipeline's clock stands still while its process is late. The time since then counts, too.
__noinline int drain(struct vip *vip) {
  if (!vip) return 0;
  __u32 now = shared.now + (is_process_late() ? since_alive() : 0);
  __s32 ms = now - vip->drained_at;
  __u32 drained = ms < -DRAINED_MS || ms > DRAINED_MS ? BACKLOG_MAX : ms < 0 ? 0 : ms * DRAINED_PER_MS;
  vip->backlog = vip->backlog > drained ? vip->backlog - drained : 0;
  vip->drained_at = now;
  return 0;
}

// True for a few of the flows that begin in a flood.
static __always_inline bool is_flood_sample(__u32 queue) {
  return rarely(!(queue_at(queue)->flooded & (FLOOD_SAMPLE_ONE_IN - 1)));
}

// Drains with each step of the pipeline's clock. In case that stands still, also at the limit and for samples.
static __always_inline bool is_flooded(struct vip *vip, __u32 queue) {
  __u32 backlog = vip->backlog;
  if (rarely(vip->drained_at != shared.now) ||
      (backlog >= FLOOD_BACKLOG && (rarely(backlog == FLOOD_BACKLOG) || is_flood_sample(queue))))
    drain(vip);
  return vip->backlog >= FLOOD_BACKLOG;
}

// Counts a new flow that has been forwarded. Queues share the young flows, so each of several gets half the rate.
static __always_inline void count_new_flow(struct vip *vip, __u32 queue) {
  __u32 backlog = vip->backlog;
  if (backlog >= FLOOD_BACKLOG) queue_at(queue)->flooded++;
  if (backlog < BACKLOG_MAX) vip->backlog = backlog + (queue_mask ? 2 : 1);
}
