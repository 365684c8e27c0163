import { describe, expect, test } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { AnantaError, type ErrorCode, type ErrorFacts } from "../../../lib/core/errors.js";
import { LeaderRequests } from "../../../manager/api/link/leader-requests.js";
import type { Leader } from "../../../manager/leader.js";
import { refusal, type Submission } from "../../../manager/stages/submission.js";
import type { SubmittedCommand } from "../../../manager/state/commands/commands.js";
import type { Clock } from "../../../lib/runtime/env.js";
import { virtualTime } from "../../kit/virtual-time.js";

const TICK: SubmittedCommand = { origin: null, command: { kind: "tick" } };

const leaderOf = (submit: Leader["submit"]): Leader => ({
  openMax: { snat: Infinity, others: Infinity },
  submit,
  muxReported: () => undefined,
  hostReported: () => undefined,
  overloadReported: () => undefined,
  hostsReported: () => undefined,
  hostAnswered: () => undefined,
  confirmedRenewal: () => 0,
  leadingMs: () => 0,
});

/** A leader that keeps requests open until the test answers them. */
function leader() {
  const taken: Submission[] = [];
  const route = leaderOf((submission) => void taken.push(submission));
  const succeed = (index = 1): void =>
    taken.shift()?.reply({ ok: true, index: index as LogIndex, value: { kind: "none" } });
  const fail = (code: ErrorCode, facts: ErrorFacts = {}): void =>
    taken.shift()?.reply(refusal(new AnantaError(code, "no", facts)));
  return { route, taken, succeed, fail };
}

const refusalText = ({ code, facts }: { readonly code: ErrorCode; readonly facts: ErrorFacts }): string =>
  facts["retryAfterMs"] === undefined ? code : `${code}, again after ${Number(facts["retryAfterMs"])} ms`;

const requestsOf = (clock: Clock, snatTenant: (submitted: SubmittedCommand) => string | null): LeaderRequests =>
  new LeaderRequests({
    clock,
    snatTenant,
    failed: (error) => {
      throw error;
    },
  });

function scene() {
  const { time, clock } = virtualTime();
  const requests = requestsOf(clock, ({ origin }) => origin?.session ?? null);
  const answers: string[] = [];
  const submit = (deadlineMs = 1_000): void =>
    void requests
      .submit(TICK, deadlineMs)
      .then((result) => answers.push(result.ok ? `done at ${result.index}` : refusalText(result)));
  return { time, requests, answers, submit };
}

describe("requests to the leader", () => {
  test("a request that comes during an election waits for the new leader", async () => {
    const { time, requests, answers, submit } = scene();
    const first = leader();
    submit();
    await time.advance(100);
    requests.setLeader(first.route);
    first.succeed(7);
    await time.settle();
    expect(answers).toEqual(["done at 7"]);
  });

  test("thousands that waited are handed over some in each turn, none twice and none to a leader that has gone", async () => {
    const { time, requests, answers, submit } = scene();
    const [old, next] = [leader(), leader()];
    for (let request = 0; request < 3_000; request++) submit();
    requests.setLeader(old.route);
    const atOnce = old.taken.length;
    expect(atOnce).toBeGreaterThan(0);
    expect(atOnce).toBeLessThan(1_000);
    requests.setLeader(null);
    await time.advance(20);
    expect(old.taken).toHaveLength(atOnce);
    requests.setLeader(next.route);
    await time.advance(20);
    expect(next.taken).toHaveLength(3_000 - atOnce);
    for (let answered = 0; answered < atOnce; answered++) old.succeed();
    while (next.taken.length > 0) next.succeed();
    await time.settle();
    expect(answers).toHaveLength(3_000);
  });

  test("without a leader, port requests of one tenant leave room for others, and are sent after everything else", async () => {
    const { time, clock } = virtualTime();
    const requests = requestsOf(clock, ({ origin }) => origin?.session ?? null);
    const next = leader();
    const refused: number[] = [];
    const ask = (tenant: string): void =>
      void requests.submit({ ...TICK, origin: { session: tenant, sequence: 1 } }, 1_000).then((result) => {
        if (!result.ok && result.code === "STAGE_OVERLOADED") refused.push(Number(result.facts["retryAfterMs"]));
      });
    for (let request = 0; request < 6_000; request++) ask("flood");
    ask("victim");
    void requests.submit(TICK, 1_000);
    await time.settle();
    expect(refused).toHaveLength(6_000 - 2_048);
    expect(Math.min(...refused)).toBeGreaterThanOrEqual(200);
    expect(Math.max(...refused)).toBeLessThanOrEqual(1_000);
    expect(new Set(refused).size).toBeGreaterThan(300); // the retry times are spread
    requests.setLeader(next.route);
    await time.advance(20);
    expect(next.taken).toHaveLength(2_048 + 2);
    expect(next.taken[0]?.submitted.origin).toBeNull();
    while (next.taken.length > 0) next.succeed();
    requests.setLeader(null);
    ask("flood"); // requests that the leader has received are not counted any more
    await time.settle();
    expect(refused).toHaveLength(6_000 - 2_048);
    requests.stop();
  });

  test("expired requests leave room for later ones while the Managers have no leader for a long time", async () => {
    const { time, clock } = virtualTime();
    const requests = requestsOf(clock, () => "default");
    const codes: string[] = [];
    const ask = (): void =>
      void requests.submit(TICK, 300).then((result) => codes.push(result.ok ? "done" : result.code));
    for (let request = 0; request < 2_048; request++) ask();
    await time.advance(400);
    expect(codes).toEqual(Array.from({ length: 2_048 }, () => "UNAVAILABLE"));
    codes.length = 0;
    for (let request = 0; request < 2_000; request++) ask();
    const next = leader();
    requests.setLeader(next.route);
    await time.advance(20);
    expect(codes).toEqual([]);
    expect(next.taken).toHaveLength(2_000);
    requests.stop();
  });

  // Hundreds of agents send a hello to a new leader at once, and each needs a millisecond of checks.
  test("requests that take long to send are sent in small parts", async () => {
    const { time, clock } = virtualTime();
    let workedMs = 0;
    const busy = { ...clock, nowMs: () => clock.nowMs() + workedMs };
    const requests = requestsOf(busy, () => null);
    for (let request = 0; request < 100; request++) void requests.submit(TICK, 10_000);
    let taken = 0;
    requests.setLeader(
      leaderOf(() => {
        workedMs += 1;
        taken++;
      }),
    );
    expect(taken).toBe(5);
    await time.advance(20);
    expect(taken).toBe(100);
    requests.stop();
  });

  test("a leader that was deposed meanwhile: the request goes to the next one by itself", async () => {
    const { time, requests, answers, submit } = scene();
    const [old, next] = [leader(), leader()];
    requests.setLeader(old.route);
    submit();
    requests.setLeader(null);
    old.fail("LEADERSHIP_LOST");
    await time.advance(20);
    requests.setLeader(next.route);
    expect(next.taken).toHaveLength(1);
    next.succeed(9);
    await time.settle();
    expect(answers).toEqual(["done at 9"]);
  });

  test("without a leader in time the result is UNAVAILABLE, because nothing was done", async () => {
    const { time, answers, submit } = scene();
    submit(300);
    await time.advance(400);
    expect(answers).toEqual(["UNAVAILABLE"]);
  });

  test("handed over and never answered: DEADLINE_EXCEEDED, because it may have been done", async () => {
    const { time, requests, answers, submit } = scene();
    requests.setLeader(leader().route);
    submit(300);
    await time.advance(400);
    expect(answers).toEqual(["DEADLINE_EXCEEDED"]);
  });

  test("once uncertain, a later NOT_LEADER does not make it certain again", async () => {
    const { time, requests, answers, submit } = scene();
    const [old, next] = [leader(), leader()];
    requests.setLeader(old.route);
    submit(300);
    requests.setLeader(null);
    old.fail("LEADERSHIP_LOST");
    await time.advance(10);
    requests.setLeader(next.route);
    next.fail("NOT_LEADER");
    requests.setLeader(null);
    await time.advance(400);
    expect(answers).toEqual(["DEADLINE_EXCEEDED"]);
  });

  test("after an attempt whose outcome is unknown, a refusal from before the log is not taken for the answer", async () => {
    const { time, requests, answers, submit } = scene();
    const [old, next] = [leader(), leader()];
    requests.setLeader(old.route);
    submit();
    requests.setLeader(null);
    old.fail("LEADERSHIP_LOST"); // it may have been executed
    await time.advance(10);
    requests.setLeader(next.route);
    next.fail("STAGE_OVERLOADED");
    await time.advance(50);
    expect(answers).toEqual([]);
    next.succeed(9); // the stored answer
    await time.settle();
    expect(answers).toEqual(["done at 9"]);
  });

  test("a turn that comes when nobody waits any more is told at once: the outcome is unknown, and when to ask again", async () => {
    const { time, requests, answers, submit } = scene();
    const [old, next] = [leader(), leader()];
    requests.setLeader(old.route);
    submit(300);
    requests.setLeader(null);
    old.fail("LEADERSHIP_LOST"); // it may have been executed
    await time.advance(10);
    requests.setLeader(next.route);
    next.fail("STAGE_OVERLOADED", { retryAfterMs: 20_000 });
    await time.advance(10);
    expect(answers).toEqual(["DEADLINE_EXCEEDED, again after 20000 ms"]);
  });

  test("what nobody waits for any more is not handed over: a dead process must not overtake its successor", async () => {
    const { time, requests } = scene();
    const first = leader();
    let alive = true;
    const result = requests.submit(TICK, 1_000, () => alive);
    alive = false;
    requests.setLeader(first.route);
    await time.settle();
    expect(first.taken).toHaveLength(0);
    expect((await result).ok).toBe(false);
  });

  test("a refusal is passed on at once, and a late second answer is ignored", async () => {
    const { time, requests, answers, submit } = scene();
    const first = leader();
    requests.setLeader(first.route);
    submit();
    const [submission] = first.taken;
    first.fail("SNAT_PORTS_EXHAUSTED");
    submission?.reply({ ok: true, index: 3 as LogIndex, value: { kind: "none" } });
    await time.settle();
    expect(answers).toEqual(["SNAT_PORTS_EXHAUSTED"]);
  });
});
