/** Diagnoses test connections that no member accepted. Hosts return the SYNs to the MUX, so clients time out. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { FlowEnd } from "../../lib/control/flow-end-codes.js";
import { connectionsOf } from "../flows/connections.js";
import { type FlowRecord, recordOf, wasReturned } from "../flows/record.js";
import type { ServiceFacts } from "./facts.js";
import { flowOf, type Service } from "./test-connections.js";
import { faultOf, finding, type TestedFlow, type Diagnosis, diagnosis } from "./diagnosis.js";

/** Returns the records of the first unanswered connection, if the last member tried has returned its SYN. */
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
  // If the MUX's last choice has not returned the SYN, the SYN was lost on the path to that member.
  return newest.returns.some(({ dip }) => dip === silent.flow?.dip) ? newest.returns : [];
}

/** Blames members that are full, or have recovered since the test. The hosts' port checks detect neither. */
export function withReturnedSyns(
  before: Diagnosis,
  { members }: ServiceFacts,
  returns: readonly FlowRecord[],
): Diagnosis {
  const { cause, others } = before;
  if (cause === null || returns.length === 0) return before;
  const dipsWith = (end: FlowEnd): readonly string[] =>
    [...new Set(returns.filter((record) => record.end === end).map(({ dip }) => dip))].sort();
  // A cause that is not a member's fault is a guess from packet counts, so the flow records override it.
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
