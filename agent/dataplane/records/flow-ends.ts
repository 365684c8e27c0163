/** Reasons for the end of a flow. */
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import {
  CLOSING,
  HALF_OPEN,
  HOLD_OWN,
  HOLD_REMOTE,
  HOLD_RESET,
  KEEPALIVE,
  UDP_UNANSWERED,
} from "../flows/nat-queues.js";
import type { NatState } from "../flows/nat-state.js";
import { hasFin, wasResetByRemote } from "../flows/tcp-track.js";

export const FLOW_ENDS = [
  "closed by the machine first", // the backend keeps TIME-WAIT
  "closed by the remote first",
  "reset by the machine",
  "reset by the remote",
  "no answer to the first packet",
  "one side closed, the other never did",
  "idle",
  "idle, and the machine did not answer a keepalive",
  "the DIP left this host",
  "the port range is owned no more",
  "ended by the operator",
  "the drain of the DIP was over",
  "a new connection with the same ports began",
  "its packets were dropped", // the flow never got a NAT entry
  "the DIP is not the active member any more",
  "redispatched: the machine refused it",
  "redispatched: the machine did not answer",
  "redispatched: the member was full",
] as const;

export type FlowEnd = (typeof FLOW_ENDS)[number];

// Indexes in `FLOW_ENDS`.
export const END_OWN_CLOSE = 0;
export const END_REMOTE_CLOSE = 1;
export const END_OWN_RESET = 2;
export const END_REMOTE_RESET = 3;
export const END_UNANSWERED = 4;
export const END_HALF_CLOSED = 5;
export const END_IDLE = 6;
export const END_DEAD_BACKEND = 7;
export const END_DIP_GONE = 8;
export const END_RANGE_GONE = 9;
export const END_OPERATOR = 10;
export const END_DRAINED = 11;
export const END_REPLACED = 12;
export const END_DROPPED = 13;
export const END_NOT_ACTIVE = 14;
// The host has returned the SYN to its MUX (`dispatch/redispatch.ts`).
export const END_RETURNED_CLOSED = 15;
export const END_RETURNED_SILENT = 16;
export const END_RETURNED_FULL = 17;

/** True if the last packets ended the flow, and not a timer or an operator. */
export const isClosedBySide = (end: number): boolean => end <= END_REMOTE_RESET;

/**
 * True if the flow ended abnormally. UDP flows always end by a timer, and a client that reuses its port has already
 * abandoned the old flow, so neither is a failure.
 */
export const isFailure = (end: number, protocol: number): boolean =>
  !AS_WANTED.includes(end) && !(end === END_IDLE && protocol !== PROTOCOL_TCP);
const AS_WANTED: readonly number[] = [END_OWN_CLOSE, END_REMOTE_CLOSE, END_REPLACED];

/** Returns the index in `FLOW_ENDS` for an entry that has expired, or whose connection is closed. */
export function endOf(nat: NatState, entry: number): number {
  switch (nat.state(entry)) {
    case HALF_OPEN:
    case UDP_UNANSWERED:
      return END_UNANSWERED;
    case CLOSING:
      return END_HALF_CLOSED;
    case HOLD_OWN:
      return END_OWN_CLOSE;
    case HOLD_REMOTE:
      return END_REMOTE_CLOSE;
    case HOLD_RESET:
      return wasResetByRemote(nat, entry) ? END_REMOTE_RESET : END_OWN_RESET;
    case KEEPALIVE:
      return hasFin(nat, entry) ? END_HALF_CLOSED : END_DEAD_BACKEND;
    default:
      return END_IDLE;
  }
}
