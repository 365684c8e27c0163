#!/usr/bin/env node
/**
 * Runs the controller for Kubernetes as a process. On SIGTERM it frees the Lease, and leaves all objects in place. The
 * verbs `run`, `keep`, `ca` and `uninstalled` are for the pods of the chart, and `migrate` is for people.
 */
import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { setFlagsFromString } from "node:v8";
import { connect } from "../lib/client/index.js";
import { createRandom } from "../lib/core/random.js";
import { type Running, runProcess, startWithOperations } from "../lib/runtime/lifecycle.js";
import { nodeClock } from "../lib/runtime/node/clock.js";
import { Renewal } from "../lib/identity/renewal.js";
import { releaseMemoryWhenIdle } from "../lib/runtime/node/idle-memory.js";
import { createNodeLog, type LogLevel } from "../lib/runtime/node/log.js";
import { openTls } from "../lib/tls/certificate-store.js";
import { mayListenBeyondLoopback } from "../lib/tls/settings.js";
import { settingsHelp } from "../lib/settings/settings-help.js";
import { readSettings } from "../lib/settings/settings.js";
import { HttpsApi } from "./api/https-api.js";
import { Controller } from "./controller.js";
import { controllerMetrics } from "./metrics.js";
import { type ControllerEnv, timestampOf } from "./pause.js";
import { controllerSettings } from "./settings.js";

const VERBS_HELP = [
  "`migrate` checks a move from MetalLB or kube-vip, and has its own --help. After a removal without Helm,",
  "`uninstalled --kubeconfig FILE` tells the Services that nobody serves them.",
  "The chart also uses `run PART`, which starts a part with the certificate and settings of its pod, and `keep`, which",
  "signs these certificates. In the pod of `keep`, `ca show` shows their CA and `ca rotate` replaces it.",
  "docs/reference/kubernetes.md explains all settings.",
  "",
];

const envOf = (name: string, level: LogLevel = "info"): ControllerEnv => ({
  clock: nodeClock,
  random: createRandom(randomBytes(4).readUInt32LE()),
  log: createNodeLog({ name, level }),
});

// By default V8 lets the heap grow to four times what is in use. A list of 20,000 pods then costs 120 MB more.
setFlagsFromString("--heap-growing-percent=30");

async function start(): Promise<Running> {
  const [verb, ...rest] = process.argv.slice(2);
  if (verb === "run") return (await import("./pods/runner.js")).startRunner(envOf("runner"), rest, startController);
  if (verb === "keep") return (await import("./pods/site-operator.js")).startSiteOperator(envOf("keeper"), rest);
  if (verb === "ca") process.exit(await (await import("./pods/site-operator.js")).runCaCommand(nodeClock, rest));
  if (verb === "uninstalled") process.exit(await runUninstalled(rest));
  return startController(process.argv.slice(2));
}

async function runUninstalled(argv: readonly string[]): Promise<number> {
  const own = controllerSettings.pick({ kubeconfig: true, loadBalancerClass: true });
  const { kubeconfig, loadBalancerClass } = readSettings(own, { argv, env: process.env });
  const api =
    kubeconfig === null ? (await import("./pods/service-account.js")).apiOfPod() : await HttpsApi.open(kubeconfig);
  const { markUninstalled } = await import("./uninstalled.js");
  const count = await markUninstalled(api, loadBalancerClass, timestampOf(nodeClock));
  process.stdout.write(`${count} resources are no longer ready\n`);
  return 0;
}

/** `ownApi` is a client with the pod's service account. It avoids loading the official client. */
async function startController(argv: readonly string[], ownApi?: HttpsApi): Promise<Running> {
  const settings = readSettings(controllerSettings, { argv, env: process.env });
  const api = ownApi && settings.kubeconfig === null ? ownApi : await HttpsApi.open(settings.kubeconfig);
  const client = connect({ ...settings, endpoints: settings.managers });
  const env = envOf("kubernetes", settings.logLevel);
  const { serverFolder: folder } = settings;
  const tls = folder === undefined ? null : openTls(settings, env.clock, env.log);
  if (folder !== undefined && tls !== null) void new Renewal(env, { folder, store: tls.store }).run();
  const holder = `${hostname()}_${randomBytes(4).toString("hex")}`;
  const controller = new Controller(env, { ...settings, api, client, holder });
  releaseMemoryWhenIdle();
  const running = await startWithOperations(controller, {
    metrics: controllerMetrics(controller),
    ready: () => controller.readiness(),
    address: settings.opsAddress,
    mayListenBeyondLoopback: mayListenBeyondLoopback(settings),
  });
  return {
    ready: running.ready,
    stop: async () => {
      const stopped = running.stop();
      client.close(); // ends a call that waits for the Managers
      await stopped;
      api.close();
    },
  };
}

if (process.argv[2] === "migrate") {
  const print = (text: string): void => void process.stdout.write(text);
  const warn = (text: string): void => void process.stderr.write(text);
  const { migrate } = await import("./migrate/command.js");
  process.exitCode = await migrate({ clock: nodeClock, print, warn }, process.argv.slice(3));
} else
  await runProcess(start, () =>
    settingsHelp("kubernetes/main.js", "Controller for Kubernetes.", controllerSettings, VERBS_HELP),
  );
