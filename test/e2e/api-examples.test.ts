/** Runs the commands of docs/reference/api.md with curl, and examples/api.py, against real Managers. */
import { execFile, spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { foundSite } from "../../lib/enrolment/enrol.js";
import { joinNetwork } from "../../sandbox/visitor.js";
import { nodeId } from "../../lib/core/brands.js";
import { identitySettings, SERVER_FOLDER } from "../../lib/identity/server-folder.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import type { TlsSettings } from "../../lib/tls/settings.js";
import { managerConfig } from "../../manager/config.js";
import { createManager } from "../../manager/manager.js";
import { freePortBlock } from "../bench/measure/ports.js";
import { TestCa } from "../kit/test-certificates.js";
import { eventually } from "../kit/until.js";
import { Site } from "./embedded-site.js";

const ROOT = resolve(import.meta.dirname, "../..");
const has = (program: string): boolean => spawnSync(program, ["--version"]).status === 0;

/** A command begins with "$ " and goes on in indented lines. In its output, "..." stands for any text. */
const [DEFINITION, ...EXAMPLES] = [
  ...readFileSync(join(ROOT, "docs/reference/api.md"), "utf8").matchAll(/```console\n([^`]*)```/g),
]
  .flatMap(([, block = ""]) => [...block.matchAll(/^\$ (.*\n(?: .*\n)*)((?:[^$].*\n)*)/gm)])
  .map(([, command = "", output = ""]) => ({
    command,
    output: new RegExp(`^${output.replaceAll(/[$()*+?[\\\]^{|}]/g, "\\$&").replaceAll("...", ".*")}`),
  }));
const isForTls = ({ command }: { readonly command: string }): boolean => command.includes("https:");

/** Returns the output, and after it the errors. */
const run = (program: string, args: readonly string[], variables: NodeJS.ProcessEnv = {}): Promise<string> =>
  new Promise((done) => {
    const env = { ...process.env, no_proxy: "*", ...variables };
    execFile(program, args, { cwd: ROOT, env }, (_error, stdout, stderr) => done(stdout + stderr));
  });

const PYTHON_SAYS = "created\n['from-python']\ndeleted from-python\n";

describe("on the site of npm start", () => {
  const site = new Site(18_900, { args: ["--no-restart"] });
  beforeAll(() => site.untilHealthy());
  afterAll(async () => {
    await site.stop();
    site.removeData();
  });

  /** Opens connections to the VIP of the examples. Returns the pools of the backends that got them. */
  async function poolsThatServe(): Promise<string> {
    const visitor = await joinNetwork(createNodeEnv({ logLevel: "silent" }), site.portBase);
    const trials = await Promise.all([1, 2, 3, 4].map(() => visitor.connect("203.0.113.40", 80, 20_000)));
    visitor.leave();
    expect(trials.map(({ result }) => result)).toEqual(["open", "open", "open", "open"]);
    type Found = { flows: { flow: { sourcePort: number }; inside: { destination: string } }[] };
    const answer = await fetch(`http://${site.endpoint(2)}/v1/operator/findFlows?vip=203.0.113.40`);
    const { flows } = (await answer.json()) as Found;
    const dips = trials.map(
      ({ sourcePort }) => flows.find(({ flow }) => flow.sourcePort === sourcePort)?.inside.destination,
    );
    return [...new Set(dips.map((dip) => ({ "1": "blue", "2": "green" })[dip?.at(-1) ?? ""]))].join();
  }

  test.runIf(has("curl"))("the commands print what the page shows, and connections follow the switch", async () => {
    const pools: string[] = [];
    for (const { command, output } of EXAMPLES.filter((example) => !isForTls(example))) {
      const script = `${DEFINITION?.command ?? ""}${command}`.replace("127.0.0.1:7401", site.endpoint(1));
      expect(await run("sh", ["-c", script]), command).toMatch(output);
      if (/"pool": |rollback/.test(command)) pools.push(await poolsThatServe());
    }
    expect(pools).toEqual(["blue", "green", "blue"]);
  });

  test.runIf(has("python3"))("examples/api.py works", async () => {
    expect(await run("python3", ["examples/api.py"], { ANANTA_ENDPOINTS: site.endpoints })).toBe(PYTHON_SAYS);
  });
});

/** Starts a Manager, and returns its port. The end of the test stops it and removes `folder`. */
async function startManager(folder: string, tls: TlsSettings): Promise<number> {
  const port = await freePortBlock(2, 29_300);
  const own = { nodeId: nodeId(1), apiAddress: `127.0.0.1:${port}`, raftAddress: `127.0.0.1:${port + 1}` };
  const env = createNodeEnv({ logLevel: "silent", tls });
  const settings = { nodeId: own.nodeId, clusterId: "a".repeat(32), dataFolder: join(folder, "data"), bootstrap: true };
  const manager = createManager(env, managerConfig({ ...settings, replicas: [own] }), {
    version: "test",
    pid: process.pid,
    failed: (error) => expect.unreachable(error.message),
  });
  await manager.start();
  onTestFinished(async () => {
    await manager.stop();
    env.tls?.store.stop();
    rmSync(folder, { recursive: true });
  });
  await eventually(() => expect(manager.state.site).not.toBeNull());
  return port;
}

test.runIf(has("curl"))("with TLS, curl gets in with the files that ananta init makes", async () => {
  const top = mkdtempSync(join(tmpdir(), "ananta-api-"));
  const folder = join(top, "server");
  await foundSite({ folder, name: "web1", address: "127.0.0.1", roles: ["manager"] });
  const { certificateFile, keyFile, caFile } = identitySettings(folder, "manager");
  const port = await startManager(top, { tls: "required", certificateFile, keyFile, caFile });
  const { command = "", output = /no example/ } = EXAMPLES.find((one) => one.command.includes(SERVER_FOLDER)) ?? {};
  const script = command.replace(SERVER_FOLDER, folder).replace("10.0.0.11:7400", `127.0.0.1:${port}`);
  expect(await run("sh", ["-c", script])).toMatch(output);
});

test.runIf(has("curl"))("with TLS, curl and Python verify the Manager and are known by their certificate", async () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-api-"));
  const ca = await TestCa.create(folder);
  const certificates = await ca.issue("spiffe://site-a/manager/1", { hosts: ["127.0.0.1"] });
  const anna = await ca.issue("spiffe://site-a/operator/anna");
  const port = await startManager(folder, { tls: "required", certificates });

  const { command = "", output = /no example/ } = EXAMPLES.find(isForTls) ?? {};
  const curl = (host: string, options = "") => {
    const script = command.replace("ananta-certs/operator/anna", anna).replace("10.0.0.11:7400", `${host}:${port}`);
    return run("sh", ["-c", script.replace("curl", `curl ${options}`)]);
  };
  expect(await curl("127.0.0.1")).toMatch(output);
  expect(await curl("127.0.0.1", "--http1.1")).toMatch(output);
  expect(await curl("localhost", "--ipv4")).toMatch(/^curl: \(60\)/); // the certificate lacks this name
  if (!has("python3")) return;
  const variables = { ANANTA_ENDPOINTS: `127.0.0.1:${port}`, ANANTA_CERTIFICATES: anna };
  expect(await run("python3", ["examples/api.py"], variables)).toBe(PYTHON_SAYS);
});
