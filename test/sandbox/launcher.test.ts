import { spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import type { AddressInfo } from "node:net";
import { getPriority, tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import { parseArguments } from "../../sandbox/arguments.js";
import { DataFolder } from "../../sandbox/launcher/data-folder.js";
import { giveWay } from "../../sandbox/launcher/priority.js";
import { type ChildEvent, Supervisor } from "../../sandbox/launcher/supervisor.js";
import { firstPortInUse } from "../../sandbox/launcher/ports.js";
import { dataPathIn } from "../../sandbox/data-path.js";
import { childPlans, planSite, PORT_BASE_DEFAULT, PORT_SPAN, portsOf } from "../../sandbox/site.js";

describe("data folder", () => {
  let path = "";
  beforeEach(() => {
    path = mkdtempSync(join(tmpdir(), "ananta-test-"));
  });
  afterEach(() => rmSync(path, { recursive: true, force: true }));

  it("is used by one launcher at a time, and the second one is told the owner", () => {
    const first = new DataFolder(path);
    first.lock();
    expect(() => new DataFolder(path).lock()).toThrow(`in use by process ${process.pid}`);
    first.unlock();
    new DataFolder(path).lock();
  });

  it("is created with its parent folders, or the user gets an error", () => {
    new DataFolder(join(path, "a", "b")).lock();
    writeFileSync(join(path, "file"), "");
    expect(() => new DataFolder(join(path, "file", "x")).lock()).toThrow("cannot be made");
    // For this path Node's own recursive mkdir never returns.
    if (process.platform === "linux") expect(() => new DataFolder("/proc/ananta").lock()).toThrow("cannot be made");
  });

  it("is taken over from a dead process, also when its process id is in use again", () => {
    writeFileSync(join(path, "lock"), JSON.stringify({ pid: 2 ** 22 + 1, started: "1" }));
    new DataFolder(path).lock();
    writeFileSync(join(path, "lock"), JSON.stringify({ pid: process.pid, started: "1" }));
    if (process.platform === "linux") new DataFolder(path).lock();
  });

  it("keeps the cluster's id over restarts, and refuses a foreign file", () => {
    const folder = new DataFolder(path);
    const site = folder.site(() => "a".repeat(32));
    expect(site).toEqual({ version: 1, clusterId: "a".repeat(32), formed: false });
    folder.writeSite({ ...site, formed: true });
    expect(folder.site(() => "b".repeat(32))).toEqual({ ...site, formed: true });
    writeFileSync(join(path, "site.json"), "{");
    expect(() => folder.site(() => "")).toThrow("is not a site of this version");
  });

  it("writes configurations as JSON", () => {
    const file = new DataFolder(path).writeConfig("mux-1", { name: "mux-1" });
    expect(JSON.parse(readFileSync(file, "utf8"))).toEqual({ name: "mux-1" });
  });
});

describe("plan of the site", () => {
  it("uses every port once, all within a hundred of the base", () => {
    const uses = portsOf(planSite(7_400));
    const ports = uses.map(({ address }) => Number(address.split(":")[1]));
    expect(new Set(uses.map(({ transport, address }) => `${transport} ${address}`)).size).toBe(ports.length);
    expect(Math.min(...ports)).toBeGreaterThan(7_400);
    expect(Math.max(...ports)).toBeLessThan(7_500);
  });

  it("lets replicas format an empty folder only when the cluster is created", () => {
    const bootstraps = (bootstrap: boolean): unknown[] =>
      childPlans(planSite(7_400), { clusterId: "c", dataFolder: "/d", bootstrap })
        .filter((child) => child.role === "manager")
        .map((child) => child.config["bootstrap"]);
    expect(bootstraps(true)).toEqual([true, true, true, true, true]);
    expect(bootstraps(false)).toEqual([false, false, false, false, false]);
  });

  it("names the port that is in use", async () => {
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    const taken = await firstPortInUse([{ transport: "tcp", address, usedBy: "manager-1, API" }]);
    expect(taken).toMatchObject({ port: { address }, code: "EADDRINUSE" });
    await new Promise((resolve) => server.close(resolve));
    expect(await firstPortInUse([{ transport: "tcp", address, usedBy: "" }])).toBeNull();
  });
});

describe("arguments of npm start", () => {
  it("have defaults, and accept a value after a space or an equals sign", () => {
    expect(parseArguments([])).toEqual({
      demo: false,
      restart: true,
      portBase: 7_400,
      dataFolder: null,
      ecmp: "plain",
      locators: "ipv4",
      dnsZone: null,
      flows: 1_000,
    });
    expect(
      parseArguments([
        "--demo",
        "--port-base",
        "9000",
        "--data=x=y",
        "--no-restart",
        "--ecmp",
        "resilient",
        "--locators",
        "ipv6",
        "--dns",
        "LB.example.com.",
      ]),
    ).toEqual({
      demo: true,
      restart: false,
      portBase: 9_000,
      dataFolder: "x=y",
      ecmp: "resilient",
      locators: "ipv6",
      dnsZone: "lb.example.com",
      flows: 1_000,
    });
  });

  it("are all in the text of --help, with the current defaults", () => {
    const usage = readFileSync(new URL("../../sandbox/usage.txt", import.meta.url), "utf8");
    for (const option of ["--demo", "--no-restart", "--port-base", "--data", "--ecmp", "--dns", "--flows", "--help"])
      expect(usage).toContain(`  ${option} `);
    expect(usage).toContain(`(default ${PORT_BASE_DEFAULT})`);
    expect(usage).toContain(`first of ${PORT_SPAN} ports`);
  });

  it("are refused in one line that says what is expected", () => {
    for (const wrong of [
      ["--port-base", "70000"],
      ["--port-base"],
      ["--data"],
      ["--ecmp", "x"],
      ["--locators", "ipv5"],
      ["--dns", "lb"],
      ["--flows", "0"],
      ["--nope"],
      ["demo"],
    ]) {
      expect(parseArguments(wrong), wrong.join(" ")).toHaveProperty("problem");
    }
  });
});

it("reads the counters of data paths from a metrics page: drops by reason, the rarer paths, ends of flows", () => {
  const page = [
    "# HELP ananta_mux_packet_drop_total Packets dropped.",
    "# TYPE ananta_mux_packet_drop_total counter",
    'ananta_mux_packet_drop_total{reason="no_vip"} 3',
    'ananta_mux_packet_drop_total{mux="mux-1",reason="no_rule"} 2',
    'ananta_mux_packet_drop_total{reason="ttl_expired"} 0',
    'ananta_mux_table_entries{table="fragments"} 4',
    'ananta_mux_table_entries{table="rules"} 9',
    'ananta_mux_relayed_packets_total{direction="out"} 7',
    'ananta_mux_relayed_packets_total{direction="in"} 0',
    "ananta_mux_received_packets_total 1.2e3",
    'ananta_agent_flows_ended_total{end="idle, and the machine did not answer a keepalive"} 5',
  ].join("\n");
  const { drops, counts } = dataPathIn(page);
  expect([...drops]).toEqual([
    ["no_vip", 3],
    ["no_rule", 2],
  ]);
  expect([...counts]).toEqual([
    ["received", 1_200],
    ["relayed to peers", 7],
    ["fragmented packets", 4],
    ["ended: idle, and the machine did not answer a keepalive", 5],
  ]);
});

it("a child gives way to the launcher, also where the kernel divides time between sessions first", async () => {
  const child = spawn("sleep", ["60"], { detached: true, stdio: "ignore" });
  try {
    const pid = child.pid!;
    await giveWay(pid);
    const nice = Math.min(19, getPriority() + 5);
    expect(getPriority(pid)).toBe(nice);
    const session = `/proc/${pid}/autogroup`;
    if (existsSync(session)) expect(readFileSync(session, "utf8")).toContain(`nice ${nice}`);
  } finally {
    child.kill("SIGKILL");
  }
  await expect(giveWay(2 ** 30)).resolves.toBeUndefined();
});

it("a child that is held does not restart, also if it has just ended", async () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-test-"));
  const program = join(folder, "ends.mjs");
  writeFileSync(program, "process.exit(0);");
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  const spec = { name: "mux-1", role: "mux", program, configFile: program, logFile: join(folder, "log") } as const;
  const supervisor = new Supervisor([spec], { restart: true, tether: pathToFileURL(program).href });
  try {
    const ended = new Promise<ChildEvent>((resolve) => {
      supervisor.onEvent = (event) => {
        if (event.kind === "ended") resolve(event);
      };
    });
    supervisor.startAll();
    expect(await ended).toMatchObject({ next: "restart" });
    supervisor.killAndHold("mux-1");
    vi.runAllTimers();
    expect(supervisor.list()).toMatchObject([{ pid: null }]);
  } finally {
    vi.useRealTimers();
    await supervisor.stop();
    rmSync(folder, { recursive: true });
  }
});
