/** `ananta pool`, and `pool health`, which shows the state of pool members with its reason. */
import { Command } from "commander";
import { given, pick } from "../../lib/core/present.js";
import type { MemberHealth } from "../../lib/objects/member-cause.js";
import { API_VERSION, DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { memberName } from "../../lib/objects/member-names.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { operator } from "../../lib/client/methods.js";
import type { DecodedObject } from "../../lib/client/object-client.js";
import { type ReadOptions, reportAge, STALE, tenantAsked } from "../reading.js";
import { EXIT } from "../terminal/exit-codes.js";
import { formatOption, isStructured, listDocument, type ReadAt, serialize } from "../terminal/output.js";
import { stateCell } from "../terminal/style.js";
import { metadataOf, statusOf } from "../../lib/client/message-parts.js";
import { carrierNotes, lastRunOf, useOf } from "../objects/member-notes.js";
import { addMemberCommands } from "./pool-members.js";
import { switchCommand } from "./pool-switch.js";

export function poolCommand(context: Context): Command {
  const pool = new Command("pool").description("backend pools: the health of members, and changes of one");
  pool.configureHelp({ subcommandTerm: (command) => command.name() }); // arguments would crowd out the descriptions
  pool
    .command("health")
    .description("the state of each member with its reason; exits 3 unless all are up, standby or draining")
    .argument("[backendpool...]", "names of pools; left out: all of the tenant")
    .addOption(formatOption(["table", "json", "yaml"]))
    .option("-t, --tenant <tenant>", "tenant of the pools", DEFAULT_TENANT)
    .option("-A, --all-tenants", "pools of all tenants")
    .option(...STALE)
    .action(context.runsWithOptions(health));
  addMemberCommands(context, pool);
  pool.addCommand(switchCommand(context));
  return pool;
}

async function health(context: Context, names: readonly string[], options: ReadOptions, command: Command) {
  const client = context.client(command);
  const { output, stale = false } = options;
  const tenant = tenantAsked(options, names);
  const pools: DecodedObject[] = [];
  let read: ReadAt & { endpoint: string } = { index: 0, ageMs: 0, endpoint: "" };
  for (const name of names) {
    const { response, endpoint } = await client.read(operator.get, {
      ref: { kind: "BackendPool", tenant, name },
      stale,
    });
    if (response.object) pools.push(response.object);
    read = { index: response.index, ageMs: response.ageMs, endpoint };
  }
  if (names.length === 0) {
    const listed = await client.readPages(operator.list, { kind: "BackendPool", tenant, stale });
    for (const { objects } of listed.pages) pools.push(...objects);
    read = listed;
  }
  if (stale) reportAge(context, read.endpoint, read);
  const members = pools.flatMap(membersOf);
  if (isStructured(output)) context.print(serialize(listDocument(members.map(documentOf), read, stale), output));
  else if (members.length === 0) context.notify(pools.length === 0 ? "no BackendPools" : "no members");
  else {
    const ofAll = options.allTenants === true;
    const header = ["POOL", "DIP", "HOST", "HEALTH", "REASON", ...(ofAll ? ["TENANT"] : [])];
    const notes = pools.flatMap(notesOf);
    const rows = members.map((member, at) => [
      member.pool,
      memberName(member),
      member.host,
      stateCell(member.standby ? "standby" : member.health),
      notes[at] || (ofAll ? "" : " "), // " " avoids "<none>" in the last column
      ...(ofAll ? [member.tenant] : []),
    ]);
    context.printTable(header, rows);
  }
  return members.every(({ health: is, standby }) => WANTED.has(is) || standby) ? EXIT.ok : EXIT.unhealthy;
}

/** States that are healthy or requested by an operator. */
const WANTED: ReadonlySet<string> = new Set<MemberHealth>(["up", "draining", "drained"]);

interface MemberRow {
  readonly tenant: string;
  readonly pool: string;
  readonly dip: string;
  /** Present if another member has the same address. */
  readonly port?: number;
  readonly host: string;
  readonly health: string;
  readonly reason: string;
  /** True if the member gets new connections. Absent: the Managers are too old to report it. */
  readonly serving?: boolean;
  /** Present for the active member of a pool with `singleActive`. */
  readonly activeEpoch?: number;
  /** Present if the member fails its health check because another member is the primary. */
  readonly standby?: true;
  /** Latest run of the pool's promote or demote command for this member. */
  readonly lastRun?: ananta.v1.CommandRun.$Properties;
  /** Hosts that do full NAT for the member. Present only if it is agentless and no agent runs it. */
  readonly carriers?: readonly ananta.v1.CarrierStatus.$Properties[];
}

const notesOf = (pool: DecodedObject): readonly string[] =>
  statusOf(pool).members.map((member, _, all) => {
    const active = member.activeEpoch ? `active, epoch ${member.activeEpoch}` : "";
    return [member.reason, active, useOf(member, all), lastRunOf(member), carrierNotes(member)]
      .filter((part) => part !== "")
      .join("; ");
  });

const membersOf = (pool: DecodedObject): readonly MemberRow[] =>
  statusOf(pool).members.map(
    ({ dip, port, host, health: is, reason, serving, activeEpoch, standby, lastRun, agentless, carriers }) => ({
      tenant: metadataOf(pool).tenant,
      pool: metadataOf(pool).name,
      dip,
      ...given({ port: port || undefined }),
      host,
      health: is,
      reason,
      ...given({ serving, activeEpoch: activeEpoch || undefined, standby: standby || undefined }),
      ...(agentless && { carriers: carriers.map((one) => pick(one, "host", "health", "reason", "serving")) }),
      ...(lastRun && { lastRun: pick(lastRun, "command", "role", "epoch", "reason", "durationMs") }),
    }),
  );

const documentOf = (member: MemberRow): Readonly<Record<string, unknown>> => ({
  apiVersion: API_VERSION,
  kind: "MemberHealth",
  ...member,
});
