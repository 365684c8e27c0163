/** A server with a simulated disk, systemd and site, for `init`, `join`, `leave` and `restart`. */
import { basename } from "node:path";
import {
  initCommand,
  joinCommand,
  leaveCommand,
  readdressCommand,
  recoverCommand,
  restartCommand,
  syncKeysCommand,
} from "../../cli/commands/install.js";
import type { LocalInterface, LocalServer, Outcome } from "../../cli/install/local-server.js";
import type { SiteAccess } from "../../cli/install/site-access.js";
import { type CreateCommand, runCli } from "../../cli/program.js";
import type { Shell } from "../../cli/terminal/shell.js";
import type { Survey } from "../../lib/client/client.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Finding } from "../../lib/linux/check/finding.js";
import { SERVER_FOLDER, type ServerRecord } from "../../lib/identity/server-folder.js";
import type { SnapshotFileFacts } from "../../manager/raft/index.js";
import { ananta } from "../../proto/gen/wire.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import type { Run } from "../site/desk.js";

const UNITS = "/etc/systemd/system";
const FIRST_START = "/etc/ananta/first-start.env";
const RECORD = `${SERVER_FOLDER}/server.json`;
const KEY = `${SERVER_FOLDER}/node.key`;
const PROGRAMS = ["manager", "mux", "agent"];

export const link = (name: string, address: string): LocalInterface => ({
  name,
  addresses: [{ address: address as IpAddress, subnet: address.replace(/\d+$/, "0/24") }],
});

/** Answers of replicas 1, 2, ..., which all vote. */
export function surveysOf(
  ...answers: (ananta.v1.ClusterStatusResponse.$Properties | AnantaError)[]
): readonly Survey[] {
  const { ClusterStatusResponse: Status } = ananta.v1;
  const replicas = answers.map((_, at) => ({ nodeId: at + 1, address: `10.0.0.1${at + 1}:7400`, membership: "voter" }));
  return answers.map((given, at) => {
    const endpoint = replicas[at]!.address;
    if (given instanceof AnantaError) return { endpoint, answer: null, error: given };
    const identity = { node: String(at + 1), clusterEpoch: 1, ...given.identity };
    const whole = { role: "follower", commitIndex: 40, ageMs: 60_000, featureLevel: 9, replicas, ...given, identity };
    return { endpoint, answer: Status.decode(Status.encode(whole).finish()), error: null };
  });
}
export const SILENT = new AnantaError("DEADLINE_EXCEEDED", "no answer");

/** Ends a command as a loss of power does: nothing that it tries afterwards has an effect. */
class PowerLoss extends Error {}

export class FakeServer {
  /** Texts by path. Folders exist through their files. */
  readonly files = new Map(PROGRAMS.map((program) => [`/usr/bin/ananta-${program}`, ""]));
  /** Programs that run, such as "mux". */
  readonly running = new Set<string>();
  /** Programs that have left something in the server's network. */
  readonly inNetwork = new Set<string>();
  /** All changes of server and site, in order. */
  readonly changes: string[] = [];
  readonly site = {
    /** Key of each server by its name. */
    members: new Map<string, string>(),
    addresses: [] as readonly string[],
    /** Choices of the first server. */
    setup: "",
    drain: null as string | null,
    canSpare: true,
    vips: 0,
    needsRotation: false,
    featureLevel: 9,
    heardEpochs: [] as readonly number[],
    backupEpoch: 1,
    /** Servers that get the turn to separate their keys before this one. */
    turns: [] as string[],
    surveys: surveysOf({}, SILENT),
    managers: ["10.0.0.11:7400"] as readonly string[],
    removed: new Set<string>(),
    /** Node id that the next server with the role manager gets. */
    nodeId: 2,
    tokenRoles: ["manager", "mux", "host"] as ServerRecord["roles"],
  };
  /** Answer of the user to a question. */
  agrees = (): boolean => false;
  isRoot = true;
  hasSystemd = true;
  hostName = "Web1.example.org";
  interfaces = [link("eth0", "10.0.0.11")];
  /** Interface by destination. */
  routes: Readonly<Record<string, string>> = {};
  takenPorts: readonly number[] = [];
  /** Hardware addresses of other machines by their addresses. */
  neighbours: Readonly<Record<string, string>> = {};
  findings: readonly Finding[] = [];
  /** Output of programs other than those of systemd and Ananta. */
  outputs: Readonly<Record<string, string>> = {};
  /** Reasons of failed checks, by program and check. */
  notReady: Readonly<Record<string, Readonly<Record<string, string>>>> = {};
  /** Returns the error with which a change fails, or null. */
  failure: (change: string) => AnantaError | null = () => null;
  /** Number of changes after which the power fails. */
  powerFor = Infinity;
  #keys = 0;

  async run(line: string): Promise<Run> {
    const world = new VirtualWorld({ seed: testSeed("server") });
    const texts = { out: "", err: "" };
    const terminal = (name: "out" | "err") => ({ write: (text: string) => void (texts[name] += text), isTty: false });
    const shell = {
      env: world.env("server"),
      variables: {},
      files: { read: () => Promise.resolve("TOKEN\n") },
      out: terminal("out"),
      err: terminal("err"),
    };
    const open = () => Promise.resolve({ server: this.#server(), site: this.#site() });
    const commands = [
      initCommand,
      joinCommand,
      leaveCommand,
      readdressCommand,
      recoverCommand,
      restartCommand,
      syncKeysCommand,
    ].map(
      (create): CreateCommand =>
        (context, run) =>
          create(context, run, open),
    );
    const code = await world.run(runCli(line.split(" "), shell as unknown as Shell, () => Promise.resolve(commands)));
    return { code, ...texts };
  }

  /** Starts the enabled units, as after a loss of power. */
  boot(): void {
    this.powerFor = Infinity;
    this.running.clear();
    for (const program of PROGRAMS) if (this.files.has(wantsOf(`ananta-${program}.service`))) this.start(program);
  }

  /** A Manager's data say how it has begun. One that was told nothing would never vote. */
  start(program: string, variable = this.files.get(FIRST_START)): void {
    if (!this.files.has(`/etc/ananta/${program}.json`) || !this.files.has(RECORD)) return;
    const data = `/var/lib/ananta/${program}/data`;
    if (!this.files.has(data)) this.files.set(data, program === "manager" ? (variable ?? "lost").trim() : "");
    if (program === "manager") this.files.delete(FIRST_START);
    else this.inNetwork.add(program);
    this.running.add(program);
  }

  #change<Result>(text: string, change: () => Result): Promise<Result> {
    if (this.powerFor-- <= 0) return Promise.reject(new PowerLoss());
    const error = this.failure(text);
    if (error !== null) return Promise.reject(error);
    this.changes.push(text);
    return Promise.resolve().then(change);
  }

  #server(): LocalServer {
    const { files, isRoot, hasSystemd, hostName } = this;
    const under = (folder: string) => [...files.keys()].filter((path) => path.startsWith(`${folder}/`));
    const done = (): Promise<void> => Promise.resolve();
    return {
      isRoot,
      hasSystemd,
      hostName,
      makeFolder: done,
      flush: done,
      lock: () => Promise.resolve(() => undefined),
      run: (program, ...words) => this.#run(program, words),
      confirm: () => Promise.resolve(this.agrees()),
      inspect: () => Promise.resolve(this.findings),
      resolve: (role) => {
        const error = this.failure(`resolve ${role}`);
        if (error !== null) throw error;
      },
      failedChecks: (address) => {
        const program = PROGRAMS[Number(address.at(-1))]!;
        return Promise.resolve(
          this.running.has(program) ? new Map(Object.entries(this.notReady[program] ?? {})) : null,
        );
      },
      read: (path) => Promise.resolve(files.get(path) ?? null),
      list: (folder) =>
        Promise.resolve([...new Set(under(folder).map((path) => path.slice(folder.length + 1).split("/")[0]!))]),
      write: (path, text) => this.#change(`write ${path}`, () => void files.set(path, text)),
      remove: (path) =>
        this.#change(`remove ${path}`, () => {
          for (const each of [path, ...under(path)]) files.delete(each);
        }),
      interfaces: () => this.interfaces,
      interfaceTowards: (address) => this.routes[address] ?? null,
      isTaken: (_address, port) => Promise.resolve(this.takenPorts.includes(port)),
      othersWith: (_name, addresses) =>
        Promise.resolve(
          new Map(
            addresses.flatMap((address) => (address in this.neighbours ? [[address, this.neighbours[address]!]] : [])),
          ),
        ),
    };
  }

  async #run(program: string, words: readonly string[]): Promise<Outcome | null> {
    if (!/^(system|ananta)/.test(program))
      return program in this.outputs ? { isSuccess: true, text: this.outputs[program]! } : null;
    const [verb, unit = ""] = words;
    if (verb === "is-active") return { isSuccess: this.running.has(/-(\w+)/.exec(unit)![1]!), text: "" };
    if (verb === "is-enabled") return { isSuccess: this.files.has(wantsOf(unit)), text: this.#stateOf(unit) };
    try {
      await this.#change([program, ...words].join(" "), () => {
        if (program === "systemctl") this.#systemctl(words);
        else if (this.running.has(program.slice("ananta-".length))) throw new AnantaError("INTERNAL", "it still runs");
        else this.inNetwork.delete(program.slice("ananta-".length));
      });
      return { isSuccess: true, text: "" };
    } catch (caught) {
      if (caught instanceof PowerLoss) throw caught;
      return { isSuccess: false, text: (caught as Error).message };
    }
  }

  #stateOf(unit: string): string {
    const text = this.files.get(`${UNITS}/${unit}`);
    if (!text) return text === "" ? "masked" : "not-found";
    if (!text.includes("[Install]")) return "static";
    return this.files.has(wantsOf(unit)) ? "enabled" : "disabled";
  }

  #systemctl([verb, ...words]: readonly string[]): void {
    for (const unit of words.filter((word) => /\.(service|timer|path)$/.test(word))) {
      if (!this.files.has(`${UNITS}/${unit}`)) throw new AnantaError("NOT_FOUND", `no unit ${unit}`);
      const program = basename(unit, ".service").slice("ananta-".length);
      if (verb === "enable") this.files.set(wantsOf(unit), "");
      if (verb === "disable") this.files.delete(wantsOf(unit));
      if (verb === "stop" || verb === "disable") this.running.delete(program);
      if (verb === "restart" || (verb === "start" && !this.running.has(program))) this.start(program);
    }
  }

  #site(): SiteAccess {
    const { site, files } = this;
    const record = (): ServerRecord | null => JSON.parse(files.get(RECORD) ?? "null") as ServerRecord | null;
    const change = (text: string, act: () => unknown) => this.#change(text, () => void act());
    const recordOf = (name: string, address: string, roles: ServerRecord["roles"], nodeId: number): ServerRecord => ({
      name,
      address,
      roles: [...roles],
      nodeId,
      isFounder: nodeId === 1,
      setup: site.setup,
      clusterId: "0123456789abcdef0123456789abcdef",
      clusterEpoch: 1,
      featureLevel: site.featureLevel,
      certificateSeconds: 60,
      replicas: [...new Set([1, nodeId || 1])].map((id) => ({
        nodeId: id,
        raftAddress: `10.0.0.1${id}:7100`,
        apiAddress: `10.0.0.1${id}:7400`,
      })),
    });
    const makeKey = () => change("make key", () => files.set(KEY, files.get(KEY) ?? `key ${++this.#keys}`));
    const store = (next: ServerRecord) => change("write record", () => files.set(RECORD, JSON.stringify(next)));
    return {
      record,
      found: async ({ name, address, roles, setup = "", dryRun = false }) => {
        const next = { ...recordOf(name, address, roles, 1), setup };
        if (dryRun) return next;
        await makeKey();
        await store(next);
        return next;
      },
      registerFounder: () => change("register", () => site.members.set(record()!.name, files.get(KEY)!)),
      join: async ({ token, name, address, roles = site.tokenRoles, dryRun = false, moved = false }) => {
        if (moved) return this.#change(`move to ${address}`, () => record()!);
        if (token !== "TOKEN" && token !== null) throw new AnantaError("PERMISSION_DENIED", "wrong token");
        if (site.members.has(name) && site.members.get(name) !== files.get(KEY))
          throw new AnantaError("ALREADY_EXISTS", `${name} is taken`);
        const next = recordOf(name, address, roles, roles.includes("manager") ? site.nodeId : 0);
        if (dryRun) return next;
        await makeKey();
        await change("join", () => site.members.set(name, files.get(KEY)!));
        await store(next);
        return next;
      },
      leave: async ({ dryRun = false }) => {
        const { name = "", isFounder = false } = record() ?? {
          name: [...site.members].find(([, key]) => key === files.get(KEY))?.[0],
        };
        const error = this.failure("ask to leave");
        if (error !== null) throw error;
        if (isFounder && site.members.size <= 1) throw new AnantaError("FAILED_PRECONDITION", "last", { isLast: true });
        if (!dryRun) await change("leave", () => [site.members.delete(name), (site.drain = null)]);
        return { voters: ["web2"] };
      },
      heardLevel: () => site.featureLevel,
      heardEpochs: () => site.heardEpochs,
      writeRoleFolders: ({ roles }) =>
        change("write role folders", () => {
          for (const role of roles) if (role !== "manager") files.set(`${SERVER_FOLDER}-${role}/node.key`, role);
        }),
      syncFolders: () => change("sync folders", () => null),
      separateKeys: ({ done }) => this.#change(done ? "end turn" : "ask for turn", () => site.turns.shift() ?? ""),
      outlookWithout: () => {
        const error = this.failure("ask for the outlook");
        if (error !== null) return Promise.reject(error);
        const memberships = [{ tenant: "bank", pool: "web", dip: "10.0.0.11" }];
        return Promise.resolve({ memberships, survival: (voters) => ({ traffic: [], changes: voters }) });
      },
      setAddresses: (addresses) => change("set addresses", () => (site.addresses = addresses)),
      joinCommand: () => this.#change("create token", () => "ananta join 10.0.0.11 TOKEN"),
      managers: () => site.managers,
      amend: (next, managers) => store(next).then(() => void (site.managers = managers)),
      survey: () => Promise.resolve(site.surveys),
      servers: () =>
        Promise.resolve(
          site.surveys.map((_, at) => ({
            name: `web${at + 1}`,
            nodeId: record()!.clusterEpoch === 1 ? at + 1 : 0,
            roles: ["manager"],
          })),
        ),
      needsRotation: () => Promise.resolve(site.needsRotation),
      removeServer: (name) => change(`remove server ${name}`, () => site.removed.add(name)).then(() => []),
      moveMembers: ({ from, to }) => this.#change(`members ${from} to ${to}`, () => ["web"]),
      backupFacts: (path) => {
        const meta = { index: 7, membership: { members: [{ id: path === "own.snap" ? 1 : 9 }] } };
        const facts = { clusterId: record()!.clusterId, clusterEpoch: site.backupEpoch, snapshot: { meta } };
        return Promise.resolve(facts as unknown as SnapshotFileFacts);
      },
      restore: (from, { dataFolder }) =>
        change("restore", () => {
          if (this.running.has("manager") || files.has(`${dataFolder}/data`)) throw new Error("the folder is in use");
          files.set(`${dataFolder}/data`, typeof from === "string" ? from : from.dataFolder);
        }),
      vipCount: () => Promise.resolve(site.vips),
      drainOf: () => Promise.resolve(site.drain),
      canSpare: () => Promise.resolve(site.canSpare),
      drain: (_host, reason) => change("drain", () => (site.drain = reason)),
      undrain: () => change("undrain", () => (site.drain = null)),
    };
  }
}

const wantsOf = (unit: string): string => `${UNITS}/target.wants/${unit}`;
