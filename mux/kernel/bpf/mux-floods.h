// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Detects that a VIP is *flooded*: one queue gets more new flows for it than are worth storing. The VIP's `backlog` is
// a leaky bucket, which each new flow fills and time drains. `mux/dataplane/floods.ts` reads the result.
//
// Least connections is suspended during a flood, and for `rest_ms` after it. A retransmitted SYN then still reaches the
// member that got the first copy.
#pragma once
#include "mux.h"

#define DRAINED_PER_MS 64
#define FLOOD_BACKLOG 65536 // a VIP is flooded at this backlog and above
#define CLOCK_STEP_MS 208   // a little more than the longest step of the pipeline's clock
#define BACKLOG_MAX (FLOOD_BACKLOG + CLOCK_STEP_MS * DRAINED_PER_MS)
#define REST_MS 4000            // TCP repeats a SYN after 1 s and after 3 s
#define FLOOD_SAMPLE_ONE_IN 256 // a power of two

// Returns what a new flow adds to the backlog. With several queues it is doubled, which halves the rate that each queue
// allows, because all queues share one table of pending flows.
static __always_inline __u32 cost_of_flow(void) { return queue_mask ? 2 : 1; }

static __always_inline __u32 less(__u32 value, __u32 part) { return value > part ? value - part : 0; }

// Drains the backlog by the elapsed time. `shared.now` stops while the process is late, so that delay is added.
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

// True for one in FLOOD_SAMPLE_ONE_IN of the packets that would begin a flow in a flood.
static __always_inline bool is_flood_sample(__u32 queue) {
  return rarely(!(queue_at(queue)->flooded & (FLOOD_SAMPLE_ONE_IN - 1)));
}

// True if the VIP is flooded. Drains the backlog first if `shared.now` has advanced. That clock may be stopped, so a
// backlog is also drained when it is exactly at the limit, and above the limit at each sample.
static __always_inline bool is_flooded(struct vip *vip, __u32 queue) {
  __u32 backlog = vip->backlog;
  if (rarely(vip->drained_at != shared.now) ||
      (backlog >= FLOOD_BACKLOG && (rarely(backlog == FLOOD_BACKLOG) || is_flood_sample(queue))))
    drain(vip);
  return vip->backlog >= FLOOD_BACKLOG;
}

// Counts a forwarded packet that begins a flow, even if it reuses the five-tuple of an earlier flow.
static __always_inline void count_new_flow(struct vip *vip, __u32 queue) {
  __u32 backlog = vip->backlog;
  if (backlog >= FLOOD_BACKLOG) queue_at(queue)->flooded++;
  if (backlog < BACKLOG_MAX) vip->backlog = backlog + cost_of_flow();
}

// In a flood, each datagram of a stateless flow counts as a new flow, so real traffic could prolong the flood. When a
// sampled flow sends a second packet, this subtracts the datagrams that the sample represents. The backlog never falls
// below the limit here, because flows from before the flood look like samples, too.
static __always_inline void discount_sample(struct vip *vip) {
  if (vip->backlog > FLOOD_BACKLOG)
    vip->backlog = FLOOD_BACKLOG + less(vip->backlog - FLOOD_BACKLOG, FLOOD_SAMPLE_ONE_IN * cost_of_flow());
}
