/**
 * Servers that found and join the site of a chaos run, as `ananta init` and `ananta join` do. Only such a site can
 * rotate its CA. Each process is a server of its own, and so is the host of the workload.
 *
 * No two servers may join with one address, so each has its own on loopback. The Managers still listen at the addresses
 * of the plan: their settings win over the log, and `reroute.ts` leads connections by port.
 */
import { execFile } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { assert } from "../../lib/core/assert.js";
import { foundSite, joinSite, registerFounder } from "../../lib/enrolment/enrol.js";
import { createToken } from "../../lib/enrolment/tokens.js";
import {
  amendServer,
  certificateFileOf,
  identitySettings,
  readServer,
  requireServerFile,
  type ServerRecord,
} from "../../lib/identity/server-folder.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { generationOf } from "../../lib/tls/ca.js";
import type { TlsSettings } from "../../lib/tls/settings.js";
import { ManagerApi } from "../../sandbox/control/manager-api.js";
import type { EmbeddedSite } from "../../sandbox/embedded-site.js";
import type { DataFolder } from "../../sandbox/launcher/data-folder.js";
import { type ChildPlan, type childPlans, planSite, type SitePlan } from "../../sandbox/site.js";
import { DEADLINE_MS, until } from "../kit/until.js";
import { portOf } from "./links.js";
import { HOST } from "./workload.js";

/** Number of entries between two snapshots. A replica that is away for some seconds then needs one. */
export const SNAPSHOT_EVERY_ENTRIES = 400;
const FOUNDER = "manager-1";
const CLI = fileURLToPath(new URL("../../cli/main.js", import.meta.url));
const STATUS_MS = 3_000;

interface Printed {
  readonly isOk: boolean;
  readonly text: string;
}

export class JoinedServers {
  clusterEpoch = 1;
  readonly #folder: DataFolder;
  readonly #plan: SitePlan;
  readonly #plainPlans: typeof childPlans;
  /** Managers that may format their empty data folders. */
  readonly #new = new Set<string>();
  #hostApi: ManagerApi | null = null;

  private constructor(folder: DataFolder, { portBase }: SitePlan, plainPlans: typeof childPlans) {
    this.#folder = folder;
    this.#plan = planSite(portBase, { ipv6Backends: true });
    this.#plainPlans = plainPlans;
  }

  /** Makes the CA, and the identity of the first Manager. */
  static async found(folder: DataFolder, plan: SitePlan, plainPlans: typeof childPlans): Promise<JoinedServers> {
    const servers = new JoinedServers(folder, plan, plainPlans);
    await foundSite({ ...servers.#serverOf(FOUNDER), roles: ["manager"] });
    servers.#new.add(FOUNDER);
    return servers;
  }

  /** Starts the founder, and lets all others join and start. Resolves when all Managers vote. */
  async enrol({ env, supervisor, api }: EmbeddedSite): Promise<void> {
    supervisor.start(FOUNDER);
    await registerFounder({ folder: this.#folderOf(FOUNDER), timeoutMs: DEADLINE_MS });
    const client = new Client({ env, endpoints: api.endpoints.slice(0, 1), timeoutMs: DEADLINE_MS });
    const { text: token } = await createToken(client).finally(() => client.close());
    for (const name of this.#names.filter((one) => one !== FOUNDER)) {
      const joining = { ...this.#serverOf(name), endpoint: api.endpoints[0]!, token, timeoutMs: DEADLINE_MS };
      await joinSite({ ...joining, roles: [roleOf(name)] });
      this.#new.add(name);
    }
    await amendServer(this.#folderOf(HOST), this.#recordOf(HOST), api.endpoints); // no process tells it of them
    this.#new.delete(FOUNDER);
    this.writeSettings();
    supervisor.startAll();
    await until("all Managers to vote", async () => {
      const { replicas } = await api.one(0, operator.clusterStatus, {}, STATUS_MS);
      return replicas.filter(({ membership }) => membership === "voter").length === api.endpoints.length;
    });
    this.settled();
    const tls = withoutFolder(identitySettings(this.#folderOf(HOST), "host"));
    this.#hostApi = new ManagerApi(createNodeEnv({ logLevel: "silent", tls }), api.endpoints);
  }

  close(): void {
    this.#hostApi?.close();
  }

  /** Identity of the operator on the founder's server, whose Manager renews it. */
  get operatorTls(): TlsSettings {
    return withoutFolder(identitySettings(this.#folderOf(FOUNDER), "operator"));
  }

  /** Client with the identity of the workload's host. */
  get hostApi(): ManagerApi {
    assert(this.#hostApi !== null, "the servers have joined");
    return this.#hostApi;
  }

  /** Plans the settings by what the servers have joined as. */
  readonly plans: typeof childPlans = (plan, site) => {
    const managers = plan.managers.map((one) => ({ ...one, nodeId: this.nodeIdOf(one.name) }));
    const { clusterId } = this.#recordOf(FOUNDER);
    const { dataFolder } = site;
    return this.#plainPlans({ ...plan, managers }, { clusterId, dataFolder, bootstrap: false }).map((child) => ({
      ...child,
      config: {
        ...child.config,
        ...identitySettings(this.#folderOf(child.name), roleOf(child.name)),
        ...(child.role === "manager" ? this.#managerSettings(child) : {}),
      },
    }));
  };

  #managerSettings({ name, config }: ChildPlan): object {
    const isFounder = readServer(this.#folderOf(name))?.isFounder === true;
    return {
      replicas: (config["replicas"] as readonly { readonly nodeId: number }[]).filter(({ nodeId }) => nodeId !== 0),
      clusterEpoch: this.clusterEpoch,
      bootstrap: this.#new.has(name) && isFounder,
      join: this.#new.has(name) && !isFounder,
      snapshotEveryEntries: SNAPSHOT_EVERY_ENTRIES,
    };
  }

  /** Writes the settings of all processes for their next start. */
  writeSettings(): void {
    const site = { clusterId: "", dataFolder: this.#folder.path, bootstrap: false };
    for (const { name, config } of this.plans(this.#plan, site)) this.#folder.writeConfig(name, config);
  }

  /** Notes that all Managers have data. From now on an empty folder is a loss. */
  settled(): void {
    this.#new.clear();
    this.writeSettings();
  }

  settingsFileOf(name: string): string {
    return join(this.#folder.path, "config", `${name}.json`);
  }

  /** Returns 0 for a Manager that has not joined. */
  nodeIdOf(name: string): number {
    return readServer(this.#folderOf(name))?.nodeId ?? 0;
  }

  /** Returns the generation of the CA that has signed each server's certificate. */
  generations(): readonly number[] {
    const pemOf = (name: string): string => requireServerFile(this.#folderOf(name), certificateFileOf(roleOf(name)));
    return this.#names.map((name) => generationOf(new X509Certificate(pemOf(name))));
  }

  /** Deletes the data of a stopped Manager. The folder stays, because it may be a small disk. */
  eraseData(name: string): void {
    const folder = join(this.#folder.path, name);
    for (const entry of readdirSync(folder)) rmSync(join(folder, entry), { recursive: true });
  }

  /** Joins again with the server's key. That renews its certificates, and replaces a Manager that was removed. */
  async rejoin(name: string): Promise<void> {
    const before = this.nodeIdOf(name);
    const endpoint = this.#plan.managers.find((one) => one.name !== name)!.api; // there are five
    const { nodeId } = await joinSite({ ...this.#serverOf(name), endpoint, token: null });
    if (nodeId === before) return;
    this.#new.add(name);
    this.writeSettings();
  }

  /** Runs `ananta` as root would on a Manager's server. */
  ananta(server: string, ...words: readonly string[]): Promise<Printed> {
    const env = {
      ANANTA_SERVER_FOLDER: this.#folderOf(server),
      ANANTA_ENDPOINTS: this.#plan.managers.map(({ api }) => api).join(),
      ANANTA_TIMEOUT: "30s",
    };
    return new Promise((resolve) => {
      execFile(process.execPath, [CLI, ...words], { env, timeout: DEADLINE_MS }, (error, out, err) =>
        resolve({ isOk: error === null, text: `${out}${err}`.trim() }),
      );
    });
  }

  get #names(): readonly string[] {
    const { managers, muxes, hosts } = this.#plan;
    return [...[...managers, ...muxes, ...hosts].map(({ name }) => name), HOST];
  }

  #folderOf(name: string): string {
    return join(this.#folder.path, "servers", name);
  }

  #recordOf(name: string): ServerRecord {
    const record = readServer(this.#folderOf(name));
    assert(record !== null, `${name} has joined`);
    return record;
  }

  #serverOf(name: string) {
    const manager = this.#plan.managers.find((one) => one.name === name);
    return {
      folder: this.#folderOf(name),
      name,
      // This program has no `reroute.ts`, and must reach the founder.
      address: name === FOUNDER ? "127.0.0.1" : `127.0.0.${11 + this.#names.indexOf(name)}`,
      ports: manager === undefined ? undefined : { raft: portOf(manager.raft), api: portOf(manager.api) },
    };
  }
}

const roleOf = (name: string): "manager" | "mux" | "host" =>
  name.startsWith("manager") ? "manager" : name.startsWith("mux") ? "mux" : "host";

/** A client only reads the files. With `serverFolder` it would act as a process of the server. */
const withoutFolder = (settings: TlsSettings): TlsSettings => ({ ...settings, serverFolder: undefined });
