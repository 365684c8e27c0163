/** Answers questions of the Managers about flows (`proto/ananta/v1/flows.proto`). */
import { ananta } from "../../proto/gen/wire.js";
import { pick } from "../../lib/core/present.js";
import type { FlowSide } from "../../lib/dataplane/contract.js";
import type { FiveTuple } from "../../lib/packet/five-tuple.js";
import type { HostFlow } from "../dataplane/records/flow-record.js";
import type { FlowFilter, FoundFlows } from "../dataplane/records/flow-search.js";
import { FLOW_END_CODES } from "../../lib/control/flow-end-codes.js";

type Query = ananta.v1.FlowQuery;
type WireTuple = ananta.v1.FiveTuple;

const LIMIT_MAX = 1_000;

/** `find`: see `AgentDataplane.findFlows`. */
export function answerFlowQuery(
  query: Query,
  find: (filter: FlowFilter, limit: number) => FoundFlows,
): ananta.v1.FoundFlows.$Properties {
  const { flows, hasMore } = find(filterOf(query), Math.min(query.limit || LIMIT_MAX, LIMIT_MAX));
  return { flows: flows.map(toWire), hasMore };
}

function filterOf({ flow, protocol, vip, dipIds, remote, fromMs, untilMs, state, failed }: Query): FlowFilter {
  const { FLOW_STATE_OPEN, FLOW_STATE_ENDED } = ananta.v1.FlowState;
  return {
    ...(flow ? { flow: tupleOf(flow) } : {}),
    ...(protocol ? { protocol } : {}),
    ...(vip ? { vip } : {}),
    ...(dipIds.length ? { dipIds: new Set(dipIds) } : {}),
    ...(remote ? { remote } : {}),
    ...(fromMs ? { fromMs } : {}),
    ...(untilMs ? { untilMs } : {}),
    ...(state === FLOW_STATE_OPEN ? { state: "open" } : state === FLOW_STATE_ENDED ? { state: "ended" } : {}),
    ...(failed ? { hasFailed: true } : {}),
  };
}

const tupleOf = (wire: WireTuple): FiveTuple =>
  pick(wire, "protocol", "source", "sourcePort", "destination", "destinationPort") as FiveTuple;

function toWire(flow: HostFlow): ananta.v1.FlowRecord.$Properties {
  const { tuple, inside, isOutbound, remote, backend } = flow;
  return {
    flow: tuple,
    inside,
    outbound: isOutbound,
    vipId: flow.vipId,
    dipId: flow.dipId,
    muxAddress: flow.mux ?? "",
    state: flow.state,
    lifetimeMs: flow.lifetimeMs,
    ...(flow.end === null ? {} : { end: flow.end, endCode: FLOW_END_CODES[flow.end] }),
    firstPacketAtMs: flow.firstPacketAtMs,
    openedAtMs: flow.openedAtMs ?? 0,
    closedAtMs: flow.closedAtMs ?? 0,
    endedAtMs: flow.endedAtMs ?? 0,
    idleMs: flow.idleMs,
    longestPauseMs: flow.longestPauseMs,
    longestPauseEndAtMs: flow.longestPauseEndAtMs,
    client: sideToWire(isOutbound ? backend : remote),
    server: sideToWire(isOutbound ? remote : backend),
    dropped: flow.dropped,
    captures: [...(flow.captures ?? [])],
  };
}

const sideToWire = (side: FlowSide): ananta.v1.FlowSide.$Properties => ({
  packets: side.packets,
  bytes: side.bytes,
  firstByteAtMs: side.firstByteAtMs ?? 0,
  lastPacketAtMs: side.lastPacketAtMs ?? 0,
  repeated: side.repeated,
  repeatedBytes: side.repeatedBytes,
  unanswered: side.unanswered,
  closed: side.hasClosed,
});
