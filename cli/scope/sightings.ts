/** Checks that answered test connections reached this site. If not, another device answers for the address. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { ananta } from "../../proto/gen/wire.js";
import { sleep } from "../../lib/runtime/env.js";
import type { Trial } from "../../lib/runtime/service-client.js";
import type { Flow } from "../flows/five-tuple.js";
import { readFlow, type ServiceFacts } from "./facts.js";
import { flowOf, type Service } from "./test-connections.js";
import { type Finding, finding, type Diagnosis, diagnosis } from "./diagnosis.js";

const { PROTOCOL_TCP } = ananta.v1.Protocol;
/** Delays in ms before each look-up. MUX and agent processes learn of kernel-forwarded flows a little late. */
const PAUSES_MS = [0, 300, 700, 1_500];
/** Age in ms of the oldest record that counts: a test takes some seconds, and clocks may differ. */
const PERIOD_MS = 30_000;
/** Maximum number of records that the Managers return. */
const RECORDS_MAX = 1_000;

/** Changes the diagnosis to "foreign-answer" if the replies did not come from the site. `trials` may be empty. */
export async function withSightings(
  client: Client,
  service: Service,
  facts: ServiceFacts,
  before: Diagnosis,
  trials: readonly Trial[],
): Promise<Diagnosis> {
  const answered = trials.filter(({ result }) => result === "open" || result === "refused");
  if ((before.cause !== null && before.cause.cause !== "unknown") || answered.length === 0) return before;
  const foreign = await foreignAnswer(client, service, facts, answered);
  return foreign === null ? before : diagnosis(foreign, before.others);
}

/** Returns null if the connections came to the site, or if a MUX or host that may have seen them is silent. */
export async function foreignAnswer(
  client: Client,
  service: Service,
  facts: ServiceFacts,
  answered: readonly Trial[],
): Promise<Finding | null> {
  const reason = await whyForeign(client, service, facts, answered);
  if (reason === "") return null;
  return finding("foreign-answer", `something else answers at ${service.destination}: ${reason}`);
}

/** Returns "" if the connections came to the site, or may have. */
async function whyForeign(
  client: Client,
  service: Service,
  { vip, rule, members }: ServiceFacts,
  answered: readonly Trial[],
): Promise<string> {
  if (vip === null) return "no VIP has this address";
  if (rule === "") return `VIP ${vip.name} has no rule for this port`;
  if (members.some(({ packetsIn }) => packetsIn > 0)) return "";
  const flow = answered.map((trial) => flowOf(service, trial)).find((one) => one !== null);
  for (const pauseMs of flow ? PAUSES_MS : []) {
    if (pauseMs > 0) await sleep(client.clock, pauseMs);
    if (await mayHaveCome(client, flow!)) return "";
  }
  if (await mayHaveComeBehindNat(client, service, vip.tenant, answered.length)) return "";
  return answered.length === 1 ? "no MUX saw the connection" : "no MUX saw the connections";
}

/** True if a MUX or host has seen the flow, or does not answer and so may have seen it. */
async function mayHaveCome(client: Client, flow: Flow): Promise<boolean> {
  const [{ response }, { muxes }] = await Promise.all([
    client.read(operator.findFlows, { flow, limit: 1 }),
    readFlow(client, flow),
  ]);
  return (
    response.flows.length > 0 ||
    muxes.some(({ inFlowTable, answered }) => inFlowTable || !answered) ||
    response.hosts.some(({ answered }) => !answered)
  );
}

/**
 * A NAT or proxy hides the client's address. So this looks for at least `count` recent flows from any one address; for
 * TCP, only flows without payload, like those of the test.
 */
async function mayHaveComeBehindNat(client: Client, service: Service, tenant: string, count: number): Promise<boolean> {
  const { protocol, destination, destinationPort } = service;
  const fromMs = client.clock.wallMs() - PERIOD_MS;
  const { response } = await client.read(operator.findFlows, {
    tenant,
    vip: destination,
    protocol,
    fromMs,
    limit: RECORDS_MAX,
  });
  if (response.hosts.some(({ answered }) => !answered)) return true;
  const byClient = new Map<string, number>();
  for (const record of response.flows) {
    if (record.flow?.destinationPort !== destinationPort || record.firstPacketAtMs < fromMs) continue;
    if (protocol === PROTOCOL_TCP && record.client?.firstByteAtMs) continue;
    const source = record.flow.source;
    byClient.set(source, (byClient.get(source) ?? 0) + 1);
  }
  return [...byClient.values()].some((connections) => connections >= count);
}
