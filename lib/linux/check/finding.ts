/** Results of examining a server, one line each. */

/** `warning`: it works, and the text names the disadvantage. `error`: it does not work. */
export type Level = "ok" | "warning" | "error";

export interface Finding {
  /** Name of the check: "kernel", "mtu". */
  readonly name: string;
  readonly level: Level;
  readonly text: string;
  /** Command or setting that resolves the problem. */
  readonly mend?: string;
  /** True if the process must not start, because it would lose packets without any error. */
  readonly stopsStart?: boolean;
}

export const ok = (name: string, text: string): Finding => ({ name, level: "ok", text });
export const warning = (name: string, text: string, mend?: string): Finding => ({
  name,
  level: "warning",
  text,
  ...(mend === undefined ? {} : { mend }),
});
/** A problem outside this server, or one that may be temporary. The process starts in any case. */
export const problem = (name: string, text: string, mend?: string): Finding => ({
  ...warning(name, text, mend),
  level: "error",
});
export const obstacle = (name: string, text: string, mend?: string): Finding => ({
  ...problem(name, text, mend),
  stopsStart: true,
});

/** Returns one line per finding: level, name, text and remedy. */
export function formatFindings(findings: readonly Finding[]): string {
  const width = Math.max(0, ...findings.map(({ name }) => name.length));
  return findings
    .map((finding) => `${finding.level.padEnd(7)}  ${finding.name.padEnd(width)}  ${sentence(finding)}\n`)
    .join("");
}

export const sentence = ({ text, mend }: Finding): string => (mend === undefined ? text : `${text}; run: ${mend}`);
