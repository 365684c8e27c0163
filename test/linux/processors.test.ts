import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it } from "vitest";
import { processorCount } from "../../mux/kernel/processors.js";

it("a MUX has tables for the processors of its virtual machine, not for all that the hypervisor might add", () => {
  const folder = mkdtempSync(join(tmpdir(), "processors-"));
  writeFileSync(join(folder, "possible"), "0-127\n");
  writeFileSync(join(folder, "present"), "0-2,4\n");
  expect(processorCount(folder)).toBe(5);
  rmSync(folder, { recursive: true });
});
