/**
 * Diagnoses a flow from its record: how it ended, who ended it, and whether a side stopped
 * answering. The order of the checks matters: a client that gives up closes its connection, but the cause is the
 * missing answer.
 */
import type { FlowSide } from "../../lib/dataplane/contract.js";
import { type FlowRecord, wasReset, wasReturned } from "./record.js";
import { FlowEnd } from "../../lib/control/flow-end-codes.js";

/**
 * - `open`, `closed`: no fault
 * - `dropped`: the host lets no packet of the flow pass
 * - `no-answer`: one side retransmits, and the other is silent
 * - `large-packets-lost`: the same, but only for large packets
 * - `refused`: the answer to the first packet was a reset
 * - `redispatched`: the member did not accept the SYN, and its host returned it to the MUX
 * - `reset`, `timer`, `half-closed`, `operator`, `configuration`: how the flow ended
 */
export type Cause =
  | "dropped"
  | "open"
  | "closed"
  | "no-answer"
  | "large-packets-lost"
  | "refused"
  | "redispatched"
  | "reset"
  | "timer"
  | "half-closed"
  | "operator"
  | "configuration";

/** Part of the path that ended the flow, or that does not answer. */
export type Party = "client" | "server" | "mux" | "host agent" | "operator";

export interface Verdict {
  readonly cause: Cause;
  /** Null: no single party is responsible. */
  readonly by: Party | null;
  readonly text: string;
  /** Time in ms that the flow spent without a packet, or without an answer, before it ended. */
  readonly afterMs: number;
}

/** Pause in ms after which an answer counts as missing. */
const SILENT_MS = 1_000;
/** Length in bytes from which a lost packet suggests an MTU problem. Headers and small answers are far shorter. */
const LARGE_BYTES = 1_200;

export const isFine = ({ cause }: Verdict): boolean => cause === "open" || cause === "closed";

/** "30.0 s", or "120 ms" below a second. */
export const secondsText = (ms: number): string =>
  ms < 1_000 ? `${Math.round(ms)} ms` : `${(ms / 1_000).toFixed(1)} s`;
/** "12:00:03" in UTC. */
export const clockText = (ms: number): string => new Date(ms).toISOString().slice(11, 19);
const timesText = (count: number): string => `${count} retransmission${count === 1 ? "" : "s"}`;

export function verdictOn(record: FlowRecord): Verdict {
  // Check drops first: the client retransmits dropped packets, which would look like a silent server.
  if (record.end === FlowEnd.FLOW_END_DROPPED) return drop(record);
  if (wasReturned(record)) return redispatch(record);
  return refusal(record) ?? missingAnswer(record) ?? ending(record);
}

/** Explanations of drop reasons, keyed by their names in metrics. */
const DROPS: Readonly<Record<string, string>> = {
  security_group: "no rule of its security groups allows it",
  snat_hold_expired: "no SNAT port became free in time",
  snat_hold_full: "no SNAT port is free, and too many connections wait for one",
  no_outbound_vip: "the backend has no VIP to leave by, or none whose outbound.destinations include this one",
  no_endpoint: "no rule leads from this VIP and port to the backend",
  hairpin: "the VIP led the backend back to itself, and its hairpin action is drop",
  nat_table_full: "the host has too many flows",
  no_source_port: "the carrier has no free source port for the backend",
  drain_ended: "the drain of the backend is over",
  not_active: "the backend is not the active member of its pool",
  member_full: "the member has reached its maxConnections",
};

function drop({ state, dropped, client, firstPacketAtMs }: FlowRecord): Verdict {
  const afterMs = (client.lastPacketAtMs ?? firstPacketAtMs) - firstPacketAtMs;
  const count = `${dropped} packet${dropped === 1 ? "" : "s"}`;
  const text = `the host agent dropped ${count}: ${DROPS[state] ?? state} (${state})`;
  return { cause: "dropped", by: "host agent", text, afterMs };
}

/** Reason why the member did not accept the SYN of a record that `wasReturned`. */
export function returnText({ end, inside }: FlowRecord): string {
  if (end === FlowEnd.FLOW_END_RETURNED_FULL) return "it has reached its maxConnections";
  return end === FlowEnd.FLOW_END_RETURNED_CLOSED
    ? `nothing listens on port ${inside.destinationPort}`
    : `port ${inside.destinationPort} does not answer`;
}

function redispatch(record: FlowRecord): Verdict {
  const by = record.end === FlowEnd.FLOW_END_RETURNED_FULL ? "host agent" : "server";
  return { cause: "redispatched", by, text: `returned to the MUX: ${returnText(record)}`, afterMs: 0 };
}

function refusal(record: FlowRecord): Verdict | null {
  const { client, server, openedAtMs, firstPacketAtMs, closedAtMs } = record;
  if (!wasReset(record) || openedAtMs !== null || server.packets !== 1 || client.firstByteAtMs !== null) return null;
  const afterMs = (closedAtMs ?? firstPacketAtMs) - firstPacketAtMs;
  const text = `refused by the server ${secondsText(afterMs)} after the first packet: nothing listens on its port`;
  return { cause: "refused", by: "server", text, afterMs };
}

/** Detects that one side has retransmitted without getting a reply. */
function missingAnswer(record: FlowRecord): Verdict | null {
  const { client, server, openedAtMs, firstPacketAtMs, end } = record;
  const [silent, waiting, by] =
    client.unanswered > 0 ? ([server, client, "server"] as const) : ([client, server, "client"] as const);
  if (waiting.repeated === 0 || waiting.unanswered < 2) return null;
  const sinceMs = silent.lastPacketAtMs ?? firstPacketAtMs;
  const afterMs = (waiting.lastPacketAtMs ?? sinceMs) - sinceMs;
  if (afterMs < SILENT_MS) return null;
  const other = by === "server" ? "client" : "server";
  const givesUp = end === null ? "" : waiting.hasClosed || hasReset(record, other) ? `; the ${other} gave up` : "";
  const retries = timesText(waiting.repeated);
  if (openedAtMs !== null && waiting.repeatedBytes >= LARGE_BYTES && hasAnsweredData(record, silent)) {
    const large = `packets of ${waiting.repeatedBytes} bytes`;
    const text = `no answer from the ${by} since ${clockText(sinceMs)} to ${large}, ${retries}: smaller ones arrived, so look for a link with a smaller MTU${givesUp}`;
    return { cause: "large-packets-lost", by, text, afterMs };
  }
  const text = `no answer from the ${by} since ${clockText(sinceMs)}, ${retries}${givesUp}`;
  return { cause: "no-answer", by, text, afterMs };
}

const hasAnsweredData = ({ client, server }: FlowRecord, silent: FlowSide): boolean =>
  silent.packets > 1 && (client.firstByteAtMs !== null || server.firstByteAtMs !== null);

/** Maps backend or remote peer to client or server. For an inbound flow the backend is the server. */
const partyOf = ({ isOutbound }: FlowRecord, isBackend: boolean): "client" | "server" =>
  isBackend === isOutbound ? "client" : "server";

const hasReset = (record: FlowRecord, party: Party): boolean =>
  (record.end === FlowEnd.FLOW_END_MACHINE_RESET && partyOf(record, true) === party) ||
  (record.end === FlowEnd.FLOW_END_REMOTE_RESET && partyOf(record, false) === party);

function ending(record: FlowRecord): Verdict {
  const { end, idleMs, lifetimeMs, firstPacketAtMs, closedAtMs, client, server } = record;
  const ageMs = (closedAtMs ?? record.endedAtMs ?? firstPacketAtMs) - firstPacketAtMs;
  switch (end) {
    case null:
      return { cause: "open", by: null, text: openText(record), afterMs: 0 };
    case FlowEnd.FLOW_END_MACHINE_CLOSED:
    case FlowEnd.FLOW_END_REMOTE_CLOSED: {
      const by = partyOf(record, end === FlowEnd.FLOW_END_MACHINE_CLOSED);
      return { cause: "closed", by, text: `closed by the ${by} ${pauseText(idleMs, ageMs)}`, afterMs: idleMs };
    }
    case FlowEnd.FLOW_END_MACHINE_RESET:
    case FlowEnd.FLOW_END_REMOTE_RESET: {
      const by = partyOf(record, end === FlowEnd.FLOW_END_MACHINE_RESET);
      return { cause: "reset", by, text: `reset by the ${by} ${pauseText(idleMs, ageMs)}`, afterMs: idleMs };
    }
    case FlowEnd.FLOW_END_UNANSWERED: {
      const text =
        record.flow.protocol === TCP
          ? `no answer from the server to the first packet at ${clockText(firstPacketAtMs)}`
          : `no answer from the server to ${client.packets} packets, which many UDP services never send`;
      return { cause: "no-answer", by: "server", text, afterMs: idleMs };
    }
    case FlowEnd.FLOW_END_HALF_CLOSED: {
      const by = client.hasClosed ? "server" : "client";
      const text = `the ${by} never closed its side; the host agent forgot the flow after ${secondsText(lifetimeMs)}`;
      return { cause: "half-closed", by, text, afterMs: idleMs };
    }
    case FlowEnd.FLOW_END_IDLE: {
      if (record.flow.protocol !== TCP && server.packets > 0)
        return { cause: "closed", by: null, text: `no more packets for ${secondsText(lifetimeMs)}`, afterMs: idleMs };
      const text = `ended by the host agent after ${secondsText(idleMs)} without a packet: its idle timeout`;
      return { cause: "timer", by: "host agent", text, afterMs: idleMs };
    }
    case FlowEnd.FLOW_END_KEEPALIVE_UNANSWERED: {
      const pause = secondsText(Math.max(0, idleMs - lifetimeMs));
      const text = `reset by the host agent after ${pause} without a packet: its idle timeout, and the backend did not answer a keepalive`;
      return { cause: "timer", by: "host agent", text, afterMs: Math.max(0, idleMs - lifetimeMs) };
    }
    case FlowEnd.FLOW_END_OPERATOR:
      return { cause: "operator", by: "operator", text: "ended by an operator (`ananta flow reset`)", afterMs: idleMs };
    case FlowEnd.FLOW_END_REPLACED:
      return {
        cause: "closed",
        by: "client",
        text: "the client began a new connection with the same ports",
        afterMs: idleMs,
      };
    case FlowEnd.FLOW_END_DROPPED:
      return drop(record);
    case FlowEnd.FLOW_END_RETURNED_CLOSED:
    case FlowEnd.FLOW_END_RETURNED_SILENT:
    case FlowEnd.FLOW_END_RETURNED_FULL:
      return redispatch(record);
    case FlowEnd.FLOW_END_DIP_GONE:
    case FlowEnd.FLOW_END_RANGE_GONE:
    case FlowEnd.FLOW_END_DRAINED:
    case FlowEnd.FLOW_END_NOT_ACTIVE:
    case FlowEnd.FLOW_END_UNSPECIFIED: {
      const text = `ended by the host agent: ${record.endText}`;
      return { cause: "configuration", by: "host agent", text, afterMs: idleMs };
    }
  }
}

const TCP = 6;

const pauseText = (idleMs: number, ageMs: number): string =>
  idleMs >= SILENT_MS ? `after ${secondsText(idleMs)} without data` : `${secondsText(ageMs)} after the first packet`;

function openText({ client, server, firstPacketAtMs }: FlowRecord): string {
  const lastMs = Math.max(client.lastPacketAtMs ?? firstPacketAtMs, server.lastPacketAtMs ?? firstPacketAtMs);
  return `open; last packet at ${clockText(lastMs)}`;
}
