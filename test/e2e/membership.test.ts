/**
 * Replacing Manager replicas in a running cluster, as docs/reference/operations.md describes it: real processes, real
 * disks, the command line, and a client that writes continuously. Every acknowledged write must exist at the end.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { createSiteCertificates } from "../../sandbox/launcher/site-certificates.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { DEADLINE_MS } from "../kit/until.js";
import { Site } from "./embedded-site.js";

const ROOT = resolve(import.meta.dirname, "../..");

interface ClusterDocument {
  readonly leader: number | null;
  readonly replicas: readonly { readonly nodeId: number; readonly membership: string; readonly role: string }[];
}

/** Sends one write after the other, and repeats each until it is acknowledged. */
class Writer {
  readonly acknowledged: string[] = [];
  refused = 0;
  readonly #client: Client;
  #stopped = false;
  #done: Promise<void> = Promise.resolve();

  constructor(client: Client) {
    this.#client = client;
  }

  start(): void {
    this.#done = this.#run();
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await this.#done;
  }

  async #run(): Promise<void> {
    while (!this.#stopped) {
      const name = `w-${this.acknowledged.length}`;
      try {
        await this.#client.change(operator.apply, { objects: [{ metadata: { name }, backendPool: { members: [] } }] });
        this.acknowledged.push(name);
      } catch (error) {
        if (!(error instanceof AnantaError)) throw error;
        this.refused++; // no response in time: repeat with the same name
      }
    }
  }
}

const site = new Site(18_300, { args: ["--no-restart"] });
const endpoints = [1, 2, 3, 4, 5, 6].map((id) => site.endpoint(id)).join(",");
const env = createNodeEnv({ name: "writer", dataFolder: site.dataFolder, logLevel: "error", insecure: false });
const client = new Client({ env, endpoints: endpoints.split(","), timeoutMs: DEADLINE_MS });
const writer = new Writer(client);
let sixth: ChildProcess | null = null;

const cluster = (): ClusterDocument =>
  JSON.parse(site.anantaAt(endpoints, "cluster", "status", "-o", "json").stdout) as ClusterDocument;
const membershipOf = (id: number): string =>
  cluster().replicas.find(({ nodeId }) => nodeId === id)?.membership ?? "none";

beforeAll(() => site.untilHealthy());
afterAll(async () => {
  await writer.stop();
  client.close();
  sixth?.kill("SIGKILL");
  await site.stop();
  site.removeData();
});

async function startSixth(): Promise<ChildProcess> {
  const settings = JSON.parse(readFileSync(join(site.dataFolder, "config/manager-1.json"), "utf8")) as {
    replicas: unknown[];
  };
  const own = { nodeId: 6, raftAddress: `127.0.0.1:${site.portBase + 16}`, apiAddress: site.endpoint(6) };
  const path = join(site.dataFolder, "config/manager-6.json");
  const certificates = join(site.dataFolder, "certificates");
  const processes = { managers: [{ name: "manager-6", nodeId: 6 }], muxes: [], hosts: [] };
  await createSiteCertificates(certificates, processes, env.clock.wallMs());
  writeFileSync(
    path,
    JSON.stringify({
      ...settings,
      nodeId: 6,
      certificates: join(certificates, "manager-6"),
      bootstrap: false,
      join: true,
      dataFolder: join(site.dataFolder, "manager-6"),
      opsAddress: `127.0.0.1:${site.portBase + 26}`,
      replicas: [...settings.replicas, own],
    }),
  );
  return spawn(process.execPath, [join(ROOT, "dist/manager/main.js"), "--config", path], {
    cwd: ROOT,
    stdio: "ignore",
  });
}

test("a sixth joins, is promoted, the leader is removed, another is killed, and no acknowledged write is lost", async () => {
  writer.start();
  const enough = async (what: string): Promise<void> => {
    const target = writer.acknowledged.length + 20;
    await site.until(`writes going on ${what}`, () => writer.acknowledged.length >= target);
  };
  await enough("before");

  sixth = await startSixth();
  const added = site.anantaAt(
    endpoints,
    ...["cluster", "add", "6"],
    ...["--raft-address", `127.0.0.1:${site.portBase + 16}`, "--api-address", site.endpoint(6)],
  );
  expect(added).toMatchObject({ code: 0 });
  expect(added.stdout).toMatch(/6 +learner/);
  await enough("with a learner");

  expect(site.anantaAt(endpoints, "cluster", "promote", "6")).toMatchObject({ code: 0 });
  expect(membershipOf(6)).toBe("voter");
  await enough("with six voters");

  const leader = await site.until("a leader", () => cluster().leader);
  expect(site.anantaAt(endpoints, "cluster", "remove", String(leader))).toMatchObject({ code: 0 });
  expect(membershipOf(leader)).toBe("none");
  await enough("after the leader's removal");
  const again = site.anantaAt(
    endpoints,
    ...["cluster", "add", String(leader)],
    ...["--raft-address", "127.0.0.1:9", "--api-address", "127.0.0.1:8"],
  );
  expect(again.code).toBe(1);
  expect(again.stderr).toContain("never used again");

  const victim = await site.until("a leader after it", () => cluster().leader);
  const { pid } = site.status().replicas.find(({ name }) => name === String(victim)) ?? { pid: sixth.pid ?? 0 };
  process.kill(pid, "SIGKILL");
  await enough("after a death");

  await writer.stop();
  const { response } = await client.read(operator.list, { kind: "BackendPool" });
  const present = new Set(response.objects.map(({ metadata }) => metadata?.name));
  expect(writer.acknowledged.filter((name) => !present.has(name))).toEqual([]);
  expect(writer.acknowledged.length).toBeGreaterThan(100);
});
