/** `ananta credential` creates, lists and revokes the files with which users and programs authenticate. */
import { Command } from "commander";
import { servers } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { newKey, proofOf } from "../../lib/tls/key-proof.js";
import { credentialText } from "../../lib/tls/credential-file.js";
import { readIfPresent, writePrivate } from "../certs/files.js";
import { siteKeys } from "../certs/site-keys.js";
import type { Context } from "../context.js";
import { parseSeconds } from "../terminal/durations.js";
import { EXIT } from "../terminal/exit-codes.js";
import { type Format, formatOption, isStructured, serializeAs } from "../terminal/output.js";
import { timeText } from "../terminal/times.js";

interface CreateOptions {
  readonly life: string;
  readonly out?: string;
}

export function credentialCommand(context: Context): Command {
  const credential = new Command("credential").description("files with which people and programs reach the site");
  credential
    .command("create")
    .description("write one file with the addresses of the Managers, the CA, a certificate and its key")
    .argument("<identity>", "operator/NAME, viewer/NAME or tenant/TENANT/NAME")
    .option("--life <span>", "time until it expires", "365d")
    .option("--out <file>", "file to write; - is standard output (default: NAME.pem)")
    .action(context.runsWithOptions(create, { isChange: true }));
  credential
    .command("list")
    .description("list the credentials")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runsWithOptions(list));
  credential
    .command("revoke")
    .description("end credentials at once")
    .argument("<name>", "id of one credential, or an identity for all that it has or has made")
    .option("--dry-run", "name the credentials and tokens that would end, and change nothing")
    .action(context.runsWithOptions(revoke, { isChange: true }));
  return credential;
}

async function create(context: Context, identity: string, options: CreateOptions, command: Command) {
  const { life, out: path = `${identity.slice(identity.lastIndexOf("/") + 1)}.pem` } = options;
  const lifeSeconds = parseSeconds(life, "--life", "1m", "3650d");
  if (path !== "-" && (await readIfPresent(path)) !== null)
    throw new AnantaError("ALREADY_EXISTS", `${path} exists; delete it, or name another file with --out`, { path });
  const client = context.client(command);
  const key = newKey();
  const proof = proofOf(key, "credential", (await siteKeys(client)).authority.pin);
  const { response } = await client.changeAgain(servers.createCredential, { proof, identity, lifeSeconds });
  const { endpoints, certificate, authority, credential } = response;
  const { id, expiresAtMs } = credential!; // always set in the response
  const text = credentialText({ identity, endpoints, certificate, authority, key });
  if (path === "-") context.print(text);
  else await writePrivate(path, text);
  context.notify(`credential/${id} created for ${identity}, valid until ${timeText(expiresAtMs)}`);
  if (path !== "-") context.notify(`Move ${path} to its user, who names it in ANANTA_CREDENTIAL or --credential.`);
  return EXIT.ok;
}

async function list(context: Context, { output }: { readonly output: Format }, command: Command) {
  const { credentials } = (await context.client(command).read(servers.listCredentials, {})).response;
  const items = credentials.map(({ id, identity, expiresAtMs, state, createdBy }) => ({
    id,
    identity,
    expires: timeText(expiresAtMs),
    state,
    createdBy,
  }));
  if (isStructured(output)) context.print(serializeAs("CredentialList", { items }, output));
  else if (items.length === 0) context.notify("No credentials. `ananta credential create operator/NAME` makes one.");
  else
    context.printTable(
      ["ID", "IDENTITY", "EXPIRES", "STATE", "BY"],
      items.map((item) => Object.values(item)),
    );
  return EXIT.ok;
}

async function revoke(
  context: Context,
  given: string,
  { dryRun = false }: { readonly dryRun?: boolean },
  command: Command,
) {
  const name = given.replace(/^credential\//, "");
  const client = context.client(command);
  // The dry run has its own RPC: an older Manager would ignore a dry-run field, and revoke.
  const { response } = await (dryRun
    ? client.read(servers.checkRevokeCredential, { name })
    : client.changeAgain(servers.revokeCredential, { name }));
  const revoked = dryRun ? "revoked (dry run)" : "revoked";
  for (const { id, identity } of response.credentials) context.print(`credential/${id} of ${identity} ${revoked}\n`);
  for (const { id, identity, createdBy } of response.madeCredentials)
    context.notify(`credential/${id} of ${identity} ${revoked}, because ${createdBy} has made it`);
  for (const { id, createdBy } of response.madeTokens)
    context.notify(`token/${id} ${revoked}, because ${createdBy} has made it`);
  const { identity = name } = response.credentials[0] ?? {};
  if (identity !== name && identity.startsWith("operator/"))
    context.notify(`If it was stolen, also end what was made with it: ananta credential revoke ${identity}`);
  return EXIT.ok;
}
