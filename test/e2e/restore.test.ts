/**
 * All five Managers are lost, and the site continues from a snapshot file, as docs/reference/operations.md describes
 * it. The file does not include ports granted after the snapshot: their owners declare and keep them.
 */
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { Client } from "../../lib/client/client.js";
import { OPERATOR_APPLY, SNAT_ALLOCATE, SNAT_REGISTER } from "../../manager/api/methods.js";
import type { ananta } from "../../proto/gen/wire.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { Site } from "./embedded-site.js";

const ROOT = resolve(import.meta.dirname, "../..");
const IDS = [1, 2, 3, 4, 5];

const site = new Site(17_700, { args: ["--no-restart"] });
const restored: ChildProcess[] = [];

beforeAll(() => site.untilHealthy());
afterAll(async () => {
  client.close();
  for (const process of restored) process.kill("SIGKILL");
  await site.stop();
  site.removeData();
});

const settingsFile = (id: number): string => join(site.dataFolder, `config/restored-${id}.json`);

function settingsOf(id: number): void {
  const settings = JSON.parse(readFileSync(join(site.dataFolder, `config/manager-${id}.json`), "utf8")) as object;
  const dataFolder = join(site.dataFolder, `restored-${id}`);
  writeFileSync(settingsFile(id), JSON.stringify({ ...settings, bootstrap: false, clusterEpoch: 2, dataFolder }));
}

/** A third-party client with one DIP that gets ports only after the snapshot. */
const env = createNodeEnv({ name: "late", dataFolder: site.dataFolder, logLevel: "error", insecure: false });
const newClient = (): Client => new Client({ env, endpoints: site.endpoints.split(","), timeoutMs: 10_000 });
let client = newClient();
const dip = "10.9.9.9";
const host = "late-host";

async function register(bootId: string, held: readonly ananta.v1.RangeBlock.$Properties[]): Promise<number> {
  return registerAs({ host, bootId, dips: [{ address: dip }], heldRanges: held.map((block) => ({ block, dip })) });
}

async function registerAs(request: Omit<ananta.v1.RegisterRequest.$Properties, "origin">): Promise<number> {
  const { response } = await client.change(SNAT_REGISTER, request);
  expect(response.refusedRanges ?? []).toEqual([]);
  return response.incarnation ?? 0;
}

/** Repeats the request while the outcome is unknown: five processes have just started, perhaps on two busy cores. */
async function refusalOf(request: Omit<ananta.v1.AllocateRequest.$Properties, "origin">): Promise<AnantaError> {
  for (;;) {
    try {
      await client.change(SNAT_ALLOCATE, request);
    } catch (caught) {
      const error = AnantaError.from(caught);
      if (!error.outcomeUnknown) return error;
      continue;
    }
    throw new Error("ports were granted although the restored cluster does not know yet who holds what");
  }
}

/** Oldest log index that a MUX has in force. */
async function muxIndex(): Promise<number> {
  const leader = await site.leader();
  return Math.min(...(leader?.muxes ?? []).map(({ index }) => index));
}

/** `ananta cluster log` shows what the backup lacks, and no key. */
function expectReadableLog(): void {
  const config = join(site.dataFolder, "config/manager-1.json");
  const { dataFolder } = JSON.parse(readFileSync(config, "utf8")) as { dataFolder: string };
  const files = () => execFileSync("find", [dataFolder, "-printf", "%p %s %T@\\n"], { encoding: "utf8" });
  const before = files();
  const { code, stdout } = site.ananta("cluster", "log", "--config", config);
  expect(code).toBe(0);
  expect(stdout).toMatch(/^1 +\d+ .* new-leader.*bootstrap.*apply-objects .*Vip\/default\/web/ms);
  const json = site.ananta("cluster", "log", "--config", config, "-o", "json").stdout;
  expect(JSON.parse(json)).toMatchObject({ kind: "RaftLog", damage: null });
  expect(json).not.toMatch(/[0-9a-f]{16}/);
  expect(files()).toBe(before);
}

test("a cluster restored from a backup serves its VIPs, and every port keeps its owner", async () => {
  const late = { metadata: { name: "late" } };
  await client.change(OPERATOR_APPLY, {
    objects: [
      { ...late, backendPool: { members: [{ dip }] } },
      { ...late, vip: { address: "203.0.113.30", outbound: { pools: ["late"] } } },
    ],
  });
  // This host never returns. The restored cluster therefore grants no ports, however long the test takes.
  await registerAs({ host: "absent-host", bootId: "3".repeat(32), dips: [{ address: "10.9.9.8" }] });
  await site.until("owned ports", async () => (await site.owners()).size > 0);
  const saved = site.ananta("cluster", "snapshot", "backup", join(site.dataFolder, "backups"));
  expect(saved).toMatchObject({ code: 0 });
  const [, file = ""] = /File: +(\S+)/.exec(saved.stdout) ?? [];
  const savedIndex = Number(/index (\d+)/.exec(saved.stdout)?.[1]);

  // Changes that the file does not include: a VIP, a host, and its ports. `apply` waits for MUXes and hosts, which then
  // hold a newer state than the restored one.
  expect(site.ananta("apply", "-f", "examples/web.yaml").code).toBe(0);
  expect(await muxIndex()).toBeGreaterThan(savedIndex);
  const incarnation = await register("1".repeat(32), []);
  const { response } = await client.change(SNAT_ALLOCATE, { host, incarnation, dip, protocol: 6, ports: 64 });
  const granted = response.blocks ?? [];
  const before = await site.owners();
  expect([...before.values()].filter((owner) => owner === dip)).toHaveLength(8);

  const running = site.ananta("cluster", "log", "--config", join(site.dataFolder, "config/manager-1.json"));
  expect(running.stderr).toContain("replica 1 runs at");
  for (const { pid } of await site.allReplicas()) process.kill(pid, "SIGKILL");
  expectReadableLog();
  for (const id of IDS) settingsOf(id);
  expect(site.ananta("cluster", "log", "--config", settingsFile(1)).stderr).toContain("holds no replica's data");
  const all = IDS.map((id) => site.anantaBeside("cluster", "snapshot", "restore", file, "--config", settingsFile(id)));
  for (const made of await Promise.all(all)) {
    expect(made.stderr + made.stdout).toContain("as epoch 2");
    expect(made.code).toBe(0);
  }
  for (const id of IDS) {
    const args = [join(ROOT, "dist/manager/main.js"), "--config", settingsFile(id)];
    restored.push(spawn(process.execPath, args, { cwd: ROOT, stdio: "ignore" }));
  }
  await site.until("a leader of the restored cluster", () => site.leader());
  await site.until("the reason why nothing is granted yet", () =>
    site.ananta("status").stdout.includes("epoch 2 began with a restore"),
  );

  client.close();
  client = newClient(); // a session ends with its epoch
  const again = await register("2".repeat(32), granted);
  const refusal = await refusalOf({ host, incarnation: again, dip, protocol: 6, ports: 8 });
  expect(refusal.message).toMatch(/epoch|restore/);
  const after = await site.until("every host's declaration", async () => {
    const found = await site.owners();
    return [...before.keys()].every((range) => found.has(range)) && found;
  });
  for (const [range, owner] of before) expect(`${range} ${after.get(range) ?? "nobody"}`).toBe(`${range} ${owner}`);
  expect(site.ananta("get", "vips", "demo", "-o", "name").code).toBe(0);
  expect(site.ananta("get", "vip", "web").code).toBe(1); // created after the snapshot, so it has to be applied again
  expect(site.ananta("apply", "-f", "examples/web.yaml").code).toBe(0); // in force on all MUXes and hosts
});
