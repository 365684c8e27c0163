/**
 * The smallest site that survives the loss of a server. Each server is MUX and backend, and the first one is also the
 * only Manager.
 *
 *     client -- router -- switch -- first, second
 */
import { until } from "../../kit/until.js";
import { service } from "../site/objects.js";
import { addressOf, FAMILIES, urlHost, VIP } from "../site/plan.js";
import { nextHopsAt, startRouter } from "../site/router.js";
import { bgpWith, MANAGER, onSwitch, ROUTER, SmallSite } from "../site/small-site.js";
import { expect, firstAlways, measured, type Check } from "./check.js";
import { NewConnections } from "./open-connections.js";
import { randomFile, whoAnswers } from "./tools.js";

const SERVERS = { first: MANAGER, second: onSwitch(13) };
const VIPS = FAMILIES.map((family) => addressOf(VIP, family));
const REQUESTS = 20;
/** Time in ms for which the other server must go on alone: longer than its lease, and than the hold time of BGP. */
const ALONE_MS = 12_000;

/** Returns when the router uses both MUXes, and both backends answer. */
async function build(site: SmallSite): Promise<void> {
  const servers = Object.entries(SERVERS);
  await site.addRouterAndClient();
  for (const [name, addresses] of servers) await site.addServer(name, addresses, [ROUTER]);
  startRouter(site.server("router"), ROUTER.ipv4, [SERVERS.first.ipv4, SERVERS.second.ipv4]);
  site.startManager("first");
  const backends = servers.map(([name, addresses]) => {
    site.startMux(name, bgpWith([ROUTER]));
    site.startAgent(name, addresses);
    return site.startWeb(name, addresses);
  });
  await site.apply(service("web", VIP, backends, false));
  await randomFile(backends, 1);
  for (const family of FAMILIES)
    await until(`two MUXes and two backends, ${family}`, async () => {
      const hops = await nextHopsAt(site.server("router"), addressOf(VIP, family));
      return (
        hops.length === 2 && (await whoAnswers(site.server("client"), urlHost(VIP, family), REQUESTS)).length === 2
      );
    });
  await site.untilHealthy();
}

const switchedOff = (name: keyof typeof SERVERS): Check => ({
  title: `Two servers, each MUX and backend, the only Manager on the first: the ${name} is switched off, and the VIP serves`,
  run: () =>
    SmallSite.run("two", async (site) => {
      await build(site);
      const client = site.server("client");
      const connections = new NewConnections(client, "/1M");
      await connections.untilWorking(VIPS);
      const offMs = performance.now();
      // Nothing leaves the server from now on, not even a reset or the end of a BGP session.
      await site.on("switch", `ip link set ${name} down`);
      const workingMs = performance.now() - offMs + (await connections.untilWorking(VIPS));
      const answers = new Set<string>();
      for (const untilMs = performance.now() + ALONE_MS; performance.now() < untilMs;)
        for (const family of FAMILIES)
          for (const answer of await whoAnswers(client, urlHost(VIP, family), 2))
            answers.add(answer.split(" ")[1] ?? "");
      return expect(
        answers.size <= FAMILIES.length,
        `new connections worked after ${measured("serverLossMs", workingMs)}; then ${[...answers].join(" and ")} answered all`,
      );
    }),
});

export const twoServers: readonly Check[] = firstAlways([switchedOff("first"), switchedOff("second")]);
