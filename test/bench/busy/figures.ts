/** Evaluates the calls that `client.c` prints. */
import { FAMILIES, type Family } from "../../lab/site/plan.js";

export type Kind = "request" | "download" | "dns" | "outbound";

export interface Call {
  readonly kind: Kind;
  readonly family: Family;
  /** "closed": it ended before the answer. "cut": it ended within it. "wrong": another token or source address. */
  readonly outcome: "answered" | "refused" | "closed" | "cut" | "wrong" | "timeout";
  readonly member: string;
  readonly localPort: number;
  /** Time since the start of the load. */
  readonly startMs: number;
  /** Time by which the client began the call too late. */
  readonly lagMs: number;
  /** Time from the start to the end of the answer; for a download, to its first line. */
  readonly answerMs: number;
  /** Longest time between two parts of the answer. */
  readonly pauseMs: number;
}

/** The first retransmission of a SYN comes after this time, so a lost SYN counts. */
const LATE_MS = 1_000;

export function callsIn(output: string): readonly Call[] {
  if (!output.endsWith("ended\n")) throw new Error(`the client has failed: ${output.slice(-500)}`);
  const lines = output.split("\n").slice(1, -2);
  return lines.map((line) => {
    const [kind, family, outcome, member, ...numbers] = line.split(" ");
    const [localPort, startMs, lagMs, answerMs, pauseMs] = numbers.map(Number);
    return { kind, family, outcome, member, localPort, startMs, lagMs, answerMs, pauseMs } as Call;
  });
}

const isBroken = ({ kind, outcome }: Call): boolean => kind === "download" && outcome === "cut";

export const HARMS = {
  failed: (call: Call) => call.outcome !== "answered" && !isBroken(call),
  broken: isBroken,
  late: ({ outcome, answerMs }: Call) => outcome === "answered" && answerMs >= LATE_MS,
  paused: ({ kind, outcome, pauseMs }: Call) => kind === "download" && outcome === "answered" && pauseMs >= LATE_MS,
} as const;

export type Harm = keyof typeof HARMS;
export const HARM_NAMES = Object.keys(HARMS) as readonly Harm[];

export const countOf = (calls: readonly Call[], harm: Harm): number => calls.filter(HARMS[harm]).length;

/** Returns 0 for no calls. */
export const largest = (calls: readonly Call[], field: "lagMs" | "answerMs" | "pauseMs" | "startMs"): number =>
  calls.reduce((most, call) => Math.max(most, call[field]), 0);

/** Returns the number of answers of each member, for each family. */
export const sharesOf = (calls: readonly Call[], members: readonly string[]): readonly (readonly number[])[] =>
  FAMILIES.map((family) => {
    const answered = calls.filter((call) => call.family === family && call.outcome === "answered");
    return members.map((member) => answered.filter((call) => call.member === member).length);
  });

/** Returns the largest distance of a share from an even one, in percent of that. No answers at all count as 100. */
export function skewPercent(shares: readonly (readonly number[])[]): number {
  const distances = shares.flatMap((counts) => {
    const even = counts.reduce((sum, count) => sum + count, 0) / counts.length;
    return counts.map((count) => (even === 0 ? 1 : Math.abs(count - even) / even));
  });
  return 100 * Math.max(...distances);
}
