/** Sites that differ from that of the lab: one server for everything, no router, or routers on the tunnel's way. */
import { until } from "../../kit/until.js";
import { connect, hashHeaders, makeRouter, makeServer, useGateways } from "../site/network.js";
import { service } from "../site/objects.js";
import { addressOf, CLIENT, FAMILIES, urlHost, VIP, VIP_PREFIXES, type Addresses } from "../site/plan.js";
import { startRouter } from "../site/router.js";
import type { Server } from "../site/services.js";
import { bgpWith, MANAGER, onSwitch, ROUTER, SmallSite } from "../site/small-site.js";
import { expect, type Check } from "./check.js";
import { innerBytes, inTunnelTo } from "./decoded.js";
import { counted, transfer, whoAnswers } from "./tools.js";

const REQUESTS = 20;

/** Applies the VIPs, and waits until they serve this client and `ananta status` is healthy. */
async function serve(site: SmallSite, vip: Addresses, web: Server, client: string): Promise<void> {
  await site.apply(service("web", vip, [web], false));
  for (const family of FAMILIES)
    await until(`the VIP, ${family}`, () => whoAnswers(site.server(client), urlHost(vip, family), 1));
  await site.untilHealthy();
}

/** Makes requests and transfers in both families. Returns the source addresses that the backend saw. */
async function sourcesSeen(site: SmallSite, vip: Addresses, web: Server, client: string): Promise<string> {
  const answers: string[] = [];
  for (const family of FAMILIES) {
    answers.push(...(await whoAnswers(site.server(client), urlHost(vip, family), REQUESTS)));
    await transfer(site.server(client), urlHost(vip, family), web);
  }
  return answers.map((answer) => answer.split(" ")[0]).join(" and ");
}

const bothOf = (addresses: Addresses): string => FAMILIES.map((family) => addressOf(addresses, family)).join(" and ");

const oneServer: Check = {
  title: "One server with one address is Manager, MUX and backend: it serves a client, and its own programs",
  run: () =>
    SmallSite.run("one", async (site) => {
      await site.addRouterAndClient();
      await site.addServer("solo", MANAGER, [ROUTER]);
      startRouter(site.server("router"), ROUTER.ipv4, [MANAGER.ipv4]);
      site.startManager("solo");
      site.startMux("solo", bgpWith([ROUTER]));
      site.startAgent("solo", MANAGER);
      const web = site.startWeb("solo", MANAGER);
      await serve(site, VIP, web, "client");
      const client = await sourcesSeen(site, VIP, web, "client");
      return expect(
        client === bothOf(CLIENT),
        `nginx saw ${client}; its own server as ${await sourcesSeen(site, VIP, web, "solo")}`,
      );
    }),
};

const restartBesideLateAgent: Check = {
  title: "One server is MUX and backend: its MUX is killed and starts again while its agent is stopped, and it serves",
  run: () =>
    SmallSite.run("late", async (site) => {
      const [vip, client] = [onSwitch(100), onSwitch(50)];
      await site.addServer("solo", MANAGER);
      await site.addServer("client", client);
      site.startManager("solo");
      site.startMux("solo", { kind: "layer2" });
      site.startAgent("solo", MANAGER);
      const web = site.startWeb("solo", MANAGER);
      await serve(site, vip, web, "client");
      const [agent, mux] = [site.pidOf("solo", "agent")!, site.pidOf("solo", "mux")!]; // they serve
      process.kill(agent, "SIGSTOP");
      try {
        process.kill(mux, "SIGKILL");
        await until("the next MUX", () => (site.pidOf("solo", "mux") ?? mux) !== mux);
        const problems = await until("that MUX to judge the host", async () => {
          const all = (await site.problems()).join("; ");
          return (
            /agent has not run|does not answer/.test(all) && /\blive\b/.test(await site.ananta("get muxes")) && all
          );
        });
        const sources = await sourcesSeen(site, vip, web, "client");
        return expect(sources === bothOf(client), `nginx saw ${sources}; ${problems}`);
      } finally {
        process.kill(agent, "SIGCONT");
      }
    }),
};

const noRouter: Check = {
  onlyWithAll: "takes long",
  title: "routes: layer2 on one switch without any router: the VIP serves a neighbour, and programs of a MUX's server",
  run: () =>
    SmallSite.run("flat", async (site) => {
      const [vip, client] = [onSwitch(100), onSwitch(50)];
      const servers = { ctl: MANAGER, lb1: onSwitch(21), lb2: onSwitch(22), web: onSwitch(31), client };
      for (const [name, addresses] of Object.entries(servers)) await site.addServer(name, addresses);
      site.startManager("ctl");
      site.startMux("lb1", { kind: "layer2" });
      site.startMux("lb2", { kind: "layer2" }, "xdp");
      site.startAgent("web", servers.web);
      const web = site.startWeb("web", servers.web);
      await serve(site, vip, web, "client");
      const seen: string[] = [];
      for (const name of ["client", "lb1", "lb2"] as const) {
        const sources = await sourcesSeen(site, vip, web, name);
        seen.push(expect(sources === bothOf(servers[name]), `${name} as ${sources}`));
      }
      return `nginx saw ${seen.join("; ")}`;
    }),
};

const LINKS = [1, 2];
const onLink = (link: number, last: 1 | 2): Addresses => ({
  ipv4: `10.1.${link}.${last}`,
  ipv6: `fd00:1:${link}::${last}`,
});
const RACK: Addresses = { ipv4: "10.2.0.0/24", ipv6: "fd00:2::/64" };
const LEAF: Addresses = { ipv4: "10.2.0.1", ipv6: "fd00:2::1" };
const FAR_WEB: Addresses = { ipv4: "10.2.0.13", ipv6: "fd00:2::13" };

/**
 * Makes a site whose host is behind a second router, and returns its backend. `rules` of nftables apply to all that the
 * first router forwards.
 *
 *     client -- router == two equal links == leaf -- web
 *                 +-- switch -- lb, ctl
 */
async function behindTwoLinks(site: SmallSite, rules: readonly string[]): Promise<Server> {
  const [router, leaf, mux] = [site.server("router"), site.server("leaf"), onSwitch(21)];
  await site.addRouterAndClient();
  await hashHeaders(router);
  await site.addServer("ctl", MANAGER, [ROUTER]);
  await site.addServer("lb", mux, [ROUTER]);
  await makeRouter(leaf);
  for (const n of LINKS)
    await connect(
      { server: router, nic: `link${n}`, ...onLink(n, 1) },
      { server: leaf, nic: `link${n}`, ...onLink(n, 2) },
    );
  await makeServer(site.server("web"));
  await connect({ server: leaf, nic: "web", ...LEAF }, { ...site.nic("web"), ...FAR_WEB });
  await useGateways(site.server("web"), [LEAF]);
  await useGateways(
    leaf,
    LINKS.map((n) => onLink(n, 1)),
  );
  await useGateways(
    router,
    LINKS.map((n) => onLink(n, 2)),
    RACK,
  );
  await useGateways(router, [mux], VIP_PREFIXES);
  await site.on(
    "router",
    `nft 'table inet lab { chain path { type filter hook forward priority 0; ${rules.join("; ")}; }; }'`,
  );
  site.startManager("ctl");
  site.startMux("lb", { kind: "static" });
  site.startAgent("web", FAR_WEB);
  const web = site.startWeb("web", FAR_WEB);
  await serve(site, VIP, web, "client");
  return web;
}

const CONNECTIONS = 200;
/**
 * Of 200 connections that divide by chance, one link gets less than 40 % in one run of 270. For the median of five
 * rounds it is one run of eight million.
 */
const ROUNDS = 5;
const SHARE = { least: 0.4, most: 0.6 };

const equalLinks: Check = {
  onlyWithAll: "takes long",
  title: `Over two equal links, ${CONNECTIONS} connections through the UDP tunnel divide within 40 to 60 %`,
  run: () =>
    SmallSite.run("links", async (site) => {
      const isSyn = `${innerBytes(9, 1)} 6 ${innerBytes(20 + 13, 1)} 2`; // the protocol is TCP, and its flags are SYN
      await behindTwoLinks(
        site,
        LINKS.map((n) => `oifname link${n} ${inTunnelTo(VIP.ipv4)} ${isSyn} counter`),
      );
      const shares: number[] = [];
      for (let round = 0; round < ROUNDS; round++) {
        const before = await counted(site.server("router"), "inet lab");
        await site.on(
          "client",
          `curl -sSf -m 10 --fail-early -H 'Connection: close' 'http://${VIP.ipv4}/who?[1-${CONNECTIONS}]'`,
        );
        const after = await counted(site.server("router"), "inet lab");
        const [first = 0, second = 0] = after.map((count, at) => count - (before[at] ?? 0));
        expect(first + second >= CONNECTIONS, `${first} and ${second} SYNs in the UDP tunnel`);
        shares.push(first / (first + second));
      }
      const median = shares.toSorted((a, b) => a - b)[Math.floor(ROUNDS / 2)] ?? 0;
      const percents = shares.map((share) => (100 * share).toFixed(1));
      return expect(median >= SHARE.least && median <= SHARE.most, `the first link had ${percents.join(", ")} %`);
    }),
};

const onlyUdp: Check = {
  title: "A router drops protocols 4 and 41: the VIP works with default settings",
  run: () =>
    SmallSite.run("filter", async (site) => {
      const web = await behindTwoLinks(site, ["meta l4proto { 4, 41 } drop"]);
      const client = await sourcesSeen(site, VIP, web, "client");
      return expect(client === bothOf(CLIENT), `nginx saw ${client}, and files passed each way`);
    }),
};

export const smallSites: readonly Check[] = [oneServer, restartBesideLateAgent, noRouter, equalLinks, onlyUdp];
