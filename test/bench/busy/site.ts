/**
 * The servers of `bench -- busy`. Each load balancer gets new ones, so that no agent sees the packets of another.
 *
 *     client --- router --- switch -+- lb1, lb2            MUXes, or keepalived with HAProxy or nftables
 *                                   `- web1, web2, web3    the services, at the servers' own addresses
 *
 * The client's server also has the partner that web1 to web3 call.
 */
import { mkdirSync } from "node:fs";
import { resolve } from "node:path";
import { Server } from "../../lab/databases/server.js";
import { shell } from "../../lab/site/commands.js";
import {
  addAddresses,
  connect,
  makeRouter,
  makeServer,
  makeSwitch,
  plugIn,
  useGateways,
} from "../../lab/site/network.js";
import { CLIENT, CLIENT_ROUTER, inFolder, type Addresses } from "../../lab/site/plan.js";
import { startProcess } from "../../lab/site/processes.js";
import { onSwitch, ROUTER } from "../../lab/site/small-site.js";

export const LB1 = new Server("lb1", 11);
export const LB2 = new Server("lb2", 12);
export const BALANCERS = [LB1, LB2];
export const WEB1 = new Server("web1", 21);
export const HOSTS = [WEB1, new Server("web2", 22), new Server("web3", 23)];

export const VIPS = { web: onSwitch(50), dns: onSwitch(51), out: onSwitch(52), held: onSwitch(53) };
export const PORTS = { web: 80, dns: 53, partner: 9000 };

export const addressesOf = ({ address }: Server): Addresses => onSwitch(Number(address.split(".")[3]));

const SOURCES = {
  client: "busy/client.c",
  service: "busy/service.c",
  hold: "busy/hold.c",
  "dns-server": "real/programs/dns-server.c",
};
/**
 * Runs a client or a service ahead of all load balancers. Else six servers' processes, starting at once on this
 * machine's processors, would delay the measurement itself.
 */
export const AHEAD = ["chrt", "--rr", "1"];

export const programPath = (name: keyof typeof SOURCES): string => inFolder("programs", name);

export const startService = (host: string): void =>
  startProcess(`${host}-service`, host, [...AHEAD, programPath("service"), host, String(PORTS.web)]);

export async function makeServers(): Promise<void> {
  mkdirSync(inFolder("programs"), { recursive: true });
  for (const [name, source] of Object.entries(SOURCES))
    await shell(`cc -O2 -o ${inFolder("programs", name)} ${resolve("test", "bench", source)} -lm`);
  await Promise.all([makeSwitch("switch"), makeRouter("router"), makeServer("client")]);
  await plugIn({ server: "switch", nic: "router" }, { server: "router", nic: "eth0" });
  await addAddresses({ server: "router", nic: "eth0", ...ROUTER });
  await connect({ server: "router", nic: "client", ...CLIENT_ROUTER }, { server: "client", nic: "eth0", ...CLIENT });
  await useGateways("client", [CLIENT_ROUTER]);
  startProcess("partner", "client", [...AHEAD, programPath("service"), "partner", String(PORTS.partner)]);
  for (const server of [...BALANCERS, ...HOSTS]) {
    await server.create();
    await addAddresses({ server: server.name, nic: "eth0", ...addressesOf(server) });
    await useGateways(server.name, [ROUTER]);
  }
  for (const { name } of HOSTS) {
    startService(name);
    startProcess(`${name}-dns`, name, [...AHEAD, programPath("dns-server"), String(PORTS.dns)]);
  }
}
