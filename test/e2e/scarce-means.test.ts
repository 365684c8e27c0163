/** A Manager as a process of its own, whose files are few or whose log nobody reads. */
import { type StdioOptions, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, constants, mkdtempSync, openSync, readdirSync, rmSync, writeSync } from "node:fs";
import { type Socket, connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { eventually, until } from "../kit/until.js";

const ROOT = resolve(import.meta.dirname, "../..");
const PORTS = { api: 17_961, raft: 17_962, ops: 17_963, health: 17_964, dns: 17_965 };
const FILES_MAX = 256;
const at = (port: number): string => `127.0.0.1:${port}`;

function newFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "ananta-scarce-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

const isReady = (): Promise<boolean> =>
  fetch(`http://${at(PORTS.ops)}/readyz`, { headers: { connection: "close" } }).then(
    ({ ok }) => ok,
    () => false,
  );

async function startManager(stdio: StdioOptions) {
  const settings = {
    nodeId: "1",
    clusterId: "0".repeat(32),
    dataFolder: newFolder(),
    bootstrap: "true",
    replicas: JSON.stringify([{ nodeId: 1, raftAddress: at(PORTS.raft), apiAddress: at(PORTS.api) }]),
    opsAddress: at(PORTS.ops),
    healthAddress: at(PORTS.health),
    dns: JSON.stringify({ listen: [at(PORTS.dns)], zone: "a.example", nameServers: [{ name: "ns.b.example" }] }),
  };
  const flags = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value]);
  const command = [process.execPath, "--import", "./scripts/run-ts.mjs", "manager/main.ts", ...flags];
  const manager = spawn("sh", ["-c", `ulimit -n ${FILES_MAX}; exec "$@"`, "sh", ...command], { cwd: ROOT, stdio });
  const ended = once(manager, "exit");
  onTestFinished(async () => {
    manager.kill("SIGKILL");
    await ended;
  });
  expect(await until("the Manager to be ready", async () => manager.exitCode ?? (await isReady()))).toBe(true);
  return { manager, ended };
}

test("idle connections to all ports leave files free, and a new client is answered", async () => {
  const { manager } = await startManager("ignore");
  for (const port of Object.values(PORTS)) {
    for (let count = 0; count < FILES_MAX; count++) {
      const socket = connect(port, "127.0.0.1").on("error", () => undefined);
      onTestFinished(() => void socket.destroy());
      await once(socket.resume(), "connect");
    }
    await eventually(async () => expect(await isReady()).toBe(true));
    expect(readdirSync(`/proc/${manager.pid}/fd`).length, `port ${port}`).toBeLessThan(FILES_MAX / 2);
  }
});

/** Returns a descriptor whose writes wait, because its pipe is full. */
function fullPipe(): number {
  const pipe = join(newFolder(), "log");
  execFileSync("mkfifo", [pipe]);
  const [filler, log] = [openSync(pipe, constants.O_RDWR | constants.O_NONBLOCK), openSync(pipe, "r+")];
  onTestFinished(() => [filler, log].forEach((fd) => closeSync(fd)));
  expect(() => {
    for (;;) writeSync(filler, Buffer.alloc(4_096));
  }).toThrow("EAGAIN");
  return log;
}

/** Returns a full socket, like that of a journald that hangs. */
async function fullSocket(): Promise<Socket> {
  const path = join(newFolder(), "log");
  const server = createServer({ pauseOnConnect: true }, (reader) => onTestFinished(() => void reader.destroy()));
  onTestFinished(() => void server.close());
  const accepted = once(server.listen(path), "connection");
  const log = connect(path).on("error", () => undefined);
  onTestFinished(() => void log.destroy());
  await Promise.all([accepted, once(log, "connect")]);
  while (log.writableLength === 0) log.write(Buffer.alloc(4_096));
  return log;
}

test("SIGTERM stops a Manager in order although the pipe of its log is full", async () => {
  const log = fullPipe();
  const { manager, ended } = await startManager(["ignore", log, log]);
  manager.kill("SIGTERM");
  expect(await ended).toEqual([0, null]);
});

test("SIGTERM ends a Manager although the socket of its log is full", async () => {
  const log = await fullSocket();
  const { manager, ended } = await startManager(["ignore", log, log]);
  manager.kill("SIGTERM");
  const [code, signal] = (await ended) as [number | null, string | null];
  expect(code ?? signal).toBeOneOf([0, "SIGKILL"]); // a write that waits cannot be cancelled: the process kills itself
});

test("a MUX that cannot start ends although the pipe for its message is full", async () => {
  const log = fullPipe();
  const command = ["--import", "./scripts/run-ts.mjs", "mux/main.ts", "--no-such-setting", "1"];
  const mux = spawn(process.execPath, command, { cwd: ROOT, stdio: ["ignore", log, log] });
  onTestFinished(() => void mux.kill("SIGKILL"));
  const [code] = (await once(mux, "exit")) as [number | null];
  expect(code).not.toBe(0);
});
