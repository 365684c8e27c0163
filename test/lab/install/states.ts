/** The states in which checks hand the systems to each other, and the differences between the systems and a state. */
import { labProgram, on } from "../site/commands.js";
import { SYSTEMS, WEB1, WEB2 } from "./lan.js";
import { VERSION } from "./packages.js";
import { VIP } from "./readme.js";
import type { System } from "./system.js";

export const CERTIFICATE_SECONDS = 120;

export interface State {
  readonly hasPackage: boolean;
  /** Servers of the site that the commands of the README have made. The other systems belong to no site. */
  readonly servers: readonly System[];
  readonly initOptions?: string;
}

export const STATES = {
  bare: { hasPackage: false, servers: [] },
  installed: { hasPackage: true, servers: [] },
  "two servers": { hasPackage: true, servers: [WEB1, WEB2] },
  "three servers": { hasPackage: true, servers: SYSTEMS },
  "short certificates": {
    hasPackage: true,
    servers: SYSTEMS,
    initOptions: `--certificate-life ${CERTIFICATE_SECONDS}s`,
  },
} satisfies Record<string, State>;

export type StateName = keyof typeof STATES;

const WRITTEN = "find /etc/ananta /var/lib/ananta /etc/systemd/system -type f -path '*ananta*' 2>/dev/null || true";
const OBJECTS = "ananta get vips,pools,addresspools -o name | sort";
/** The revision does not count: all packages have the present sources. */
const PACKAGE = "dpkg-query --show --showformat '${Version}' ananta 2>/dev/null | cut -d - -f 1";
const UNITS = "systemctl is-active ananta-manager ananta-mux ananta-agent";
/** With least connections, a server that has just booted gets all until it has as many as `Load` keeps to another. */
const HELD_CONNECTIONS = 100;

export const namesOf = (systems: readonly System[]): readonly string[] => systems.map(({ name }) => name);

function differs(what: string, seen: string, wanted: string): readonly string[] {
  const words = seen.trim().replaceAll(/\s+/g, " ");
  return words === wanted ? [] : [`${what}: "${words}" instead of "${wanted}"`];
}

/** Returns one line for each difference. */
export async function differencesFrom({ hasPackage, servers }: State): Promise<readonly string[]> {
  const ofSystem = async (system: System): Promise<readonly string[]> => {
    if (!system.isOn) return [`${system.name} is off`];
    const ask = async (script: string): Promise<string> => (await system.attempt(script)).output;
    return [
      ...differs(`the package of ${system.name}`, await ask(PACKAGE), hasPackage ? VERSION : ""),
      ...(servers.includes(system)
        ? differs(`the units of ${system.name}`, await ask(UNITS), "active active active")
        : await leftFiles(system)),
    ];
  };
  const addresses = await on("client", "ip -4 -oneline address show dev eth0 | awk '{print $4}'");
  const found = [
    ...(await Promise.all(SYSTEMS.map(ofSystem))).flat(),
    ...differs("the addresses of the client", addresses, "10.0.0.2/24"),
  ];
  if (found.length > 0 || servers.length === 0) return found;
  const { output } = await WEB1.attempt(OBJECTS);
  return [
    ...differs("the objects", output, "addresspool/default backendpool/web vip/web"),
    ...(await otherMembers(servers)),
    ...(await otherService(servers)),
  ];
}

/** Names the settings, data and units of a system that should belong to no site. */
export const leftFiles = async (system: System): Promise<readonly string[]> =>
  differs(`the files of ${system.name}`, await system.run(WRITTEN), "");

/** Empty if the site lists these servers, MUXes and hosts, and no others. */
export async function otherMembers(servers: readonly System[]): Promise<readonly string[]> {
  const [first = WEB1] = servers;
  const found: string[] = [];
  for (const command of ["ananta server list", "ananta get muxes", "ananta get hosts"]) {
    const names = new Set((await first.attempt(command)).output.match(/^web\d\b/gm));
    found.push(...differs(command, [...names].sort().join(" "), namesOf(servers).join(" ")));
  }
  return found;
}

/** Empty if `ananta status` finds nothing wrong, and these servers and no others answer the client. */
export async function otherService(servers: readonly System[]): Promise<readonly string[]> {
  const [first = WEB1] = servers;
  const { code, output } = await first.attempt("ananta status || { sleep 1; false; }");
  if (code !== 0) return [`ananta status:\n${output}`];
  const requests = `${labProgram("held-requests")} ${VIP} ${HELD_CONNECTIONS}`;
  const pages = new Set((await on("client", requests)).trim().split("\n"));
  return differs("the answers", [...pages].sort().join(" "), namesOf(servers).join(" "));
}

export function expectNone(differences: readonly string[]): true {
  if (differences.length > 0) throw new Error(differences.join("\n"));
  return true;
}
