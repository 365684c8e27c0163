/**
 * The site file of the lab. `ananta site render` turns it into the settings of all processes, which require TLS. Each
 * process then runs with the files of its server's folder, because all servers share the files of this machine.
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { renderSite, type RenderedFile } from "../../../cli/site/render.js";
import { readSite } from "../../../cli/site/site-file.js";
import type { Settings } from "../../../cli/site/site-schema.js";
import { shell } from "./commands.js";
import {
  ALL_BACKENDS,
  CLUSTER_ID,
  hostCable,
  hostsOf,
  inFolder,
  managerAddress,
  muxCable,
  serverSide,
} from "./plan.js";
import { BGP_PASSWORD, MUX_ASN, ROUTER_ASN } from "./router.js";
import { managerNumbers, muxNumbers } from "./size.js";
import { wiring } from "./wiring.js";

/**
 * Address at which MUX and agent report health and metrics, on their own server. The port is below the ephemeral
 * range: in it, a client that waits for the process could connect to itself, and so take the port.
 */
export const OPS_ADDRESS = "127.0.0.1:21100";
/** Port of the first Manager for health and metrics; the others follow. */
const MANAGER_OPS_PORT = 21_101;
/** Zone of the Managers' DNS servers. */
export const DNS_ZONE = "lab.example.com";
const PASSWORD_FILE = inFolder("bgp-password");
const OPERATOR_CERTIFICATES = inFolder("operator");

/** Settings of one process that differ from those of the others, by the name of its server. */
type Own = Readonly<Record<string, Settings>>;

/** Returns an entry for each address of a router, with the MUXes that have it as their gateway. */
function routers(): readonly object[] {
  const gatewaysOf = (mux: number): readonly string[] =>
    wiring()
      .gateways(muxCable(mux))
      .map(({ ipv4 }) => ipv4);
  return [...new Set(muxNumbers().flatMap(gatewaysOf))].map((address, at) => ({
    name: `router-${at + 1}`,
    address,
    asn: ROUTER_ASN,
    passwordFile: PASSWORD_FILE,
    muxes: muxNumbers().flatMap((n) => (gatewaysOf(n).includes(address) ? [`mux-${n}`] : [])),
  }));
}

function siteFiles(own: Own): readonly RenderedFile[] {
  const numbered = (prefix: string, role: string, numbers: readonly number[], address: (n: number) => string) =>
    numbers.map((n) => {
      const name = `${prefix}${n}`;
      return { name, address: address(n), roles: [role], ...(own[name] === undefined ? {} : { [role]: own[name] }) };
    });
  const site = {
    clusterId: CLUSTER_ID,
    interface: "eth0",
    managers: {
      dns: {
        zone: DNS_ZONE,
        nameServers: managerNumbers().map((n) => ({ name: `ns${n}.${DNS_ZONE}`, addresses: [managerAddress(n)] })),
      },
    },
    muxes: { opsAddress: OPS_ADDRESS, routes: { asn: MUX_ASN } },
    hosts: { opsAddress: OPS_ADDRESS },
    routers: routers(),
    servers: [
      ...numbered("manager-", "manager", managerNumbers(), managerAddress).map((server, at) => ({
        ...server,
        nodeId: at + 1,
        manager: { opsAddress: `127.0.0.1:${MANAGER_OPS_PORT + at}` }, // they share a namespace
      })),
      ...numbered("mux-", "mux", muxNumbers(), (n) => serverSide(muxCable(n)).ipv4),
      ...numbered("host-", "host", hostsOf(ALL_BACKENDS), (n) => serverSide(hostCable(n)).ipv4),
    ],
  };
  const read = readSite("site.yaml", JSON.stringify(site));
  if ("problems" in read) throw new Error(read.problems.join("\n"));
  return renderSite(read.site);
}

/** Writes the files of all servers, with the certificates of their processes. */
export async function writeSite(): Promise<void> {
  writeFileSync(PASSWORD_FILE, `${BGP_PASSWORD}\n`);
  for (const { path, text } of siteFiles({})) {
    const file = inFolder("rendered", path);
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, text);
  }
  const commands = `sh rendered/certificates.sh; ananta certs create operator/lab --out ${OPERATOR_CERTIFICATES}`;
  await shell(`cd ${inFolder()}; PATH=${resolve("node_modules", ".bin")}:$PATH; ${commands}`, 300);
}

/** Returns the settings of a process, `program` "mux" on server "mux-1", with `own` settings beside those of all. */
export function settingsOn(server: string, program: string, own: Settings = {}): Settings {
  const path = `${server}/etc/ananta/${program}.json`;
  const file = siteFiles({ [server]: own }).find((rendered) => rendered.path === path);
  if (file === undefined) throw new Error(`the site has no ${path}`);
  const text = file.text
    .replaceAll("/etc/ananta", inFolder("rendered", server, "etc/ananta"))
    .replaceAll("/var/lib/ananta", inFolder("data", server));
  return JSON.parse(text) as Settings;
}

/** Variables with which `ananta` reaches the Managers as an operator. */
export const connectionOfOperator = (): string => {
  const endpoints = managerNumbers().map((n) => `${managerAddress(n)}:7400`);
  return `ANANTA_ENDPOINTS=${endpoints.join(",")} ANANTA_CERTIFICATES=${OPERATOR_CERTIFICATES}`;
};
