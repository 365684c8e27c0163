/** Checks of a server before `init` or `join` writes anything. They throw at the first obstacle. */
import { addressAt, numberOf, parseRange } from "../../lib/core/address-range.js";
import { endpointText } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import { sentence } from "../../lib/linux/check/finding.js";
import { ELSEWHERE } from "../../lib/linux/network/network-view.js";
import { SERVER_FOLDER, type ServerRecord } from "../../lib/identity/server-folder.js";
import { API_PORT, RAFT_PORT, ROLE_FACTS } from "../site/process-settings.js";
import { ROLES } from "../site/site-schema.js";
import { UsageError } from "../terminal/exit-codes.js";
import { type LocalInterface, type LocalServer, UNIT_PATH } from "./local-server.js";
import { KEY_UNITS, unitPathsOf } from "./processes.js";
import { dataFoldersOf, firstSettingsOf, opsHostOf, processesOf, programOf, settingsFileOf } from "./server-files.js";
import type { Setup } from "./setup.js";
import type { Dependencies } from "./dependencies.js";

/** Maximum number of addresses per range to check for conflicts. MUXes later check each address that becomes a VIP. */
const PROBED_MAX = 1_024;

/** Returns the named interface, else that towards `neighbour`, else that of the default route, else the only one. */
export function chooseInterface(server: LocalServer, name: string | undefined, neighbour?: IpAddress): LocalInterface {
  const all = server.interfaces();
  const named = (wanted: string | null): LocalInterface | undefined => all.find((each) => each.name === wanted);
  const towards = (address?: IpAddress) =>
    address === undefined ? undefined : named(server.interfaceTowards(address));
  const found =
    name === undefined
      ? (towards(neighbour) ?? towards(ELSEWHERE.ipv4) ?? (all.length === 1 ? all[0] : undefined))
      : named(name);
  if (found !== undefined) return found;
  if (all.length === 0)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      "no Ethernet interface is up and has an IPv4 address; give one a fixed address",
    );
  const names = all.map((each) => each.name).join(", ");
  if (name === undefined) throw new UsageError(`name the interface towards the clients with --interface: ${names}`);
  throw new UsageError(`--interface: ${name} is not up with an IPv4 address; use one of ${names}`);
}

/** Refuses a server with files that another installation has made, so that no command ever removes them. */
export async function checkUnused(server: LocalServer): Promise<void> {
  const found = [...(await dataFoldersOf(server))];
  if ((await server.list(SERVER_FOLDER)).length > 0) found.push(SERVER_FOLDER);
  // The `sync-keys` units do not count: an older release does not know them, and so leaves them behind.
  const units = unitPathsOf(ROLES).filter((path) => !KEY_UNITS.some((unit) => path.endsWith(unit)));
  for (const path of [...units, ...ROLES.map(settingsFileOf)])
    if ((await server.read(path)) !== null) found.unshift(path);
  if (found.length === 0) return;
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `this server belongs to a site that was set up by hand; stop its processes, and move these away: ${found.join(", ")}`,
  );
}

/** Checks that this server can run its roles. `record` is the result of a dry run of the enrolment. */
export async function checkServer(deps: Dependencies, setup: Setup, record: ServerRecord): Promise<void> {
  const { server, warn } = deps;
  const roles = processesOf(record);
  checkSubnet(setup);
  await checkPrograms(server, record);
  await checkPorts(server, setup, record);
  await checkAddresses(deps, setup);
  const warnings = new Set<string>();
  for (const role of roles) {
    if (role === "manager") continue;
    for (const finding of await server.inspect(role, firstSettingsOf(setup, record, role))) {
      if (finding.stopsStart === true)
        throw new AnantaError(
          "FAILED_PRECONDITION",
          `this server is unfit for ${programOf(role)}: ${sentence(finding)}`,
        );
      if (finding.level !== "ok") warnings.add(`${finding.name}: ${sentence(finding)}`);
    }
  }
  const firewall = roles.includes("manager") ? await firewallWarning(server) : null;
  for (const line of [...warnings, ...(firewall === null ? [] : [firewall])]) warn(line);
}

const isIn = (subnet: string, address: IpAddress): boolean => {
  const prefix = parsePrefix(subnet);
  return prefix !== null && prefixContains(prefix, address);
};

/** True for a MUX outside the MUXes' subnet. Without BGP it would take VIPs, but its ARP replies reach no client. */
export const isOutsideMuxSubnet = ({ roles, address, choices: { muxSubnet } }: Setup): boolean =>
  roles.includes("mux") && muxSubnet !== null && !isIn(muxSubnet, address);

function checkSubnet(setup: Setup): void {
  if (!isOutsideMuxSubnet(setup)) return;
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `the site's MUXes answer ARP in ${setup.choices.muxSubnet ?? ""}, and this server is ${setup.address}; name another --interface, or add --roles host`,
  );
}

async function checkPrograms(server: LocalServer, record: ServerRecord): Promise<void> {
  if (!server.hasSystemd) return;
  const installed = (await Promise.all(UNIT_PATH.map((folder) => server.list(folder)))).flat();
  const missing = processesOf(record).find((role) => !installed.includes(programOf(role)));
  if (missing === undefined) return;
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `systemd would not find ${programOf(missing)}; install the package, or link the programs into /usr/local/bin`,
  );
}

async function checkPorts(server: LocalServer, setup: Setup, record: ServerRecord): Promise<void> {
  for (const role of processesOf(record)) {
    const own = role === "manager" ? [RAFT_PORT, API_PORT].map((port) => [setup.address, port] as const) : [];
    for (const [at, port] of [...own, [opsHostOf(setup), ROLE_FACTS[role].opsPort] as const]) {
      if (!(await server.isTaken(at, port))) continue;
      throw new AnantaError(
        "FAILED_PRECONDITION",
        `${programOf(role)} needs ${endpointText(at, port)}, which is in use; end the program that this shows: ss -ltnp sport = ${port}`,
      );
    }
  }
}

async function checkAddresses({ server, warn }: Dependencies, setup: Setup): Promise<void> {
  const all = server.interfaces();
  const subnets = all.flatMap(({ name, addresses }) => (name === setup.interface ? addresses : []));
  for (const text of setup.addresses) {
    const { first, last } = parseRange(text)!; // the command has checked it
    const own = all
      .flatMap(({ addresses }) => addresses)
      .find(({ address }) => numberOf(address) >= first && numberOf(address) <= last);
    if (own !== undefined)
      throw new AnantaError("FAILED_PRECONDITION", `--addresses: ${own.address} is this server's; choose free ones`);
    if (setup.choices.bgp !== null) continue;
    const count = Math.min(PROBED_MAX, Number(last - first) + 1);
    const probed = Array.from({ length: count }, (_, at) => addressAt(first + BigInt(at)));
    const [other] = await server.othersWith(setup.interface, probed);
    if (other !== undefined)
      throw new AnantaError(
        "FAILED_PRECONDITION",
        `--addresses: the device ${other[1]} answers for ${other[0]}; choose addresses that no device has and DHCP does not give out`,
      );
    if (!subnets.some(({ subnet }) => isIn(subnet, addressAt(first)) && isIn(subnet, addressAt(last))))
      warn(`${text} is in no subnet of ${setup.interface}; the router needs a route for it to this network`);
  }
}

/**
 * Tunnel packets and MUX messages are received before the firewall, but the Managers use ordinary sockets. Only another
 * server could test whether their ports are open, so this is only a warning.
 */
async function firewallWarning(server: LocalServer): Promise<string | null> {
  const output = async (program: string, ...words: readonly string[]): Promise<string> =>
    (await server.run(program, ...words))?.text ?? "";
  const rules = `${await output("nft", "list", "ruleset")}\n${await output("iptables-save")}`;
  if ([RAFT_PORT, API_PORT].every((port) => new RegExp(`\\b${port}\\b`).test(rules))) return null;
  const text = `a firewall may keep other servers from TCP ports ${RAFT_PORT} and ${API_PORT}`;
  if (rules.includes("ufw-user-input") && /^:INPUT DROP/m.test(rules))
    return `${text}; run: ufw allow ${RAFT_PORT},${API_PORT}/tcp`;
  if (rules.includes("table inet firewalld"))
    return `${text}; run: firewall-cmd --permanent --add-port={${RAFT_PORT},${API_PORT}}/tcp && firewall-cmd --reload`;
  return /hook input .*policy drop|^:INPUT DROP/m.test(rules) ? `${text}; let them pass` : null;
}
