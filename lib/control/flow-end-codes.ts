/** Codes for why a flow ended, as sent in messages (`FlowEnd` in proto/ananta/v1/flows.proto). */
import { ananta } from "../../proto/gen/wire.js";

export const { FlowEnd } = ananta.v1;
export type FlowEnd = ananta.v1.FlowEnd;

/** Codes by the text of the reason. Older agents send only these texts: add a row for a new text, and change none. */
export const FLOW_END_CODES = {
  "closed by the machine first": FlowEnd.FLOW_END_MACHINE_CLOSED,
  "closed by the remote first": FlowEnd.FLOW_END_REMOTE_CLOSED,
  "reset by the machine": FlowEnd.FLOW_END_MACHINE_RESET,
  "reset by the remote": FlowEnd.FLOW_END_REMOTE_RESET,
  "no answer to the first packet": FlowEnd.FLOW_END_UNANSWERED,
  "one side closed, the other never did": FlowEnd.FLOW_END_HALF_CLOSED,
  idle: FlowEnd.FLOW_END_IDLE,
  "idle, and the machine did not answer a keepalive": FlowEnd.FLOW_END_KEEPALIVE_UNANSWERED,
  "the DIP left this host": FlowEnd.FLOW_END_DIP_GONE,
  "the port range is owned no more": FlowEnd.FLOW_END_RANGE_GONE,
  "ended by the operator": FlowEnd.FLOW_END_OPERATOR,
  "the drain of the DIP was over": FlowEnd.FLOW_END_DRAINED,
  "a new connection with the same ports began": FlowEnd.FLOW_END_REPLACED,
  "its packets were dropped": FlowEnd.FLOW_END_DROPPED,
  "the DIP is not the active member any more": FlowEnd.FLOW_END_NOT_ACTIVE,
  "redispatched: the machine refused it": FlowEnd.FLOW_END_RETURNED_CLOSED,
  "redispatched: the machine did not answer": FlowEnd.FLOW_END_RETURNED_SILENT,
  "redispatched: the member was full": FlowEnd.FLOW_END_RETURNED_FULL,
} as const;

const BY_TEXT: ReadonlyMap<string, FlowEnd> = new Map(Object.entries(FLOW_END_CODES));
const KNOWN: ReadonlySet<FlowEnd> = new Set(BY_TEXT.values());

/** Returns null for an open flow, and FLOW_END_UNSPECIFIED for a reason that only a newer build knows. */
export function flowEndOf({ end, endCode }: Pick<ananta.v1.FlowRecord, "end" | "endCode">): FlowEnd | null {
  if (KNOWN.has(endCode)) return endCode;
  return end === "" ? null : (BY_TEXT.get(end) ?? FlowEnd.FLOW_END_UNSPECIFIED);
}
