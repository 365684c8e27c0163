/** V8 prints an error for each flag that it does not know. */
import { afterEach, expect, test, vi } from "vitest";

const setFlagsFromString = vi.fn<(flag: string) => void>();
const { node } = process.versions;
const pretend = (value: string): unknown => Object.defineProperty(process.versions, "node", { value });

afterEach(() => {
  pretend(node);
  vi.doUnmock("node:v8");
});

test.each(["22.12.0", "24.16.0"])("Node.js %s gets only the flags that it knows", async (version) => {
  setFlagsFromString.mockClear();
  vi.doMock("node:v8", () => ({ setFlagsFromString }));
  pretend(version);
  await import(/* @vite-ignore */ `../../lib/runtime/node/compile-early.ts?${version.slice(0, 2)}`);
  // Try a further flag with the newest Node.js before you add it here.
  expect(setFlagsFromString.mock.calls.flat()).toEqual([
    "--no-lazy-feedback-allocation",
    "--always-sparkplug",
    "--no-memory-reducer-for-small-heaps",
  ]);
});
