/**
 * [pure] Times in UTC as text, such as "2026-12-24T12:00:00Z" (RFC 3339 without fractions of a second). It reads no
 * clock, so that the replicated state and data planes can use it.
 */
const FORM = /^([0-9]{4})-([0-9]{2})-([0-9]{2})T([0-9]{2}):([0-9]{2}):([0-9]{2})Z$/;
const DAY_MS = 86_400_000;
const DAYS_PER_MONTH = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

const isLeapYear = (year: number): boolean => year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0);
const daysIn = (year: number, month: number): number =>
  month === 2 && isLeapYear(year) ? 29 : (DAYS_PER_MONTH[month - 1] ?? 0);
/** Number of leap days before 1 January of the year, in the Gregorian calendar. */
const leapDaysBefore = (year: number): number =>
  Math.floor((year - 1) / 4) - Math.floor((year - 1) / 100) + Math.floor((year - 1) / 400);

/** Time in ms since 1970; null: the text is not such a time, or no day of the calendar. */
export function parseUtcTime(text: string): number | null {
  const parts = FORM.exec(text)?.slice(1).map(Number);
  if (parts === undefined) return null;
  const [year = 0, month = 0, day = 0, hour = 0, minute = 0, second = 0] = parts;
  if (year < 1970 || day < 1 || day > daysIn(year, month) || hour > 23 || minute > 59 || second > 59) return null;
  let days = (year - 1970) * 365 + leapDaysBefore(year) - leapDaysBefore(1970) + day - 1;
  for (let before = 1; before < month; before++) days += daysIn(year, before);
  return days * DAY_MS + ((hour * 60 + minute) * 60 + second) * 1_000;
}
