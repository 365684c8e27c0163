/** Answers the Managers' question of what this MUX does with a flow, for `ananta flow why`. */
import { parseIpAddress } from "../../lib/core/address.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { MuxDataplane } from "../dataplane/mux-dataplane.js";

const NOTHING_DONE = { vipPackets: 0, packets: 0, countsAll: true, hasReset: false, resetMsAgo: 0 };

export function answerFlow(
  dataplane: MuxDataplane,
  flow: ananta.v1.FiveTuple,
  nowMs: number,
): ananta.v1.MuxFlowAnswer.$Properties {
  const source = parseIpAddress(flow.source);
  const destination = parseIpAddress(flow.destination);
  if (source === null || destination === null)
    return { ...NOTHING_DONE, inFlowTable: false, dip: "", reason: "source or destination is not an IP address" };
  const { protocol, sourcePort, destinationPort } = flow;
  const tuple = { protocol, source, sourcePort, destination, destinationPort };
  const found = dataplane.explain(tuple, { nowMs });
  const { packets, resetMsAgo } = dataplane.historyOf(tuple, nowMs);
  return {
    inFlowTable: found.flow !== null,
    dip: found.drop === null ? (found.locator ?? "") : "",
    dipId: found.drop === null ? (found.dipId ?? 0) : 0,
    reason: found.why,
    vipPackets: found.vipId === null ? 0 : dataplane.packetsFor(found.vipId),
    packets,
    countsAll: dataplane.passesAll(found),
    hasReset: resetMsAgo !== null,
    resetMsAgo: resetMsAgo ?? 0,
  };
}
