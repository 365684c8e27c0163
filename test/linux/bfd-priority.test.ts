/** The priority that the BFD thread gets with each permission. The lab has a session on a busy server. */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { describe, expect, it } from "vitest";
import { serviceUnit } from "../../cli/site/systemd-units.js";
import { isRoot } from "../kit/own-network.js";

const ROOT = fileURLToPath(new URL("../../", import.meta.url));
const PROGRAM = `
  import { execSync } from "node:child_process";
  import { scavengeWithoutHelpers, raisePriority } from "./mux/routing/bfd/priority.ts";
  scavengeWithoutHelpers();
  raisePriority();
  console.log(execSync("ps -o cls=,ni= -p $PPID", { encoding: "utf8" }));`;

/** Returns the scheduling class and the nice value, and what V8 says about unknown flags. */
function priorityWith(...prefix: readonly string[]): string {
  const node = [process.execPath, "--import", "./scripts/run-ts.mjs", "--input-type=module", "--eval", PROGRAM];
  const { stdout, stderr } = spawnSync("prlimit", [...prefix, ...node], { cwd: ROOT, encoding: "utf8" });
  return `${stdout}${stderr}`.trim().replaceAll(/\s+/g, " ");
}

it("the unit of a MUX allows real-time priority", () => {
  const unit = serviceUnit({ role: "mux", program: "mux", name: "lb1", dataFolder: null });
  expect(unit).toContain("\nLimitRTPRIO=1\n");
  expect(unit).not.toContain("RestrictRealtime");
});

const mayRaise = isRoot && spawnSync("chrt", ["--rr", "1", "true"]).status === 0;

describe.runIf(mayRaise)("the BFD thread (needs root, and a control group that admits real-time threads)", () => {
  it("has real-time priority with CAP_SYS_NICE", () => {
    expect(priorityWith("--rtprio=0")).toBe("RR -");
  });

  it("runs without any permission", () => {
    expect(priorityWith("--rtprio=0", "--nice=0", "setpriv", "--bounding-set", "-sys_nice")).toMatch(/^TS -?\d+$/);
  });
});
