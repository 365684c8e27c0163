import { readdirSync } from "node:fs";
import { expect, it } from "vitest";
import { MachineTaps } from "../../../agent/io/machine-taps.js";
import type { DipId } from "../../../lib/core/brands.js";
import type { MachinePort } from "../../../agent/kernel/ports/machine-port.js";

const NO_INTERFACE = 0x7fff_ffff;

it("a machine whose interface has just gone has no tap, and costs no file descriptors", () => {
  const taps = new MachineTaps();
  const port = {} as unknown as MachinePort;
  const targets = new Map([[1 as DipId, { index: NO_INTERFACE, port, machine: null }]]);
  const open = (): number => readdirSync("/proc/self/fd").length;
  const before = open();
  for (let tick = 0; tick < 10; tick++) expect(taps.update(targets).size).toBe(0);
  expect(open()).toBe(before);
});
