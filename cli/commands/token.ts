/** `ananta token` makes, lists and revokes the tokens with which servers join the site. */
import { Command } from "commander";
import { servers } from "../../lib/client/methods.js";
import { checkRoles, SERVER_ROLES } from "../../lib/core/join-token.js";
import type { Context } from "../context.js";
import { createToken } from "../../lib/enrolment/tokens.js";
import { parseSeconds } from "../terminal/durations.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { type Format, formatOption, isStructured, serializeAs } from "../terminal/output.js";
import { timeText } from "../terminal/times.js";

interface CreateOptions {
  readonly roles: string;
  readonly life: string;
  readonly uses?: string;
  readonly tenant?: string;
  readonly output: Format;
}

export function tokenCommand(context: Context): Command {
  const token = new Command("token").description("tokens with which servers join the site");
  const isChange = { isChange: true };
  token
    .command("create")
    .description("make a token, and print the command with which a server joins")
    .option("--roles <list>", "roles that it grants; manager and operator give all rights", SERVER_ROLES.join(","))
    .option("-t, --tenant <tenant>", "limit the roles operator and host to the objects and backends of this tenant")
    .option("--life <span>", "time until it expires", "24h")
    .option("--uses <count>", "number of servers that may join with it (default: any)")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runsWithOptions(create, isChange));
  token
    .command("list")
    .description("list the tokens, without their secrets")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.action(({ output }: { output: Format }, command: Command) => list(context, output, command)));
  token
    .command("revoke")
    .description("let no further server join with a token")
    .argument("<id>", "id of the token, or the whole token")
    .action(context.runs(revoke, isChange));
  return token;
}

async function create(context: Context, { roles, life, uses, tenant, output }: CreateOptions, command: Command) {
  if (uses !== undefined && !/^[1-9][0-9]{0,5}$/.test(uses))
    throw new UsageError(`--uses: "${uses}" is not a number from 1 to 999999`);
  if (tenant === "") throw new UsageError("--tenant: is empty; name a tenant");
  const granted = checkRoles(roles.split(",").map((role) => role.trim()));
  const { id, text, expiresAtMs, joinCommand } = await createToken(context.client(command), {
    roles: granted,
    tenant,
    lifeSeconds: parseSeconds(life, "--life", "1s", "365d"),
    usesMax: Number(uses ?? 0),
  });
  if (uses === undefined && tenant === undefined && granted.some((role) => role === "manager" || role === "operator"))
    context.warn(
      `this token gives all rights over the site to any number of servers; ` +
        "limit it with --uses 1, or --roles mux,host",
    );
  const expires = timeText(expiresAtMs);
  if (isStructured(output)) {
    context.print(serializeAs("Token", { id, token: text, expires, joinCommand }, output));
  } else {
    context.notify(`token/${id} created. Until ${expires}, run as root on a new server:`);
    context.print(`${joinCommand}\n`);
  }
  return EXIT.ok;
}

async function list(context: Context, output: Format, command: Command) {
  const { tokens } = (await context.client(command).read(servers.listTokens, {})).response;
  const items = tokens.map(({ id, roles, uses, usesMax, expiresAtMs, state, createdBy, managersLeft, tenant }) => ({
    id,
    roles,
    uses,
    usesMax,
    state,
    expires: timeText(expiresAtMs),
    createdBy,
    tenant,
    managersLeft: managersLeft ?? null,
  }));
  if (isStructured(output)) context.print(serializeAs("TokenList", { items }, output));
  else if (items.length === 0) context.notify("No tokens. `ananta token create` makes one.");
  else {
    const rows = items.map(({ id, roles, uses, usesMax, expires, state, createdBy, managersLeft, tenant }) => {
      const used = usesMax === 0 ? String(uses) : `${uses} of ${usesMax}`;
      return [
        id,
        roles.join(",") + (tenant && ` of ${tenant}`),
        used,
        expires,
        state,
        createdBy || "-",
        String(managersLeft ?? "-"),
      ];
    });
    context.printTable(["ID", "ROLES", "USES", "EXPIRES", "STATE", "BY", "MANAGERS-LEFT"], rows);
  }
  return EXIT.ok;
}

async function revoke(context: Context, given: string, command: Command) {
  const [id = ""] = given.split(".");
  await context.client(command).changeAgain(servers.revokeToken, { id });
  context.print(`token/${id} revoked\n`);
  return EXIT.ok;
}
