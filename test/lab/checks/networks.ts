/** Servers with several networks (`site/three-networks.ts`). */
import { readFileSync } from "node:fs";
import type { Holder } from "../../../cli/status/address-holders.js";
import { until } from "../../kit/until.js";
import { addAddresses, connect, hardwareAddress, makeRouter, makeServer, useGateways } from "../site/network.js";
import { pool, service, vipOnly } from "../site/objects.js";
import { type Addresses, CLIENT, CLIENT_ROUTER, FAMILIES, inFolder, urlHost, VIP } from "../site/plan.js";
import { BGP_PASSWORD, MUX_ASN, nextHopsAt, ROUTER_ASN, startRouter } from "../site/router.js";
import { MANAGER, onSwitch, ROUTER, SmallSite } from "../site/small-site.js";
import { addressPool, inDmz, type Name, NAMES, NETWORKS, SERVERS, ThreeNetworks } from "../site/three-networks.js";
import { type Check, expect, measured } from "./check.js";
import { NewConnections } from "./open-connections.js";
import { captured } from "./tcpdump.js";
import { randomFile, transfer, whoAnswers } from "./tools.js";

const { lan, dmz } = NETWORKS;
const both = ({ ipv4, ipv6 }: Addresses): readonly string[] => [ipv4, ipv6];

/** Waits until so many backends answer the client in both families. */
async function untilServed(site: SmallSite, client: string, vip: Addresses, backends: number): Promise<void> {
  for (const family of FAMILIES)
    await until(`${backends} backends to answer ${client} at ${urlHost(vip, family)}`, async () => {
      await site.on(client, `curl -sSf -m 1 http://${urlHost(vip, family)}/who`);
      return (await whoAnswers(site.server(client), urlHost(vip, family), 4 * backends)).length === backends;
    });
}

async function untilWhole(site: SmallSite): Promise<void> {
  for (const { client, vip, members } of Object.values(NETWORKS)) await untilServed(site, client, vip, members.length);
  await site.untilHealthy();
}

const untilProblem = (site: SmallSite, text: string): Promise<string> =>
  until(`status to say "${text}"`, async () => (await site.problems()).find((problem) => problem.includes(text)));

const holderOf = (site: SmallSite, address: string, reason = ""): Promise<Holder> =>
  until(`one holder of ${address}`, async () => {
    const { addresses } = JSON.parse(await site.ananta("status -o json || true", "office")) as { addresses: Holder[] };
    const [first, second] = addresses.filter((holder) => holder.address === address);
    return second === undefined && first?.reason.includes(reason) === true && first;
  });

const inThreeNetworks = (run: (site: SmallSite, nets: ThreeNetworks) => Promise<string>) => (): Promise<string> =>
  SmallSite.run("nets", async (site) => {
    const nets = new ThreeNetworks(site);
    await nets.build();
    await randomFile([...nets.backends.values()], 1);
    await untilWhole(site);
    return run(site, nets);
  });

/** Runs `action`, and throws if a network has heard of another one's VIP, also when its client asks for it. */
async function keptApart(site: SmallSite, action: () => Promise<void>): Promise<void> {
  const places = [
    { client: "office", nic: "eth0", own: lan.vip, foreign: [dmz.vip, VIP].flatMap(both) },
    { client: "visitor", nic: "dmz", own: dmz.vip, foreign: [lan.vip, VIP].flatMap(both) },
  ];
  const dumps = places.map(({ client, nic }) => ({ ...site.nic(client, nic), filter: "-e -Q in arp or icmp6" }));
  const heard = await captured(dumps, async () => {
    await action();
    await Promise.all(
      places.flatMap(({ client, nic, foreign }) =>
        foreign.map((vip) => site.on(client, `ip route add ${vip} dev ${nic}; ping -c 1 -W 1 ${vip} || true`)),
      ),
    );
  });
  for (const [at, { client, own, foreign }] of places.entries()) {
    const about = (vip: string) => heard[at]!.filter((line) => line.includes(vip) && !line.includes("802.1Q"));
    expect(about(own.ipv4).length > 0, `${client} heard nothing of its own VIP`);
    expect(foreign.flatMap(about).length === 0, `${client} heard ${foreign.flatMap(about).join("\n")}`);
  }
  const birdc = (words: string) =>
    site.on("router", `birdc -s ${inFolder(`${site.server("router")}-bird.ctl`)} ${words}`);
  // The router's filter would hide routes of other networks, but it counts them.
  const updates = (await birdc("show protocols all")).matchAll(/Import updates: +\d+ +\d+ +(\d+)/g);
  const filtered = [...updates].map(([, count]) => count).join("");
  expect(/^0+$/.test(filtered), `the router has filtered routes: ${filtered}`);
  const route = await birdc(`show route all ${VIP.ipv4}/32`);
  expect(route.includes("(65000,100)"), route);
}

const eachServerOff: Check = {
  title:
    "Several networks: LAN, DMZ and BGP each have a pool and stay apart, while each server in turn is switched off",
  onlyWithAll: "takes long",
  run: inThreeNetworks(async (site, nets) => {
    const clients = Object.entries(NETWORKS).map(([name, { client, vip }]) => ({
      name,
      vips: both(vip),
      connections: new NewConnections(site.server(client), "/1M"),
    }));
    const seen: string[] = [];
    await keptApart(site, async () => {
      for (const server of NAMES) {
        for (const { vips, connections } of clients) await connections.untilWorking(vips);
        const offMs = performance.now();
        await nets.switchOff(server);
        const times = clients.map(async ({ name, vips, connections }) => {
          const tookMs = performance.now() - offMs + (await connections.untilWorking(vips));
          return `${name} ${measured(`${name}FailoverMs`, tookMs)}`;
        });
        seen.push(`without ${server}: ${(await Promise.all(times)).join(", ")}`);
        await nets.switchOn(server);
        await untilWhole(site);
      }
    });
    return `the DMZ is ${nets.hasVlan ? "a VLAN" : "on second NICs, since this kernel has no VLANs"}; ${seen.join("; ")}`;
  }),
};

const faultsOfTheDmz: Check = {
  title: "Several networks: status names the holder, a host without a route to the DMZ, and a DMZ without a MUX",
  onlyWithAll: "takes long",
  run: inThreeNetworks(async (site, nets) => {
    await untilServed(site, "s1", dmz.vip, dmz.members.length);
    const first = (await holderOf(site, dmz.vip.ipv4)).mux;
    const exposed = await site.ananta(`expose dmz --port 80:8080 --to ${NAMES.join()} 2>&1 || echo "exit $?"`);
    expect(/on s3: no route leads from s3 .*exit 3/s.test(exposed), exposed);
    await untilProblem(site, "no route leads from s3 to clients in 10.30.0.0/24");
    await site.on(first, "ip link del dmz");
    const second = (await holderOf(site, dmz.vip.ipv4, `${first} left`)).mux;
    await until("onMove", () => readFileSync(nets.moves, "utf8").includes(`${first} released ${dmz.vip.ipv4} dmz`));
    const described = await site.ananta("describe vip dmz");
    expect(described.includes(`${second} (dmz) since`), described);
    await site.on(second, "ip link set dmz down");
    const problem = await untilProblem(site, `no MUX can announce ${dmz.vip.ipv4}`);
    await untilServed(site, lan.client, lan.vip, NAMES.length);
    await site.on(second, "ip link set dmz up");
    for (const [at, name] of NAMES.entries())
      await (name === second
        ? addAddresses({ ...site.nic(name, "dmz"), ...inDmz(11 + at) })
        : nets.joinDmz(name, 11 + at));
    await site.untilHealthy();
    await until(
      "three backends in the DMZ",
      async () => (await whoAnswers(site.server(dmz.client), dmz.vip.ipv4, 12)).length === 3,
    );
    return problem;
  }),
};

const divided: Check = {
  title:
    "Several networks: a holder that is cut off from the backend gives way, and neighbours are right after the repair",
  onlyWithAll: "takes long",
  run: inThreeNetworks(async (site) => {
    const alone = (await holderOf(site, lan.vip.ipv4)).mux as Name;
    const others = NAMES.filter((name) => name !== alone);
    const [mac, vips] = [await hardwareAddress(site.nic(alone)), both(lan.vip)];
    await site.apply(
      service(
        "lan",
        lan.vip,
        others.map((name) => SERVERS[name]),
        false,
      ),
    );
    const connections = new NewConnections(site.server(lan.client), "/1M");
    await connections.untilWorking(vips);
    // ARP and neighbour discovery are lost, too.
    const rules = `iifname ${alone} oifname { ${others.join()} } drop; iifname { ${others.join()} } oifname ${alone} drop`;
    await site.on("switch", `nft 'table bridge split { chain f { type filter hook forward priority 0; ${rules}; }; }'`);
    const cutMs = await connections.untilWorking(vips);
    await until(`${alone} to be lost`, async () =>
      (await site.ananta("status || true", "office")).includes(`MUX ${alone} is lost`),
    );
    for (let round = 0; round < 10; round++) {
      await site.on(lan.client, "ip neigh flush dev eth0");
      for (const family of FAMILIES) await whoAnswers(site.server(lan.client), urlHost(lan.vip, family), 1);
      const entries = await site.on(lan.client, vips.map((vip) => `ip neigh show ${vip}`).join(";"));
      expect(!entries.includes(mac), `${alone} has answered: ${entries}`);
    }
    await site.on("switch", "nft delete table bridge split");
    const healedMs = await connections.untilWorking(vips);
    await site.untilHealthy();
    await until("the neighbour to have the holder", async () => {
      const holder = await hardwareAddress(site.nic((await holderOf(site, lan.vip.ipv4)).mux));
      return (await site.on(lan.client, `ip neigh show ${lan.vip.ipv4}`)).includes(holder);
    });
    return `new connections worked ${measured("cutOffMs", cutMs)} after the cut, and ${measured("healedMs", healedMs)} after its end`;
  }),
};

/** Starts "solo" with all roles. Its eth1 leads to `neighbour`. */
async function startSolo(site: SmallSite, neighbour: string, routes: object) {
  await site.addRouterAndClient();
  await site.addServer("solo", MANAGER, [ROUTER]);
  await connect({ ...site.nic(neighbour), ...inDmz(1) }, { ...site.nic("solo", "eth1"), ...inDmz(12) });
  site.startManager("solo");
  site.startMux("solo", routes);
  site.startAgent("solo", MANAGER);
  return site.startWeb("solo", MANAGER);
}

/** Adds the router "edge" with the client "partner" behind it, and returns the router. */
async function addEdge(site: SmallSite): Promise<string> {
  const [edge, partner] = [site.server("edge"), site.server("partner")];
  await makeRouter(edge);
  await makeServer(partner);
  await connect({ ...site.nic("edge", "partner"), ...CLIENT_ROUTER }, { ...site.nic("partner"), ...CLIENT });
  await useGateways(partner, [CLIENT_ROUTER]);
  return edge;
}

const secondNic: Check = {
  title: "Several networks: layer2 finds the second NIC by itself, and an address of no network harms no other",
  run: () =>
    SmallSite.run("nic", async (site) => {
      await makeServer(site.server("visitor"));
      const web = await startSolo(site, "visitor", { kind: "layer2" });
      const closed = [
        pool("none", [], { more: "  allDown: reject\n" }),
        vipOnly("none", inDmz(101).ipv4, "{ name: http, protocol: tcp, port: 80, pool: none }"),
      ];
      await site.apply([...service("lan", lan.vip, [web], false), ...service("dmz", dmz.vip, [web], false), ...closed]);
      for (const client of ["visitor", "solo"]) await untilServed(site, client, dmz.vip, 1);
      for (const family of FAMILIES) await transfer(site.server("visitor"), urlHost(dmz.vip, family), web);
      for (const vip of both(dmz.vip)) await site.on("visitor", `ping -c 1 -w 10 ${vip}`);
      const refusal = await site.on("visitor", `curl -sv -m 10 http://${inDmz(101).ipv4}/ 2>&1 || true`);
      expect(refusal.includes("Connection refused"), refusal);
      await site.apply([vipOnly("far", VIP.ipv4, "{ name: http, protocol: tcp, port: 8080, pool: lan }")]);
      const problem = await untilProblem(site, `no MUX can announce ${VIP.ipv4}`);
      const problems = await site.problems();
      expect(!problems.join().includes("not ready"), problems.join("; "));
      await untilServed(site, "client", onSwitch(100), 1);
      await site.on("router", `ip route add ${VIP.ipv4} dev eth0`);
      await site.untilHealthy();
      await site.ananta("delete vip dmz");
      await until(
        "the route for own calls to go",
        async () => (await site.on("solo", `ip route show ${dmz.vip.ipv4}`)) === "",
      );
      return problem;
    }),
};

const routerOfTheDmz: Check = {
  title: "Several networks: clients behind the router of a DMZ get their answers by the server's policy rule",
  onlyWithAll: "takes long",
  run: () =>
    SmallSite.run("rule", async (site) => {
      await addEdge(site);
      const web = await startSolo(site, "edge", { kind: "layer2" });
      await site.apply([...service("lan", lan.vip, [web], false), ...service("dmz", dmz.vip, [web], false)]);
      const [router, own] = [inDmz(1), inDmz(12)];
      await site.on(
        "solo",
        `ip route add default via ${router.ipv4} table 30; ip rule add from ${own.ipv4}/24 table 30
         ip -6 route add default via ${router.ipv6} table 30; ip -6 rule add from ${own.ipv6} table 30`,
      );
      // Both clients have the same address, so only the VIP tells their answers apart.
      for (const [client, vip] of Object.entries({ partner: dmz.vip, client: lan.vip })) {
        await untilServed(site, client, vip, 1);
        for (const family of FAMILIES) await transfer(site.server(client), urlHost(vip, family), web);
        for (const address of both(vip)) await site.on(client, `ping -c 1 -w 10 ${address}`);
      }
      await site.untilHealthy();
      return "transfers and ping in both families, through each router";
    }),
};

const secondRouter: Check = {
  title: "Several networks: only the BGP router at the second NIC gets the routes of its pool",
  onlyWithAll: "takes long",
  run: () =>
    SmallSite.run("edge", async (site) => {
      const edge = await addEdge(site);
      const routers = [{}, { address: inDmz(1).ipv4, interface: "eth1" }].map((own) => ({
        ...own,
        asn: ROUTER_ASN,
        password: BGP_PASSWORD,
      }));
      const web = await startSolo(site, "edge", { kind: "bgp", asn: MUX_ASN, bfd: {}, routers });
      await useGateways(site.server("solo"), [inDmz(1)], CLIENT);
      startRouter(site.server("router"), ROUTER.ipv4, [MANAGER.ipv4]);
      startRouter(edge, inDmz(1).ipv4, [inDmz(12).ipv4]);
      await site.apply([addressPool("edge", VIP, "interfaces: [eth1]"), ...service("web", VIP, [web], false)]);
      await untilServed(site, "partner", VIP, 1);
      await site.untilHealthy();
      const hopsAt = async (router: string) =>
        (await Promise.all(both(VIP).map((vip) => nextHopsAt(router, vip)))).flat().join();
      const [own, other] = [await hopsAt(edge), await hopsAt(site.server("router"))];
      expect(own === both(inDmz(12)).join() && other === "", `next hops ${own}, and ${other} at the other router`);
      await site.on("edge", "ip link set eth0 down");
      return untilProblem(site, `no MUX can announce ${VIP.ipv4}`);
    }),
};

export const networks: readonly Check[] = [
  secondNic,
  routerOfTheDmz,
  secondRouter,
  eachServerOff,
  faultsOfTheDmz,
  divided,
];
