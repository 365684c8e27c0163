/** Formats the result of `ananta scope udp` as text and as a JSON or YAML document. */
import { createTable, type Paint } from "../terminal/table.js";
import type { Counted, DatagramResult } from "./datagram.js";
import type { Service } from "./test-connections.js";
import { causeDocument, endpointText, failOpenText, diagnosisText } from "./text.js";

const ANSWERS = {
  answered: "was answered",
  refused: "was refused by the backend",
  silent: "got no answer",
  unsent: "could not be sent",
} as const;

export function datagramText(service: Service, result: DatagramResult, paint: Paint): string {
  const { answer, counted, facts, diagnosis } = result;
  const isUsual = answer === "silent" && diagnosis.cause === null;
  const outcome = `${ANSWERS[answer]}${isUsual ? ", which many UDP services never send" : ""}`;
  const head =
    diagnosisText(`a datagram to ${endpointText(service)} ${outcome}`, diagnosis, paint) +
    failOpenText(facts, diagnosis);
  if (counted.length === 0) return head;
  const rows = counted.map((one) => [one.hop, one.name, one.counts, one.before, one.after, growthOf(one)]);
  return `${head}\n${createTable(["HOP", "NAME", "COUNTER", "BEFORE", "AFTER", "GROWTH"], paint).render(rows)}`;
}

const growthOf = ({ before, after }: Counted): string => `+${after - before}`;

export const datagramDocument = (
  service: Service,
  { source, sourcePort, answer, counted, facts, diagnosis }: DatagramResult,
): Readonly<Record<string, unknown>> => ({
  outcome: diagnosis.outcome,
  ...causeDocument(diagnosis),
  vip: service.destination,
  protocol: "udp",
  port: service.destinationPort,
  rule: facts.rule,
  pool: facts.pool,
  datagram: { source, sourcePort, answer },
  counters: counted,
  members: facts.members,
});
