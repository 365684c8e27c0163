import { expect, test } from "vitest";
import { CALL_DEADLINE_MS, type Call } from "../lab/checks/calls.js";
import { latencyMs, wasPassedOn } from "./backends/figures.js";

const CALL: Call = { outcome: "answered", member: "a", localPort: 40_000, atMs: 9_000, handshakeMs: 1, totalMs: 20 };

test("a quick refusal counts as slower than any answer", () => {
  const calls: readonly Call[] = [CALL, { ...CALL, outcome: "refused", totalMs: 1 }];
  expect([latencyMs(calls, 0.5), latencyMs(calls, 0.99)]).toEqual([20, CALL_DEADLINE_MS]);
});

test("a returned SYN belongs only to the call that had its port at that time", () => {
  const returned = [{ cause: "closed", dip: "10.1.1.1", clientPort: 40_000, atMs: 9_001 }] as const;
  const calls = [CALL, { ...CALL, localPort: 40_002 }, { ...CALL, atMs: 8_000 }, { ...CALL, atMs: 10_000 }];
  expect(calls.map((call) => wasPassedOn(call, returned))).toEqual([true, false, false, false]);
});
