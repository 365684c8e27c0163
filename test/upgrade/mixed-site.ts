/**
 * The site of `npm start`, in which each process runs either the old build or this one. All processes keep the settings
 * that the old build's launcher wrote. Those with this build may also use TLS.
 */
import { spawn } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { atExit } from "../bench/measure/cleanup.js";
import { freePortBlock } from "../bench/measure/ports.js";
import { ManagerApi } from "../../sandbox/control/manager-api.js";
import { EmbeddedSite } from "../../sandbox/embedded-site.js";
import { DataFolder } from "../../sandbox/launcher/data-folder.js";
import { createSiteCertificates } from "../../sandbox/launcher/site-certificates.js";
import { type childPlans, planSite, PORT_SPAN } from "../../sandbox/site.js";
import { createNodeEnv, type NodeEnv, nodeClock } from "../../lib/runtime/node/env.js";
import type { TlsMode } from "../../lib/tls/settings.js";
import { findOldNode } from "./old-node.js";

/** How a process runs. The old build runs without TLS, which release 0.1.0 lacks. */
export type Form = { readonly build: "old"; readonly tls: "off" } | { readonly build: "new"; readonly tls: TlsMode };
export type Role = "manager" | "mux" | "agent";

export const OLD: Form = { build: "old", tls: "off" };

const OWN_BUILD = fileURLToPath(new URL("../..", import.meta.url));
/** Paths of the module that writes the settings of a site, from the newest build to the oldest. */
const LAUNCHERS = ["sandbox/site.js", "cli/start/site.js", "fabric/site.js"];
const PROGRAMS: Readonly<Record<Role, string>> = {
  manager: "manager/main.js",
  mux: "mux/main.js",
  agent: "agent/main.js",
};

export interface MixedSiteOptions {
  /** Folder of the old build. */
  readonly old: string;
  /** An empty folder for data and logs. */
  readonly path: string;
  readonly seed: number;
  readonly portsFrom: number;
  /** Name of the host as which `client` requests ports. */
  readonly client: string;
}

export class MixedSite {
  readonly site: EmbeddedSite;
  /** Environment and API of a program on the host `client`. */
  readonly client: { readonly env: NodeEnv; readonly api: ManagerApi };
  readonly #builds: Readonly<Record<Form["build"], string>>;
  readonly #running = new Map<string, Form>();
  readonly #discard: () => void;

  /** Starts all processes with the old build. */
  static async start({ old, path, seed, portsFrom, client }: MixedSiteOptions): Promise<MixedSite> {
    const oldNode = findOldNode();
    const builds = { old: join(old, "dist"), new: OWN_BUILD };
    const launcherFile = LAUNCHERS.map((file) => join(builds.old, file)).find(existsSync) ?? "";
    const launcher = (await import(pathToFileURL(launcherFile).href)) as {
      readonly childPlans: typeof childPlans;
    };
    // Launchers up to release 0.5.0 call a host's backends `machines`, and those up to 0.2.0 `vms`.
    const plans: typeof childPlans = (given, ...rest) => {
      const hosts = given.hosts.map((host) => ({ ...host, machines: host.backends, vms: host.backends }));
      return launcher.childPlans({ ...given, hosts }, ...rest);
    };
    const folder = new DataFolder(path);
    folder.lock();
    const portBase = (await freePortBlock(PORT_SPAN + 1, portsFrom)) - 1;
    const plan = planSite(portBase);
    const processes = { ...plan, hosts: [...plan.hosts, { name: client }] };
    await createSiteCertificates(certificatesOf(folder), processes, nodeClock.wallMs());
    // Programs of the site's users: they speak TLS as soon as the Managers do.
    const envOf = (owner: string): NodeEnv =>
      createNodeEnv({
        name: owner,
        dataFolder: folder.path,
        logTo: folder.logPath(owner),
        seed,
        tls: { tls: "both", certificates: certificatesOf(folder, owner) },
      });
    const site = await EmbeddedSite.start(envOf("operator"), {
      folder,
      portBase,
      restart: false,
      ecmp: "plain",
      onEvent: () => undefined,
      children: { build: builds.old, plans },
      startsChildren: false,
    });
    for (const { name, role } of site.supervisor.list())
      site.supervisor.start(name, join(builds.old, PROGRAMS[role]), oldNode);
    const forget = atExit(() => {
      for (const { pid } of site.supervisor.list()) if (pid !== null) process.kill(pid, "SIGKILL");
    });
    const clientEnv = envOf(client);
    const mixed = new MixedSite(
      site,
      { env: clientEnv, api: new ManagerApi(clientEnv, site.api.endpoints) },
      builds,
      () => {
        forget();
        folder.unlock();
      },
    );
    await site.whenReady();
    return mixed;
  }

  private constructor(
    site: EmbeddedSite,
    client: MixedSite["client"],
    builds: Readonly<Record<Form["build"], string>>,
    discard: () => void,
  ) {
    this.site = site;
    this.client = client;
    this.#builds = builds;
    this.#discard = discard;
    for (const { name } of site.supervisor.list()) this.#running.set(name, OLD);
  }

  /** Names of all processes, or of those with one role. */
  names(role?: Role): readonly string[] {
    const all = this.site.supervisor.list();
    return all.filter((child) => role === undefined || child.role === role).map(({ name }) => name);
  }

  formOf(name: string): Form {
    return this.#running.get(name) ?? OLD;
  }

  /** Stops the process with SIGTERM, and starts it in another form on its data folder. */
  async replace(name: string, form: Form): Promise<void> {
    const { supervisor } = this.site;
    supervisor.killAndHold(name, "SIGTERM");
    const child = (): ReturnType<typeof supervisor.list>[number] | undefined =>
      supervisor.list().find((other) => other.name === name);
    await this.site.wait.until(`${name} to end`, () => (child()?.pid === null ? null : "it runs"));
    this.#writeSettings(name, form.tls);
    this.#running.set(name, form);
    const node = form.build === "old" ? findOldNode() : process.execPath;
    supervisor.start(name, join(this.#builds[form.build], PROGRAMS[child()?.role ?? "manager"]), node);
  }

  #writeSettings(name: string, tls: TlsMode): void {
    const { folder } = this.site;
    const path = join(folder.path, "config", `${name}.json`);
    const {
      tls: _tls,
      certificates: _certificates,
      ...others
    } = JSON.parse(readFileSync(path, "utf8")) as object & {
      readonly tls?: unknown;
      readonly certificates?: unknown;
    };
    const secured = tls === "off" ? {} : { tls, certificates: certificatesOf(folder, name) };
    folder.writeConfig(name, { ...others, ...secured });
  }

  /** Waits until all members answer, all MUXes are live and all hosts are connected. */
  async whenWell(): Promise<void> {
    const { site } = this;
    await site.wait.until("all replicas to follow a leader", async () => {
      const answers = await Promise.all(
        site.plan.managers.map((_, at) => site.api.status(at, 1_000).catch(() => null)),
      );
      const silent = answers.findIndex((answer) => answer === null || answer.leader === 0);
      return silent < 0 ? null : `replica ${silent + 1} does not`;
    });
    await site.whenReady();
    await site.wait.until("`ananta status` to exit 0", async () => {
      const { code, output } = await this.ananta("status");
      return code === 0 ? null : `it exits ${code}: ${output}`;
    });
  }

  /** Waits until the metrics of no Manager report a connection in plain text. */
  async whenEncrypted(): Promise<void> {
    const { site } = this;
    await site.wait.until("all connections to be encrypted", async () => {
      for (const { name, ops } of site.plan.managers) {
        const text = await (await fetch(`http://${ops}/metrics`)).text();
        const count = /^ananta_accepted_connections\{encryption="none"\} (\d+)$/m.exec(text)?.[1];
        if (count !== "0") return `${name} reports ${count ?? "no number of"} connections in plain text`;
      }
      return null;
    });
  }

  /**
   * Runs `ananta` of this build, as docs/how-to/upgrade.md describes. It has certificates while all Managers
   * speak TLS, as docs/reference/security.md describes.
   */
  ananta(...words: readonly string[]): Promise<{ readonly code: number; readonly output: string }> {
    const { api, folder } = this.site;
    const isSecured = this.names("manager").every((name) => this.formOf(name).tls !== "off");
    const env = {
      ...process.env,
      ANANTA_ENDPOINTS: api.endpoints.join(","),
      NO_COLOR: "1",
      ...(isSecured ? { ANANTA_CERTIFICATES: certificatesOf(folder, "operator") } : {}),
    };
    const child = spawn(process.execPath, [join(OWN_BUILD, "cli", "main.js"), ...words, "--timeout", "30s"], { env });
    let output = "";
    for (const stream of [child.stdout, child.stderr])
      stream.setEncoding("utf8").on("data", (text: string) => (output += text));
    return new Promise((resolve, reject) => {
      child.once("error", reject);
      child.once("close", (code) => resolve({ code: code ?? -1, output }));
    });
  }

  logOf(name: string): string {
    return readFileSync(this.site.folder.logPath(name), "utf8");
  }

  async stop(): Promise<void> {
    this.client.api.close();
    await this.site.stop();
    this.#discard();
  }
}

/** Folder with the certificates of all processes, or of one. The launcher uses the same. */
const certificatesOf = (folder: DataFolder, name = ""): string => join(folder.path, "certificates", name);
