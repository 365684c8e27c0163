/** `ananta init`, `join`, `leave` and the other commands that change the server on which they run. */
import { Command } from "commander";
import { parseIpAddress } from "../../lib/core/address.js";
import { rangeProblem } from "../../lib/core/address-range.js";
import { CLUSTER_EPOCH_MAX, isClusterEpoch } from "../../lib/core/cluster-epoch.js";
import { loadServerProcess } from "../../lib/linux/load.js";
import type { Context } from "../context.js";
import { type InitRequest, install } from "../install/install.js";
import { leave } from "../install/leave.js";
import type { LocalServer } from "../install/local-server.js";
import { Processes } from "../install/processes.js";
import { readdress } from "../install/readdress.js";
import { recover, type RecoverRequest } from "../install/recover.js";
import { restart } from "../install/restart.js";
import { type SiteAccess, siteAccess } from "../install/site-access.js";
import { exclusively, type Dependencies } from "../install/dependencies.js";
import { syncKeys } from "../install/sync-keys.js";
import { type Role, ROLES } from "../site/site-schema.js";
import { parseSeconds } from "../terminal/durations.js";
import { EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";

/** Private AS numbers (RFC 6996). */
const ROUTER_ASN = "64512";
const MUX_ASN = "64513";
const ASN_MAX = 4_294_967_294;
const ROUTERS_MAX = 16;

interface ServerOptions {
  readonly name?: string;
  readonly interface?: string;
  readonly roles?: string;
  readonly metrics?: boolean;
  readonly dryRun?: boolean;
}

interface InitOptions extends ServerOptions {
  readonly addresses?: string;
  readonly router?: string;
  readonly asn?: string;
  readonly routerAsn?: string;
  readonly certificateLife?: string;
}

/** Returns the server and the site that the commands work on. Tests pass in fakes. */
export type Open = (context: Context) => Promise<{ readonly server: LocalServer; readonly site: SiteAccess }>;

const openThisServer: Open = async (context) => {
  await loadServerProcess(); // throws a helpful error if the system is unsupported or koffi is missing
  const { linuxServer } = await import("../install/linux-server.js");
  return { server: linuxServer(), site: siteAccess(context.shell) };
};

const withServerOptions = (command: Command, roles: string): Command =>
  command
    .option("--name <name>", "name of this server (default: its host name)")
    .option("--interface <name>", "interface towards the clients (default: by the routes)")
    .option("--roles <list>", `some of ${roles}`)
    .option("--metrics", "show the metrics to the network, on TCP ports 7500-7502")
    .option("--no-metrics", "only to this server (default, unless init had --metrics)")
    .option("--dry-run", "check this server, and print what would be written");

export function initCommand(context: Context, _run?: unknown, open = openThisServer): Command {
  const init = new Command("init")
    .description("make this server the first one of a new site")
    .option("--addresses <list>", "free addresses for VIPs: 10.0.0.50-10.0.0.59, or prefixes");
  return withServerOptions(init, "mux,host (default: both); it always runs a Manager")
    .option("--router <list>", "announce VIPs to these routers by BGP (default: answer ARP)")
    .option("--asn <number>", `AS number of the MUXes (default: ${MUX_ASN})`)
    .option("--router-asn <number>", `AS number of the routers (default: ${ROUTER_ASN})`)
    .option("--certificate-life <span>", "life of certificates, which renew themselves (default: 30d)")
    .action(actionOf(context, open, (deps, options: InitOptions) => install(deps, initRequestOf(options))));
}

export function joinCommand(context: Context, _run?: unknown, open = openThisServer): Command {
  const join = new Command("join")
    .description("add this server to a site")
    .argument("<address>", "a server of the site that runs a Manager")
    .argument("<token>", 'from "ananta init" or "ananta token create"; - reads it from standard input');
  return withServerOptions(join, "manager,mux,host (default: all that the token allows)").action(
    actionOf(context, open, async (deps, endpoint: string, word: string, options: ServerOptions) => {
      const token = word === "-" ? (await context.shell.files.read("-")).trim() : word;
      return install(deps, { command: "join", endpoint, token, ...commonRequestOf(options, []) });
    }),
  );
}

export function leaveCommand(context: Context, _run?: unknown, open = openThisServer): Command {
  return new Command("leave")
    .description("take this server out of its site, and remove its keys, data and units")
    .option("--force", "also if the site does not answer, or ends with this server")
    .option("--dry-run", "ask the site, and print what would be removed")
    .action(
      actionOf(context, open, async (deps, options: { readonly force?: boolean; readonly dryRun?: boolean }) => {
        await leave(deps, { isForced: options.force === true, isDryRun: options.dryRun === true });
        return EXIT.ok;
      }),
    );
}

export function restartCommand(context: Context, _run?: unknown, open = openThisServer): Command {
  return new Command("restart")
    .description("restart the processes of this server while the others serve, as after an upgrade")
    .action(actionOf(context, open, (deps) => restart(deps).then(() => EXIT.ok)));
}

function epochOf(text: string): number {
  if (/^\d+$/.test(text) && isClusterEpoch(Number(text))) return Number(text);
  throw new UsageError(`--epoch: "${text}" is not a number from 1 to ${CLUSTER_EPOCH_MAX}`);
}

export function recoverCommand(context: Context, _run?: unknown, open = openThisServer): Command {
  return new Command("recover")
    .description("make this server the only Manager, when the majority is gone for good")
    .option("--from <file>", "take the state from this backup (default: from this server's Manager)")
    .option("--epoch <number>", "begin this epoch, above all that the site has had (default: the next one)")
    .option("--yes", "do not ask")
    .option("--dry-run", "say what may be lost, and change nothing")
    .action(
      actionOf(context, open, (deps, { epoch, ...options }: Omit<RecoverRequest, "epoch"> & { epoch?: string }) =>
        recover(deps, epoch === undefined ? options : { ...options, epoch: epochOf(epoch) }),
      ),
    );
}

export function readdressCommand(context: Context, _run?: unknown, open = openThisServer): Command {
  return new Command("readdress")
    .description("let the site follow this server to its new IP address")
    .option("--manager <address>", "new address of a Manager, if this server finds none")
    .option("--dry-run", "print the new address, and change nothing")
    .action(
      actionOf(context, open, async (deps, options: { readonly manager?: string; readonly dryRun?: boolean }) => {
        const manager = options.manager === undefined ? undefined : parseIpAddress(options.manager);
        if (manager === null) throw new UsageError(`--manager: "${options.manager ?? ""}" is not an IP address`);
        await readdress(deps, { manager, isDryRun: options.dryRun === true });
        return EXIT.ok;
      }),
    );
}

export function syncKeysCommand(context: Context, _run?: unknown, open = openThisServer): Command {
  const action = async ({ unattended = false }: { readonly unattended?: boolean }): Promise<ExitCode> =>
    syncKeys(await dependenciesOf(context, open), unattended);
  return new Command("sync-keys")
    .description("give this server's MUX and Host Agent their own keys and users; systemd runs it for you")
    .option("--unattended", "do not repeat an attempt that has failed")
    .action(context.action(action, { isChange: true }));
}

async function dependenciesOf(context: Context, open: Open): Promise<Dependencies> {
  const { server, site } = await open(context);
  return {
    server,
    site,
    processes: new Processes(server, context.shell.env.clock),
    say: (line) => context.print(`${line}\n`),
    warn: (line) => context.warn(line),
    progress: (text) => context.progress.show(text),
  };
}

function actionOf<Arguments extends unknown[]>(
  context: Context,
  open: Open,
  run: (deps: Dependencies, ...given: Arguments) => Promise<ExitCode>,
): (...given: Arguments) => Promise<void> {
  const action = async (...given: Arguments): Promise<ExitCode> => {
    const deps = await dependenciesOf(context, open);
    return exclusively(deps.server, () => run(deps, ...given));
  };
  return context.action(action, { isChange: true });
}

const itemsOf = (list: string): readonly string[] => [...new Set(list.split(",").map((item) => item.trim()))];

function commonRequestOf(
  { name, interface: interfaceName, roles, metrics, dryRun }: ServerOptions,
  always: readonly Role[],
) {
  const given = roles === undefined ? undefined : itemsOf(roles);
  const wrong = given?.find((item) => !ROLES.some((role) => role === item));
  if (wrong !== undefined) throw new UsageError(`--roles: "${wrong}" is not a role; use ${ROLES.join(", ")}`);
  return {
    name,
    interface: interfaceName,
    roles: given && ROLES.filter((role) => given.includes(role) || always.includes(role)),
    metrics,
    isDryRun: dryRun === true,
  };
}

function initRequestOf(options: InitOptions): InitRequest {
  const { certificateLife: life } = options;
  const addresses = options.addresses === undefined ? undefined : itemsOf(options.addresses);
  for (const range of addresses ?? []) {
    const problem = rangeProblem(range);
    if (problem !== null) throw new UsageError(`--addresses: "${range}" ${problem}`);
  }
  return {
    command: "init",
    ...commonRequestOf(options, ["manager"]),
    addresses,
    bgp: bgpOf(options),
    certificateSeconds: life === undefined ? undefined : parseSeconds(life, "--certificate-life", "1m", "365d"),
  };
}

function bgpOf({ router, asn, routerAsn }: InitOptions): InitRequest["bgp"] {
  if (router === undefined) {
    if (asn === undefined && routerAsn === undefined) return undefined;
    throw new UsageError("AS numbers are for BGP; name the router with --router");
  }
  const routers = itemsOf(router).map(parseIpAddress);
  if (!routers.every((address) => address !== null) || routers.length > ROUTERS_MAX)
    throw new UsageError(`--router: "${router}" is not 1 to ${ROUTERS_MAX} IP addresses; write for example 10.0.0.1`);
  return { routers, routerAsn: asnOf(routerAsn ?? ROUTER_ASN, "--router-asn"), asn: asnOf(asn ?? MUX_ASN, "--asn") };
}

function asnOf(text: string, option: string): number {
  if (/^[1-9][0-9]*$/.test(text) && Number(text) <= ASN_MAX) return Number(text);
  throw new UsageError(`${option}: "${text}" is not an AS number; use 1 to ${ASN_MAX}`);
}
