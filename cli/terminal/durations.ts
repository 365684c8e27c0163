/** Durations in text: "500ms", "10s", "1.5m", "2h", "7d", or plain seconds. */
import { AnantaError } from "../../lib/core/errors.js";
import { UsageError } from "./exit-codes.js";

const UNITS_MS: Readonly<Record<string, number>> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Longest wait in ms that timers of Node.js can measure, 24.8 days. */
const WAIT_MS_MAX = 2 ** 31 - 1;

/** Returns milliseconds, at least 1. `where` names the option in the error message. */
export function parseDuration(text: string, where: string): number {
  const ms = parsePeriod(text, where);
  if (ms <= WAIT_MS_MAX) return ms;
  throw new UsageError(`${where}: "${text}" is too long; use at most 596h`);
}

/** Like `parseDuration`, but without its upper limit: for periods that never go into a timer. */
export function parsePeriod(text: string, where: string): number {
  const match = /^([0-9]+(?:\.[0-9]+)?)(ms|s|m|h|d)?$/.exec(text.trim());
  const ms = Number(match?.[1] ?? 0) * (UNITS_MS[match?.[2] ?? "s"] ?? 0);
  if (ms >= 1 && ms <= Number.MAX_SAFE_INTEGER) return Math.round(ms);
  throw new UsageError(`${where}: "${text}" is not a time span; write for example 500ms, 10s or 1m`);
}

/**
 * Parses a period into seconds, rounded up. The bounds are texts such as "1m". Beyond them it throws INVALID_ARGUMENT,
 * as the Managers do, so that the exit code is the same as that of the first release.
 */
export function parseSeconds(text: string, where: string, least: string, most: string): number {
  const secondsOf = (span: string): number => Math.ceil(parsePeriod(span, where) / 1_000);
  const seconds = secondsOf(text);
  if (seconds >= secondsOf(least) && seconds <= secondsOf(most)) return seconds;
  throw new AnantaError("INVALID_ARGUMENT", `${where}: "${text}" is out of bounds; use ${least} to ${most}`);
}

/** Short text for people: "850 ms", "3.2 s", "4 m". */
export function formatDuration(ms: number): string {
  if (ms < 1_000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${(ms / 1_000).toFixed(1)} s`;
  return ms < 2 ** 31 - 1 ? `${Math.round(ms / 60_000)} m` : "unknown";
}
