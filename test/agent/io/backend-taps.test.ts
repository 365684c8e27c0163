import { readdirSync } from "node:fs";
import { expect, it } from "vitest";
import { BackendTaps } from "../../../agent/io/backend-taps.js";
import type { DipId } from "../../../lib/core/brands.js";
import type { BackendPort } from "../../../agent/kernel/ports/backend-port.js";

const NO_INTERFACE = 0x7fff_ffff;

it("a backend whose interface has just gone has no tap, and costs no file descriptors", () => {
  const taps = new BackendTaps();
  const port = {} as unknown as BackendPort;
  const targets = new Map([[1 as DipId, { index: NO_INTERFACE, port, backend: null }]]);
  const open = (): number => readdirSync("/proc/self/fd").length;
  const before = open();
  for (let tick = 0; tick < 10; tick++) expect(taps.update(targets).size).toBe(0);
  expect(open()).toBe(before);
});
