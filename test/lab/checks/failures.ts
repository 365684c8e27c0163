/** Parts of the load balancer fail, stop and restart while a hundred downloads are open. The downloads continue. */
import { until } from "../../kit/until.js";
import { isReady, startAgent, startMux, type MuxOptions, type Routes } from "../site/ananta.js";
import { on } from "../site/commands.js";
import { apply, siteObjects } from "../site/objects.js";
import { ALL_BACKENDS, hostsOf, KINDS, BACKENDS, VIP, vipOf } from "../site/plan.js";
import { pidOf, signal, stopProcess } from "../site/processes.js";
import { nextHops, untilRouted } from "../site/router.js";
import { muxCount, muxNumbers } from "../site/size.js";
import { portOf, ROUTERS, useRouters } from "../site/switched.js";
import { defer, expect, firstAlways, long, measured, type Check } from "./check.js";
import { decoded, TUNNELS } from "./decoded.js";
import { NewConnections, startDownloads, type Downloads } from "./open-connections.js";
import { results } from "./results.js";
import { changeMuxes, changeObjects, loseMux, restartMuxes } from "./undone.js";

const DOWNLOADS = 100;

/** Returns the time in ms until the routers send no packets to one of the MUXes. */
async function routeGone(action: () => void): Promise<number> {
  const startMs = performance.now();
  action();
  await until("the routers to drop a MUX", async () => (await nextHops()).ipv4 < muxCount());
  return performance.now() - startMs;
}

/** Restarts one MUX after the other, so that the VIPs stay reachable. */
async function rollMuxes(options: MuxOptions): Promise<void> {
  for (const n of muxNumbers()) {
    await routeGone(() => signal(`mux${n}`, "SIGTERM"));
    await stopProcess(`mux${n}`);
    startMux(n, options);
    await untilRouted(VIP.ipv4);
  }
}

/** Returns the formats of the tunnels in which the packets of the downloads leave the MUXes. */
async function formatsInUse(open: Downloads): Promise<string> {
  const places = muxNumbers().map((n) => ({ ...portOf(`mux${n}`), filter: `-c 1000 '${TUNNELS}'` }));
  const packets = (await decoded(places, () => open.alive())).flat();
  const ofDownloads = packets.filter(({ destination }) => destination === `${VIP.ipv4}:80`);
  return [...new Set(ofDownloads.map(({ tunnel }) => tunnel?.format))].join(" and ");
}

const tunnelMoves: Check = {
  onlyWithAll: "takes long",
  title: `The MUXes move from the UDP tunnel to IP-in-IP, to UDP and back: ${DOWNLOADS} open downloads go on`,
  async run() {
    const open = await startDownloads(DOWNLOADS);
    const tunnels = ["ip-in-ip", "udp", "ip-in-ip"] as const;
    const formats: string[] = [];
    let isBack = false;
    defer(() => isBack || restartMuxes());
    for (const tunnel of tunnels) {
      await rollMuxes({ tunnel });
      formats.push(await formatsInUse(open));
    }
    await rollMuxes({}); // the default is the UDP tunnel
    isBack = true;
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
    const open = await startDownloads(DOWNLOADS);
    const connections = new NewConnections("client", "/200M");
    const vips = [VIP, ...KINDS.map(({ backend }) => vipOf(backend))].flatMap(({ ipv4, ipv6 }) => [ipv4, ipv6]);
    await connections.untilWorking(vips);
    defer(async () => {
      await on("switch", `ip link set ${lost.name} up`);
      await untilRouted(VIP.ipv4);
      await useRouters(ROUTERS, hostsOf(ALL_BACKENDS));
    });
    await on("switch", `ip link set ${lost.name} down`);
    await useRouters(
      ROUTERS.filter((router) => router !== lost),
      hostsOf(ALL_BACKENDS),
    );
    const workingMs = await connections.untilWorking(vips);
    const survived = await open.alive();
    results.add({ what: `${lost.name} lost`, survived, open: DOWNLOADS, routeGoneMs: null });
    return expect(
      survived === DOWNLOADS,
      `${survived} went on; new connections worked after ${measured("routerLossMs", workingMs)}`,
    );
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
      if (routes !== "bgp") await changeMuxes({ routes });
      await untilRouted(VIP.ipv4);
      const open = await startDownloads(DOWNLOADS);
      const routeGoneMs = await routeGone(() => loseMux(n, end, { routes }));
      const survived = await open.alive();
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
    const open = await startDownloads(DOWNLOADS);
    await stopProcess("host1", "SIGKILL");
    defer(() => pidOf("host1") ?? startAgent(1));
    const whileAway = await open.alive(2);
    const startMs = performance.now();
    startAgent(1);
    await until("the agent", () => isReady("host1"));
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
  onlyWithAll: "takes long",
  title: `A member leaves the pool and comes back: ${DOWNLOADS} open downloads go on`,
  async run() {
    const open = await startDownloads(DOWNLOADS);
    await changeObjects(siteObjects(BACKENDS.slice(1)));
    const without = await open.alive();
    await apply(siteObjects());
    const survived = Math.min(without, await open.alive());
    results.add({ what: "member removed and added", survived, open: DOWNLOADS, routeGoneMs: null });
    return expect(survived === DOWNLOADS, `${without} went on without it, ${survived} after its return`);
  },
};

export const failures: readonly Check[] = [
  ...firstAlways(routerLosses),
  tunnelMoves,
  ...muxEnds("bgp"),
  memberChanges,
  agentRestart,
  ...muxEnds("kernel").map(long),
];
