/**
 * [pure] Groups the records of one five-tuple by connection. A redispatched connection has a record at each member that
 * did not accept its SYN, and perhaps one at the member that did. They can be matched only by their timestamps.
 */
import { listed } from "../../lib/core/listed.js";
import { type FlowRecord, wasReturned } from "./record.js";
import { returnText, type Verdict, verdictOn } from "./verdict.js";

/** Tolerance in ms between the clocks of two hosts. */
const CLOCK_SKEW_MS = 1_000;
/** Longest pause in ms between two SYNs of a connection. Linux waits up to 32 s. */
const SYN_PAUSE_MAX_MS = 35_000;

export interface Connection {
  /** Record at the member that accepted the SYN. If none did, the last of `returns`. */
  readonly record: FlowRecord;
  /** Records of SYNs that hosts returned to the MUX, oldest first. */
  readonly returns: readonly FlowRecord[];
}

/** Returns the connections in the order of their `record` in the list. */
export function connectionsOf(records: readonly FlowRecord[]): readonly Connection[] {
  const rankOf = (record: FlowRecord): number => record.firstPacketAtMs + (wasReturned(record) ? 0 : CLOCK_SKEW_MS);
  const byRecord = new Map<FlowRecord, Connection>();
  const inOrder = [...records].sort((a, b) => rankOf(a) - rankOf(b));
  let returns: FlowRecord[] = [];
  for (const [at, record] of inOrder.entries()) {
    if (wasReturned(record)) returns.push(record);
    const pauseMs = (inOrder[at + 1]?.firstPacketAtMs ?? Infinity) - record.firstPacketAtMs;
    if (wasReturned(record) && pauseMs <= SYN_PAUSE_MAX_MS) continue;
    byRecord.set(record, { record, returns });
    returns = [];
  }
  return records.flatMap((record) => byRecord.get(record) ?? []);
}

/** Names each member that did not accept the connection, with its last reason. */
export function returnsText(returns: readonly FlowRecord[]): string {
  const last = new Map(returns.map((record) => [record.dip, record]));
  return listed([...last.values()].map((record) => `${record.dip} on ${record.host} (${returnText(record)})`));
}

/** Diagnoses a connection from its record. `isComplete`: all hosts have answered, so no further record exists. */
export function connectionVerdict(record: FlowRecord, isComplete: boolean): Verdict {
  const verdict = verdictOn(record);
  if (!wasReturned(record)) return verdict;
  const text = isComplete
    ? "no member has taken it, so the client has no answer to its SYN"
    : "no member on a host that answers has taken it";
  return { ...verdict, text };
}
