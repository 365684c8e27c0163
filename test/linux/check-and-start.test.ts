/** `--check` and a start agree about a server, the advice of `--check` works, and it leaves a running process alone. */
import { type ChildProcess, execSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { MINIMAL_OBJECT } from "../bench/xdp/minimal.js";
import type { Finding } from "../../lib/linux/check/finding.js";
import { enterOwnNetwork, isRoot } from "../kit/own-network.js";
import { until } from "../kit/until.js";

type Role = "mux" | "agent";

/** As sysctl writes the name of a VLAN differently, the interface has such a name. */
const UPLINK = "eth0.7";
const OPS_ADDRESS = "127.0.0.1:7501";
const sh = (script: string): string => execSync(`set -e; ${script}`, { encoding: "utf8", stdio: "pipe" });

let folder = "";
const children: ChildProcess[] = [];

interface Situation {
  readonly role: Role;
  /** Shell script that changes the server. */
  readonly script?: string;
  readonly settings?: object;
  readonly hook?: string;
  /** Command that runs the process. */
  readonly through?: readonly string[];
}

function launch({ role, settings, hook, through = [] }: Situation, ...words: readonly string[]) {
  const own = {
    mux: { io: { kind: "xdp", interface: UPLINK, hook }, routes: { kind: "static" } },
    agent: { io: { kind: "linux", interface: UPLINK }, dataFolder: join(folder, "data") },
  };
  const file = join(folder, "settings.json");
  const common = { name: "a", clusterId: "0".repeat(31) + "1", managers: ["127.0.0.1:7400"] };
  writeFileSync(file, JSON.stringify({ ...common, ...own[role], ...settings }));
  const main = fileURLToPath(new URL(`../../dist/${role}/main.js`, import.meta.url));
  const [command = "", ...args] = [...through, process.execPath, main, "--config", file, ...words];
  const child = spawn(command, args, { stdio: ["ignore", "pipe", "pipe"] });
  children.push(child);
  const output = { text: "" };
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (bytes) => (output.text += String(bytes)));
  return { child, output, ended: once(child, "close") };
}

/** Returns the findings. An error in the settings ends `--check` as it ends a start, and is returned as an obstacle. */
async function check(situation: Situation): Promise<readonly Finding[]> {
  const { output, ended } = launch(situation, "--check", "-o", "json");
  await ended;
  if (output.text.startsWith("[")) return JSON.parse(output.text) as Finding[];
  return [{ name: "settings", level: "error", text: output.text, stopsStart: true }];
}

const obstacles = (findings: readonly Finding[]): readonly Finding[] => findings.filter(({ stopsStart }) => stopsStart);

/** Resolves with the last line of a start that ends. */
async function refusal(situation: Situation): Promise<string> {
  const { output, ended } = launch(situation);
  await ended;
  return output.text.trim().split("\n").at(-1) ?? "";
}

/** Resolves when the process has started and listens at `OPS_ADDRESS`. Rejects if it ends. */
async function start(situation: Situation): Promise<void> {
  const { child, output } = launch({ ...situation, settings: { opsAddress: OPS_ADDRESS } });
  await until("the process to listen", () => sh("ss -Hltn").includes(OPS_ADDRESS) || child.exitCode !== null);
  if (child.exitCode !== null) throw new Error(output.text);
}

describe.runIf(isRoot)("--check and a start (needs root)", () => {
  beforeEach(() => {
    enterOwnNetwork();
    folder = mkdtempSync(join(tmpdir(), "ananta-check-"));
    sh(`ip link add ${UPLINK} numrxqueues 2 numtxqueues 2 type veth peer name far numrxqueues 2 numtxqueues 2
        ip link set far up; ip link set ${UPLINK} up; ip address add 10.9.0.2/24 dev ${UPLINK}`);
  });
  afterEach(async () => {
    for (const child of children.splice(0)) if (child.kill("SIGKILL")) await once(child, "close");
    rmSync(folder, { recursive: true });
  });

  /** Runs the process in a mount namespace that the script has changed. */
  const hiding = (script: string): readonly string[] => [
    "unshare",
    "--mount",
    "sh",
    "-ec",
    `${script}; exec "$0" "$@"`,
  ];
  const libraries = (): string =>
    [...sh("/sbin/ldconfig -p").matchAll(/libbpf\.so\.\d .*=> (.*)/g)]
      .map(([, path = ""]) => realpathSync(path))
      .join(" ");

  it.each<Situation & { readonly what: string; readonly says: RegExp }>([
    {
      what: "missing certificates",
      role: "mux",
      settings: { tls: "required", certificates: "/nowhere" },
      says: /nowhere/,
    },
    {
      what: "an opsAddress of another server",
      role: "mux",
      settings: { opsAddress: "10.9.0.9:7501", insecure: true },
      says: /cannot listen/,
    },
    { what: "an open opsAddress", role: "agent", settings: { opsAddress: "10.9.0.2:7501" }, says: /not a loopback/ },
    {
      what: "a dataFolder below a file",
      role: "agent",
      settings: { dataFolder: "/etc/passwd/a" },
      says: /not a folder/,
    },
    { what: "no /dev/net/tun", role: "agent", through: hiding("mount -t tmpfs none /dev/net"), says: /dev\/net\/tun/ },
  ])("both refuse $what", async ({ says, ...situation }) => {
    expect(obstacles(await check(situation)).map(({ text }) => text)).toEqual([expect.stringMatching(says)]);
    expect(await refusal(situation)).toMatch(says);
  });

  it("both name the package if libbpf is missing", async () => {
    const through = hiding(`for file in ${libraries()}; do mount --bind /dev/null $file; done`);
    expect(obstacles(await check({ role: "mux", through })).map(({ name }) => name)).toEqual(["libbpf"]);
    expect(await refusal({ role: "mux", through })).toMatch(/install the package libbpf1/);
  });

  /** `ip` wants a BPF file system, which ends with its mount namespace. */
  const foreignXdp = (mode: string): string =>
    `unshare --mount sh -ec 'mount -t bpf bpf /sys/fs/bpf
       ip link set ${UPLINK} ${mode} obj ${MINIMAL_OBJECT} sec xdp'`;

  it.each<Situation & { readonly what: string }>([
    { what: "another program in generic XDP", role: "mux", hook: "xdp", script: foreignXdp("xdpgeneric") },
  ])("both refuse $what, and accept the server after the advice", async (situation) => {
    sh(situation.script ?? "");
    const [obstacle] = obstacles(await check(situation));
    expect(await refusal(situation)).toContain(obstacle?.text);
    sh(obstacle?.mend ?? "false");
    expect(obstacles(await check(situation))).toEqual([]);
    await start(situation);
  });

  it("the advice of each warning ends that warning", async () => {
    sh(`sysctl -w net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.eth0/7.rp_filter=0 net.ipv4.ip_forward=1
        ip link set ${UPLINK} mtu 1400`);
    const warnings = async (): Promise<readonly Finding[]> =>
      (await check({ role: "mux", settings: { routes: { kind: "kernel" } } })).filter(
        ({ level }) => level === "warning",
      );
    const before = await warnings();
    expect(before.map(({ name }) => name)).toEqual(["mtu", "forwarding", "rp_filter"]);
    for (const { mend } of before) sh(mend ?? "false");
    expect(await warnings()).toEqual([]);
  });

  it.each([
    { change: "mtu 1500", says: "native XDP", shows: " xdp " },
    { change: "mtu 3822", says: "generic XDP", shows: " xdpgeneric " },
  ])("both choose $says with $change", async ({ change, says, shows }) => {
    const situation = { role: "mux", hook: "xdp" } as const;
    sh(`ip link set ${UPLINK} ${change}; ip link set far ${change}`);
    const findings = await check(situation);
    expect(obstacles(findings)).toEqual([]);
    // Before Linux 6.3 the kernel does not say what a driver can do.
    expect(findings.find(({ name }) => name === "hook")?.text).toMatch(new RegExp(`^(${says}|XDP in the driver)`));
    await start(situation);
    expect(sh(`ip link show ${UPLINK}`)).toContain(shows);
  });

  it.each(["mux", "agent"] as const)("--check passes beside a running %s, and changes nothing", async (role) => {
    const situation = { role, hook: "xdp", settings: { opsAddress: OPS_ADDRESS } };
    await start(situation);
    const state = (): string => sh(`ip -details link show ${UPLINK}; ss -Hltn`);
    const before = state();
    const findings = await check(situation);
    expect(obstacles(findings)).toEqual([]);
    expect(findings).toContainEqual(expect.objectContaining({ name: "programs", level: "ok" }));
    expect(state()).toBe(before);
    expect(children[0]?.exitCode).toBeNull();
  });
});
