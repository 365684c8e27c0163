/** `ananta pool add`, `remove`, `weight`, `drain` and `undrain`: change one member, and leave the others alone. */
import { type Command, Option } from "commander";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { given } from "../../lib/core/present.js";
import type { PoolMember } from "../../lib/objects/backend-pool.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { memberName } from "../../lib/objects/member-names.js";
import type { Context } from "../context.js";
import {
  AGENTLESS_OFFER,
  type AgentlessOptions,
  checkCarriers,
  hostedDips,
  priceText,
  withAgentlessOptions,
} from "../expose/agentless.js";
import { connectionLimit } from "../expose/balancing.js";
import { isAt, type Place, waitDrained } from "../objects/draining.js";
import { asTyped, backendsOf, splitPort } from "../objects/backends.js";
import { finish, type Stored, update, withUpdateOptions } from "../objects/updating.js";
import { objectOf, poolSpecIn } from "../objects/written.js";
import { wholeNumber } from "../scope/arguments.js";
import { parseDuration } from "../terminal/durations.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";

const WEIGHT_MAX = 1_000;
const WEIGHT_DEFAULT = 100;

interface MemberOptions extends AgentlessOptions {
  readonly tenant: string;
  readonly dryRun?: boolean;
  readonly force?: boolean;
  readonly weight?: string;
  readonly port?: string;
  readonly maxConnections?: string;
  readonly backup?: boolean;
  readonly wait?: boolean;
  readonly within?: string;
}

/** Fields that are left out get their defaults. */
type Member = Partial<Omit<PoolMember, "port">> & { readonly port?: number };

/** Returns the desired member, or null to remove it. `present` is null if the backend is not in the pool. */
type MemberChange = (present: PoolMember | null, at: Place) => Member | null | Promise<Member>;

export function addMemberCommands(context: Context, pool: Command): void {
  const verb = (name: string, description: string, run: (command: Command) => Promise<ExitCode>): Command => {
    const command = withUpdateOptions(pool.command(name))
      .description(description)
      .argument("<backendpool>", "name of the pool")
      .argument("<backend>", "name of its server, or its address; with :PORT one of its several members")
      .option("-t, --tenant <tenant>", "tenant of the pool", DEFAULT_TENANT);
    return command.action(context.action(() => run(command), { isChange: true }));
  };
  const change = async (command: Command, how: MemberChange) => (await changeMember(context, command, how)).exitCode;
  const force = ["--force", "also if no other member is up"] as const;

  withAgentlessOptions(verb("add", "add a backend to a pool", (command) => add(context, command)))
    .option("--weight <weight>", `share of new connections, 0 to ${WEIGHT_MAX}; default ${WEIGHT_DEFAULT}`)
    .option("--port <port>", "port on this backend; default: that of each rule")
    .option("--max-connections <n>", "limit of its open TCP connections; 0: none")
    .option("--backup", "it serves only when the others are down")
    .option(...force);
  verb("remove", "take a backend out of a pool; its open connections go on", (command) =>
    change(command, () => null),
  ).option(...force);
  verb("weight", "set a member's share of new connections", (command) => {
    const weight = wholeNumber(command.args[2] ?? "", WEIGHT_MAX, "weight", 0);
    return change(command, (present, at) => ({ ...memberOf(present, at), weight }));
  })
    .argument("<weight>", `0 to ${WEIGHT_MAX}; others have ${WEIGHT_DEFAULT} by default`)
    .option(...force);
  verb("drain", "give a member no new connections: its weight becomes 0", (command) => drain(context, command))
    .option("--wait", `wait until its open connections have ended; exits ${EXIT.unhealthy} if they have not`)
    .addOption(new Option("--within <span>", "longest time for --wait; default 10m").implies({ wait: true }))
    .option(...force);
  verb("undrain", "give a drained member the weight that it had", (command) =>
    change(command, async (present, at) => {
      const member = memberOf(present, at);
      return { ...member, weight: member.weight || (await formerWeight(context, context.client(command), at)) };
    }),
  );
}

async function add(context: Context, command: Command): Promise<ExitCode> {
  const { weight, port, backup, maxConnections, agentless, carriers, tenant } = command.opts<MemberOptions>();
  const fields = given({
    weight: weight === undefined ? null : wholeNumber(weight, WEIGHT_MAX, "--weight", 0),
    port: port === undefined ? null : wholeNumber(port, 65_535, "--port"),
    role: backup === true ? "backup" : null,
    maxConnections: connectionLimit(maxConnections),
  });
  let note = "";
  const { exitCode } = await changeMember(context, command, async (present, at) => {
    const { response } = await context.client(command).read(operator.clusterStatus, {});
    checkCarriers(carriers, response, tenant);
    const lacksAgent = !hostedDips(response.hosts, tenant).has(at.dip);
    if (lacksAgent && !present?.agentless)
      note = agentless ? priceText([at.dip]) : `${at.dip} needs an agent. ${AGENTLESS_OFFER}`;
    const optional = given({ port: at.port || undefined, agentless: (lacksAgent && agentless) || undefined });
    return { ...present, dip: at.dip, ...optional, ...fields };
  });
  if (note !== "") context.notify(note);
  return exitCode;
}

function memberOf(present: PoolMember | null, { pool, shown }: Place): PoolMember {
  if (present !== null) return present;
  throw new AnantaError("NOT_FOUND", `${shown} is no member of pool "${pool.name}"; ananta pool health lists them`);
}

async function drain(context: Context, command: Command): Promise<ExitCode> {
  const { wait = false, within = "10m", dryRun = false } = command.opts<MemberOptions>();
  const withinMs = parseDuration(within, "--within");
  const { exitCode, place } = await changeMember(context, command, (present, at) => {
    return { ...memberOf(present, at), weight: 0 };
  });
  return wait && !dryRun && exitCode === EXIT.ok ? waitDrained(context, command, place, withinMs) : exitCode;
}

async function changeMember(context: Context, command: Command, change: MemberChange) {
  const { tenant, force = false, carriers } = command.opts<MemberOptions>();
  const [name = "", word = ""] = command.args;
  const { backend, port } = splitPort(word);
  const pool = { kind: "BackendPool", tenant, name } as const;
  let place!: Place; // `update` calls its callback at least once
  const done = await update(context, command, async (reader) => {
    const stored = await reader.get(pool);
    const spec = poolSpecIn(stored);
    const old = spec?.members ?? [];
    const near = old.map((one) => one.dip);
    const withoutHost = stored.status.members.filter(({ health }) => health === "no-host").map((one) => one.dip);
    const [dip] = await backendsOf(context.client(command), [backend], { tenant, near, withoutHost });
    place = { pool, dip: dip!, ...given({ port }), shown: asTyped(word, dip!) }; // `backendsOf` returns one DIP
    const present = old.filter((one) => isAt(place, one));
    if (present.length > 0 && present.length === near.filter((one) => one === dip).length)
      place = { pool, dip: place.dip, shown: place.shown }; // all members with this DIP are meant: drop the port
    const wanted = new Map<PoolMember | null, Member | null>();
    for (const one of present.length > 0 ? present : [null])
      wanted.set(one, await change(one, present.length > 1 && one !== null ? { ...place, port: one.port } : place));
    if (wanted.get(null) === null) context.notify(`${place.shown} is no member of pool "${name}"`);
    if (present.some((one) => (wanted.get(one)?.weight ?? 0) === 0) && !force) checkOthersAreUp(stored, place);
    const members = [
      ...old.map((one) => (wanted.has(one) ? (wanted.get(one) ?? null) : one)),
      wanted.get(null) ?? null,
    ];
    return [
      objectOf(pool, stored, { ...spec, ...given({ carriers }), members: members.filter((one) => one !== null) }),
    ];
  });
  return { exitCode: await finish(context, command, done), place };
}

/** Refuses to take out the last member that is up. No race: the write is conditional on the generation. */
function checkOthersAreUp({ status }: Stored, place: Place): void {
  const { pool, shown } = place;
  const up = status.members.filter(({ health }) => health === "up");
  if (up.length === 0 || !up.every((one) => isAt(place, one))) return;
  const message = `${shown} is the last member of pool "${pool.name}" that is up; add another one first, or use --force`;
  throw new AnantaError("FAILED_PRECONDITION", message);
}

/** Reads the weight before the drain from the history of changes. */
async function formerWeight(context: Context, client: Client, { pool, dip, port, shown }: Place): Promise<number> {
  // The history includes a member's port in its name only while another member has the same address.
  const paths = [memberName({ dip, port }), dip].map((name) => `spec.members[${name}]`);
  let page = "";
  search: do {
    const { response } = await client.read(operator.history, { ...pool, page });
    for (const { action, fields } of response.changes) {
      const field = fields.find(({ path }) => paths.includes(path.replace(/\.weight$/, "")));
      if (action === "created" || paths.includes(field?.path ?? "")) break search; // added with weight 0
      if (field !== undefined) return Number(field.after) || Number(field.before);
    }
    page = response.nextPage;
  } while (page !== "");
  context.notify(`warning: no earlier weight of ${shown} is recorded; ananta pool weight sets another one`);
  return WEIGHT_DEFAULT;
}
