/** Result of `ananta scope udp` for people and for programs. */
import { createTable, type Paint } from "../terminal/table.js";
import type { Counted, DatagramResult } from "./datagram.js";
import type { Service } from "./test-connections.js";
import { causeDocument, endpointText, failOpenText, verdictText } from "./text.js";

const ANSWERS = {
  answered: "was answered",
  refused: "was refused by the backend",
  silent: "got no answer",
  unsent: "could not be sent",
} as const;

export function datagramText(service: Service, result: DatagramResult, paint: Paint): string {
  const { answer, counted, facts, verdict } = result;
  const isUsual = answer === "silent" && verdict.cause === null;
  const outcome = `${ANSWERS[answer]}${isUsual ? ", which many UDP services never send" : ""}`;
  const head =
    verdictText(`a datagram to ${endpointText(service)} ${outcome}`, verdict, paint) + failOpenText(facts, verdict);
  if (counted.length === 0) return head;
  const rows = counted.map((one) => [one.hop, one.name, one.counts, one.before, one.after, growthOf(one)]);
  return `${head}\n${createTable(["HOP", "NAME", "COUNTER", "BEFORE", "AFTER", "GROWTH"], paint).render(rows)}`;
}

const growthOf = ({ before, after }: Counted): string => `+${after - before}`;

export const datagramDocument = (
  service: Service,
  { source, sourcePort, answer, counted, facts, verdict }: DatagramResult,
): Readonly<Record<string, unknown>> => ({
  outcome: verdict.outcome,
  ...causeDocument(verdict),
  vip: service.destination,
  protocol: "udp",
  port: service.destinationPort,
  rule: facts.rule,
  pool: facts.pool,
  datagram: { source, sourcePort, answer },
  counters: counted,
  members: facts.members,
});
