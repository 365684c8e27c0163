/** Process of one Manager replica: settings, signals, metrics over HTTP. */
import "../lib/runtime/node/compile-early.js";
import { readFileSync } from "node:fs";
import { orNull } from "../lib/core/errors.js";
import { HealthServer } from "../lib/runtime/health-http.js";
import { fail, runProcess, startWithOperations } from "../lib/runtime/lifecycle.js";
import { releaseMemoryWhenIdle } from "../lib/runtime/node/idle-memory.js";
import { withChangedAddress } from "../lib/identity/changed-address.js";
import { LocalCa } from "../lib/identity/local-ca.js";
import { epochAt, Renewal } from "../lib/identity/renewal.js";
import { createNodeEnv, type NodeEnv } from "../lib/runtime/node/env.js";
import { serverTlsMetrics } from "../lib/tls/metrics.js";
import { mayListenBeyondLoopback } from "../lib/tls/settings.js";
import { readSettings } from "../lib/settings/settings.js";
import { settingsHelp } from "../lib/settings/settings-help.js";
import { DnsListeners } from "./dns/listeners.js";
import { createManager } from "./manager.js";
import { managerMetrics, raftHistograms } from "./metrics.js";
import { healthPages } from "./regions/health-pages.js";
import { regionMetrics } from "./regions/region-metrics.js";
import type { SiteCa } from "./servers/site-ca.js";
import { configOf, managerSettings } from "./settings.js";

/** Reads a JSON file relative to this module; null: it is missing. */
const readBeside = (path: string) =>
  orNull(() => JSON.parse(readFileSync(new URL(path, import.meta.url), "utf8")) as { version: string; commit: string });

/** Version from package.json, which is one folder up from the sources and two up from the build. */
const version = (): string => (readBeside("../package.json") ?? readBeside("../../package.json"))?.version ?? "unknown";

/** Commit that scripts/setup.mjs wrote beside the build; empty when running from the sources. */
const build = (): string => readBeside("../build.json")?.commit ?? "";

/** Opens the CA in the folder of a joined server, and keeps the server's own certificates valid with it. */
async function openCa(env: NodeEnv, folder: string | undefined): Promise<SiteCa | undefined> {
  if (folder === undefined || env.tls === null) return undefined;
  const { store } = env.tls;
  const ca = new LocalCa(folder, env.clock);
  await new Renewal(env, { folder, store, ca, issue: () => ca.issue(ca.own) }).run();
  return Object.assign(ca, {
    switchTo: (sealed: string) => ca.adopt(sealed).then(() => store.refresh()),
    epochAt: (address: string, deadlineMs: number) => epochAt(env, folder, address, deadlineMs),
  });
}

export const runManager = (): Promise<void> =>
  runProcess(
    async () => {
      const settings = readSettings(managerSettings, { argv: process.argv.slice(2), env: process.env });
      const { dataFolder, logLevel, insecure } = settings;
      const env = createNodeEnv({ name: `manager-${settings.nodeId}`, dataFolder, logLevel, insecure, tls: settings });
      const config = configOf(settings);
      const raftTimes = {};
      const manager = createManager(env, config, {
        raftTimes,
        version: version(),
        build: build(),
        pid: process.pid,
        serverName: settings.serverName,
        ca: await openCa(env, settings.serverFolder),
        failed: fail,
      });
      if ((settings.serverFolder ?? settings.serverName) !== undefined)
        releaseMemoryWhenIdle({ mayPause: () => manager.isIdle() });
      const dns = new DnsListeners(manager.dns, env.log);
      const health = new HealthServer(healthPages(manager.state, env.clock));
      const { healthAddress } = config;
      const component = {
        start: async () => {
          await manager.start().catch((caught: unknown) => {
            throw withChangedAddress(caught, settings.serverFolder);
          });
          await dns.start();
          if (healthAddress !== null) await health.listen(healthAddress);
        },
        stop: async () => {
          if (healthAddress !== null) await health.stop();
          await dns.stop();
          await manager.stop();
        },
      };
      return startWithOperations(component, {
        metrics: [
          ...managerMetrics(manager),
          ...raftHistograms(raftTimes),
          ...regionMetrics(manager, health.answered),
          ...serverTlsMetrics(env),
        ],
        ready: () => {
          const { leader, notVoting } = manager.raftStatus();
          return [
            { name: "leader", ok: leader !== null, reason: "none is known" },
            { name: "votes", ok: notVoting === null, reason: notVoting ?? "" },
            { name: "bootstrapped", ok: manager.state.site !== null, reason: "the cluster has no first entry yet" },
          ];
        },
        address: config.opsAddress,
        mayListenBeyondLoopback: mayListenBeyondLoopback(settings),
      });
    },
    () => settingsHelp("manager/main.js", "One Manager replica.", managerSettings),
  );
