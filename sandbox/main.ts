/**
 * `npm start`: the whole site on this machine with a live view, or the demo (`--demo`). This process is the launcher,
 * the router, the clients and the backends. Managers, MUXes and Host Agents are its children.
 *
 * Exit codes: 0 ended as asked, 1 something failed (one line says what), 2 wrong arguments, 130 the demo was
 * interrupted.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative, resolve } from "node:path";
import type { Port } from "../lib/core/brands.js";
import { createNodeEnv } from "../lib/runtime/node/env.js";
import type { Env } from "../lib/runtime/env.js";
import { mapStacksOnDemand, stackOf } from "../lib/runtime/stacks.js";
import { parseArguments, type Arguments } from "./arguments.js";
import { Demo, inboundEnds, outboundEnds } from "./demo.js";
import { EmbeddedSite } from "./embedded-site.js";
import { FlowGenerator } from "./flow-generator.js";
import { DataFolder, LauncherError } from "./launcher/data-folder.js";
import { clockText, LiveView, type SiteEvent, type ViewModel } from "./live-view.js";
import { DEMO_VIP, exampleObjects, IPV6_VIP, PORT_BASE_DEFAULT } from "./site.js";
import { UdpProber } from "./udp-prober.js";

const EVENTS_KEPT = 50;
const STATUS_INTERVAL_MS = 400;
/**
 * Election timeout in ms outside of the demo. The processes share a few cores, and the leader often waits for a core
 * longer than the default of 150 ms. A killed leader is still replaced at once. At twice this value, the MUXes' leases
 * would expire before a hung leader is replaced.
 */
const ELECTION_TIMEOUT_MS = 600;
const DNS = 53 as Port;

type Signal = "SIGINT" | "SIGTERM" | "SIGHUP";

/** Resolves with the first signal that asks this process to end. A second one ends it at once. */
function interruption(): Promise<Signal> {
  return new Promise((resolve) => {
    let asked = false;
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
      process.on(signal, () => {
        if (asked) process.exit(1); // the children end, too (launcher/tether.ts)
        asked = true;
        resolve(signal);
      });
    }
  });
}

async function runDemo(env: Env, args: Arguments, folder: DataFolder, interrupted: Promise<Signal>): Promise<number> {
  const startedMs = env.clock.nowMs();
  const { portBase, ecmp, locators, dnsZone } = args;
  const elapsedMs = (): number => env.clock.nowMs() - startedMs;
  const print = (line: string): void => void process.stdout.write(`${line}\n`);
  let isOver = false;
  const onEvent = (text: string): void => {
    if (!isOver) print(`[${clockText(elapsedMs())}]        ${text}`);
  };
  const site = await EmbeddedSite.start(env, {
    folder,
    portBase,
    restart: false,
    needsAllChildren: true,
    ecmp,
    locators,
    dnsZone,
    onEvent,
  });
  const demo = new Demo(site, { flows: args.flows, print, elapsedMs });
  const result = await Promise.race([demo.play(), interrupted.then(() => null)]);
  isOver = true;
  await site.stop();
  if (result === null) return 130;
  if (!result.passed) process.stderr.write(`ananta: logs and data are in ${folder.path}\n`);
  print(`RESULT ${JSON.stringify(result)}`); // the last line, for scripts
  return result.passed ? 0 : 1;
}

async function runSite(env: Env, args: Arguments, folder: DataFolder, interrupted: Promise<Signal>): Promise<number> {
  const startedMs = env.clock.nowMs();
  const events: SiteEvent[] = [];
  let view: LiveView | null = null;
  const onEvent = (text: string): void => {
    const event = { atMs: env.clock.nowMs() - startedMs, text };
    events.push(event);
    if (events.length > EVENTS_KEPT) events.shift();
    view?.event(event);
  };
  const { portBase, restart, ecmp, locators, dnsZone } = args;
  const options = { folder, portBase, restart, ecmp, locators, dnsZone, onEvent };
  const site = await EmbeddedSite.start(env, { ...options, electionTimeoutMs: ELECTION_TIMEOUT_MS });
  const { fabric } = site;
  const endpoints = portBase === PORT_BASE_DEFAULT ? [] : site.plan.managers.map(({ api }) => api);
  if (endpoints.length > 0) onEvent(`commands reach this site with ANANTA_ENDPOINTS=${endpoints.join(",")}`);
  const nameServer = site.plan.managers[0]?.dns.split(":") ?? [];
  if (dnsZone !== null) onEvent(`VIPs have names: dig @${nameServer.join(" -p ")} demo.${dnsZone}`);
  const common = { opensMax: null, requestIntervalMs: 1_000, lifetimeMs: 30_000 };
  const inbound = new FlowGenerator(
    { ...inboundEnds(fabric), ...common, flows: 40, opensPerSecond: 5 },
    env.random.fork(),
  );
  const outbound = new FlowGenerator(
    { ...outboundEnds(fabric), ...common, flows: 20, opensPerSecond: 3 },
    env.random.fork(),
  );
  const model = (): ViewModel => {
    const counters = fabric.counters();
    return {
      elapsedMs: env.clock.nowMs() - startedMs,
      status: site.watch.status,
      children: site.supervisor.list(),
      routes: fabric.router.routes(env.clock.nowMs()),
      routerDrops: fabric.router.drops,
      inbound: inbound.statistics(),
      outbound: outbound.statistics(),
      badPackets: [...counters.badPackets.values()].reduce((sum, count) => sum + count, counters.misdelivered),
      retransmissions: counters.retransmissions,
      events,
      dataFolder: relative(process.cwd(), folder.path) || ".",
      endpoints,
    };
  };
  const colour = process.stdout.isTTY && (process.env["NO_COLOR"] ?? "") === "";
  view = new LiveView(env.clock, process.stdout, { colour, view: model });
  for (const event of events) view.event(event);
  process.stdout.on("resize", () => view.redraw());
  view.redraw();
  let failure: Error | null = null;
  try {
    const begun = await Promise.race([begin(site, onEvent).then(() => true), interrupted.then(() => false)]);
    if (begun) {
      fabric.add(inbound);
      fabric.add(outbound);
      fabric.add(
        new UdpProber({
          sources: [...fabric.clients.slice(0, 3), ...fabric.clientsIpv6.slice(0, 2)],
          destinations: [DEMO_VIP, IPV6_VIP].map((address) => ({ address, port: DNS })),
          flows: 5,
          intervalMs: 1_000,
        }),
      );
      site.watch.start(STATUS_INTERVAL_MS);
      await interrupted;
    }
  } catch (caught) {
    failure = caught instanceof Error ? caught : new Error(String(caught));
  }
  view.stop();
  process.stdout.write(failure === null ? "ananta: stopping\n" : "");
  await site.stop();
  if (failure !== null) throw failure;
  return 0;
}

/** Starts the site and waits until it is ready. The first time it also applies the example. */
async function begin(site: EmbeddedSite, onEvent: (text: string) => void): Promise<void> {
  await site.whenReady();
  onEvent("a leader is elected, all MUXes are live, all hosts are connected; try: npx ananta status");
  if (site.formed) return;
  for (const change of await site.apply(exampleObjects(site.plan))) onEvent(`applied: ${change}`);
  onEvent("in force on all MUXes");
}

async function main(): Promise<number> {
  const args = parseArguments(process.argv.slice(2));
  if (args === "help") {
    const usage = readFileSync(new URL("usage.txt", import.meta.url), "utf8");
    process.stdout.write(usage.replace("npm start --", "ananta start"));
    return 0;
  }
  if ("problem" in args) {
    process.stderr.write(`ananta: ${args.problem}\n`);
    return 2;
  }
  const interrupted = interruption();
  const temporary = args.demo && args.dataFolder === null;
  const path = temporary ? mkdtempSync(join(tmpdir(), "ananta-demo-")) : resolve(args.dataFolder ?? ".ananta");
  const folder = new DataFolder(path);
  folder.lock();
  let code = 1;
  try {
    const env = createNodeEnv({ name: "fabric", dataFolder: path, logTo: folder.logPath("fabric") });
    code = await (args.demo ? runDemo(env, args, folder, interrupted) : runSite(env, args, folder, interrupted));
    return code;
  } finally {
    folder.unlock();
    if (temporary && code === 0) rmSync(path, { recursive: true, force: true });
  }
}

mapStacksOnDemand();
try {
  // Exits at once: pending waits of an interrupted start must not keep the process.
  process.exit(await main());
} catch (caught) {
  const known = caught instanceof LauncherError;
  process.stderr.write(
    `ananta: ${known ? caught.message : caught instanceof Error ? (stackOf(caught) ?? caught.message) : String(caught)}\n`,
  );
  process.exit(1);
}
