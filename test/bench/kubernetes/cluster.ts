/** A real API server and etcd on loopback, without kubelets, and the controller beside them. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { HttpsApi } from "../../../kubernetes/api/https-api.js";
import type { BackendKind } from "../../../kubernetes/translate/backends.js";
import { controlPlane } from "../../lab/kubernetes/control-plane.js";
import { until } from "../../lab/site/commands.js";
import { atExit, temporaryFolder } from "../measure/cleanup.js";
import { freePortBlock } from "../measure/ports.js";

interface RunningController {
  /** Largest resident memory so far, in MB. */
  megabytes(): number;
  stop(): Promise<void>;
}

export class Cluster {
  readonly #folder = temporaryFolder("kubernetes");
  readonly #children = new Set<ChildProcess>();
  #kubeconfig = "";
  #api: HttpsApi | null = null;

  constructor() {
    atExit(() => this.stop());
  }

  async start(): Promise<HttpsApi> {
    const port = await freePortBlock(3, 21_000);
    const { kubeconfig, etcd, apiServer } = controlPlane({ folder: this.#folder.path, address: "127.0.0.1", port });
    this.#kubeconfig = kubeconfig;
    this.#spawn("etcd", etcd);
    this.#spawn("kube-apiserver", apiServer);
    const api = (this.#api = await HttpsApi.open(kubeconfig));
    await until("the API server", 180, () => api.request("GET", "/api/v1/namespaces/default/services/kubernetes"));
    return api;
  }

  /** With `profile`, the controller writes a CPU profile to the current folder when it is stopped. */
  startController(managers: readonly string[], backends: BackendKind, profile: boolean): RunningController {
    const program = fileURLToPath(new URL("../../../kubernetes/main.js", import.meta.url));
    const profiling = profile ? ["--cpu-prof", "--cpu-prof-name", "controller.cpuprofile"] : [];
    const options = ["--kubeconfig", this.#kubeconfig, "--lease-namespace", "default", "--backends", backends];
    const command = [process.execPath, ...profiling, program, ...options, "--managers", JSON.stringify(managers)];
    const child = this.#spawn("controller", command);
    const status = (): string => readFileSync(`/proc/${child.pid ?? 0}/status`, "latin1");
    return {
      megabytes: () => (Number(/VmHWM:\s*(\d+)/.exec(status())?.[1]) * 1_024) / 1e6,
      stop: async () => {
        this.#children.delete(child);
        const killer = setTimeout(() => child.kill("SIGKILL"), 30_000);
        child.kill("SIGTERM");
        await once(child, "exit");
        clearTimeout(killer);
      },
    };
  }

  stop(): void {
    this.#api?.close();
    for (const child of this.#children) child.kill("SIGKILL");
    this.#children.clear();
    this.#folder.remove();
  }

  #spawn(name: string, [program = "", ...args]: readonly string[]): ChildProcess {
    const logFile = join(this.#folder.path, `${name}.log`);
    const log = openSync(logFile, "a");
    const child = spawn(program, args, { stdio: ["ignore", log, log] });
    closeSync(log);
    this.#children.add(child);
    return child.once("exit", () => {
      if (!this.#children.has(child)) return;
      process.stderr.write(`${name} ended:\n${readFileSync(logFile, "utf8").slice(-2_000)}\n`);
      process.exit(1);
    });
  }
}
