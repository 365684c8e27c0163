/** Servers on loopback that found and join a site, as real processes. Server N is "webN" at 127.0.0.(10 + N). */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { afterAll, expect } from "vitest";
import { identitySettings, readServer, roleFolderOf } from "../../lib/identity/server-folder.js";
import { eventually } from "../kit/until.js";

export const ROOT = resolve(import.meta.dirname, "../..");

/** Each server uses ten ports. All ends after the tests of the file. */
export function joinedServers(firstPort: number) {
  const ports = { raft: firstPort, api: firstPort + 1 };
  const top = mkdtempSync(join(tmpdir(), "ananta-enrolment-"));
  const running = new Map<string, ChildProcess>();

  const addressOf = (n: number): string => `127.0.0.${10 + n}`;
  const endpointOf = (n: number): string => `${addressOf(n)}:${ports.api}`;
  const folderOf = (n: number): string => join(top, `web${n}`);
  const hostFolderOf = (n: number): string => [roleFolderOf(folderOf(n), "host")].find(existsSync) ?? folderOf(n);
  const serverOf = (n: number) => ({ folder: folderOf(n), name: `web${n}`, address: addressOf(n), ports });
  const certificateOf = (n: number, role: string) =>
    new X509Certificate(readFileSync(join(folderOf(n), `${role}.crt`)));

  function start(n: number, program: "manager" | "agent"): void {
    const { name, address, clusterId, clusterEpoch, nodeId, replicas, isFounder } = readServer(folderOf(n))!;
    const dataFolder = join(top, `${program}-${n}-${clusterEpoch}`);
    const first = existsSync(dataFolder) ? {} : { bootstrap: isFounder, join: !isFounder };
    const io = {
      kind: "fabric",
      listen: `${address}:${firstPort + 2}`,
      router: `${address}:${firstPort + 3}`,
      vmListen: `${address}:${firstPort + 4}`,
    };
    const own =
      program === "manager"
        ? { nodeId, clusterEpoch, replicas, electionTimeoutMs: 600, ...first }
        : {
            name,
            managers: [endpointOf(1)],
            io,
            dips: [{ address: `10.0.0.${n}`, nic: `${address}:${firstPort + 5}` }],
          };
    const identity =
      program === "agent" ? identitySettings(hostFolderOf(n), "host") : identitySettings(folderOf(n), "manager");
    writeFileSync(
      `${dataFolder}.json`,
      JSON.stringify({ clusterId, dataFolder, logLevel: "error", ...identity, ...own }),
    );
    const words = [join(ROOT, `dist/${program}/main.js`), "--config", `${dataFolder}.json`];
    running.set(`${program}-${n}`, spawn(process.execPath, words, { stdio: ["ignore", "ignore", "inherit"] }));
  }

  async function kill(...names: readonly string[]): Promise<void> {
    for (const name of names) {
      const child = running.get(name)!;
      running.delete(name);
      if (child.kill("SIGKILL")) await once(child, "exit");
    }
  }

  /** Runs `ananta WORDS` as root would on server `n`, and returns all that it prints. */
  const ananta = (n: number, words: string): Promise<string> =>
    new Promise((done) => {
      const options = { env: { ANANTA_SERVER_FOLDER: folderOf(n) } };
      execFile(process.execPath, [join(ROOT, "dist/cli/main.js"), ...words.split(" ")], options, (_error, out, err) =>
        done(out + err),
      );
    });

  const untilListed = (n: number, pattern: RegExp): Promise<void> =>
    eventually(async () => expect(await ananta(n, "server list")).toMatch(pattern));

  afterAll(async () => {
    await kill(...running.keys());
    rmSync(top, { recursive: true });
  });

  return { top, running, endpointOf, folderOf, serverOf, certificateOf, start, kill, ananta, untilListed };
}
