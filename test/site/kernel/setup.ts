/** Runs before each test file of the project `kernel` (vitest.config.ts). */
import { afterAll, afterEach, expect, type RunnerTask } from "vitest";
import { useKernel } from "../virtual-site.js";
import { forwardedByKernel } from "./forwarded.js";

/** Files whose packets end behind the MUXes. */
const WITHOUT_HOSTS = ["/mux-agreement.test.ts", "/syn-flood.test.ts"];

await useKernel();
const before = { ...forwardedByKernel };
let isWholeFile = false;

const runsWhole = (task: RunnerTask): boolean =>
  task.type === "suite" ? task.tasks.every(runsWhole) : task.mode === "run";

afterEach(({ task }) => {
  isWholeFile = runsWhole(task.file);
});

// A file whose packets bypass the programs would pass without testing them.
afterAll(() => {
  if (!isWholeFile) return;
  expect(forwardedByKernel.muxes, "packets that MUXes have forwarded in the kernel").toBeGreaterThan(before.muxes);
  if (WITHOUT_HOSTS.some((name) => expect.getState().testPath?.endsWith(name))) return;
  expect(forwardedByKernel.hosts, "packets that hosts have forwarded in the kernel").toBeGreaterThan(before.hosts);
});
