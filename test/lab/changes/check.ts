/** The network changes at random under open downloads. After each change the site must serve, or say that it cannot. */
import { appendFileSync } from "node:fs";
import { createRandom } from "../../../lib/core/random.js";
import { expect, measured, type Check } from "../checks/check.js";
import { Downloads, NewConnections, useSmallWindows } from "../checks/open-connections.js";
import { randomFile } from "../checks/tools.js";
import { until } from "../site/commands.js";
import { pool, vipOnly } from "../site/objects.js";
import { VIP, type Addresses } from "../site/plan.js";
import { logFile } from "../site/processes.js";
import { nextHopsAt, startRouter } from "../site/router.js";
import { bgpWith, onSwitch, SmallSite } from "../site/small-site.js";
import { nextChange, repairs, type Change } from "./changes.js";
import { BOX, BRIDGE, Network, otherNumber, type Server } from "./network.js";

const DOWNLOADS = 100;
/** Time in ms after a change within which new connections should work. */
const WORKING_MS = 3_000;
/** Time in s within which routes, status and new connections must follow a change, also on a busy machine. */
const PATIENCE_SECONDS = 30;
/** Time in s for which a download may pause without an outage: twice TCP's longest pause, and a margin. */
const DOWNLOADS_SECONDS = 270;
/** Prints some connections of a backend that have sent nothing for 10 s, or that repeat a packet again and again. */
const STALLED =
  "ss -HOtino state established sport = :8080 | grep -E 'lastsnd:[0-9]{5}|backoff:([3-9]|[0-9]{2})' | head -5";
const BACKENDS = ["web", "box"];
/** Number of changes that a failure names. */
const CHANGES_NAMED = 6;
const VIP_OF_BOX: Addresses = { ipv4: "203.0.113.11", ipv6: "2001:db8:113::11" };

const both = ({ ipv4, ipv6 }: Addresses): readonly string[] => [ipv4, ipv6];

/** Each backend has VIPs of its own, so that no other one can hide its loss. */
const services = (
  network: Network,
): readonly { readonly host: Server; readonly vip: Addresses; readonly dip: Addresses }[] => [
  { host: network.web, vip: VIP, dip: onSwitch(network.web.n) },
  { host: network.dock, vip: VIP_OF_BOX, dip: BOX },
];

const manifests = (network: Network): readonly string[] =>
  services(network).flatMap(({ host, vip, dip }) =>
    (["ipv4", "ipv6"] as const).flatMap((family) => {
      const name = `${host.name}-${family}`;
      return [
        pool(name, [dip[family]], { probe: "protocol: tcp, port: 8080, intervalSeconds: 1, timeoutSeconds: 1" }),
        vipOnly(name, vip[family], `{ name: http, protocol: tcp, port: 80, pool: ${name}, backendPort: 8080 }`),
      ];
    }),
  );

/** Starts all processes, and returns the file that the backends serve. */
async function start(network: Network): Promise<string> {
  const { site, routers, muxes } = network;
  await network.make();
  const neighbours = muxes.flatMap(({ n }) => [onSwitch(n).ipv4, onSwitch(otherNumber(n)).ipv4]);
  for (const { name, n } of routers) startRouter(site.server(name), onSwitch(n).ipv4, neighbours);
  site.startManager("ctl");
  const routes = bgpWith(routers.map(({ n }) => onSwitch(n)));
  for (const [at, { name }] of muxes.entries()) site.startMux(name, routes, at === 0 ? "auto" : "xdp");
  site.startAgent("web", onSwitch(network.web.n));
  site.startAgent("dock", BOX, BRIDGE.name);
  const file = await randomFile([site.startWeb("web", onSwitch(network.web.n)), site.startWeb("box", BOX)], 200);
  await site.apply(manifests(network));
  await untilRouted(network);
  await site.untilHealthy();
  return file;
}

/**
 * Gives the client an address for each download, and returns them in the order of the downloads. Connections to one
 * address share a path MTU. If one of them learns a lower MTU, Linux may send only the last part of another's GSO
 * packet, count nothing as sent, and refuse the client's ACKs for good.
 */
async function addSources({ site }: Network, vips: readonly string[]): Promise<readonly string[]> {
  const sources = Array.from({ length: DOWNLOADS }, (_, at) =>
    vips[at % vips.length]?.includes(":") ? `2001:db8:51::${100 + at}` : `198.51.100.${100 + at}`,
  );
  // Other connections do not choose an IPv6 address that is no longer preferred.
  const options = (source: string): string => (source.includes(":") ? "/64 nodad preferred_lft 0" : "/24");
  await site.on("client", sources.map((source) => `ip addr add ${source}${options(source)} dev out`).join("\n"));
  return sources;
}

const reachableVips = (network: Network): readonly string[] =>
  services(network).flatMap(({ host, vip }) => (network.hasPathTo(host) ? both(vip) : []));

/** Waits until each router uses exactly the MUXes that have a link, so that no MUX can hide the loss of the other. */
async function untilRouted(network: Network): Promise<void> {
  const wanted = network.muxesUp.map(({ n }) => onSwitch(n).ipv4).sort();
  const [ipv4, ipv6] = reachableVips(network);
  if (ipv4 === undefined || ipv6 === undefined) return;
  for (const { name } of network.routersOn)
    await until(`${name} to use ${wanted.join(" and ")}`, PATIENCE_SECONDS, async () => {
      const [hops = [], hopsIpv6 = []] = await Promise.all(
        [ipv4, ipv6].map((vip) => nextHopsAt(network.site.server(name), vip)),
      );
      return expect(
        hops.join() === wanted.join() && hopsIpv6.length === wanted.length,
        [...hops, ...hopsIpv6].join(", ") || "no route",
      );
    });
}

interface Step {
  readonly text: string;
  /** Time in ms until new connections to all VIPs with a path worked. */
  readonly workingMs: number;
  /** True if a VIP had no path afterwards. */
  readonly isOutage: boolean;
}

interface Clients {
  readonly connections: NewConnections;
  readonly downloads: Downloads;
}

/** Waits until `ananta status` reports an outage, or is healthy after the last repair. */
async function untilReported(network: Network, isOutage: boolean, wasBroken: boolean): Promise<void> {
  const { site } = network;
  const isReported = async (): Promise<boolean> => (await site.problems()).length > 0;
  if (isOutage) await until("ananta status to report that a VIP has no path", PATIENCE_SECONDS, isReported);
  else if (wasBroken && repairs(network).length === 0) await site.untilHealthy();
}

/** Waits until all VIPs with a path serve. Returns the time in ms until new connections worked. */
async function untilServed(network: Network, isOutage: boolean, { connections, downloads }: Clients): Promise<number> {
  const workingMs = await connections.untilWorking(reachableVips(network), PATIENCE_SECONDS);
  // TCP doubles its pause after each loss. A download that still paused would meet the next outage too, and so on.
  // Waiting during an outage would make that one longer.
  await Promise.all([untilRouted(network), isOutage || downloads.untilFlowing(DOWNLOADS_SECONDS)]);
  return workingMs;
}

async function step(network: Network, change: Change, clients: Clients): Promise<Step> {
  const wasBroken = repairs(network).length > 0;
  await change.make();
  const isOutage = services(network).some(({ host }) => !network.hasPathTo(host));
  const [workingMs] = await Promise.all([
    untilServed(network, isOutage, clients),
    untilReported(network, isOutage, wasBroken),
  ]);
  return { text: change.text, workingMs, isOutage };
}

/** Yields `count` random changes, and then the repairs that are due. */
function* changesOf(network: Network, { seed, count }: Plan): Generator<Change> {
  const random = createRandom(seed);
  for (let made = 0; made < count; made++) yield nextChange(network, random);
  yield* repairs(network);
}

async function walk(network: Network, plan: Plan, clients: Clients): Promise<readonly Step[]> {
  const steps: Step[] = [];
  const log = (line: string): void => appendFileSync(logFile("changes"), `${new Date().toISOString()} ${line}\n`);
  for (const change of changesOf(network, plan)) {
    log(`${steps.length + 1}: ${change.text}`);
    try {
      const done = await step(network, change, clients);
      log(`  new connections worked after ${Math.round(done.workingMs)} ms`);
      steps.push(done);
    } catch (caught) {
      const last = [...steps, change].map(({ text }, at) => `${at + 1}: ${text}`).slice(-CHANGES_NAMED);
      const status = await network.site.problems().catch((error: unknown) => [String(error)]);
      const stalled = await Promise.all(BACKENDS.map((name) => network.site.on(name, STALLED)));
      const lines = [...last, `ananta status: ${status.join("; ") || "healthy"}`, ...stalled];
      throw new Error(lines.join("\n"), { cause: caught });
    }
  }
  return steps;
}

function summary(steps: readonly Step[]): string {
  const byTime = steps.toSorted((a, b) => b.workingMs - a.workingMs);
  const slowest = byTime.filter(({ workingMs }, at) => at === 0 || workingMs > WORKING_MS);
  const times = slowest.map(({ text, workingMs }) => `${measured("networkChangeMs", workingMs)} after "${text}"`);
  const outages = steps.filter(({ isOutage }) => isOutage).length;
  return `status reported all ${outages} outages; new connections worked at the latest ${times.join(", ")}`;
}

export interface Plan {
  readonly seed: number;
  /** Number of changes. */
  readonly count: number;
}

export const randomChanges = (plan: Plan): Check => ({
  title: `The network changes ${plan.count} times at random under ${DOWNLOADS} open downloads (--seed ${plan.seed})`,
  run: () =>
    SmallSite.run("changes", async (site) => {
      const network = new Network(site);
      const file = await start(network);
      const client = site.server("client");
      const addresses = reachableVips(network);
      const connections = new NewConnections(client, "/200M");
      await connections.untilWorking(addresses, PATIENCE_SECONDS);
      await useSmallWindows(client);
      const sources = await addSources(network, addresses);
      const downloads = new Downloads({ client, addresses, sources, path: "/200M", file, count: DOWNLOADS });
      const begun = await downloads.alive();
      expect(begun === DOWNLOADS, `${begun} of ${DOWNLOADS} downloads began`);
      const steps = await walk(network, plan, { connections, downloads });
      await site.untilHealthy();
      const survived = await downloads.alive(DOWNLOADS_SECONDS);
      const { open } = await downloads.progress();
      return expect(survived === DOWNLOADS, `${survived} of ${open} open downloads went on; ${summary(steps)}`);
    }),
});
