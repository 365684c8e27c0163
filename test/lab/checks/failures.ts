/** Parts of the load balancer fail, stop and restart while a hundred downloads are open. The downloads continue. */
import { isReady, startAgent, startMux, type Routes } from "../site/ananta.js";
import { on, sleep, until } from "../site/commands.js";
import { apply, siteObjects } from "../site/objects.js";
import { ALL_MACHINES, hostsOf, KINDS, MACHINES, VIP, vipOf } from "../site/plan.js";
import { pidOf, signal, stopProcess } from "../site/processes.js";
import { nextHops, startMuxDaemon, stopMuxDaemon } from "../site/router.js";
import { muxCount, muxNumbers } from "../site/size.js";
import { portOf, ROUTERS, useRouters } from "../site/switched.js";
import { atEnd, expect, measured, type Check } from "./check.js";
import { decoded, TUNNELS } from "./decoded.js";
import { Downloads, NewConnections, useSmallWindows } from "./open-connections.js";
import { results } from "./results.js";
import { randomFile } from "./tools.js";

const DOWNLOADS = 100;
const BACK_SECONDS = 60;

let downloads: Downloads | null = null;

/** All these checks use the same downloads. Those that have ended are started again. */
async function openDownloads(): Promise<Downloads> {
  if (downloads !== null && (await downloads.progress().catch(() => ({ open: 0 }))).open === DOWNLOADS)
    return downloads;
  await downloads?.stop();
  const file = await randomFile(MACHINES, 200);
  await useSmallWindows("client");
  if (downloads === null) atEnd(closeDownloads);
  downloads = new Downloads({ addresses: [VIP.ipv4], path: "/200M", file, count: DOWNLOADS });
  const alive = await downloads.alive();
  if (alive < DOWNLOADS) throw new Error(`only ${alive} of ${DOWNLOADS} downloads began`);
  return downloads;
}

async function closeDownloads(): Promise<void> {
  await downloads?.stop();
  downloads = null;
  await on("client", "sysctl -qw net.ipv4.tcp_rmem='4096 131072 6291456'");
}

const allBack = (): Promise<unknown> =>
  until("the router to use all MUXes", BACK_SECONDS, async () => (await nextHops()).ipv4 === muxCount());

/** Returns the time in ms until the router sends no packets to one of the MUXes. */
async function routeGone(action: () => void): Promise<number> {
  const startMs = performance.now();
  action();
  while ((await nextHops()).ipv4 === muxCount()) {
    if (performance.now() - startMs > 30_000) throw new Error("the router still has the route after 30 s");
    await sleep(10);
  }
  return performance.now() - startMs;
}

/** Restarts one MUX after the other, so that the VIPs stay reachable. `start` starts one again. */
async function restartMuxes(start: (n: number) => Promise<void> | void): Promise<void> {
  for (let n = 1; n <= muxCount(); n++) {
    await allBack();
    await routeGone(() => signal(`mux${n}`, "SIGTERM"));
    await stopProcess(`mux${n}`);
    await start(n);
  }
  await allBack();
}

let routesNow: Routes = "bgp";

async function useRoutes(routes: Routes): Promise<void> {
  if (routes === routesNow) return;
  await restartMuxes(async (n) => {
    if (routes === "kernel") startMuxDaemon(n);
    else await stopMuxDaemon(n);
    startMux(n, { routes });
  });
  if (routes === "kernel") atEnd(() => useRoutes("bgp"));
  routesNow = routes;
}

/** Returns the formats of the tunnels in which the packets of the downloads leave the MUXes. */
async function formatsInUse(open: Downloads): Promise<string> {
  const places = muxNumbers().map((n) => ({ ...portOf(`mux${n}`), filter: `-c 1000 '${TUNNELS}'` }));
  const packets = (await decoded(places, () => open.alive())).flat();
  const ofDownloads = packets.filter(({ destination }) => destination === `${VIP.ipv4}:80`);
  return [...new Set(ofDownloads.map(({ tunnel }) => tunnel?.format))].join(" and ");
}

const tunnelMoves: Check = {
  title: `The MUXes move from the UDP tunnel to IP-in-IP, to UDP and back: ${DOWNLOADS} open downloads go on`,
  async run() {
    const open = await openDownloads();
    const tunnels = ["ip-in-ip", "udp", "ip-in-ip"] as const;
    const formats: string[] = [];
    try {
      for (const tunnel of tunnels) {
        await restartMuxes((n) => startMux(n, { tunnel }));
        formats.push(await formatsInUse(open));
      }
    } finally {
      await restartMuxes((n) => startMux(n));
    }
    const survived = await open.alive();
    results.add({ what: "MUXes restarted with other tunnels", survived, open: DOWNLOADS, routeGoneMs: null });
    return expect(
      survived === DOWNLOADS && formats.join() === tunnels.join(),
      `${survived} went on; tshark saw ${formats.join(", then ")}`,
    );
  },
};

const routerLosses: readonly Check[] = ROUTERS.map((lost) => ({
  title: `Of two routers, ${lost.name} is lost: ${DOWNLOADS} open downloads go on, and new connections work`,
  async run() {
    await allBack();
    const open = await openDownloads();
    const connections = new NewConnections("client", "/200M");
    const vips = [VIP, ...KINDS.map(({ machine }) => vipOf(machine))].flatMap(({ ipv4, ipv6 }) => [ipv4, ipv6]);
    await connections.untilWorking(vips, BACK_SECONDS);
    try {
      await on("switch", `ip link set ${lost.name} down`);
      await useRouters(
        ROUTERS.filter((router) => router !== lost),
        hostsOf(ALL_MACHINES),
      );
      const workingMs = await connections.untilWorking(vips, BACK_SECONDS);
      const survived = await open.alive();
      results.add({ what: `${lost.name} lost`, survived, open: DOWNLOADS, routeGoneMs: null });
      return expect(
        survived === DOWNLOADS,
        `${survived} went on; new connections worked after ${measured("routerLossMs", workingMs)}`,
      );
    } finally {
      await on("switch", `ip link set ${lost.name} up`);
      await allBack();
      await useRouters(ROUTERS, hostsOf(ALL_MACHINES));
    }
  },
}));

interface MuxEnd {
  readonly what: string;
  readonly end: NodeJS.Signals;
}

const MUX_ENDS: readonly MuxEnd[] = [
  { what: "MUX killed", end: "SIGKILL" },
  { what: "MUX stopped (SIGSTOP)", end: "SIGSTOP" },
  { what: "MUX ended by a planned stop", end: "SIGTERM" },
];

const muxEnds = (routes: Routes): readonly Check[] =>
  MUX_ENDS.map(({ what, end }, at) => ({
    title: `${what}, ${routes === "bgp" ? "BGP by the MUX" : "BGP by BIRD beside the MUX"}: ${DOWNLOADS} open downloads go on`,
    async run() {
      const n = 1 + (at % 2);
      await useRoutes(routes);
      await allBack();
      const open = await openDownloads();
      const routeGoneMs = await routeGone(() => signal(`mux${n}`, end));
      const survived = await open.alive();
      await stopProcess(`mux${n}`, "SIGKILL");
      startMux(n, { routes });
      results.add({ what: `${what}, routes: ${routes}`, survived, open: DOWNLOADS, routeGoneMs });
      return expect(
        survived === DOWNLOADS,
        `${survived} of ${DOWNLOADS} went on, the route was gone after ${routeGoneMs.toFixed(0)} ms`,
      );
    },
  }));

const agentRestart: Check = {
  title: `A Host Agent is killed and started again: ${DOWNLOADS} open downloads go on`,
  async run() {
    await allBack();
    const open = await openDownloads();
    signal("host1", "SIGKILL");
    await until("its end", 5, () => pidOf("host1") === null);
    const whileAway = await open.alive(5);
    const startMs = performance.now();
    startAgent(1);
    await until("the agent", BACK_SECONDS, () => isReady("host1"));
    const backMs = performance.now() - startMs;
    const survived = await open.alive();
    results.add({ what: "agent killed and started again", survived, open: DOWNLOADS, routeGoneMs: null });
    return expect(
      survived === DOWNLOADS,
      `${survived} went on, ${whileAway} also without the agent; it was ready ${backMs.toFixed(0)} ms after its start`,
    );
  },
};

const memberChanges: Check = {
  title: `A member leaves the pool and comes back: ${DOWNLOADS} open downloads go on`,
  async run() {
    const open = await openDownloads();
    await apply(siteObjects(MACHINES.slice(1)));
    const without = await open.alive();
    await apply(siteObjects());
    const survived = Math.min(without, await open.alive());
    results.add({ what: "member removed and added", survived, open: DOWNLOADS, routeGoneMs: null });
    return expect(survived === DOWNLOADS, `${without} went on without it, ${survived} after its return`);
  },
};

/**
 * The pool changes before the agent's restart: for four minutes after one, a host passes no segments on to the members
 * that had their flows before (docs/data-path.md, "Second chance"), and the MUXes have lost their flow tables by then.
 */
export const failures: readonly Check[] = [
  ...routerLosses,
  tunnelMoves,
  ...muxEnds("bgp"),
  memberChanges,
  agentRestart,
  ...muxEnds("kernel"),
];
