import { describe, expect, it, vi } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { Waiter } from "../../sandbox/waiter.js";
import { WorkingTime } from "../../sandbox/working-time.js";
import { virtualTime } from "../kit/virtual-time.js";

const HOUR_MS = 3_600_000;

/** A site of two processes, of which one waits for a processor for this share of the time. */
function siteThatWaits(share: number) {
  const { time, clock } = virtualTime();
  const startMs = clock.nowMs();
  const elapsedMs = (): number => clock.nowMs() - startMs;
  const work = new WorkingTime(clock, () => new Map([[1, 0] as const, [2, share * elapsedMs()] as const]));
  const said: string[] = [];
  const wait = new Waiter({ clock, work, say: (text) => void said.push(text), logs: "log" });
  /** Lets time pass until the wait ends, for at most an hour. */
  const end = async (waiting: Promise<unknown>): Promise<{ readonly how: unknown; readonly seconds: number }> => {
    let how: unknown = "it goes on";
    waiting.then(
      (result) => (how = result ?? "done"),
      (caught: unknown) => (how = AnantaError.from(caught).message),
    );
    await time.runUntil(() => how !== "it goes on", HOUR_MS);
    return { how, seconds: Math.floor(elapsedMs() / 1_000) };
  };
  return { wait, end, said, elapsedMs, clock };
}

const STUCK = "waited 60 s for a leader without progress: none is elected (logs: log)";

describe("a wait", () => {
  it.each([
    { share: 0, seconds: 60 },
    { share: 0.875, seconds: 480 },
    { share: 1, seconds: 1_200 },
  ])("for a site that is stuck fails after $seconds s if it waits $share of the time", async ({ share, seconds }) => {
    const { wait, end } = siteThatWaits(share);
    expect(await end(wait.until("a leader", () => "none is elected"))).toEqual({ how: STUCK, seconds });
  });

  it("goes on as long as less and less is missing", async () => {
    const { wait, end, elapsedMs } = siteThatWaits(0);
    const waiting = wait.until("hosts", () => {
      const count = 10 - Math.floor(elapsedMs() / 50_000);
      return count === 0 ? null : { text: `${count} are away`, count };
    });
    expect(await end(waiting)).toEqual({ how: "done", seconds: 500 });
  });

  it("takes neither a count that goes up and down nor a new text for progress", async () => {
    const { wait, end } = siteThatWaits(0);
    let looks = 0;
    const { seconds } = await end(wait.until("hosts", () => ({ text: `look ${++looks}`, count: 1 + (looks % 2) })));
    expect(seconds).toBe(60);
  });

  it.each([
    { share: 0, line: "waiting for a leader: none is elected" },
    { share: 0.9, line: "waiting for a leader: none is elected; the machine is busy" },
  ])("says every 10 s: $line", async ({ share, line }) => {
    const { wait, end, said, elapsedMs } = siteThatWaits(share);
    await end(wait.until("a leader", () => (elapsedMs() < 25_000 ? "none is elected" : null)));
    expect(said).toEqual([line, line]);
  });

  it("fails at once with the first death of a process", async () => {
    const { wait, end, clock } = siteThatWaits(0.9);
    for (const name of ["mux-1", "mux-2"]) clock.setTimer(3_100, () => wait.fail(`${name} died`));
    expect(await end(wait.until("a leader", () => "none is elected"))).toEqual({ how: "mux-1 died", seconds: 3 });
  });

  it("never ends when the site stops", async () => {
    const { wait, end } = siteThatWaits(0);
    wait.stop();
    expect((await end(wait.until("a leader", () => null))).how).toBe("it goes on");
  });
});

describe("a call", () => {
  it("is repeated after its deadline on a busy machine, and until its answer lacks nothing", async () => {
    const { wait, end, clock } = siteThatWaits(0.9);
    let calls = 0;
    const call = async (): Promise<number> => {
      await new Promise<void>((resolve) => clock.setTimer(20_000, resolve));
      if (++calls <= 5) throw new AnantaError("DEADLINE_EXCEEDED", "no answer within 20 s");
      return calls;
    };
    expect((await end(wait.answer("the objects", call, (count) => (count < 7 ? "not in force" : null)))).how).toBe(7);
  });

  it("fails with its last error if the site is stuck", async () => {
    const { wait, end } = siteThatWaits(0);
    const call = (): Promise<void> => Promise.reject(new AnantaError("UNAVAILABLE", "none is elected"));
    expect((await end(wait.answer("a leader", call))).how).toBe(STUCK);
  });

  it("is not repeated if it is refused", async () => {
    const { wait, end } = siteThatWaits(0);
    const call = vi.fn(() => Promise.reject(new AnantaError("INVALID_ARGUMENT", "no such field")));
    expect((await end(wait.answer("the objects", call))).how).toBe("no such field");
    expect(call).toHaveBeenCalledOnce();
  });
});

it.each([
  { share: 0, seconds: 4 },
  { share: 0.75, seconds: 16 },
])("a limit of 4 s ends a wait after $seconds s if the site waits $share of the time", async ({ share, seconds }) => {
  const { wait, end } = siteThatWaits(share);
  expect(await end(wait.atMost(4_000, "a leader", () => "none is elected"))).toEqual({ how: "done", seconds });
});
