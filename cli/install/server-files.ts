/** Settings and units of a server that `init` or `join` sets up. Site files use the same code. */
import type { IpAddress } from "../../lib/core/brands.js";
import { identitySettings, roleFolderOf, SERVER_FOLDER, type ServerRecord } from "../../lib/identity/server-folder.js";
import { CONTROL_CHARACTER } from "../../lib/core/quoting.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import { isKeyedRole } from "../../lib/tls/role-keys.js";
import { ROLE_FACTS, settingsOf } from "../site/process-settings.js";
import { type RenderedFile, serverFiles } from "../site/render.js";
import { type Role, ROLES, type Server, type Settings, type Site, siteSchema } from "../site/site-schema.js";
import { KEYS_UNIT, keysPath } from "../site/systemd-units.js";
import type { LocalServer } from "./local-server.js";
import { hasRoleKeys, SETTINGS_FOLDER, type Setup } from "./setup.js";

export const DATA_FOLDER = "/var/lib/ananta";
export const UNIT_FOLDER = "/etc/systemd/system";
export const USERS_FILE = "/etc/sysusers.d/ananta.conf";
/** Environment file that makes a Manager's first start bootstrap a site or join one (systemd-units.ts). */
export const FIRST_START_FILE = `${SETTINGS_FOLDER}/first-start.env`;

export const KEYS_PATH = "ananta-keys.path";
export const KEYS_SERVICE = "ananta-keys.service";

export const programOf = (role: Role): string => `ananta-${ROLE_FACTS[role].program}`;
export const settingsFileOf = (role: Role): string => `${SETTINGS_FOLDER}/${ROLE_FACTS[role].program}.json`;

/** Roles whose process runs here. A server with the role `manager` runs none while the site has enough Managers. */
export const processesOf = ({ roles, nodeId }: ServerRecord): readonly Role[] =>
  ROLES.filter((role) => roles.includes(role) && (role !== "manager" || nodeId > 0));

/** Paths of the folders in which processes, of one role or of all, keep their data. */
export async function dataFoldersOf(server: LocalServer, only?: Role): Promise<readonly string[]> {
  const programs: readonly string[] = (only === undefined ? ROLES : [only]).map((role) => ROLE_FACTS[role].program);
  const names = await server.list(DATA_FOLDER);
  return names.filter((name) => programs.includes(name.replace(/-\d+$/, ""))).map((name) => `${DATA_FOLDER}/${name}`);
}

/** Listen address for metrics. It is never the server's own: a MUX would not start after that address changes. */
export const opsHostOf = ({ choices }: Setup): IpAddress =>
  (choices.metrics === true ? "0.0.0.0" : "127.0.0.1") as IpAddress;

const identityOf = (setup: Setup, role: Role) =>
  identitySettings(hasRoleKeys(setup) && isKeyedRole(role) ? roleFolderOf(SERVER_FOLDER, role) : SERVER_FOLDER, role);

/** This server as a site file would describe it. */
function describe(setup: Setup, record: ServerRecord): { readonly site: Site; readonly server: Server } {
  const { name, address, choices } = setup;
  const { clusterId, clusterEpoch, nodeId, replicas } = record;
  const { bgp } = choices;
  const common = (role: Role): Settings => ({
    opsAddress: `${opsHostOf(setup)}:${ROLE_FACTS[role].opsPort}`,
    certificates: undefined,
    ...identityOf(setup, role),
  });
  const managers = replicas.map(({ apiAddress }) => apiAddress);
  const site = siteSchema.parse({
    clusterId,
    clusterEpoch,
    interface: setup.interface,
    users: hasRoleKeys(setup) ? "separate" : "shared",
    routers: bgp?.routers.map((router, at) => ({ name: `router-${at + 1}`, address: router, asn: bgp.routerAsn })),
    managers: { ...common("manager"), replicas },
    muxes: { ...common("mux"), managers, routes: bgp === null ? { kind: "layer2" } : { asn: bgp.asn } },
    hosts: { ...common("host"), managers },
    servers: [{ name, address, roles: processesOf(record), ...(nodeId > 0 ? { nodeId } : {}) }],
  });
  return { site, server: site.servers[0]! }; // listed above
}

export function firstSettingsOf(setup: Setup, record: ServerRecord, role: Role): Settings {
  const { site, server: planned } = describe(setup, record);
  return settingsOf(site, planned, role);
}

/**
 * Returns the files that are missing or outdated, with absolute paths. Existing settings belong to the operator: they
 * stay, and the units are derived from them. Only the key paths follow `setup`, as the units' Unix users do.
 */
export async function filesToWrite(
  server: LocalServer,
  setup: Setup,
  record: ServerRecord,
): Promise<readonly RenderedFile[]> {
  if (processesOf(record).length === 0) return [];
  const { site, server: planned } = describe(setup, record);
  const present = new Map<Role, Settings>();
  const kept = new Set<string>();
  for (const role of planned.roles) {
    const text = await server.read(settingsFileOf(role));
    if (text === null) continue;
    const settings = settingsIn(text) ?? settingsOf(site, planned, role);
    const identity = identityOf(setup, role);
    const moves =
      setup.roleKeys !== undefined && isKeyedRole(role) && settings["serverFolder"] !== identity.serverFolder;
    present.set(role, moves ? { ...settings, ...identity } : settings);
    if (!moves) kept.add(settingsFileOf(role));
  }
  const rendered = serverFiles(site, planned, (role) => present.get(role) ?? settingsOf(site, planned, role));
  const files: RenderedFile[] = [];
  for (const file of [...rendered.map(({ path, text }) => ({ path: `/${path}`, text })), ...keyUnits(planned.roles)]) {
    const { path } = file;
    const isWanted = path.startsWith(SETTINGS_FOLDER) ? !kept.has(path) : server.hasSystemd;
    if (isWanted && (await server.read(path)) !== file.text) files.push(file);
  }
  return files;
}

const keyUnits = (roles: readonly Role[]): readonly RenderedFile[] =>
  roles.some(isKeyedRole)
    ? [
        { path: `${UNIT_FOLDER}/${KEYS_SERVICE}`, text: KEYS_UNIT },
        { path: `${UNIT_FOLDER}/${KEYS_PATH}`, text: keysPath(roles) },
      ]
    : [];

/**
 * Parses a settings file; null: no unit can be made from it. The processes' shared Unix user may write the file, so
 * `dataFolder` must not be able to inject a line into a unit.
 */
function settingsIn(text: string): Settings | null {
  try {
    const value: unknown = JSON.parse(text.replace(/^\uFEFF/, ""));
    return isMapping(value) && !CONTROL_CHARACTER.test(String(value["dataFolder"])) ? value : null;
  } catch {
    return null; // the process names the mistake when it starts
  }
}
