/**
 * Runs the example of the client library as a user would, and checks the paths by which programs import this package.
 */
import { spawnSync } from "node:child_process";
import { join, resolve } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { DEADLINE_MS } from "../kit/until.js";
import { Site } from "./embedded-site.js";

const ROOT = resolve(import.meta.dirname, "../..");
const site = new Site(18_700, { args: ["--no-restart"] });
beforeAll(() => site.untilHealthy());
afterAll(async () => {
  await site.stop();
  site.removeData();
});

function run(args: readonly string[], endpoints: string): string {
  const env = { ...process.env, ANANTA_ENDPOINTS: endpoints };
  const { stdout, stderr } = spawnSync(process.execPath, args, {
    cwd: ROOT,
    encoding: "utf8",
    env,
    timeout: DEADLINE_MS,
  });
  return stdout + stderr;
}

test("examples/client.mjs publishes a service, lists it and removes it", () => {
  const example = join(ROOT, "examples/client.mjs");
  const output = run([example], site.endpoints);
  expect(output).toContain("BackendPool from-a-program: created\nVip from-a-program: created\nall MUXes use it\n");
  expect(output).toContain("from-a-program 203.0.113.30 Ready\n");
  expect(site.ananta("get", "vip", "from-a-program").stderr).toContain("NOT_FOUND");
  expect(run([example], "127.0.0.1:1")).toBe("UNAVAILABLE: nothing listens at 127.0.0.1:1; is Ananta running there?\n");
});

test("other paths of the package can be imported as well as ananta/client", () => {
  const program = `
    const { createManager } = await import("ananta/dist/manager/manager.js");
    const { default: manifest } = await import("ananta/package.json", { with: { type: "json" } });
    const { connect } = await import("ananta/client");
    console.log(typeof createManager, manifest.name, typeof connect);`;
  expect(run(["--input-type=module", "-e", program], "")).toContain("function ananta function\n");
});
