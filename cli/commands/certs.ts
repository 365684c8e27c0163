/**
 * `ananta certs`: certificates for sites without a certificate authority of their own. It needs no Manager. The key of
 * the CA stays in its folder; a server gets a folder with its own key and the public certificates.
 */
import { Command } from "commander";
import { isIP } from "node:net";
import { join, resolve } from "node:path";
import { ROLES, identityPath, identityUri, parseIdentity, type Identity } from "../../lib/core/identity.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { CertificateFacts } from "../certs/inspect.js";
import type { Context } from "../context.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { formatOption, isStructured, type Format, serializeAs } from "../terminal/output.js";

const CA_FOLDER = "ananta-ca";
const FOLDER = "ananta-certs";
const TRUST_DOMAIN = "ananta";
const CA_DAYS = 3_650;
const DAYS = 365;
const DAYS_MAX = 36_500;

const IDENTITIES_HELP = `
Identities: manager/<node id>, mux/<name>, host/<name>, operator/<name>,
            viewer/<name>, tenant/<tenant>/<name>

The folder of an identity has ca.crt, node.crt and node.key. Copy it to its
server as a whole.`;

interface CaOptions {
  readonly ca: string;
  readonly trustDomain?: string;
  readonly days: string;
  readonly rotate?: boolean;
}

interface CreateOptions {
  readonly ca: string;
  readonly trustDomain?: string;
  readonly days: string;
  readonly host?: readonly string[];
  readonly out?: string;
  readonly overwrite?: boolean;
}

export function certsCommand(context: Context): Command {
  const certs = new Command("certs").description("certificates for encrypted connections, without a CA of your own");
  const caOption = ["--ca <folder>", "folder of the CA", CA_FOLDER] as const;
  certs
    .command("create-ca")
    .description("create a certificate authority (CA), or with --rotate one more")
    .option(...caOption)
    .option("--trust-domain <name>", `name of the site in all identities (default: "${TRUST_DOMAIN}")`)
    .option("--days <count>", "lifetime", String(CA_DAYS))
    .option("--rotate", "add a new CA, which signs from now on; the present one stays trusted until `remove-ca`")
    .action(context.runsWithOptions(runCreateCa));
  certs
    .command("remove-ca <id>")
    .description("trust an earlier CA no longer; `show` has its id")
    .option(...caOption)
    .action(context.action((id: string, options: { readonly ca: string }) => runRemoveCa(context, id, options.ca)));
  certs
    .command("create <identity>")
    .description("create the key and the certificate of a server or a person")
    .option(...caOption)
    .option("--host <name>", "DNS name or address of the server, for clients that check it; repeatable", collect)
    .option("--days <count>", "lifetime; at most that of the CA", String(DAYS))
    .option("--trust-domain <name>", "only for a CA that names none")
    .option("--out <folder>", `folder for the three files (default: "${FOLDER}/<identity>")`)
    .option("--overwrite", "replace the files, to renew a certificate; it keeps the names given with --host")
    .addHelpText("after", IDENTITIES_HELP)
    .action(context.runsWithOptions(create));
  certs
    .command("show [paths...]")
    .description("show certificates in files and folders, and check them")
    .addOption(formatOption(["table", "wide", "json", "yaml"]))
    .action(context.runsWithOptions(show));
  return certs;
}

async function runCreateCa(context: Context, { ca, trustDomain, rotate = false, ...options }: CaOptions) {
  if (trustDomain !== undefined) checkTrustDomain(trustDomain);
  const lifetime = { days: parseDays(options.days), nowMs: context.shell.env.clock.wallMs() };
  // Imported lazily, so that other commands do not load the X.509 library.
  const { caId, createCa, rotateCa, trustDomainOf } = await import("../certs/ca.js");
  const made = rotate
    ? await rotateCa(ca, lifetime, trustDomain)
    : await createCa(ca, trustDomain ?? TRUST_DOMAIN, lifetime);
  const until = dateOf(made.validTo);
  context.print(`${ca}: CA ${caId(made)} for spiffe://${trustDomainOf(made) ?? ""}, valid until ${until}\n`);
  context.notify(
    rotate
      ? `Copy ${join(ca, "ca.crt")} to all servers now. Then renew their certificates, and remove the earlier CA.`
      : `Keep ${join(ca, "ca.key")} secret: its owner can act as any server or person.`,
  );
  return EXIT.ok;
}

async function runRemoveCa(context: Context, id: string, ca: string) {
  const { removeCa } = await import("../certs/ca.js");
  await removeCa(ca, id.toLowerCase());
  context.print(`${ca}: CA ${id} removed\n`);
  context.notify(`Copy ${join(ca, "ca.crt")} to all servers: they trust the removed CA until then.`);
  return EXIT.ok;
}

async function create(
  context: Context,
  name: string,
  { ca, host: wanted, overwrite = false, ...options }: CreateOptions,
) {
  if (options.trustDomain !== undefined) checkTrustDomain(options.trustDomain);
  for (const host of wanted ?? []) {
    if (isIP(host) === 0 && !/^[A-Za-z0-9_]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9])?$/.test(host))
      throw new UsageError(`--host: "${host}" is neither a DNS name nor an address`);
  }
  checkIdentity(name, options.trustDomain ?? TRUST_DOMAIN);
  const days = parseDays(options.days);
  const { readCa, trustDomainFor } = await import("../certs/ca.js");
  const { issueCertificate } = await import("../../lib/tls/issue.js");
  const { hostsIn, writeServerFolder } = await import("../certs/server-folder.js");
  const issuer = await readCa(ca);
  const trustDomain = trustDomainFor(ca, issuer, options.trustDomain);
  const identity = checkIdentity(name, trustDomain);
  const folder = options.out ?? join(FOLDER, identityPath(identity));
  if (resolve(folder) === resolve(ca))
    throw new UsageError(`--out: ${folder} has the key of the CA; use another folder`);
  const nowMs = context.shell.env.clock.wallMs();
  const hosts = wanted ?? (overwrite ? await hostsIn(folder) : []);
  const issued = await issueCertificate(issuer.signing, identity, { hosts, days, nowMs });
  const until = await writeServerFolder(folder, { ...issued, caBundle: issuer.bundle }, { replace: overwrite });
  context.print(`${folder}: ${identityUri(identity)}, valid until ${dateOf(until)}\n`);
  return EXIT.ok;
}

async function show(context: Context, given: readonly string[], { output }: { readonly output: Format }) {
  const { certificateFiles, inspect, originsAmong } = await import("../certs/inspect.js");
  const paths = given.length > 0 ? given : [CA_FOLDER, FOLDER];
  const nowMs = context.shell.env.clock.wallMs();
  const files: string[] = [];
  for (const path of paths) {
    const own = await certificateFiles(path).catch((caught: unknown) => {
      if (given.length > 0) throw caught;
      return []; // a default folder may be missing
    });
    files.push(...own);
  }
  const origins = await originsAmong(files);
  const found: CertificateFacts[] = [];
  for (const file of files) found.push(...(await inspect(file, nowMs, origins)));
  if (found.length === 0) throw new AnantaError("NOT_FOUND", `no certificates in ${paths.join(", ")}`);
  if (isStructured(output)) {
    context.print(serializeAs("CertificateList", { items: found }, output));
  } else {
    const header = ["FILE", "IDENTITY", "EXPIRES", "DAYS", "STATE"];
    const wide = output === "wide" ? ["TRUST-DOMAIN", "HOSTS", "ISSUER", "FINGERPRINT"] : [];
    const rows = found.map((one) => [
      one.path,
      one.identity,
      dateOf(one.notAfter),
      one.daysLeft,
      one.problem === "" ? one.warning || "ok" : { text: one.problem, style: "bad" as const },
      ...(output === "wide" ? [one.trustDomain, one.hosts.join(","), one.issuer, one.fingerprint] : []),
    ]);
    context.printTable([...header, ...wide], rows);
  }
  return found.some(({ problem }) => problem !== "") ? EXIT.unhealthy : EXIT.ok;
}

const collect = (value: string, earlier: readonly string[] = []): readonly string[] => [...earlier, value];
const dateOf = (text: string): string => new Date(Date.parse(text)).toISOString().slice(0, 10);

function checkTrustDomain(name: string): void {
  if (parseIdentity(`spiffe://${name}/manager/1`) !== null) return;
  throw new UsageError(`--trust-domain: "${name}" may have lower-case letters, digits, ".", "_" and "-" only`);
}

function checkIdentity(path: string, trustDomain: string): Identity {
  const identity = parseIdentity(`spiffe://${trustDomain}/${path}`);
  if (identity === null) {
    const role = path.split("/")[0] ?? "";
    const reason = (ROLES as readonly string[]).includes(role)
      ? "its names may have letters, digits, . _ -"
      : "no such role";
    throw new UsageError(
      `"${path}" is not an identity (${reason}); write for example host/rack1-07 or tenant/shop/anna`,
    );
  }
  if (identity.role === "manager" && !/^[1-9][0-9]{0,8}$/.test(identity.name))
    throw new UsageError(`"${path}": a Manager's identity has its node id, such as manager/1`);
  return identity;
}

function parseDays(text: string): number {
  const days = Number(text);
  if (/^[0-9]+$/.test(text) && days >= 1 && days <= DAYS_MAX) return days;
  throw new UsageError(`--days: "${text}" is not a whole number from 1 to ${DAYS_MAX}`);
}
