/** An idle process returns its free memory, unless the pause would be too long or would come at a bad time. */
import { afterEach, beforeEach, expect, it, vi } from "vitest";
import { type IdleMemoryOptions, releaseMemoryWhenIdle } from "../../lib/runtime/node/idle-memory.js";

const SOME_LOOKS_MS = 10_000;

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout"] }));
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

/** Returns the number of releases. `cpuMs`: processor time of the process between two looks. */
async function releases(options: IdleMemoryOptions, cpuMs = 0): Promise<number> {
  const trim = vi.fn<() => void>();
  vi.spyOn(process, "cpuUsage").mockReturnValue({ user: cpuMs * 1_000, system: 0 });
  vi.spyOn(process.memoryUsage, "rss").mockReturnValue(2 ** 30);
  releaseMemoryWhenIdle({ heapBytesMax: Infinity, ...options, trim });
  await vi.advanceTimersByTimeAsync(SOME_LOOKS_MS);
  return trim.mock.calls.length;
}

it("does so once, until it has grown again", async () => {
  expect(await releases({})).toBe(1);
});

it.each<[string, IdleMemoryOptions, number]>([
  ["it is busy", {}, 1_000],
  ["its heap is too large", { heapBytesMax: 1 }, 0],
  ["others would take the pause for a failure", { mayPause: () => false }, 0],
])("does not while %s", async (_, options, cpuMs) => {
  expect(await releases(options, cpuMs)).toBe(0);
});
