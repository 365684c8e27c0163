/** Faults of `--slow`: a control plane that is away, a replica from the past, and two hosts with one name. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import {
  copyFileSync,
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { freePortBlock } from "../../bench/measure/ports.js";
import type { ChaosSite } from "../chaos-site.js";
import { connectWithout } from "./data-path.js";
import { type Fault, hold, pick, without } from "./fault.js";
import { expectCaughtUp, REACTS_MS, statusOfLeader } from "./replicas.js";

const CLONE_PORTS_FROM = 30_000;
/** Working time in ms in which a MUX and a host start from their disks, and get traffic. */
const RETURN_MS = 8_000;

/** `first` returns before the others. A MUX that has not seen the connections of this time then gets half of them. */
const allAway = (first: "the Managers" | "MUX and host"): Fault => ({
  name: `away: all Managers, while a MUX and a host die; ${first} return first`,
  wide: true,
  async run(chaos, random) {
    const [mux, host] = [pick(random, chaos.site.plan.muxes).name, pick(random, chaos.site.plan.hosts).name];
    for (const name of chaos.managers) chaos.processes.kill(name);
    for (const name of random.below(2) === 0 ? [mux, host] : [host, mux]) {
      await chaos.sleep(hold(random));
      chaos.processes.kill(name);
    }
    await connectWithout(chaos, host);
    for (const name of first === "the Managers" ? chaos.managers : [mux, host]) chaos.processes.start(name);
    if (first === "the Managers") await expectTakenOut(chaos, host);
    else await chaos.work.within(RETURN_MS, () => false);
    return `${mux}, ${host}`;
  },
});

async function expectTakenOut(chaos: ChaosSite, host: string): Promise<void> {
  const isOut = await chaos.work.within(REACTS_MS, async () => {
    const hosts = (await chaos.leader())?.view.hosts ?? [];
    return hosts.some(({ name, silent }) => name === host && silent !== "");
  });
  if (!isOut) chaos.promises.break("Managers that return find a dead host", host);
}

/** `restore` gives the folder the content of the copy. */
const setBack = (to: string, restore: (folder: string, copy: string) => void): Fault => ({
  name: `set back: a replica, to ${to}`,
  wide: true,
  async run(chaos, random) {
    const { site, processes } = chaos;
    const name = pick(random, without(chaos.managers, chaos.diskOwner));
    const [folder, copy] = [join(site.folder.path, name), join(site.folder.path, "copy")];
    await processes.end(name);
    cpSync(folder, copy, { recursive: true });
    await chaos.repaired();
    await chaos.sleep(hold(random));
    await processes.end(name);
    restore(folder, copy);
    rmSync(copy, { recursive: true, force: true });
    await expectCaughtUp(chaos, name, "a replica that was set back catches up and votes again");
    return name;
  },
});

function replaceFolder(folder: string, copy: string): void {
  rmSync(folder, { recursive: true });
  renameSync(copy, folder);
}

/** Keeps the inodes, as the image of a disk does. The replica cannot notice it. */
function overwriteFiles(folder: string, copy: string): void {
  for (const name of readdirSync(folder))
    if (!existsSync(join(copy, name))) rmSync(join(folder, name), { recursive: true });
  for (const entry of readdirSync(copy, { withFileTypes: true })) {
    const [from, to] = [join(copy, entry.name), join(folder, entry.name)];
    if (!existsSync(to)) renameSync(from, to);
    else if (entry.isDirectory()) overwriteFiles(to, from);
    else copyFileSync(from, to);
  }
}

/** Writes the settings of a host's clone: its name and certificate, with another backend. Returns the file. */
async function cloneSettings({ site }: ChaosSite, name: string): Promise<string> {
  const { path } = site.folder;
  const original = JSON.parse(readFileSync(join(path, "config", `${name}.json`), "utf8")) as { readonly io: object };
  const port = await freePortBlock(3, CLONE_PORTS_FROM);
  const [listen, vmListen, nic] = [0, 1, 2].map((at) => `127.0.0.1:${port + at}`);
  const own = { dataFolder: join(path, "clone"), opsAddress: null, dips: [{ address: "10.7.0.1", nic }] };
  const file = join(path, "clone.json");
  writeFileSync(file, JSON.stringify({ ...original, ...own, io: { ...original.io, listen, vmListen } }));
  return file;
}

const clonedHost: Fault = {
  name: "clone: a second host with the name of a running one",
  wide: true,
  async run(chaos, random) {
    const { promises, work } = chaos;
    const { name, backends } = pick(random, chaos.site.plan.hosts);
    const program = fileURLToPath(new URL("../../../agent/main.js", import.meta.url));
    const clone = spawn(process.execPath, [program, "--config", await cloneSettings(chaos, name)], { stdio: "ignore" });
    const [ended, end] = [once(clone, "close"), (): boolean => clone.kill("SIGKILL")];
    process.once("exit", end);
    const isReported = await work.within(
      REACTS_MS,
      async () => (await statusOfLeader(chaos))?.nameConflicts.some((text) => text.includes(name)) === true,
    );
    if (!isReported) promises.break("status reports a clone", name);
    await chaos.sleep(hold(random));
    const dips = (await statusOfLeader(chaos))?.hosts.find((host) => host.name === name)?.dips;
    if (dips !== undefined && dips?.length !== backends.length)
      promises.break("a clone does not take the name of a running host", `${name} has ${dips?.join(" ") ?? ""}`);
    if (clone.exitCode !== null) promises.break("a refused clone keeps trying", `exit code ${clone.exitCode}`);
    end();
    await ended;
    process.off("exit", end);
    return name;
  },
};

export const MISUSE_FAULTS: readonly Fault[] = [
  allAway("the Managers"),
  allAway("MUX and host"),
  setBack("a copy of its folder", replaceFolder),
  setBack("an image of its disk", overwriteFiles),
  clonedHost,
];
