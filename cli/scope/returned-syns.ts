/** Test connections that no member has taken. Hosts return their SYNs to the MUX, so the client sees only silence. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { FlowEnd } from "../../lib/runtime/flow-end-codes.js";
import { connectionsOf } from "../flows/connections.js";
import { type FlowRecord, recordOf, wasReturned } from "../flows/record.js";
import type { ServiceFacts } from "./facts.js";
import { flowOf, type Service } from "./test-connections.js";
import { faultOf, finding, type TestedFlow, type Diagnosis, diagnosis } from "./diagnosis.js";

/** Returns the records of the first connection without an answer, if the last member that got it has returned it. */
export async function returnedSyns(
  client: Client,
  service: Service,
  tested: readonly TestedFlow[],
): Promise<readonly FlowRecord[]> {
  const silent = tested.find(({ result }) => result === "silent");
  const flow = silent && flowOf(service, silent);
  if (!flow) return [];
  const { response } = await client.read(operator.findFlows, { flow });
  const [newest] = connectionsOf(response.flows.map(recordOf));
  if (newest === undefined || !wasReturned(newest.record)) return [];
  // Otherwise the MUX has sent it on, and it was lost on that way.
  return newest.returns.some(({ dip }) => dip === silent.flow?.dip) ? newest.returns : [];
}

/** Names members that are full, or that have recovered since the test. Their hosts' own connections show neither. */
export function withReturnedSyns(
  before: Diagnosis,
  { members }: ServiceFacts,
  returns: readonly FlowRecord[],
): Diagnosis {
  const { cause, others } = before;
  if (cause === null || returns.length === 0) return before;
  const dipsWith = (end: FlowEnd): readonly string[] =>
    [...new Set(returns.filter((record) => record.end === end).map(({ dip }) => dip))].sort();
  // Any other cause is a guess from the counts of packets, and the records know better.
  const isOfMember = members.some((member) => faultOf(member)?.cause === cause.cause);
  const full = dipsWith(FlowEnd.FLOW_END_RETURNED_FULL);
  if (full.length > 0)
    return diagnosis(
      finding("members-full", "maxConnections is reached", full),
      isOfMember ? [cause, ...others] : others,
    );
  if (isOfMember) return before;
  const closed = dipsWith(FlowEnd.FLOW_END_RETURNED_CLOSED);
  if (closed.length > 0)
    return diagnosis(finding("not-listening", "it has refused a connection, and accepts others now", closed), others);
  const silent = dipsWith(FlowEnd.FLOW_END_RETURNED_SILENT);
  return diagnosis(finding("machine-silent", "it gets the packets and does not answer", silent), others);
}
