import { expect, test } from "vitest";
import { createRandom } from "../../../lib/core/random.js";
import { testSeed } from "../../kit/virtual-world.js";
import type { Call } from "../../lab/checks/calls.js";
import { parseOptions } from "../options.js";
import { dealt, KERNEL_FAULTS, type Target } from "./faults.js";
import { type Disturbance, judgeLosses, type Kind, type Stream } from "./losses.js";

const during = (target: Target, name: string): readonly Disturbance[] => [
  { name: "SIGKILL", fault: { target }, target: name, fromMs: 10_000, toMs: 20_000 },
];

const LATE: Partial<Call> = { outcome: "answered", member: "203.0.113.10", handshakeMs: 1_020, hasRepeatedSyn: true };

function stream(kind: Kind, call: Partial<Call>): Stream {
  const failed: Call = {
    outcome: "timeout",
    member: "",
    localPort: 1,
    atMs: 15_000,
    handshakeMs: null,
    totalMs: 10_000,
  };
  return { name: kind, kind, answers: ["203.0.113.10"], calls: [{ ...failed, ...call }] };
}

test.each<[boolean, Kind, Target, string, Partial<Call>]>([
  [true, "inbound UDP", "a MUX", "mux1", {}],
  [false, "inbound TCP", "a MUX", "mux1", {}],
  [false, "inbound UDP", "a MUX", "mux1", { atMs: 20_001 }],
  [false, "inbound UDP", "a MUX", "mux1", { atMs: 5_000 }], // it still waited when the fault began
  [false, "outbound TCP", "an agent", "host1", {}],
  [false, "inbound TCP", "all processes", "host1", {}],
  [true, "inbound TCP", "a MUX", "mux1", LATE],
  [false, "outbound TCP", "all agents", "host1", LATE],
  [false, "inbound UDP", "all Managers", "manager1", {}],
  [false, "outbound TCP", "the leader", "manager1", {}],
  [false, "outbound TCP", "all processes", "host1", { outcome: "answered", member: "10.1.1.1" }],
])("allowed: %s, for %s without %s (%s) and %j", (isAllowed, kind, target, name, call) => {
  const { allowed, forbidden } = judgeLosses([stream(kind, call)], during(target, name));
  expect([allowed.size, forbidden.size]).toEqual(isAllowed ? [1, 0] : [0, 1]);
});

test("a slow handshake without a second SYN is the client's own delay", () => {
  const verdicts = [true, false].map((hasRepeatedSyn) => [
    ...judgeLosses([stream("outbound TCP", { ...LATE, hasRepeatedSyn })], []).forbidden.keys(),
  ]);
  expect(verdicts).toEqual([["outbound TCP: late before the faults"], []]);
});

test("an agent's absence excuses only a few calls of each client", () => {
  const late = stream("inbound TCP", LATE);
  const calls = Array.from({ length: 400 }, () => late.calls).flat();
  const { allowed, forbidden } = judgeLosses([{ ...late, calls }], during("all agents", "host1"));
  expect([...allowed.values(), ...forbidden.values()]).toEqual([2, 398]);
});

test("with an empty table no call may fail, and a client without calls proves nothing", () => {
  const streams = [stream("inbound UDP", {}), { ...stream("inbound TCP", {}), calls: [] }];
  expect([...judgeLosses(streams, during("a MUX", "mux1"), []).forbidden.keys()]).toEqual([
    'inbound UDP: timeout during "SIGKILL" (mux1)',
    "inbound TCP: no call was made",
  ]);
});

test("the shortest run stalls and kills each role, and a longer one has every fault", () => {
  const random = createRandom(testSeed("kernel faults"));
  const shortest = [...dealt(random, KERNEL_FAULTS, () => false)].map(({ name }) => name).sort();
  expect(shortest.join()).toMatch(/^(SIG(KILL|STOP) of (a MUX|an agent|the leader|all Managers),?){6}$/);
  const longer = new Set<string>();
  for (const { name } of dealt(random, KERNEL_FAULTS, () => longer.size < KERNEL_FAULTS.length)) longer.add(name);
  expect(longer.size).toBe(KERNEL_FAULTS.length);
});

test.each([
  ["--kernel --slow", "--kernel does not go with --slow"],
  ["--soak=1 --kernel", "--kernel does not go with --soak"],
  ["--kernel --minutes 61", "--kernel runs for at most 60 minutes, not 61"],
])("%s is refused", (words, problem) => {
  expect(parseOptions(words.split(" "), 1)).toEqual({ problem });
});
