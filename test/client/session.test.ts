/** The client's sessions against the limits by which the Managers refuse a request as a possible late copy. */
import { describe, expect, it } from "vitest";
import { type Origin, OriginSource } from "../../lib/client/origin-source.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock } from "../../lib/runtime/env.js";
import { SESSION_IDLE_MS, SESSION_WINDOW } from "../../manager/state/sessions.js";

function client() {
  let [nowMs, draws] = [0, 0];
  const clock = { nowMs: () => nowMs } as Clock;
  const sessions = new OriginSource({ clock, entropy: (bytes) => new Uint8Array(bytes).fill(++draws) });
  return {
    wait: (ms: number) => void (nowMs += ms),
    succeed: (): Promise<Origin> => sessions.use((origin) => Promise.resolve(origin)),
    dryRun: (): Promise<Origin> => sessions.use((origin) => Promise.resolve(origin), true),
    expire: () => sessions.use(() => Promise.reject(new AnantaError("SESSION_EXPIRED", "restored"))).catch(() => null),
    fail: () => expect(sessions.use(() => Promise.reject(new Error("invalid")))).rejects.toThrow("invalid"),
  };
}

describe("a client's session", () => {
  it("stays while changes succeed, also between many refusals", async () => {
    const { succeed, fail, wait } = client();
    const { session } = await succeed();
    for (let round = 0; round < 3; round++) {
      for (let count = 0; count < 100; count++) await fail();
      wait(SESSION_IDLE_MS / 3);
      expect((await succeed()).session).toBe(session);
    }
  });

  it.each([SESSION_WINDOW, 1_000])("begins within the window after %i refusals that missed the log", async (count) => {
    const { succeed, fail } = client();
    for (let refused = 0; refused < count; refused++) await fail();
    expect((await succeed()).sequence).toBeLessThanOrEqual(SESSION_WINDOW);
  });

  it.each([1, 3])("is replaced when the Managers have ended it, with %i changes under way", async (count) => {
    const { succeed, expire } = client();
    const { session } = await succeed();
    await Promise.all(Array.from({ length: count }, expire));
    const next = await succeed();
    expect([next.session === session, next.sequence]).toEqual([false, 1]);
  });

  it("is neither made known nor kept alive by dry runs", async () => {
    const { succeed, dryRun, wait } = client();
    for (let count = 0; count < SESSION_WINDOW; count++) await dryRun();
    const { session, sequence } = await succeed();
    expect(sequence).toBeLessThanOrEqual(SESSION_WINDOW);
    for (let minute = 0; minute < SESSION_IDLE_MS / 60_000; minute++) {
      wait(60_000);
      await dryRun();
    }
    expect((await succeed()).session).not.toBe(session);
  });

  it("is not kept alive by such refusals", async () => {
    const { succeed, fail, wait } = client();
    const { session } = await succeed();
    for (let minute = 0; minute < SESSION_IDLE_MS / 60_000; minute++) {
      wait(60_000);
      await fail();
    }
    expect((await succeed()).session).not.toBe(session);
  });
});
