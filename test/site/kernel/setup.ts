/** Runs before each test file of the project `kernel` (vitest.config.ts). */
import { afterAll, expect } from "vitest";
import { useKernel } from "../virtual-site.js";
import { forwardedByKernel } from "./forwarded.js";

await useKernel();
const before = forwardedByKernel.muxes;

// A file whose packets bypass the programs would pass without testing them.
afterAll(() => {
  expect(forwardedByKernel.muxes, "packets that the programs of MUXes have forwarded").toBeGreaterThan(before);
  console.log("SHARES", JSON.stringify(forwardedByKernel));
});
