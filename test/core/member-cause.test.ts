/** Each cause of an idle member, and which one wins. `test/site/member-causes` shows that all commands agree. */
import { expect, test } from "vitest";
import { type HostFindings, type KnownFacts, memberCause, REMEDIES } from "../../lib/objects/member-cause.js";

const tried = (...results: readonly string[]) => ({ ports: results.map((result, at) => ({ port: 80 + at, result })) });
const UP: KnownFacts = { health: "up", reason: "", isSetDown: false, serving: true };
const OPEN: HostFindings = {
  host: "h",
  answered: true,
  port: 80,
  drop: "",
  waiting: 0,
  queueFull: 0,
  ...tried("open"),
};

const CASES: readonly (readonly [string | undefined, Partial<KnownFacts>, Partial<HostFindings> | null])[] = [
  [undefined, {}, {}],
  ["no-host", { health: "no-host", isSetDown: true }, null],
  ["no-carrier", { health: "no-host", isCarried: true }, null],
  ["host-silent", {}, { answered: false }],
  ["out-of-service", { health: "draining" }, tried("refused")],
  ["out-of-service", {}, { drop: "not_active" }],
  [undefined, { health: "draining", ignoresHealth: true }, {}],
  ["own-member", {}, { drop: "hairpin" }],
  ["security-group", { health: "down" }, { drop: "security_group" }],
  ["wrong-backend-port", {}, tried("refused", "open")],
  ["not-listening", { health: "down", isStandby: true }, tried("refused")],
  ["not-listening", { health: "down", isRefusing: true }, null],
  ["probe-down", { health: "down", isRefusing: true }, {}],
  ["probe-blocked", { health: "down" }, tried("blocked")],
  ["accept-queue-full", {}, { queueFull: 1, ...tried("silent") }],
  ["machine-silent", {}, tried("silent")],
  ["no-route", { health: "down", lacksRoute: true }, {}],
  ["probe-pending", { health: "pending" }, {}],
  ["command-failed", { health: "down", hasFailedRole: true }, tried("refused")],
  ["standby", { serving: false }, { drop: "not_active" }],
];

test.each(CASES)("the cause is %s for %j and %j", (code, known, found) => {
  expect(memberCause({ ...UP, ...known }, found && { ...OPEN, ...found })?.code).toBe(code);
});

test("each cause has a case", () => {
  expect(Object.keys(REMEDIES).filter((code) => !CASES.some(([one]) => one === code))).toEqual([]);
});
