/**
 * A site that one check builds for itself: a switch with 10.0.0.0/24 and fd00::/64, Managers, and settings that are
 * written by hand. It shares nothing with the site of the lab.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { program } from "./ananta.js";
import { CommandError, on } from "./commands.js";
import { namespaces, processesOn, removeNamespaces } from "./namespaces.js";
import { addAddresses, connect, makeRouter, makeServer, makeSwitch, plugIn, useGateways, type End } from "./network.js";
import { CLIENT, CLIENT_ROUTER, CLUSTER_ID, inFolder, SITE, type Addresses } from "./plan.js";
import { forgetProcesses, isAlive, lastLines, logFile, startProcess } from "./processes.js";
import { BGP_PASSWORD, MUX_ASN, ROUTER_ASN } from "./router.js";
import { makeCertificate, startWeb, type Server } from "./services.js";

/** Number of warnings of each process that a failure shows. */
const WARNINGS_SHOWN = 2;
/** Exit code of `ananta` when it finds something wrong with the site. */
const UNHEALTHY = 3;

/** Returns the addresses of the server with this number. */
export const onSwitch = (n: number): Addresses => ({ ipv4: `10.0.0.${n}`, ipv6: `fd00::${n}` });
export const ROUTER = onSwitch(1);
/** The Manager runs on the server with these addresses. */
export const MANAGER = onSwitch(12);

/** Returns the setting `routes` of a MUX that speaks BGP and BFD with these routers. */
export const bgpWith = (routers: readonly Addresses[]): object => ({
  kind: "bgp",
  asn: MUX_ASN,
  bfd: {},
  routers: routers.map(({ ipv4 }) => ({ address: ipv4, asn: ROUTER_ASN, password: BGP_PASSWORD })),
});

const ENDED = "ended with exit code";
/** Runs a command again a second after it has failed, as the units of systemd do. */
const RESTARTING = ["sh", "-c", `until "$@"; do echo "${ENDED} $?"; sleep 1; done`, "sh"];

export class SmallSite {
  readonly #name: string;
  #managerServer = "";
  #managers: readonly string[] = [`${MANAGER.ipv4}:7400`];
  /** MUXes and agents that were started. */
  readonly #followers = new Set<string>();
  readonly #processes: string[] = [];

  private constructor(name: string) {
    this.#name = name;
  }

  /** Creates a site with only a switch, runs `check`, and removes the site. */
  static async run(name: string, check: (site: SmallSite) => Promise<string>): Promise<string> {
    const site = new SmallSite(name);
    await site.#remove();
    try {
      for (const folder of [name, "logs"]) mkdirSync(inFolder(folder), { recursive: true });
      await makeCertificate();
      await makeSwitch(site.server("switch"));
      return await check(site);
    } catch (caught) {
      throw new Error(["the last warnings of the site:", ...site.#warnings()].join("\n"), { cause: caught });
    } finally {
      await site.#remove();
    }
  }

  /** Returns the name of a server among all servers of the lab. */
  server(name: string): string {
    return `${this.#name}-${name}`;
  }

  nic(name: string, nic = "eth0"): End {
    return { server: this.server(name), nic };
  }

  on(name: string, script: string): Promise<string> {
    return on(this.server(name), script);
  }

  /** Connects `eth0` of a server to the port of the switch that has its name. */
  async plugIn(name: string, addresses: Addresses): Promise<void> {
    await plugIn(this.nic("switch", name), this.nic(name));
    await addAddresses({ ...this.nic(name), ...addresses });
  }

  /** Creates a server on the switch. Without gateways it has no default route. */
  async addServer(name: string, addresses: Addresses, gateways: readonly Addresses[] = []): Promise<void> {
    await makeServer(this.server(name));
    await this.plugIn(name, addresses);
    if (gateways.length > 0) await useGateways(this.server(name), gateways);
  }

  /** Creates "router" on the switch, and "client" behind it. */
  async addRouterAndClient(): Promise<void> {
    await makeRouter(this.server("router"));
    await this.plugIn("router", ROUTER);
    await makeServer(this.server("client"));
    await connect({ ...this.nic("router", "client"), ...CLIENT_ROUTER }, { ...this.nic("client"), ...CLIENT });
    await useGateways(this.server("client"), [CLIENT_ROUTER]);
  }

  /** Starts nginx on a server or container. */
  startWeb(name: string, addresses: Addresses): Server {
    const server = { ...addresses, name: this.server(name) };
    startWeb(server);
    return server;
  }

  /** `all`: the servers of all Managers. The first one runs `ananta`. */
  startManager(name: string, all: Readonly<Record<string, Addresses>> = { [name]: MANAGER }): void {
    const replicas = Object.values(all).map(({ ipv4 }, at) => ({
      nodeId: at + 1,
      raftAddress: `${ipv4}:7100`,
      apiAddress: `${ipv4}:7400`,
    }));
    const nodeId = Object.keys(all).indexOf(name) + 1;
    if (nodeId === 1) this.#managerServer = name;
    this.#managers = replicas.map(({ apiAddress }) => apiAddress);
    const dataFolder = inFolder(this.#name, `manager${nodeId}`);
    this.#start(name, "manager", { nodeId, dataFolder, bootstrap: true, insecure: true, replicas });
  }

  startMux(name: string, routes: object, hook = "auto", more: object = {}): void {
    this.#followers.add(`mux ${name}`);
    this.#start(name, "mux", {
      name,
      managers: this.#managers,
      io: { kind: "xdp", interface: "eth0", hook },
      routes,
      ...more,
    });
  }

  /** Returns the id of a server's MUX or agent. One that is killed starts again. */
  pidOf(name: string, role: "mux" | "agent"): number | undefined {
    const hasRole = (pid: number): boolean => readFileSync(`/proc/${pid}/comm`, "utf8") === `ananta-${role}\n`;
    return processesOn([this.server(name)]).find(({ pid }) => hasRole(pid))?.pid;
  }

  /** Kills all processes of a server. */
  kill(name: string): void {
    forgetProcesses(`${this.server(name)}-`);
    for (const { pid } of processesOn([this.server(name)])) if (isAlive(pid)) process.kill(pid, "SIGKILL");
  }

  /** Starts the agent of a host with one backend. Without `nic`, that is the server itself. */
  startAgent(name: string, { ipv4, ipv6 }: Addresses, nic?: string): void {
    const dips = [ipv4, ipv6].map((address) => ({ address, nic }));
    this.#followers.add(`agent ${name}`);
    const dataFolder = inFolder(this.#name, name);
    this.#start(name, "agent", {
      name,
      managers: this.#managers,
      dataFolder,
      dips,
      io: { kind: "linux", interface: "eth0" },
    });
  }

  /** Applies manifests when all MUXes and agents have joined. */
  async apply(manifests: readonly string[]): Promise<void> {
    await until(`${this.#followers.size} MUXes and hosts at the Manager`, async () => {
      if (this.#ended().length > 0) return true;
      const { length } = (await this.ananta("get muxes,hosts")).match(/\blive\b|replica \d/g) ?? [];
      return length >= this.#followers.size;
    });
    const [ended] = this.#ended();
    if (ended !== undefined) throw new Error(`${ended} does not start:\n${lastLines(ended)}`);
    const file = inFolder(this.#name, "apply.yaml");
    writeFileSync(file, manifests.join("---"));
    await this.ananta(`apply -f ${file}`);
  }

  /** Returns the names of the processes of Ananta that have ended at least once. */
  #ended(): readonly string[] {
    return this.#processes.filter((name) => readFileSync(logFile(name), "utf8").includes(ENDED));
  }

  #warnings(): readonly string[] {
    return this.#processes.flatMap((name) => {
      const lines = readFileSync(logFile(name), "utf8").split("\n");
      const warnings = lines.filter((line) => line !== "" && !line.includes('"level":"info"'));
      return warnings.slice(-WARNINGS_SHOWN).map((line) => `${name}: ${line}`);
    });
  }

  /** Returns the problems that `ananta status` names; none if the site is healthy. */
  async problems(): Promise<readonly string[]> {
    const output = await this.ananta(`status -o json || test $? = ${UNHEALTHY}`);
    const { health, problems } = JSON.parse(output) as {
      readonly health: string;
      readonly problems: readonly string[];
    };
    return health === "healthy" ? [] : [health, ...problems];
  }

  async untilHealthy(): Promise<void> {
    await until("ananta status to be healthy", async () => {
      const problems = await this.problems();
      if (problems.length > 0) throw new CommandError("ananta status", problems.join("\n"), "not healthy");
      return true;
    });
  }

  ananta(words: string, server = this.#managerServer): Promise<string> {
    return this.on(server, `ANANTA_ENDPOINTS=${this.#managers.join()} node ${program("cli")} ${words}`);
  }

  #start(name: string, role: string, settings: object): void {
    const file = inFolder(this.#name, `${name}-${role}.json`);
    writeFileSync(file, JSON.stringify({ clusterId: CLUSTER_ID, ...settings }));
    const server = this.server(name);
    const processName = `${server}-${role}`;
    rmSync(logFile(processName), { force: true });
    this.#processes.push(processName);
    startProcess(processName, server, [...RESTARTING, "node", program(role), "--config", file]);
  }

  async #remove(): Promise<void> {
    await removeNamespaces((await namespaces()).filter((name) => name.startsWith(`${SITE}-${this.#name}-`)));
    forgetProcesses(`${this.#name}-`);
    rmSync(inFolder(this.#name), { recursive: true, force: true });
  }
}
