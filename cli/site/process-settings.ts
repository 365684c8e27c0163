/**
 * Settings files of a site's processes. Values come from the site itself, the settings of the role (`managers`,
 * `muxes`, `hosts`) and those of the server (`manager`, `mux`, `host`). Later sources override earlier ones.
 */
import type { z } from "zod";
import { agentSettings } from "../../agent/settings.js";
import { endpointText } from "../../lib/core/address.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import { managerSettings } from "../../manager/settings.js";
import { muxSettings } from "../../mux/settings.js";
import type { Role, Router, Server, Settings, Site } from "./site-schema.js";

export const RAFT_PORT = 7_100;
export const API_PORT = 7_400;
const DNS_PORT = 53;

interface RoleFacts {
  /** Name of the program without "ananta-"; also that of its settings file. */
  readonly program: "manager" | "mux" | "agent";
  readonly schema: z.ZodObject;
  /** Field of the site with settings for all processes of the role. */
  readonly group: "managers" | "muxes" | "hosts";
  /** Port on loopback for metrics and health. */
  readonly opsPort: number;
  /** Settings that are derived from the rest of the site file, which must not set them directly. */
  readonly derived: readonly string[];
}

export const ROLE_FACTS: Readonly<Record<Role, RoleFacts>> = {
  manager: {
    program: "manager",
    schema: managerSettings,
    group: "managers",
    opsPort: 7_500,
    derived: ["nodeId", "clusterId", "clusterEpoch", "replicas", "bootstrap", "join", "tls"],
  },
  mux: {
    program: "mux",
    schema: muxSettings,
    group: "muxes",
    opsPort: 7_501,
    derived: ["name", "clusterId", "managers", "tls"],
  },
  host: {
    program: "agent",
    schema: agentSettings,
    group: "hosts",
    opsPort: 7_502,
    derived: ["name", "clusterId", "managers", "tls"],
  },
};

export const serversWith = (site: Site, role: Role): readonly Server[] =>
  site.servers.filter(({ roles }) => roles.includes(role));

/** Managers in the order of their node ids. */
const managersOf = (site: Site): readonly Server[] =>
  [...serversWith(site, "manager")].sort((a, b) => (a.nodeId ?? 0) - (b.nodeId ?? 0));

const endpoint = ({ address }: Server, port: number): string => endpointText(address, port);

/** API addresses of all Managers. */
export const managerAddresses = (site: Site): readonly string[] =>
  managersOf(site).map((manager) => endpoint(manager, API_PORT));

/** The MUX's BGP peers: routers that list it in `muxes`, and routers without that field. */
export const routersOf = (site: Site, mux: Server): readonly Router[] =>
  site.routers.filter(({ muxes }) => muxes === undefined || muxes.includes(mux.name));

/** Folder with the certificate of a process. */
export const certificatesOf = (role: Role): string => `/etc/ananta/certificates/${ROLE_FACTS[role].program}`;

export function settingsOf(site: Site, server: Server, role: Role): Settings {
  const { group, opsPort } = ROLE_FACTS[role];
  const complete = (derived: Settings): Settings => merged(merged(derived, site[group] ?? {}), server[role] ?? {});
  const common = {
    clusterId: site.clusterId,
    tls: site.tls,
    ...(site.tls === "off" ? {} : { certificates: certificatesOf(role) }),
    opsAddress: `127.0.0.1:${opsPort}`,
  };
  if (role === "manager") {
    const replicas = managersOf(site).map((manager) => ({
      nodeId: manager.nodeId,
      raftAddress: endpoint(manager, RAFT_PORT),
      apiAddress: endpoint(manager, API_PORT),
    }));
    // A restored cluster starts in a new folder, so that the data from before the restore is kept.
    const dataFolder = `/var/lib/ananta/manager${site.clusterEpoch === 1 ? "" : `-${site.clusterEpoch}`}`;
    const derived = { nodeId: server.nodeId, ...common, clusterEpoch: site.clusterEpoch, dataFolder, replicas };
    // Without TLS on every connection, only this setting lets a Manager listen beyond loopback.
    const settings = complete(site.tls === "required" ? derived : { ...derived, insecure: true });
    const { dns } = settings;
    return isMapping(dns) ? { ...settings, dns: { listen: [endpoint(server, DNS_PORT)], ...dns } } : settings;
  }
  const derived = { name: server.name, ...common, managers: managerAddresses(site) };
  const io = { kind: role === "mux" ? "xdp" : "linux", interface: server.interface ?? site.interface };
  if (role === "host") return complete({ ...derived, dataFolder: "/var/lib/ananta/agent", io });
  const settings = complete({ ...derived, dataFolder: "/var/lib/ananta/mux", io, routes: { kind: "bgp" } });
  return { ...settings, routes: routesOf(site, server, settings["routes"]) };
}

function routesOf(site: Site, mux: Server, routes: unknown): unknown {
  if (!isMapping(routes) || routes["kind"] !== "bgp") return routes;
  const routers = routersOf(site, mux).map(({ address, asn, passwordFile }) => ({
    address,
    asn,
    ...(passwordFile === undefined ? {} : { passwordFile }),
  }));
  return { ...routes, routers };
}

/** Adds `over` to `base`. Mappings are merged, unless they are of another `kind`; other values are replaced. */
function merged(base: Settings, over: Settings): Settings {
  const result: Record<string, unknown> = { ...base };
  for (const [key, value] of Object.entries(over)) {
    const below = isMapping(result[key]) ? result[key] : null;
    const isSameKind = isMapping(value) && (value["kind"] ?? below?.["kind"]) === below?.["kind"];
    result[key] = below !== null && isMapping(value) && isSameKind ? merged(below, value) : value;
  }
  return result;
}
