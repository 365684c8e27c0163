// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Tells whether a VIP is *flooded*: it gets more new flows at one queue than are worth remembering. Each new flow adds
// to the VIP's `backlog` there, and time drains it. `mux/dataplane/floods.ts` reads the result.
//
// Least connections rests during a flood, and for `rest_ms` after it. A client that repeats its SYN then still reaches
// the member that has got the first copy.
#pragma once
#include "mux.h"

#define DRAINED_PER_MS 64
#define FLOOD_BACKLOG 65536 // a VIP is flooded from here on
#define CLOCK_STEP_MS 208   // a little more than the longest step of the pipeline's clock
#define BACKLOG_MAX (FLOOD_BACKLOG + CLOCK_STEP_MS * DRAINED_PER_MS)
#define REST_MS 4000            // TCP repeats a SYN after 1 s and after 3 s
#define FLOOD_SAMPLE_ONE_IN 256 // a power of two

// What a new flow adds to the backlog. All queues share one table of pending flows, so a MUX with several queues allows
// each only half the rate.
static __always_inline __u32 cost_of_flow(void) { return queue_mask ? 2 : 1; }

static __always_inline __u32 less(__u32 value, __u32 part) { return value > part ? value - part : 0; }

// The pipeline's clock stands still while its process is late. The time since then counts, too.
__noinline int drain(struct vip *vip) {
  if (!vip) return 0;
  __u32 now = shared.now + (is_process_late() ? since_alive() : 0);
  __s32 elapsed = now - vip->drained_at; // a little negative when a late process sets its clock again
  __u32 ms = elapsed < -REST_MS || elapsed > REST_MS ? REST_MS : elapsed < 0 ? 0 : elapsed;
  vip->rest_ms = less(vip->backlog >= FLOOD_BACKLOG ? REST_MS : vip->rest_ms, ms);
  vip->backlog = less(vip->backlog, ms * DRAINED_PER_MS);
  vip->drained_at = now;
  return 0;
}

// True for a few of the packets that find no state in a flood.
static __always_inline bool is_flood_sample(__u32 queue) {
  return rarely(!(queue_at(queue)->flooded & (FLOOD_SAMPLE_ONE_IN - 1)));
}

// Drains the backlog when the pipeline's clock has moved. That clock may stand still, so a backlog that has just
// reached the limit is drained too, and so is a larger one for each sample.
static __always_inline bool is_flooded(struct vip *vip, __u32 queue) {
  __u32 backlog = vip->backlog;
  if (rarely(vip->drained_at != shared.now) ||
      (backlog >= FLOOD_BACKLOG && (rarely(backlog == FLOOD_BACKLOG) || is_flood_sample(queue))))
    drain(vip);
  return vip->backlog >= FLOOD_BACKLOG;
}

// Counts a forwarded packet that begins a flow, also one whose ports another has had.
static __always_inline void count_new_flow(struct vip *vip, __u32 queue) {
  __u32 backlog = vip->backlog;
  if (backlog >= FLOOD_BACKLOG) queue_at(queue)->flooded++;
  if (backlog < BACKLOG_MAX) vip->backlog = backlog + cost_of_flow();
}

// In a flood, each datagram of a flow without state counts as a new flow. A sample whose flow goes on stands for as
// many that were none. Without this correction, real traffic could keep a flood going. Only time ends one, because
// flows from before it look like samples, too.
static __always_inline void discount_sample(struct vip *vip) {
  if (vip->backlog > FLOOD_BACKLOG)
    vip->backlog = FLOOD_BACKLOG + less(vip->backlog - FLOOD_BACKLOG, FLOOD_SAMPLE_ONE_IN * cost_of_flow());
}
