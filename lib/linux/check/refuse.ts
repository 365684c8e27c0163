/** Applies findings to a process that is about to start. */
import { AnantaError } from "../../core/errors.js";
import type { Log } from "../../runtime/env.js";
import { type Finding, sentence } from "./finding.js";

/** Throws FAILED_PRECONDITION if packets would be lost without any error. Other findings are logged. */
export function refuseUnfit(findings: readonly Finding[], log: Log): void {
  const obstacles = findings.filter(({ stopsStart }) => stopsStart === true);
  if (obstacles.length > 0)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      obstacles.map((finding) => `${finding.name}: ${sentence(finding)}`).join("\n"),
    );
  for (const finding of findings) {
    const fields = { check: finding.name, problem: sentence(finding) };
    if (finding.level === "warning") log.warn("this server works, at a cost", fields);
    if (finding.level === "error") log.error("this server is not as it should be", fields);
  }
}
