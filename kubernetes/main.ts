#!/usr/bin/env node
/** Runs the controller for Kubernetes as a process. On SIGTERM it frees the Lease, and leaves all objects in place. */
import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { connect } from "../lib/client/index.js";
import { createRandom } from "../lib/core/random.js";
import { type Running, runProcess, startWithOperations } from "../lib/runtime/lifecycle.js";
import { nodeClock } from "../lib/runtime/node/clock.js";
import { createNodeLog } from "../lib/runtime/node/log.js";
import { mayListenBeyondLoopback } from "../lib/runtime/node/tls/settings.js";
import { settingsHelp } from "../lib/runtime/settings-help.js";
import { readSettings } from "../lib/runtime/settings.js";
import { HttpsApi } from "./api/https-api.js";
import { Controller } from "./controller.js";
import { controllerMetrics } from "./metrics.js";
import { controllerSettings } from "./settings.js";

async function start(): Promise<Running> {
  const settings = readSettings(controllerSettings, { argv: process.argv.slice(2), env: process.env });
  const api = await HttpsApi.open(settings.kubeconfig);
  const client = connect({ ...settings, endpoints: settings.managers });
  const env = {
    clock: nodeClock,
    random: createRandom(randomBytes(4).readUInt32LE()),
    log: createNodeLog({ name: "kubernetes", level: settings.logLevel }),
  };
  const holder = `${hostname()}_${randomBytes(4).toString("hex")}`;
  const controller = new Controller(env, { ...settings, api, client, holder });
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

await runProcess(start, () => settingsHelp("kubernetes/main.js", "Controller for Kubernetes.", controllerSettings));
