/** The queues of NAT entries (`nat-state.ts`). An entry's queue is its state, and each queue has its own lifetime. */
import { IDLE_CLASSES_MAX } from "../../../lib/dataplane/idle-classes.js";
import type { NatTimeouts } from "../../../lib/dataplane/layouts.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";

export const HALF_OPEN = 0;
export const ESTABLISHED = 1;
export const CLOSING = 2;
export const HOLD_OWN = 3;
export const HOLD_REMOTE = 4;
export const HOLD_RESET = 5;
export const UDP_ACTIVE = 6;
export const UDP_ANSWERED = 7;
/** Inbound only: the backend has not answered yet. */
export const UDP_UNANSWERED = 8;
/** Idle TCP connection. The backend was sent a keepalive and has not answered yet. */
export const KEEPALIVE = 9;
/** Queues of ended flows, in eviction order. Only the last queue protects a remote's TIME-WAIT. */
export const FLOWS_OVER = [UDP_ANSWERED, HOLD_OWN, HOLD_RESET, HOLD_REMOTE];
/** First queue for idle times that rules set. Each distinct time has its own queue. */
export const IDLE_CLASS_FIRST = 10;
/** Offsets from the queue of an idle time to the queues of lingering UDP and TCP flows with the same time. */
export const LINGERING_DATAGRAMS = IDLE_CLASS_FIRST + IDLE_CLASSES_MAX;
export const LINGERING_TCP = 2 * LINGERING_DATAGRAMS;

/** State of the entries in a queue: the queue's number or, for lingering entries, that of their former queue. */
export const stateOf = (queue: number): number =>
  queue < LINGERING_DATAGRAMS ? queue : queue < LINGERING_TCP ? UDP_UNANSWERED : CLOSING;

const NAT_STATE_NAMES = [
  "half-open",
  "established",
  "closing",
  "hold-closed-by-own-side",
  "hold-closed-by-remote",
  "hold-reset",
  "udp",
  "udp-answered",
  "udp-unanswered",
  "keepalive",
] as const;

/** Name of the state of an entry in this queue. */
export const stateName = (queue: number, protocol: number): string =>
  NAT_STATE_NAMES[stateOf(queue)] ?? (protocol === PROTOCOL_TCP ? "established" : "udp");

/** Returns the initial lifetime in ms of each queue. */
export function lifetimesOf(timeouts: NatTimeouts): number[] {
  const lifetimesMs = [
    timeouts.halfOpenMs,
    timeouts.establishedMs,
    timeouts.closingMs,
    timeouts.closedByOwnMs,
    timeouts.closedByRemoteMs,
    timeouts.resetMs,
    timeouts.udpMs,
    timeouts.udpAnsweredMs,
    timeouts.udpUnansweredMs,
    timeouts.keepaliveMs,
    ...new Array<number>(IDLE_CLASSES_MAX).fill(0xffff_ffff),
  ];
  return [...lifetimesMs, ...lifetimesMs, ...lifetimesMs];
}
