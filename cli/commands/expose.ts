/** `ananta expose NAME --port 80 --to web1,web2`: gives backends one address, and says whether it works. */
import { Command, Option } from "commander";
import { operator } from "../../lib/client/methods.js";
import { parseIpAddress } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { FEATURE_LEVEL_FIRST, LEVEL_OF } from "../../lib/core/feature-level.js";
import { given } from "../../lib/core/present.js";
import { addressOf, withAddress } from "../../lib/objects/chosen-address.js";
import { type ApplyObject, DEFAULT_TENANT, type ObjectRef } from "../../lib/objects/kinds.js";
import { clusterView } from "../status/cluster-view.js";
import type { Context } from "../context.js";
import {
  type AgentlessOptions,
  checkCarriers,
  hostedDips,
  priceText,
  withAgentlessOptions,
} from "../expose/agentless.js";
import {
  BALANCES,
  affinitySecondsOf,
  balancingOf,
  type BalancingOptions,
  balancingWarning,
} from "../expose/balancing.js";
import { failingOpen, isInDoubt, backendsAt, rivalOf, unreachable, withReturnPaths } from "../expose/facts.js";
import { defaultPool, exposedPool, exposedVip, type Exposure, vipLike } from "../expose/objects.js";
import { parsePort, portsOf, urlOf } from "../expose/ports.js";
import { parseHealthCheck } from "../expose/health-check-url.js";
import { healthCheckWarning } from "../expose/health-check-warning.js";
import { isSettled, isWhole, type Service, serviceLines } from "../expose/report.js";
import { ChangeOutput } from "../objects/change-output.js";
import { backendsOf, splitPort } from "../objects/backends.js";
import { afterChange, poll } from "../objects/polling.js";
import {
  finish,
  ifMissing,
  type Plan,
  readStored,
  type Stored,
  type Update,
  update,
  withUpdateOptions,
} from "../objects/updating.js";
import { poolSpecIn, vipSpecIn } from "../objects/written.js";
import { survivalOf } from "../status/survival.js";
import { parseDuration } from "../terminal/durations.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";

interface ExposeOptions extends BalancingOptions, AgentlessOptions {
  readonly port?: readonly string[];
  readonly outbound?: boolean;
  readonly affinity?: boolean;
  readonly affinityTimeout?: string;
  readonly to?: readonly string[];
  readonly pool?: string;
  readonly probe?: string;
  readonly primary?: Exposure["primary"];
  readonly promote?: string;
  readonly demote?: string;
  readonly coldStandby?: boolean;
  readonly address?: string;
  readonly like?: string;
  readonly within: string;
  readonly tenant: string;
}

const PROMISES = ["available", "fenced"];
/** Options that describe ports or their pool, and therefore conflict with `--like`. */
const OF_ONE_POOL = [
  ...["port", "outbound", "to", "pool", "probe", "primary", "promote", "demote", "coldStandby"],
  ...["balance", "affinity", "affinityTimeout", "slowStart", "maxConnections", "redispatch", "agentless", "carriers"],
];
const LOOK_MS = 500;
/** Time in ms to wait before a new VIP is judged: MUXes report their state once a second. */
const REPORT_MS = 1_200;
/** Time in ms to wait for a further MUX that is late, as after an election, before one is called the only MUX. */
const LATE_MUX_MS = 5_000;

const HEALTH_CHECKS_HELP = `
Health checks (--probe); without a port they take the first exposed one:
  tcp://:6379?send=INFO%0D%0A&expect=role:master    also tls, udp
  udp://:9000?sendHex=01ff&expectHex=02             also tcp, tls
  https://NAME:8443/path?status=200-399&expect=ok   also http
  grpc://:50051/SERVICE                             also grpcs
  dns://:53/example.com?type=AAAA
  udpPort://:514                                    the port is not unreachable
  mysql://?login=NAME                               the default for port 3306
  redis://?login=NAME&expect=role:master            the hosts define logins
  command:NAME                                      defined on the hosts
All take interval and timeout in seconds, and rise and fall as counts.
Every exposed port of a backend must be open too, unless allPorts=false.

expose removes nothing: "ananta edit vip web" removes a port, and
"ananta rollback vip web" takes the last change back.`;

const commaList = (text: string, before: readonly string[] = []): readonly string[] => [...before, ...text.split(",")];

export function exposeCommand(context: Context): Command {
  const command = new Command("expose")
    .description("give backends one address: makes or extends a Vip and its pool, and checks that they work")
    .argument("<vip>", "name of the Vip")
    .option("--port <ports>", "PORT[:BACKEND-PORT][/udp], FIRST-LAST[/udp] or all, with commas between", commaList)
    .option("--outbound", "the backends open connections from this address")
    .option(
      "--to <backends>",
      "names of servers, or addresses, with commas between; each may have its own :PORT",
      commaList,
    )
    .option("--pool <name>", "pool that the ports lead to; default: the present one, or the name of the Vip")
    .option(
      "--probe <health check>",
      'health check: a URL, "tcp", a path for HTTP, or "none"; default: the ports are open',
    )
    .addOption(
      new Option("--primary [promise]", "only one backend serves, such as a database's primary").choices(PROMISES),
    )
    .option("--promote <command>", "runs for the backend that becomes active; hosts define it; implies --primary")
    .option("--demote <command>", "runs for the others, and first for the one that was active")
    .option("--cold-standby", "only the active backend runs the service, and is checked")
    .addOption(
      new Option("--balance <method>", "choice of the backend; a new TCP pool gets least-connections").choices(
        Object.keys(BALANCES),
      ),
    )
    .option("--affinity", "all ports of the pool lead a client to one backend; a range or all implies it")
    .option("--no-affinity", "each connection of a client may reach another backend")
    .option(
      "--affinity-timeout <span>",
      "an idle client keeps its backend so long; 3h with --affinity; 0: by hash alone",
    )
    .option("--slow-start <span>", "time until a backend that has come up gets its full share; 0: none")
    .option("--max-connections <n>", "limit of each backend's open TCP connections; 0: none")
    .option("--redispatch", "a connection that a backend does not take goes to another one, as in a new pool")
    .option("--no-redispatch", "a backend's refusal reaches the client")
    .option("--address <address>", "an address, or the name of an AddressPool; default: any free one")
    .addOption(
      new Option(
        "--like <vip>",
        "take all ports, pools and settings of this Vip in one step, as after a trial",
      ).conflicts(OF_ONE_POOL),
    )
    .option("--within <span>", "longest time to wait for the backends", "10s")
    .option("-t, --tenant <tenant>", "tenant of the objects", DEFAULT_TENANT)
    .addHelpText("after", HEALTH_CHECKS_HELP);
  return withUpdateOptions(withAgentlessOptions(command)).action(
    context.action((name: string, options: ExposeOptions) => expose(context, name, options, command), {
      isChange: true,
    }),
  );
}

async function expose(context: Context, name: string, options: ExposeOptions, command: Command) {
  const exposure = exposureOf(name, options);
  const withinMs = parseDuration(options.within, "--within");
  const unused = balancingWarning(exposure.balancing, exposure.ports);
  if (unused !== null) context.warn(unused);
  const agentless = options.agentless ?? (await askAgentless(context, command, exposure, options));
  const plan =
    options.like === undefined
      ? planOf(context, command, exposure, { ...options, agentless })
      : planLike(exposure, options.like);
  const done = await update(context, command, plan);
  const vip = done.changes.at(-1)!.wanted;
  // Older Managers neither choose nor return addresses, so the Vip's own address is used.
  const address = (done.response.addresses[0]?.address ?? addressOf(vip)) as IpAddress;
  const changes = done.changes.map((change) => ({ ...change, wanted: withAddress(change.wanted, address) }));
  const exitCode = await finish(context, command, done.isDryRun ? done : { ...done, changes });
  const output = new ChangeOutput(context, command);
  const carried = poolSpecIn(done.changes[0]!.wanted)?.members.flatMap((one) => (one.agentless ? one.dip : [])) ?? [];
  if (options.agentless && carried.length > 0) output.say(priceText([...new Set(carried)]));
  if (done.isDryRun) output.say(`its address would be ${address}`);
  if (done.isDryRun || exitCode !== EXIT.ok) return exitCode;
  const { services, isHealthChecked, hasRival, featureLevel, ofCarriers } = await watchServices(context, command, {
    exposure,
    done,
    address,
    withinMs,
  }).catch(afterChange(context));
  if (!isHealthChecked) {
    context.notify(`${address} is in force, but its checks take longer than ${options.within}; repeat the command`);
    return EXIT.unhealthy;
  }
  for (const line of services.flatMap(serviceLines)) output.say(line);
  const objects = { pool: done.changes[0]!.wanted, vip, featureLevel };
  const warning = await healthCheckWarning(context.client(command), exposure, objects).catch(afterChange(context));
  for (const text of [...ofCarriers, warning]) if (text !== null) context.warn(text);
  if (services.every(isWhole)) return EXIT.ok;
  for (const hint of hasRival ? [] : undoHints(exposure, done)) context.notify(hint);
  return EXIT.unhealthy;
}

/** Offers `--agentless` at a terminal if a backend has no agent. It asks before the change's time limit starts. */
async function askAgentless(context: Context, command: Command, exposure: Exposure, options: ExposeOptions) {
  const { confirm } = context.shell;
  const needsAgents =
    exposure.isOutbound || exposure.primary === "fenced" || Object.keys(exposure.commands ?? {}).length > 0;
  if (confirm === undefined || options.to === undefined || needsAgents) return false;
  const client = context.client(command);
  const { response } = await client.read(operator.clusterStatus, {});
  if (response.featureLevel < LEVEL_OF.agentlessMembers) return false;
  const get = (ref: ObjectRef) => readStored(client, ref);
  const [pool = null] = await planOf(
    context,
    command,
    exposure,
    options,
  )({ get, find: (ref) => get(ref).catch(ifMissing) });
  const hosted = hostedDips(response.hosts, options.tenant);
  const dips =
    poolSpecIn(pool)?.members.flatMap(({ dip, agentless }) => (agentless || hosted.has(dip) ? [] : dip)) ?? [];
  return dips.length > 0 && confirm(`${priceText([...new Set(dips)])}. Go on with --agentless?`);
}

/** Returns hints for a failed check: the change stays, and these commands undo it. */
function undoHints({ vip: { tenant, name }, probe }: Exposure, { changes }: Update): readonly string[] {
  const [ofPool, ofVip] = [changes[0]!.change, changes.at(-1)!.change]; // see `planOf`
  const poolName = changes[0]!.wanted.ref.name;
  const inTenant = tenant === DEFAULT_TENANT ? "" : ` -t ${tenant}`;
  const [vip, pool] = [`vip ${name}${inTenant}`, `pool ${poolName}${inTenant}`];
  const hints: string[] = [];
  if (ofVip === "created") hints.push(`vip/${name} stays; to take it away: ananta delete ${vip}`);
  else if (ofVip !== "unchanged")
    hints.push(`the change of vip/${name} stays; to take it back: ananta rollback ${vip}`);
  if (ofPool !== "created" && ofPool !== "unchanged")
    hints.push(`the change of backendpool/${poolName} stays; to take it back: ananta rollback ${pool}`);
  if (hints.length > 0) return hints;
  return probe === null || probe === "none"
    ? [`the rules of vip/${name} stay; to remove one: ananta edit ${vip}`]
    : [`the health check of backendpool/${poolName} stays; to change it: ananta edit ${pool}`];
}

function exposureOf(name: string, options: ExposeOptions): Exposure {
  const { port = [], outbound = false, promote, demote, coldStandby, address, tenant } = options;
  const commands = given({ promote, demote, coldStandby });
  const primary = options.primary ?? Object.keys(commands).length > 0;
  if (port.length === 0 && !outbound && options.like === undefined)
    throw new UsageError("name what to expose: --port 80, or --outbound");
  const probe =
    options.probe === undefined ? null : options.probe === "none" ? "none" : parseHealthCheck(options.probe);
  if (primary && (port.length === 0 || probe === "none"))
    throw new UsageError("--primary needs a port and a health check, as in --port 5432 --probe http://:8008/primary");
  // Names have neither dots nor colons, so a mistyped address is reported as an address.
  const fields = /[.:]/.test(address ?? "")
    ? given({ address: parseIpAddress(address ?? "") ?? address })
    : given({ addressPool: address });
  const ports = [...new Set(port)].map(parsePort);
  const balancing = balancingOf(options);
  const affinitySeconds = affinitySecondsOf(options.affinityTimeout);
  if (affinitySeconds && options.affinity === false)
    throw new UsageError("--affinity-timeout needs affinity; leave out --no-affinity");
  return {
    vip: { kind: "Vip", tenant, name },
    ports,
    isOutbound: outbound,
    fields,
    probe,
    primary,
    commands,
    balancing,
    affinity: options.affinity ?? (affinitySeconds ? true : null),
    ...given({ affinitySeconds, carriers: options.carriers }),
  };
}

/** Plans the change. Like `planLike`, it returns the pools first and the Vip last. */
function planOf(
  context: Context,
  command: Command,
  exposure: Exposure,
  { to, pool, tenant, agentless }: ExposeOptions,
): Plan {
  return async (reader) => {
    const storedVip = await reader.find(exposure.vip);
    const ref = { kind: "BackendPool", tenant, name: pool ?? defaultPool(exposure, vipSpecIn(storedVip)) } as const;
    const { response } = await context.client(command).read(operator.clusterStatus, {});
    checkCarriers(exposure.carriers, response, tenant);
    const featureLevel = response.featureLevel || FEATURE_LEVEL_FIRST;
    const vip = exposedVip(exposure, storedVip, ref.name, featureLevel);
    const stored = await reader.find(ref);
    const members = poolSpecIn(stored)?.members.map(({ dip }) => dip) ?? [];
    const near = [...members, vipSpecIn(vip)?.address].flatMap((address) => address || []);
    const words = (to ?? []).map(splitPort);
    const addresses = await backendsOf(
      context.client(command),
      words.map(({ backend }) => backend),
      { tenant, near },
    );
    const dips =
      to === undefined ? null : addresses.map((dip, at) => ({ dip, ...given({ port: words[at]?.port || undefined }) }));
    const hosted = agentless ? hostedDips(response.hosts, tenant) : undefined;
    return [exposedPool(exposure, { ref, stored, dips, vip, featureLevel, hosted }), vip];
  };
}

function planLike(exposure: Exposure, like: string): Plan {
  return async (reader) => {
    const { vip } = exposure;
    const model = vipSpecIn(await reader.get({ ...vip, name: like }));
    if (model === null || model.rules.length === 0) throw new UsageError(`--like: vip/${like} has no ports`);
    const names = [...new Set(model.rules.map(({ pool }) => pool))];
    const pools = await Promise.all(names.map((name) => reader.get({ ...vip, kind: "BackendPool", name })));
    return [...pools, vipLike(exposure, await reader.find(vip), model)];
  };
}

interface Watched {
  readonly exposure: Exposure;
  readonly done: Update;
  readonly address: IpAddress;
  readonly withinMs: number;
}

/** Polls the exposed ports and their backends until their state is settled, or `withinMs` has passed. */
function watchServices(context: Context, command: Command, { exposure, done, address, withinMs }: Watched) {
  const client = context.client(command);
  const poolObject = done.changes[0]!.wanted; // see `planOf`
  const isChanged = done.changes.some(({ change }) => change !== "unchanged");
  const isNew = done.changes.at(-1)?.change === "created";
  const isHealthCheckChanged = done.changes[0]!.fields.some(({ path }) => path.startsWith("spec.probe"));
  const startMs = client.clock.nowMs();
  return poll(context, { withinMs, everyMs: LOOK_MS }, async () => {
    const passedMs = client.clock.nowMs() - startMs;
    const vip = await readStored(client, exposure.vip);
    const pools = await Promise.all(done.changes.slice(0, -1).map(({ wanted }) => readStored(client, wanted.ref)));
    const view = clusterView(await client.survey({ digest: false }), client.clock.wallMs());
    const featureLevel = view.featureLevel ?? FEATURE_LEVEL_FIRST;
    // From level `memberFacts` on, new members show as pending, so only a changed health check leaves stale verdicts.
    const mayBeOutdated = featureLevel >= LEVEL_OF.memberFacts ? isHealthCheckChanged : isChanged;
    const dueMs = Math.max(
      mayBeOutdated && exposure.ports.length > 0 ? verdictMs(poolObject) : 0,
      isNew ? REPORT_MS : 0,
    );
    const isHealthChecked = passedMs >= dueMs && !isInDoubt(address, view);
    const { traffic } = survivalOf(view);
    const common = {
      unreachable: unreachable(vip, view) ?? (traffic === null ? "no MUX announces it" : null),
      onlyMuxes: vip.status.muxes.length === 1 ? vip.status.muxes : (traffic ?? []),
    };
    const services: Service[] = [];
    const named = [...exposure.ports, ...(exposure.isOutbound ? [null] : [])];
    const portsTo = ({ ref }: Stored) =>
      vipSpecIn(vip)?.rules.flatMap((one) => (one.pool === ref.name ? portsOf(one) : []));
    const targets = pools.flatMap((pool) =>
      (named.length > 0 ? named : (portsTo(pool) ?? [])).map((port) => ({ pool, port })),
    );
    for (const { pool, port } of targets) {
      const found = await backendsAt(client, view, pool, { address, port });
      const backends = port ? withReturnPaths(found, vip) : found;
      const url = port ? urlOf(address, port) : address;
      services.push({ ...common, url, isOutbound: port === null, backends, failingOpen: port && failingOpen(pool) });
    }
    const usable = view.muxes.filter(({ mux }) => mux.state !== "lost" && !mux.drain);
    const awaitsMux = common.onlyMuxes.length > 0 && usable.length > 1 && passedMs < LATE_MUX_MS;
    const isOver = isHealthChecked && !awaitsMux && services.every(isSettled);
    const awaited = isOver ? null : "checking the address and the backends";
    const ofCarriers = pools.flatMap(({ status }) =>
      status.conditions.flatMap(({ type, reason, message }) =>
        type === "Carried" && reason !== "NoCarrier" ? message : [],
      ),
    );
    return { services, ofCarriers, isHealthChecked, hasRival: rivalOf(address, view) !== null, featureLevel, awaited };
  });
}

/** Time in ms until a new health check has a verdict on all members. 0 if the hosts' connection test is equivalent. */
function verdictMs(pool: ApplyObject): number {
  const probe = poolSpecIn(pool)?.probe ?? null;
  if (probe === null || (probe.protocol === "tcp" && probe.port === 0 && !probe.expect && !probe.expectText)) return 0;
  // The first health check starts within a second, and its result needs a moment to reach the log.
  return (1.5 + (probe.unhealthyThreshold - 1) * probe.intervalSeconds + probe.timeoutSeconds) * 1_000;
}
