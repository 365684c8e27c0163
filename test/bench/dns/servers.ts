/** The two name servers: one Manager replica, and knot (Debian package knot) with the same zone. Each has one core. */
import { spawn } from "node:child_process";
import { closeSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { operator } from "../../../lib/client/methods.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { hex } from "../../../lib/core/hex.js";
import { ManagerApi, type ApiObject } from "../../../sandbox/control/manager-api.js";
import { createNodeEnv } from "../../../lib/runtime/node/env.js";
import { atExit } from "../measure/cleanup.js";
import { pause } from "../measure/manager-site.js";

export const ZONE = "lb.example.com";
const READY_MS = 60_000;
const FIRST_VIP: ApiObject = { metadata: { tenant: "default", name: "web" }, vip: { address: "192.0.2.1" } };

interface ServerOptions {
  readonly folder: string;
  readonly core: number;
  /** First of three free ports. */
  readonly portBase: number;
}

/** Starts a program on one processor. It is killed at the end of the benchmark. */
function start(name: string, { folder, core }: ServerOptions, words: readonly string[]): void {
  const logFile = join(folder, `${name}.log`);
  const log = openSync(logFile, "a");
  const child = spawn("taskset", ["-c", String(core), ...words], { stdio: ["ignore", log, log] });
  closeSync(log);
  let isEnding = false;
  atExit(() => {
    isEnding = true;
    child.kill("SIGKILL");
  });
  child.once("exit", () => {
    if (isEnding) return;
    process.stderr.write(`${name} ended:\n${readFileSync(logFile, "utf8").slice(-2_000)}\n`);
    process.exit(1);
  });
}

/** Starts a cluster of one Manager with these objects. Returns its zone as the lines of a master file. */
export async function startManager(options: ServerOptions, objects: readonly ApiObject[]): Promise<readonly string[]> {
  const { folder, portBase } = options;
  const env = createNodeEnv({ name: "benchmark", logLevel: "warn", logTo: join(folder, "benchmark.log") });
  const apiAddress = `127.0.0.1:${portBase + 1}`;
  const config = {
    nodeId: 1,
    clusterId: hex(env.entropy(16)),
    dataFolder: join(folder, "manager"),
    bootstrap: true,
    replicas: [{ nodeId: 1, raftAddress: `127.0.0.1:${portBase + 2}`, apiAddress }],
    dns: {
      listen: [`127.0.0.1:${portBase}`],
      zone: ZONE,
      nameServers: [{ name: `ns.${ZONE}`, addresses: ["127.0.0.1"] }],
      responsesPerSecond: 0,
    },
  };
  const file = join(folder, "manager.json");
  writeFileSync(file, JSON.stringify(config));
  const program = fileURLToPath(new URL("../../../manager/main.js", import.meta.url));
  start("manager", options, [process.execPath, program, "--config", file]);
  const api = new ManagerApi(env, [apiAddress]);
  const limits = { deadlineMs: READY_MS, hedgeMs: READY_MS };
  await api.apply(api.newSession(), [FIRST_VIP], limits); // waits for the start
  await api.apply(api.newSession(), objects, limits);
  api.close();
  const channel = env.network.connect(apiAddress);
  const lines: string[] = [];
  let page = "";
  do {
    const answer = await channel.call(operator.dnsZone, { page }, { deadlineMs: READY_MS });
    lines.push(...answer.lines);
    page = answer.nextPage;
  } while (page !== "");
  channel.close();
  return lines;
}

/** Starts knot with the zone, and waits until it answers. */
export async function startKnot(options: ServerOptions, zone: readonly string[]): Promise<void> {
  const folder = join(options.folder, "knot");
  mkdirSync(folder);
  writeFileSync(join(folder, "zone"), `${zone.join("\n")}\n`);
  const file = join(folder, "knot.conf");
  writeFileSync(
    file,
    `server:
  rundir: ${folder}
  listen: 127.0.0.1@${options.portBase}
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
log:
- target: stderr
  any: warning
database:
  storage: ${folder}
zone:
- domain: ${ZONE}
  file: ${folder}/zone
  zonefile-sync: -1
  journal-content: none
`,
  );
  start("knot", options, ["knotd", "--config", file]);
  await answers(options.portBase);
}

/** Waits until a server answers for the zone. */
async function answers(port: number): Promise<void> {
  const env = createNodeEnv({ name: "benchmark", logLevel: "error" });
  const socket = await env.datagrams.bind("127.0.0.1:0");
  let isAnswered = false;
  socket.listen((bytes) => (isAnswered ||= ((bytes[3] ?? 15) & 15) === 0));
  const labels = ZONE.split(".").flatMap((label) => [label.length, ...Buffer.from(label)]);
  const query = Buffer.from([0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, ...labels, 0, 0, 6, 0, 1]);
  const endMs = performance.now() + READY_MS;
  while (!isAnswered) {
    if (performance.now() > endMs) throw new AnantaError("DEADLINE_EXCEEDED", `nothing answers at port ${port}`);
    socket.send(query, `127.0.0.1:${port}`);
    await pause(100);
  }
  socket.close();
}
