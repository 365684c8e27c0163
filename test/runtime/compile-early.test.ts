/** V8 prints an error for each flag that it does not know. */
import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";

test("Node.js knows every flag that the processes set at their start", () => {
  const { status, stdout, stderr } = spawnSync(process.execPath, ["lib/runtime/node/compile-early.ts"], {
    encoding: "utf8",
  });
  expect({ status, stdout, stderr }).toEqual({ status: 0, stdout: "", stderr: "" });
});
