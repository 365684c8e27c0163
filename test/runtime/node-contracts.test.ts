/** Runs the contract suites of the virtual network and disk on the real ones. */
import { mkdtempSync, rmSync } from "node:fs";
import { mkdtemp, readdir, rm, unlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe } from "vitest";
import { createNodeEnv, nodeClock } from "../../lib/runtime/node/env.js";
import { diskContract } from "../kit/disk-contract.js";
import { networkContract } from "../kit/network-contract.js";
import { TestCa } from "../kit/test-certificates.js";
import { until } from "../kit/until.js";

const sleep = (ms: number): Promise<void> => new Promise((resolve) => void nodeClock.setTimer(ms, resolve));

const folder = mkdtempSync(join(tmpdir(), "ananta-certificates-"));
afterAll(() => rmSync(folder, { recursive: true }));
const site = await TestCa.create(folder);
const server = await site.issue("spiffe://site-a/manager/1");
const client = await site.issue("spiffe://site-a/host/rack1-07");

describe.each([
  ["off", "off"],
  ["both", "off"],
  ["off", "both"],
  ["both", "both"],
  ["required", "required"],
] as const)("server with tls: %s, client with tls: %s", (serverMode, clientMode) => {
  networkContract("grpc-js on loopback", () => {
    const env = createNodeEnv({ logLevel: "silent", tls: { tls: serverMode, certificates: server } });
    const clientEnv = createNodeEnv({ logLevel: "silent", tls: { tls: clientMode, certificates: client } });
    return Promise.resolve({
      server: env,
      client: clientEnv,
      anyAddress: "127.0.0.1:0",
      run: (promise) => promise,
      until: (predicate) => until(predicate).then(() => undefined),
      pass: (ms) => sleep(ms),
      dispose: () => {
        env.tls?.store.stop();
        clientEnv.tls?.store.stop();
        return Promise.resolve();
      },
    });
  });
});

diskContract("files and classic-level", async () => {
  const folder = await mkdtemp(join(tmpdir(), "ananta-disk-"));
  return {
    disk: createNodeEnv({ name: "test", dataFolder: "", logLevel: "silent" }).disk,
    folder,
    run: (promise) => promise,
    damageStore: async (store) => {
      for (const name of await readdir(store)) if (name.startsWith("MANIFEST")) await unlink(join(store, name));
      await writeFile(join(store, "CURRENT"), "MANIFEST-999999\n");
    },
    dispose: () => rm(folder, { recursive: true, force: true }),
  };
});
