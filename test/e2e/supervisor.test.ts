/** A Manager under a service manager: the messages that systemd expects of a unit with `Type=notify`. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { bind, checked, close, MSG_DONTWAIT, recvfrom, socket } from "../../lib/linux/system.js";
import { until } from "../kit/until.js";

const ROOT = resolve(import.meta.dirname, "../..");
const AF_UNIX = 1;
const SOCK_DGRAM = 2;
const API = "127.0.0.1:17951";
const RAFT = "127.0.0.1:17952";

/** Stands for systemd: a datagram socket at `path`. */
function listenAt(path: string): () => string | null {
  const fd = checked("socket", socket(AF_UNIX, SOCK_DGRAM, 0));
  onTestFinished(() => void close(fd));
  const address = Buffer.from(`\x01\0${path}\0`, "latin1");
  checked("bind", bind(fd, address, address.length));
  const bytes = Buffer.alloc(4_096);
  return () => {
    const length = recvfrom(fd, bytes, bytes.length, MSG_DONTWAIT, null, null);
    return length < 0 ? null : bytes.toString("utf8", 0, length);
  };
}

it("tells systemd of the start, of its life and of the stop", async () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-notify-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const path = join(folder, "notify");
  const receive = listenAt(path);
  const settings = {
    nodeId: "1",
    clusterId: "0".repeat(32),
    dataFolder: join(folder, "data"),
    bootstrap: "true",
    replicas: JSON.stringify([{ nodeId: 1, raftAddress: RAFT, apiAddress: API }]),
  };
  const manager = spawn(
    process.execPath,
    [
      ...["--import", "./scripts/run-ts.mjs", "manager/main.ts"],
      ...Object.entries(settings).flatMap(([name, value]) => [`--${name}`, value]),
    ],
    { cwd: ROOT, stdio: "ignore", env: { ...process.env, NOTIFY_SOCKET: path, WATCHDOG_USEC: "600000" } },
  );
  onTestFinished(() => void manager.kill("SIGKILL"));
  const ended = once(manager, "exit");
  const next = async (): Promise<readonly string[]> => {
    const message = await until("a message of the Manager", () => receive() ?? manager.exitCode);
    if (typeof message === "number") throw new Error(`the Manager ended with ${message}`);
    return message.split("\n");
  };

  const first = await next();
  expect(first).toContain("READY=1");
  const seen = [...first];
  while (!seen.includes("STATUS=ready")) seen.push(...(await next()));
  // A message each 200 ms, a third of the time after which systemd would restart the process.
  for (let count = 0; count < 3; count++) expect(await next()).toEqual(["WATCHDOG=1"]);
  manager.kill("SIGTERM");
  let last = await next();
  while (last[0] === "WATCHDOG=1") last = await next();
  expect(last).toEqual(["STOPPING=1", "STATUS=stopping"]);
  expect(await ended).toEqual([0, null]);
});
