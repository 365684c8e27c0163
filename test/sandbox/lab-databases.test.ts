/** The conclusions of `npm run lab -- databases`, from answers that are written by hand. */
import { expect, test } from "vitest";
import { lostWrites, readyMs, replicaAgesMs, resumedMs } from "../lab/databases/answers.js";
import type { Role, Write } from "../lab/programs/database-clients.js";

const write = (server: string, sentMs: number, more: Partial<Write> = {}): Write => ({
  via: "vip",
  connection: "kept",
  server,
  isRefused: false,
  sentMs,
  answeredMs: sentMs + 1,
  ...more,
});

/** One answer every 100 ms, from time 0 on. "p": the server is the primary. */
const rolesOf = (server: string, answers: string): Role[] =>
  answers
    .split("")
    .map((answer, at) => ({ server, isPrimary: answer === "p", sentMs: at * 100, answeredMs: at * 100 }));

test.each([
  ["never was the primary", "-----", 250, Infinity],
  ["lost the role before", "pp---", 3_200, 3_000],
  ["has the role, and is not promoted yet", "--ppp", 150, 0],
  ["gets the role only later", "----p", 150, Infinity],
  ["lost the role, and gets it again later", "p-----p", 400, 300],
])("the age of a replica that %s", (_, answers, sentMs, ageMs) => {
  const roles = [...rolesOf("a", answers), ...rolesOf("b", "ppppppp")];
  const writes = [write("a", sentMs, { isRefused: true }), write("a", sentMs, { isRefused: true, via: "a" })];
  expect(replicaAgesMs({ writes, roles }, "vip")).toEqual([ageMs]);
});

test("writes have resumed when a kept and a new connection have both written to the new primary", () => {
  const writes = [
    write("b", 10),
    write("b", 200, { isRefused: true }),
    write("b", 300, { via: "b" }),
    write("b", 400, { connection: "new" }),
    write("a", 500),
  ];
  expect(readyMs({ writes, roles: [] }, "b", 100)).toBe(301);
  expect(resumedMs({ writes, roles: [] }, "vip", "b", 100)).toBeNull();
  expect(resumedMs({ writes: [...writes, write("b", 600)], roles: [] }, "vip", "b", 100)).toBe(601);
  expect(lostWrites({ writes, roles: [] }, "vip", "a", 301)).toBe(1);
});
