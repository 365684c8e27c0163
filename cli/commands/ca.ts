/** `ananta ca` shows and rotates the CA of a site that `ananta init` has created. */
import { Command } from "commander";
import type { Client } from "../../lib/client/client.js";
import { servers } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { listed } from "../../lib/core/listed.js";
import { sleep } from "../../lib/runtime/env.js";
import { requireServerFile, SERVER_FILES, SERVER_FOLDER } from "../../lib/identity/server-folder.js";
import { namesBehind, rotationProblems, siteKeys, type SiteKeys } from "../certs/site-keys.js";
import type { Context } from "../context.js";
import { parseDuration } from "../terminal/durations.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { type Format, formatOption, isStructured, serializeAs } from "../terminal/output.js";
import { timeText } from "../terminal/times.js";

const POLL_MS = 500;

interface RotateOptions {
  readonly stolen?: boolean;
  readonly dryRun?: boolean;
  readonly wait: string;
}

export function caCommand(context: Context): Command {
  const ca = new Command("ca").description("the certificate authority (CA) of a site that `ananta init` has created");
  ca.command("show")
    .description("show the CA, and the servers that still have a former one")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runsWithOptions(show));
  ca.command("rotate")
    .description("replace the CA, the certificates of all servers and the key of the MUXes, while traffic goes on")
    .option("--stolen", "an attacker may have the key: revoke all tokens; servers that are off then need a new one")
    .option("--wait <span>", "longest time to wait for the servers", "20s")
    .option("--dry-run", "name the servers that get the new CA and the credentials that end, and change nothing")
    .action(context.runsWithOptions(rotate, { isChange: true }));
  ca.command("trust")
    .description("let this server trust a new CA, if the Managers have no majority to make a token")
    .argument("<pin>", "pin that `ananta ca show` prints on another server")
    .action(context.runs(trust));
  return ca;
}

async function show(context: Context, { output }: { readonly output: Format }, command: Command) {
  const keys = await siteKeys(context.client(command), { stale: true });
  const { pin, generation, rotatedAtMs, hasFormerMuxKey } = keys.authority;
  const rotated = rotatedAtMs === 0 ? null : timeText(rotatedAtMs);
  const facts = { pin, generation, rotated, serversBehind: namesBehind(keys), hasFormerMuxKey };
  if (isStructured(output)) context.print(serializeAs("CA", facts, output));
  else context.print(`Pin:         ${pin}\nGeneration:  ${generation}\nRotated:     ${rotated ?? "never"}\n`);
  return report(context, keys);
}

async function rotate(context: Context, options: RotateOptions, command: Command) {
  const { stolen = false, dryRun = false } = options;
  const waitMs = parseDuration(options.wait, "--wait");
  const client = context.client(command);
  const before = await siteKeys(client);
  const { credentials } = (await client.read(servers.listCredentials, {})).response;
  const ending = [...new Set(credentials.filter(({ state }) => state === "valid").map(({ identity }) => identity))];
  if (dryRun) {
    const names = before.servers.filter(({ leaving }) => !leaving).map(({ name }) => name);
    context.print(`CA rotated (dry run) for ${listed(names)}\n`);
    if (ending.length > 0) context.notify(`The credentials of ${listed(ending)} would end.`);
    return EXIT.ok;
  }
  const { response } = await client.changeAgain(servers.rotateAuthority, { pin: before.authority.pin, stolen });
  context.print(`CA rotated; its pin is ${response.authority?.pin ?? ""}\n`);
  if (ending.length > 0) context.notify(`The credentials of ${listed(ending)} have ended: ananta credential create`);
  if (stolen) context.notify("All tokens are revoked. Check that you know every server: ananta server list");
  return report(context, await untilFollowed(context, client, waitMs));
}

/** Polls until all servers have the new CA. The Managers complete the rotation even if this command exits. */
async function untilFollowed(context: Context, client: Client, waitMs: number): Promise<SiteKeys> {
  const { clock } = context.shell.env;
  const untilMs = clock.nowMs() + waitMs;
  const printed = new Set<string>();
  for (;;) {
    const keys = await siteKeys(client);
    const { hasFormerMuxKey } = keys.authority;
    const done = keys.servers
      .filter((one) => !one.hasFormerAuthority)
      .map(({ name }) => `server/${name} has the new CA`);
    for (const line of hasFormerMuxKey ? done : [...done, "key of the MUXes rotated"]) {
      if (!printed.has(line)) context.print(`${line}\n`);
      printed.add(line);
    }
    const awaited = [...namesBehind(keys), ...(hasFormerMuxKey ? ["the key of the MUXes"] : [])];
    if (awaited.length === 0 || clock.nowMs() >= untilMs) return keys;
    context.progress.show(`waiting for ${listed(awaited)}`);
    await sleep(clock, POLL_MS);
  }
}

function report(context: Context, keys: SiteKeys) {
  const problems = [...rotationProblems(keys)];
  if (keys.authority.hasFormerMuxKey) problems.push("the Managers have yet to replace the key of the MUXes");
  for (const problem of problems) context.warn(problem);
  return problems.length === 0 ? EXIT.ok : EXIT.unhealthy;
}

async function trust(context: Context, pin: string, _command: Command) {
  if (!/^[0-9a-f]{32}$/.test(pin))
    throw new UsageError("the pin is cut off or mistyped; copy its 32 digits from: ananta ca show");
  const folder = context.shell.variables["ANANTA_SERVER_FOLDER"] || SERVER_FOLDER;
  requireServerFile(folder, SERVER_FILES.server);
  const { trustPin } = await import("../../lib/enrolment/enrol.js");
  if (!(await trustPin(folder, pin)))
    throw new AnantaError("NOT_FOUND", "no Manager of this site answers with that pin; copy it from: ananta ca show");
  context.print("This server trusts the CA. Its processes now renew their certificates.\n");
  return EXIT.ok;
}
