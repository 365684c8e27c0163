/** [pure] The report that `migrate` prints. */
import { listed } from "../../lib/core/listed.js";
import type { Move } from "./check.js";

const section = (title: string, lines: readonly string[]): readonly string[] =>
  lines.length === 0 ? [] : [`${title}:`, ...lines.map((line) => `  - ${line}`), ""];

/** True if the move loses nothing. */
export const isClean = ({ findings, assessments }: Move): boolean =>
  findings.withoutEquivalent.size === 0 && assessments.every(({ problem }) => problem === null);

export function reportLines({ source, findings, assessments, others }: Move): readonly string[] {
  const losing = assessments.filter(({ lost }) => lost.length > 0);
  const unready = assessments.filter(({ lost, problem }) => lost.length === 0 && problem !== null);
  const withAddress = assessments.filter(({ service }) => service.ingress.some(({ ip }) => ip !== undefined));
  const total = `${withAddress.length - losing.length} of ${withAddress.length} Services keep their addresses`;
  return [
    ...section("No equivalent", [...findings.withoutEquivalent]),
    ...section(
      "Services that would lose their address",
      losing.map(({ service, lost, problem }) => `${service.key} (${listed(lost)}): ${problem ?? ""}`),
    ),
    ...section(
      "Services that would not be ready",
      unready.map(({ service, problem }) => `${service.key}: ${problem ?? ""}`),
    ),
    ...section(
      "Services that are left to another load balancer",
      others.map(({ key, loadBalancerClass }) => `${key} (${loadBalancerClass ?? "no class"})`),
    ),
    ...section("To do", [...findings.toDo]),
    `From ${source}: ${withAddress.length === 0 ? "no Service with an address was read" : total}.`,
  ];
}
