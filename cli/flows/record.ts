/** Record of a flow as the commands use it: all fields present, times in ms since 1970. */
import { ananta } from "../../proto/gen/wire.js";
import { pick } from "../../lib/core/present.js";
import type { FlowSide } from "../../lib/dataplane/contract.js";
import { type Flow, formatEnd, formatFlow } from "./five-tuple.js";
import { timeText } from "../terminal/times.js";
import { FlowEnd, flowEndOf } from "../../lib/control/flow-end-codes.js";

export interface FlowRecord {
  readonly flow: Flow;
  readonly inside: Flow;
  readonly isOutbound: boolean;
  /** For a flow to an agentless member: the carrier's address and port, which the backend sees as the source. */
  readonly carriedAs?: string;
  readonly host: string;
  readonly tenant: string;
  readonly dip: string;
  /** Name and identity of the backend; empty: it has none. */
  readonly machine: string;
  readonly identity: string;
  readonly vip: string;
  /** MUX that sent the first packet; empty: none, or unknown. */
  readonly mux: string;
  readonly state: string;
  readonly lifetimeMs: number;
  /** How the flow ended; null: it is open. */
  readonly end: FlowEnd | null;
  /** The Host Agent's text for `end`, only for display; empty: the flow is open. */
  readonly endText: string;
  readonly firstPacketAtMs: number;
  readonly openedAtMs: number | null;
  readonly closedAtMs: number | null;
  readonly endedAtMs: number | null;
  readonly idleMs: number;
  readonly longestPauseMs: number;
  readonly longestPauseEndAtMs: number;
  readonly client: FlowSide;
  readonly server: FlowSide;
  readonly dropped: number;
  /** Captures that hold packets of the flow. */
  readonly captures: readonly string[];
}

function tupleOf(tuple: ananta.v1.FiveTuple | null | undefined): Flow {
  const { protocol, source, sourcePort, destination, destinationPort } = tuple ?? new ananta.v1.FiveTuple();
  return { protocol, source, sourcePort, destination, destinationPort };
}

const timeOf = (ms: number): number | null => (ms === 0 ? null : ms);

const sideOf = (side: ananta.v1.FlowSide): FlowSide => ({
  packets: side.packets,
  bytes: side.bytes,
  firstByteAtMs: timeOf(side.firstByteAtMs),
  lastPacketAtMs: timeOf(side.lastPacketAtMs),
  ...pick(side, "repeated", "repeatedBytes", "unanswered"),
  hasClosed: side.closed,
});

export const recordOf = (wire: ananta.v1.FlowRecord): FlowRecord => ({
  flow: tupleOf(wire.flow),
  inside: tupleOf(wire.inside),
  isOutbound: wire.outbound,
  ...(wire.carried && wire.inside && { carriedAs: formatEnd(wire.inside.source, wire.inside.sourcePort) }),
  ...pick(wire, "host", "tenant", "dip", "machine", "identity", "vip"),
  mux: wire.mux || wire.muxAddress,
  state: wire.state,
  lifetimeMs: wire.lifetimeMs,
  end: flowEndOf(wire),
  endText: wire.end,
  firstPacketAtMs: wire.firstPacketAtMs,
  openedAtMs: timeOf(wire.openedAtMs),
  closedAtMs: timeOf(wire.closedAtMs),
  endedAtMs: timeOf(wire.endedAtMs),
  ...pick(wire, "idleMs", "longestPauseMs", "longestPauseEndAtMs"),
  client: sideOf(wire.client ?? new ananta.v1.FlowSide()),
  server: sideOf(wire.server ?? new ananta.v1.FlowSide()),
  dropped: wire.dropped,
  captures: wire.captures,
});

export const wasReset = ({ end }: FlowRecord): boolean =>
  end === FlowEnd.FLOW_END_MACHINE_RESET || end === FlowEnd.FLOW_END_REMOTE_RESET;

/** True if the host returned the SYN to its MUX. Another member may have a record of the same connection. */
export const wasReturned = ({ end }: FlowRecord): boolean =>
  end === FlowEnd.FLOW_END_RETURNED_CLOSED ||
  end === FlowEnd.FLOW_END_RETURNED_SILENT ||
  end === FlowEnd.FLOW_END_RETURNED_FULL;

/** Time of the last event of the flow, in ms since 1970. */
export const lastEventMs = ({ firstPacketAtMs, endedAtMs, client, server }: FlowRecord): number =>
  Math.max(firstPacketAtMs, endedAtMs ?? 0, client.lastPacketAtMs ?? 0, server.lastPacketAtMs ?? 0);

const orNull = (ms: number | null): string | null => (ms === null ? null : timeText(ms));

const sideDocument = (side: FlowSide): Readonly<Record<string, unknown>> => ({
  packets: side.packets,
  bytes: side.bytes,
  firstByteAt: orNull(side.firstByteAtMs),
  lastPacketAt: orNull(side.lastPacketAtMs),
  retransmissions: side.repeated,
  unanswered: side.unanswered,
  sentFin: side.hasClosed,
});

/** The record for JSON and YAML. */
export const recordDocument = (record: FlowRecord): Readonly<Record<string, unknown>> => ({
  flow: formatFlow(record.flow),
  inside: formatFlow(record.inside),
  ...(record.carriedAs === undefined ? {} : { carriedAs: record.carriedAs }),
  direction: record.isOutbound ? "outbound" : "inbound",
  vip: record.vip,
  tenant: record.tenant,
  dip: record.dip,
  ...(record.machine === "" ? {} : { machine: record.machine }),
  ...(record.identity === "" ? {} : { identity: record.identity }),
  host: record.host,
  mux: record.mux,
  state: record.state,
  end: record.endText,
  firstPacketAt: timeText(record.firstPacketAtMs),
  handshakeAt: orNull(record.openedAtMs),
  closedAt: orNull(record.closedAtMs),
  endedAt: orNull(record.endedAtMs),
  idleMs: record.idleMs,
  longestPauseMs: record.longestPauseMs,
  longestPauseEndAt: timeText(record.longestPauseEndAtMs),
  client: sideDocument(record.client),
  server: sideDocument(record.server),
  droppedByHost: record.dropped,
  captures: record.captures,
});

/** Text that maps the source which an agentless backend logs to the real client; null for other backends. */
export const carriedText = ({ flow, dip, host, carriedAs }: FlowRecord): string | null =>
  carriedAs === undefined
    ? null
    : `${dip} sees client ${formatEnd(flow.source, flow.sourcePort)} as ${carriedAs}, on ${host}`;
