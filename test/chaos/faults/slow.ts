/** Faults of `--slow`: a control plane that is slow, away or misused. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Random } from "../../../lib/core/random.js";
import { freePortBlock } from "../../bench/measure/ports.js";
import type { ChaosSite } from "../chaos-site.js";
import { slowDisksFlag } from "../links.js";
import { type Fault, hold, pick, without } from "./fault.js";

const DISTANCE_MS = 150;
const LOOK_UP_MS = 3_000;
/** A starved process runs for the first of these times in ms, and waits for the second. */
const [RUNS_MS, WAITS_MS] = [20, 980];
const CLONE_PORTS_FROM = 30_000;

/** Long enough for leases to end and for time limits to adapt. */
const longHold = (random: Random): number => 3 * hold(random);

const starved: Fault = {
  name: "slow: the Managers get 2 % of a core",
  wide: true,
  async run(chaos, random) {
    for (let leftMs = longHold(random); leftMs > 0; leftMs -= RUNS_MS + WAITS_MS) {
      for (const name of chaos.managers) chaos.processes.pause(name);
      await chaos.sleep(WAITS_MS);
      for (const name of chaos.managers) chaos.processes.resume(name);
      await chaos.sleep(RUNS_MS);
    }
    return "all";
  },
};

/** A fault that lasts while `set` is on. The leader dies in it. */
const withElection = (name: string, set: (chaos: ChaosSite, isOn: boolean) => void): Fault => ({
  name,
  wide: true,
  async run(chaos, random) {
    const leader = await chaos.leader();
    if (leader === null) return null;
    set(chaos, true);
    await chaos.sleep(hold(random));
    chaos.processes.kill(leader.name);
    await chaos.repaired();
    set(chaos, false);
    return `and ${leader.name} died`;
  },
});

const slowDisks = withElection("slow: 300 ms per fsync", (_, isOn) => {
  if (isOn) writeFileSync(slowDisksFlag(), "");
  else rmSync(slowDisksFlag());
});

const distant = withElection("slow: 150 ms between replicas", ({ mesh, managers }, isOn) =>
  mesh.delay(managers, isOn ? DISTANCE_MS : 0),
);

const slowNames = withElection("slow: name look-ups", ({ mesh }, isOn) => mesh.delayOpening(isOn ? LOOK_UP_MS : 0));

const allAway: Fault = {
  name: "slow: all Managers away while a MUX and a host die",
  wide: true,
  async run(chaos, random) {
    const { muxes, hosts } = chaos.site.plan;
    const others = [pick(random, muxes).name, pick(random, hosts).name];
    for (const name of chaos.managers) chaos.processes.kill(name);
    for (const name of others) {
      await chaos.sleep(hold(random));
      chaos.processes.kill(name);
    }
    await chaos.sleep(hold(random));
    return others.join(", ");
  },
};

const setBack: Fault = {
  name: "slow: a replica is set back",
  wide: true,
  async run(chaos, random) {
    const name = pick(random, without(chaos.managers, chaos.diskOwner));
    const [folder, copy] = [name, "copy"].map((part) => join(chaos.site.folder.path, part)) as [string, string];
    await chaos.processes.end(name);
    cpSync(folder, copy, { recursive: true });
    await chaos.repaired();
    await chaos.sleep(hold(random));
    await chaos.processes.end(name);
    rmSync(folder, { recursive: true });
    cpSync(copy, folder, { recursive: true });
    rmSync(copy, { recursive: true });
    return name;
  },
};

const clonedHost: Fault = {
  name: "slow: a host is cloned",
  wide: true,
  async run(chaos, random) {
    const { name } = pick(random, chaos.site.plan.hosts);
    const { path } = chaos.site.folder;
    const original = JSON.parse(readFileSync(join(path, "config", `${name}.json`), "utf8")) as { readonly io: object };
    const port = await freePortBlock(3, CLONE_PORTS_FROM);
    const [listen, vmListen, nic] = [0, 1, 2].map((at) => `127.0.0.1:${port + at}`);
    const own = { dataFolder: join(path, "clone"), opsAddress: null, dips: [{ address: "10.7.0.1", nic }] };
    const file = join(path, "clone.json");
    writeFileSync(file, JSON.stringify({ ...original, ...own, io: { ...original.io, listen, vmListen } }));
    const program = fileURLToPath(new URL("../../../agent/main.js", import.meta.url));
    const clone = spawn(process.execPath, [program, "--config", file], { stdio: "ignore" });
    const [ended, end] = [once(clone, "close"), (): boolean => clone.kill("SIGKILL")];
    process.once("exit", end);
    await chaos.sleep(longHold(random));
    if (clone.exitCode !== null) chaos.promises.break("a refused clone keeps trying", `exit code ${clone.exitCode}`);
    end();
    await ended;
    process.off("exit", end);
    return name;
  },
};

export const SLOW_FAULTS: readonly Fault[] = [starved, slowDisks, distant, slowNames, allAway, setBack, clonedHost];
