/** Points in time on the command line and in output, always in UTC. */
import { parsePeriod } from "./durations.js";
import { UsageError } from "./exit-codes.js";

/**
 * Parses "2026-05-01T12:00:00Z", or how long ago as "90s" or "2h", into milliseconds since 1970. `where` names the
 * option in the error message.
 */
export function parsePastTime(text: string, nowMs: number, where: string): number {
  if (/^[0-9.]+(ms|s|m|h|d)?$/.test(text)) return Math.max(1, nowMs - parsePeriod(text, where));
  // Date.parse reads a time without a zone as local time, but all output of `ananta` is in UTC.
  const hasZone = /(Z|[+-][0-9]{2}:?[0-9]{2})$/i.test(text) || !text.includes(":");
  const atMs = /^[0-9]{4}-/.test(text) ? Date.parse(hasZone ? text : `${text}Z`) : Number.NaN;
  if (!Number.isFinite(atMs) || !hasRealDay(text))
    throw new UsageError(
      `${where}: "${text}" is not a time; write 2026-05-01T12:00:00Z, or how long ago, as 90s or 2h`,
    );
  if (atMs > nowMs) throw new UsageError(`${where}: ${text} is yet to come`);
  return atMs;
}

/** False for a date that does not exist, such as 30 February, which Date.parse would read as a day of March. */
function hasRealDay(text: string): boolean {
  const [, year, month, day] = (/^(\d{4})-(\d\d?)-(\d\d?)/.exec(text) ?? []).map(Number);
  return year === undefined || new Date(Date.UTC(year, month! - 1, day)).getUTCDate() === day; // set with `year`
}

export const timeText = (ms: number): string => new Date(ms).toISOString();
