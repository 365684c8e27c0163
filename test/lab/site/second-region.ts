/**
 * A second region behind the upstream router: one server "east" with its own Manager, a name server and a service. It
 * shares nothing with the site of the lab, the region "west", but the file with the global endpoints.
 */
import { rmSync, writeFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { ananta, program, startManager } from "./ananta.js";
import { on } from "./commands.js";
import { removeNamespaces } from "./namespaces.js";
import { connect, makeServer, useGateways } from "./network.js";
import { inFolder, managerAddress, SITE, type Addresses } from "./plan.js";
import { forgetProcesses, startProcess, stopProcess } from "./processes.js";
import { startWeb } from "./services.js";

const EAST_ROUTER: Addresses = { ipv4: "10.21.0.1", ipv6: "fd00:21::1" };
export const EAST: Addresses & { readonly name: string } = { name: "east", ipv4: "10.21.0.2", ipv6: "fd00:21::2" };
/** Manager of the west that is a name server and shows the health of VIPs. */
const WEST_MANAGER = 1;
export const WEST_DNS = managerAddress(WEST_MANAGER);
export const EAST_DNS = EAST.ipv4;
export const HEALTH_PORT = 8053;
/** Zone that both regions share. */
export const ZONE = "global.lab.test";

const dnsOf = (region: "west" | "east"): object => ({
  listen: [`${region === "west" ? WEST_DNS : EAST_DNS}:53`],
  zone: `${region}.lab.test`,
  nameServers: [{ name: `ns.${region}.lab.test`, addresses: [region === "west" ? WEST_DNS : EAST_DNS] }],
  global: {
    zone: ZONE,
    nameServers: [
      { name: `ns1.${ZONE}`, addresses: [WEST_DNS] },
      { name: `ns2.${ZONE}`, addresses: [EAST_DNS] },
    ],
  },
});

/** Runs `ananta` with the Manager of the east. */
export const anantaOfEast = (words: string): Promise<string> =>
  on(EAST.name, `ANANTA_ENDPOINTS=${EAST.ipv4}:7400 node ${program("cli")} ${words}`);

/** Creates the server "east", with its web server. */
export async function startEast(): Promise<void> {
  await makeServer(EAST.name);
  await connect({ server: "upstream", nic: EAST.name, ...EAST_ROUTER }, { server: EAST.name, nic: "eth0", ...EAST });
  await useGateways(EAST.name, [EAST_ROUTER]);
  startWeb(EAST);
}

export function startManagerOfEast(): void {
  const settings = {
    nodeId: 1,
    clusterId: "e".repeat(32),
    dataFolder: inFolder(EAST.name, "data"),
    bootstrap: true,
    replicas: [{ nodeId: 1, raftAddress: `${EAST.ipv4}:7100`, apiAddress: `${EAST.ipv4}:7400` }],
    insecure: true,
    dns: dnsOf("east"),
  };
  const file = inFolder(EAST.name, "manager.json");
  writeFileSync(file, JSON.stringify(settings));
  startProcess("east-manager", EAST.name, ["node", program("manager"), "--config", file]);
}

export async function removeEast(): Promise<void> {
  await removeNamespaces([`${SITE}-${EAST.name}`]);
  forgetProcesses(`${EAST.name}-`);
  rmSync(inFolder(EAST.name), { recursive: true, force: true });
}

/** Restarts one Manager of the west. `isFront`: it is a name server of both regions, and shows the health of VIPs. */
export async function restartManagerOfWest(isFront: boolean): Promise<void> {
  await stopProcess(`manager${WEST_MANAGER}`);
  startManager(WEST_MANAGER, isFront ? { dns: dnsOf("west"), healthAddress: `${WEST_DNS}:${HEALTH_PORT}` } : {});
  await until("the Managers of the west", () => ananta("get vips")); // it may be the only one
}
