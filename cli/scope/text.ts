/** Formats the result of `ananta scope` as text and as a JSON or YAML document. */
import { createTable, indent, type Paint, renderFields } from "../terminal/table.js";
import { stateCell } from "../terminal/style.js";
import type { ServiceFacts } from "./facts.js";
import type { Service } from "./test-connections.js";
import { faultOf, type Finding, type TestedFlow, type Diagnosis } from "./diagnosis.js";
import { memberName } from "../../lib/objects/member-names.js";
import { given } from "../../lib/core/present.js";
import { carriedText, type FlowRecord } from "../flows/record.js";

export interface ScopeResult {
  readonly service: Service;
  readonly facts: ServiceFacts;
  readonly tested: readonly TestedFlow[];
  /** Records of test connections to agentless members. */
  readonly carried?: readonly FlowRecord[];
  readonly diagnosis: Diagnosis;
  /** Hairpin connections that this machine's host dropped. Null: this machine is no member, or none failed. */
  readonly hairpinsDropped: number | null;
}

const NEXT =
  "If the application fails nevertheless, look behind the backend: at its system, its service, and TLS or HTTP.";
const NEXT_OUTBOUND = "If the application fails nevertheless, look at the backend, the server, and the path to it.";

export function scopeText(result: ScopeResult, paint: Paint): string {
  const { diagnosis, facts, hairpinsDropped } = result;
  const lines = [diagnosisText(trialText(result), diagnosis, paint), failOpenText(facts, diagnosis)];
  if (hairpinsDropped !== null && hairpinsDropped > 0)
    lines.push(
      `\nThe host of this machine has dropped ${hairpinsDropped} of them, because the VIP led them back to it.\n`,
    );
  if (result.carried?.length) lines.push("\n", ...result.carried.map((record) => `${carriedText(record) ?? ""}\n`));
  if (diagnosis.cause !== null && facts.members.length > 0) lines.push("\n", membersTable(result, paint));
  if (facts.leftOut > 0) lines.push(`${facts.leftOut} more members were not checked\n`);
  return lines.join("");
}

/** Explains a service that works although all its members are down. */
export const failOpenText = ({ isAllDown }: ServiceFacts, { cause }: Diagnosis): string =>
  cause === null && isAllDown
    ? "\nNo member is up, so members that are down get connections (allDown: failOpen).\n"
    : "";

/** Formats a diagnosis for the terminal. `tested`: text that says what was tested, and how it went. */
export function diagnosisText(
  tested: string,
  { outcome, cause, others }: Diagnosis,
  paint: Paint,
  isOutbound = false,
): string {
  const lines = [`${paint(outcome === "L4 OK" ? "good" : "bad", outcome)}: ${tested}\n`];
  if (cause === null) lines.push(`${isOutbound ? NEXT_OUTBOUND : NEXT}\n`);
  else {
    const { hop, remedy } = cause;
    lines.push(
      renderFields(
        [...(hop === "unknown" ? [] : [["Hop", hop] as const]), ["Cause", findingText(cause)], ["Remedy", remedy]],
        paint,
      ),
    );
  }
  if (others.length > 0) lines.push("\nAlso noticed:\n", indent(others.map((one) => `${findingText(one)}\n`).join("")));
  return lines.join("");
}

/** "203.0.113.10:80" or "[2001:db8::1]:80". */
export const endpointText = ({ destination, destinationPort }: Service): string =>
  `${destination.includes(":") ? `[${destination}]` : destination}:${destinationPort}`;

/** Text such as "3 of 8 connections to 203.0.113.10:80 failed (silent)". */
function trialText({ service, tested, diagnosis }: ScopeResult): string {
  const to = endpointText(service);
  if (tested.length === 0) {
    const would = diagnosis.cause === null ? "would open" : "may fail"; // members that are down may still serve
    return `a new connection to ${to} ${would}, judged by the configuration and the backends`;
  }
  const failed = tested.filter(({ result }) => result !== "open");
  if (failed.length > 0) {
    const how = [...new Set(failed.map(({ result }) => result))].join(", ");
    return `${failed.length} of ${tested.length} connections to ${to} failed (${how})`;
  }
  const slowest = Math.max(...tested.map(({ tookMs }) => tookMs));
  return `${tested.length} of ${tested.length} connections to ${to} opened, the slowest in ${Math.round(slowest)} ms`;
}

const LISTED_MAX = 5;

function findingText({ text, dips }: Finding): string {
  if (dips.length === 0) return text;
  const more = dips.length > LISTED_MAX ? ` and ${dips.length - LISTED_MAX} more` : "";
  return `${dips.slice(0, LISTED_MAX).join(", ")}${more}: ${text}`;
}

function membersTable({ facts }: ScopeResult, paint: Paint): string {
  const rows = facts.members.map((member) => [
    memberName({ dip: member.dip, port: member.memberPort }),
    member.host,
    member.port,
    stateCell(member.isStandby && member.health === "down" ? "standby" : member.health),
    member.ports[0]?.result ?? "",
    faultOf(member)?.text ?? "",
  ]);
  return createTable(["DIP", "HOST", "PORT", "HEALTH", "FROM-HOST", "FAULT"], paint).render(rows);
}

export function scopeDocument(result: ScopeResult): Readonly<Record<string, unknown>> {
  const { service, facts, tested, carried = [], diagnosis, hairpinsDropped } = result;
  return {
    outcome: diagnosis.outcome,
    ...causeDocument(diagnosis),
    vip: service.destination,
    protocol: service.protocol === 17 ? "udp" : "tcp",
    port: service.destinationPort,
    rule: facts.rule,
    pool: facts.pool,
    connections: tested.map(({ source, sourcePort, result, tookMs, flow }) => ({
      source,
      sourcePort,
      result,
      tookMs,
      ...given({ carriedAs: carried.find((one) => one.flow.sourcePort === sourcePort)?.carriedAs }),
      ...(flow === null ? {} : { dip: flow.dip, muxes: flow.muxes }),
    })),
    members: facts.members,
    hairpinsDropped,
  };
}

export const causeDocument = ({ cause, others }: Diagnosis): Readonly<Record<string, unknown>> => ({
  cause: cause?.cause ?? "",
  hop: cause?.hop ?? "",
  text: cause === null ? "" : findingText(cause),
  remedy: cause?.remedy ?? "",
  others: others.map((one) => ({ cause: one.cause, hop: one.hop, text: findingText(one) })),
});
