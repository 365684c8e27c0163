/**
 * Test of a UDP service with one datagram. No answer is needed: the counters of MUX, host and backend show how far the
 * datagram came.
 */
import type { Client } from "../../lib/client/client.js";
import type { ServiceClient } from "../../lib/runtime/service-client.js";
import type { Flow } from "../flows/five-tuple.js";
import { type FlowFacts, readFlow, readService, readSite, type ServiceFacts } from "./facts.js";
import { foreignAnswer, withSightings } from "./sightings.js";
import { askedFlow, type Service } from "./test-connections.js";
import { finding, judge, type Diagnosis, diagnosis, withSiteFaults } from "./diagnosis.js";

/** Time in ms to wait for an answer. */
const ANSWER_MS = 1_000;

/** Counter of one part of the path, before the datagram and after it. */
export interface Counted {
  readonly hop: "MUX" | "host" | "machine";
  readonly name: string;
  /** Meaning of the counter. */
  readonly counts: string;
  readonly before: number;
  readonly after: number;
}

export interface DatagramResult {
  readonly source: string;
  readonly sourcePort: number;
  /** `unsent`: this machine cannot send to the VIP. */
  readonly answer: "answered" | "refused" | "silent" | "unsent";
  readonly counted: readonly Counted[];
  readonly facts: ServiceFacts;
  readonly diagnosis: Diagnosis;
}

interface View {
  readonly path: FlowFacts;
  readonly facts: ServiceFacts;
}

export async function testDatagram(
  client: Client,
  services: ServiceClient,
  service: Service,
  payload: Uint8Array,
): Promise<DatagramResult> {
  const trial = await services.openUdp(service.destination, service.destinationPort).catch(() => null);
  if (trial === null) {
    const facts = await readService(client, askedFlow(service));
    const own = { source: "", sourcePort: 0 };
    const unsent = { ...own, result: "unreachable", tookMs: 0, flow: null } as const;
    const diagnosis = withSiteFaults(judge(facts, [unsent]), await readSite(client));
    return { ...own, answer: "unsent", counted: [], facts, diagnosis };
  }
  try {
    const { source, sourcePort } = trial;
    const flow: Flow = { ...service, source, sourcePort };
    const before = await view(client, flow);
    const answer = await trial.send(payload, ANSWER_MS);
    const after = await view(client, flow);
    const counted = counters(before, after);
    return {
      source,
      sourcePort,
      answer,
      counted,
      facts: after.facts,
      diagnosis: withSiteFaults(await decide(client, service, answer, after, trial), await readSite(client)),
    };
  } finally {
    trial.close();
  }
}

const view = async (client: Client, flow: Flow): Promise<View> => {
  const [path, facts] = await Promise.all([readFlow(client, flow), readService(client, flow)]);
  return { path, facts };
};

async function decide(
  client: Client,
  service: Service,
  answer: DatagramResult["answer"],
  { path, facts }: View,
  own: { readonly source: string; readonly sourcePort: number },
): Promise<Diagnosis> {
  const { dip } = path;
  const hasArrived = facts.members.some((member) => member.dip === dip && member.packetsIn > 0);
  const result = answer === "answered" || hasArrived ? "open" : "silent";
  const tested = { source: own.source, sourcePort: own.sourcePort, result, tookMs: 0, flow: path } as const;
  if (answer === "refused" && facts.rule !== "") {
    const foreign = await foreignAnswer(client, service, facts, [tested]);
    return diagnosis(
      foreign ?? finding("not-listening", "nothing listens on its UDP port", dip === "" ? [] : [dip]),
      [],
    );
  }
  return withSightings(client, service, facts, judge(facts, [tested]), [tested]);
}

/** The counters that the datagram should have raised: those of its MUX, its host and its backend. */
function counters(before: View, after: View): readonly Counted[] {
  const muxes = after.path.muxes.flatMap((mux): readonly Counted[] => {
    const earlier = before.path.muxes.find((one) => one.mux === mux.mux)?.vipPackets ?? 0;
    if (!mux.inFlowTable && mux.vipPackets === earlier) return [];
    return [{ hop: "MUX", name: mux.mux, counts: "packets to the VIP", before: earlier, after: mux.vipPackets }];
  });
  const { dip } = after.path;
  const member = after.facts.members.find((one) => one.dip === dip);
  if (member === undefined) return muxes;
  const earlier = before.facts.members.find((one) => one.dip === dip);
  return [
    ...muxes,
    {
      hop: "host",
      name: member.host,
      counts: "packets of this flow",
      before: earlier?.packetsIn ?? 0,
      after: member.packetsIn,
    },
    {
      hop: "machine",
      name: dip,
      counts: "packets to the backend and from it",
      before: earlier?.dipPackets ?? 0,
      after: member.dipPackets,
    },
  ];
}
