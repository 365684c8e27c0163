/** Test connections from this machine to a service, and the path of each that failed. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { parseIpAddress } from "../../lib/core/address.js";
import type { ServiceClient, Trial } from "../../lib/runtime/service-client.js";
import { connectionsOf } from "../flows/connections.js";
import type { Flow } from "../flows/five-tuple.js";
import { type FlowRecord, recordOf } from "../flows/record.js";
import { readFlow, type ServiceFacts } from "./facts.js";
import type { TestedFlow } from "./diagnosis.js";

/** Time limit in ms for a handshake. The kernel retransmits an unanswered SYN after 1 s and after 3 s. */
const CONNECT_MS = 3_500;
/** Maximum number of failed connections whose path is looked up. */
const EXPLAINED_MAX = 8;

export type Service = Pick<Flow, "protocol" | "destination" | "destinationPort">;

export async function connectAll(
  services: ServiceClient,
  { destination, destinationPort }: Service,
  attempts: number,
): Promise<readonly Trial[]> {
  const connect = (): Promise<Trial> => services.connect(destination, destinationPort, CONNECT_MS);
  return Promise.all(Array.from({ length: attempts }, connect));
}

/** Looks up the path of the first EXPLAINED_MAX failed connections. */
export async function withPaths(client: Client, service: Service, trials: readonly Trial[]): Promise<TestedFlow[]> {
  const explained = new Set(trials.filter(({ result }) => result !== "open").slice(0, EXPLAINED_MAX));
  return Promise.all(
    trials.map(async (trial): Promise<TestedFlow> => {
      const flow = explained.has(trial) ? flowOf(service, trial) : null;
      return { ...trial, flow: flow === null ? null : await readFlow(client, flow) };
    }),
  );
}

/** Returns the flow records of the test connections that went to agentless members. */
export async function carriedFlows(
  client: Client,
  service: Service,
  { members }: ServiceFacts,
  trials: readonly Trial[],
): Promise<readonly FlowRecord[]> {
  const flows = members.some(({ isCarried }) => isCarried)
    ? trials.flatMap((trial) => flowOf(service, trial) ?? [])
    : [];
  const records: FlowRecord[] = [];
  // One at a time, because the Managers limit concurrent searches.
  for (const flow of flows.slice(0, EXPLAINED_MAX)) {
    const { response } = await client.read(operator.findFlows, { flow });
    const [newest] = connectionsOf(response.flows.map(recordOf));
    if (newest?.record.carriedAs !== undefined) records.push(newest.record);
  }
  return records;
}

/** Source port of a hypothetical connection. Other ports may hash to other backends. */
const ANY_PORT = 50_000;

/**
 * Five-tuple of a hypothetical connection. Without `source` the client is a documentation address, which in practice
 * only security rules for 0.0.0.0/0 and ::/0 match.
 */
export const askedFlow = (service: Service, source: string | null = null): Flow => ({
  ...service,
  source: source ?? (service.destination.includes(":") ? "2001:db8::" : "192.0.2.0"),
  sourcePort: ANY_PORT,
});

/** Five-tuple of a test connection; null: this machine did not send a packet. */
export function flowOf(service: Service, { source, sourcePort }: Trial): Flow | null {
  const address = parseIpAddress(source);
  if (address === null || sourcePort === 0 || address.includes(":") !== service.destination.includes(":")) return null;
  return { ...service, source: address, sourcePort };
}
