/**
 * `ananta-kubernetes run PART [FLAG...]`: the process of a pod. It gets the pod's certificate, completes the settings,
 * and runs the part with the flags. For an agent it also writes the roster, and for a MUX it runs `mux-guard.ts`.
 *
 * An agent that ends leaves its eBPF programs on the node, so that connections outlive an upgrade. When its DaemonSet
 * has gone, the runner removes them.
 */
import { spawn } from "node:child_process";
import { once, setMaxListeners } from "node:events";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { AnantaError } from "../../lib/core/errors.js";
import { fail, type Running, startProgram } from "../../lib/runtime/lifecycle.js";
import { writeServerJson } from "../../lib/identity/server-folder.js";
import { readSettings } from "../../lib/settings/settings.js";
import type { HttpsApi } from "../api/https-api.js";
import { reconcileRoster } from "../node/roster-reconciler.js";
import { type ControllerEnv, persist } from "../pause.js";
import { IDENTITY_FOLDER, type Part, PARTS } from "./identities.js";
import { hostOutside, insideSite, operatorOutside } from "./membership.js";
import { guardMux, removeGuard } from "./mux-guard.js";
import { Namespace } from "./namespace.js";
import { DATA_FOLDER, podSettings, ROSTER_FILE, settingsOf, uplinkOf } from "./part-settings.js";
import { isRemoved } from "./removal.js";
import { apiOfPod } from "./service-account.js";
import { LOCK_WAIT_MS, takeUpgradeLock } from "./upgrade-lock.js";

const SETTINGS_FILE = "settings.json";
/** Time limit in ms for the stop of the part and its removal. */
const STOP_MAX_MS = 50_000;

const mainOf = (part: Part): URL => new URL(`../../${part}/main.js`, import.meta.url);

export function startRunner(
  env: ControllerEnv,
  [word, ...flags]: readonly string[],
  startController: (argv: readonly string[], api: HttpsApi) => Promise<Running>,
): Running {
  const part = PARTS.find((each) => each === word);
  if (part === undefined) throw new AnantaError("INVALID_ARGUMENT", `run needs one of ${PARTS.join(", ")}`);
  const pod = readSettings(podSettings, { argv: [], env: process.env });
  const api = apiOfPod();
  const namespace = new Namespace(api, pod.namespace);
  const end = new AbortController();
  const { signal } = end;
  setMaxListeners(0, signal); // every watch and every pause listens to it
  const outside = (token: string) =>
    part === "agent" ? hostOutside(pod, token) : operatorOutside(namespace, pod, token);
  const site = pod.joinToken === undefined ? insideSite(env, namespace, pod, signal) : outside(pod.joinToken);
  let running: Promise<Running> | null = null;
  let guarding = Promise.resolve();
  const write = (roster: object): Promise<void> => writeServerJson(DATA_FOLDER, ROSTER_FILE, roster);
  const listing = pod.findPods && part === "agent" ? reconcileRoster(env, api, { ...pod, write }, signal) : null;

  const start = async (): Promise<void> => {
    const member = await persist(env, signal, "cannot join the site", () => site.join());
    if (member === null) return;
    const own = await persist(env, signal, "cannot complete the settings", () =>
      settingsOf(part, pod, member.clusterId, namespace),
    );
    await writeServerJson(IDENTITY_FOLDER, SETTINGS_FILE, { ...own, ...member.tls });
    if (signal.aborted) return;
    if (part === "mux") guarding = guardMux(env, uplinkOf(pod), pod.nodeAddresses, signal);
    const argv = ["--config", join(IDENTITY_FOLDER, SETTINGS_FILE), ...flags];
    running = part === "controller" ? startController(argv, apiOfPod()) : startProgram(mainOf(part), argv);
  };
  void start();

  return {
    ready: () => [],
    stopMaxMs: LOCK_WAIT_MS + STOP_MAX_MS,
    stop: async (ending) => {
      const isOfNode = part === "mux" || part === "agent";
      if (isOfNode && running !== null) await takeUpgradeLock(env, namespace, { ...pod, part });
      env.clock.setTimer(STOP_MAX_MS, () => fail(new Error(`the stop took longer than ${STOP_MAX_MS} ms`)));
      end.abort();
      const ended = running?.then((started) => started.stop(ending));
      const isForGood = isOfNode && (await isRemoved(api, pod.namespace, part));
      await Promise.all([ended, guarding, listing]);
      if (!isForGood) return;
      const removal = spawn(process.execPath, [fileURLToPath(mainOf(part)), "--remove"], { stdio: "inherit" });
      const [code] = (await once(removal, "exit")) as [number | null];
      if (code !== 0) throw new AnantaError("FAILED_PRECONDITION", `the ${part} could not be removed from this node`);
      // The agent's pod removes the MUX's nftables table too, in case this node once had a MUX.
      await Promise.all([removeGuard(), site.leave(), rm(join(DATA_FOLDER, ROSTER_FILE), { force: true })]);
    },
  };
}
