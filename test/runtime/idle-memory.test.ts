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

it("does so once", async () => {
  expect(await releases({})).toBe(1);
});

it.each([
  ["has grown", [100, 120], 2],
  ["has shrunk, which may hide new garbage", [100, 80], 2],
  ["has hardly changed", [100, 104, 96], 1],
])("is due again if the RSS %s: %j MiB make %i releases", async (_, sizes, count) => {
  const trim = vi.fn<() => void>();
  vi.spyOn(process, "cpuUsage").mockReturnValue({ user: 0, system: 0 });
  releaseMemoryWhenIdle({ heapBytesMax: Infinity, trim });
  for (const mib of sizes) {
    vi.spyOn(process.memoryUsage, "rss").mockReturnValue(mib * 2 ** 20);
    await vi.advanceTimersByTimeAsync(SOME_LOOKS_MS);
  }
  expect(trim).toHaveBeenCalledTimes(count);
});

it.each<[string, IdleMemoryOptions, number]>([
  ["it is busy", {}, 1_000],
  ["its heap is too large", { heapBytesMax: 1 }, 0],
  ["others would take the pause for a failure", { mayPause: () => false }, 0],
])("does not while %s", async (_, options, cpuMs) => {
  expect(await releases(options, cpuMs)).toBe(0);
});
