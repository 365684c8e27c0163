/** Facts about certificate files for `ananta certs show`, and the reason why one cannot be used. */
import type { X509Certificate } from "node:crypto";
import { readdir, stat } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import { identityPath, parseIdentity, type Identity } from "../../lib/core/identity.js";
import { nameInOneLine } from "../../lib/tls/certificates.js";
import { WARNING_PART } from "../status/certificate-expiry.js";
import { CA_CERTIFICATES, CA_KEY, caId, certificatesIn, matches, trustDomainOf } from "./ca.js";
import { failed, readIfPresent } from "./files.js";

const DAY_MS = 86_400_000;
/** A certificate gets a warning if it expires within this many days. */
const EXPIRES_SOON_DAYS = 30;
/** Certificates with at most this lifetime are renewed automatically. They warn only in its last `WARNING_PART`. */
const SHORT_LIVED_DAYS = 7;

export interface CertificateFacts {
  readonly path: string;
  /** Path of the identity, such as "host/rack1-07"; "ca <id>" for a CA; "" for another certificate. */
  readonly identity: string;
  readonly trustDomain: string;
  readonly subject: string;
  readonly issuer: string;
  readonly serialNumber: string;
  /** SHA-256 of the certificate. */
  readonly fingerprint: string;
  /** DNS names and addresses of the server. */
  readonly hosts: readonly string[];
  readonly notBefore: string;
  readonly notAfter: string;
  /** Whole days until `notAfter`, negative after it. */
  readonly daysLeft: number;
  /** Reason why it cannot be used; "" if it can. */
  readonly problem: string;
  /** Warning such as "expires soon"; "" if there is none. */
  readonly warning: string;
}

/** Files with certificates at `path`: itself, or in a folder all *.crt and *.pem files at any depth that have some. */
export async function certificateFiles(path: string): Promise<readonly string[]> {
  const found = await stat(path).catch(() => null);
  if (found === null) throw new AnantaError("NOT_FOUND", `${path} does not exist`, { path });
  if (!found.isDirectory()) return [path];
  const names = await readdir(path, { recursive: true }).catch((caught: unknown) => {
    throw failed("read", path, caught);
  });
  const files: string[] = [];
  for (const name of names.filter((one) => /\.(crt|pem)$/.test(one)).sort()) {
    const file = join(path, name);
    // Other programs keep keys in *.pem files, too.
    if (name.endsWith(".crt") || (await readIfPresent(file))?.includes("BEGIN CERTIFICATE") === true) files.push(file);
  }
  return files;
}

/** A CA certificate in the CA's own folder. That folder shows a rotation before the identities' folders do. */
interface Origin {
  readonly path: string;
  readonly ca: X509Certificate;
  readonly isSigning: boolean;
}

export async function originsAmong(files: readonly string[]): Promise<readonly Origin[]> {
  const origins: Origin[] = [];
  for (const path of files.filter((file) => basename(file) === CA_CERTIFICATES)) {
    const key = await readIfPresent(join(dirname(path), CA_KEY));
    if (key === null) continue;
    const all = certificatesIn((await readIfPresent(path)) ?? "", path);
    origins.push(...all.map((ca) => ({ path, ca, isSigning: matches(ca, key) })));
  }
  return origins;
}

export async function inspect(
  path: string,
  nowMs: number,
  origins: readonly Origin[] = [],
): Promise<readonly CertificateFacts[]> {
  const text = await readIfPresent(path);
  if (text === null) throw new AnantaError("NOT_FOUND", `${path} does not exist`, { path });
  const folder = dirname(path);
  const caBundle = await readIfPresent(join(folder, CA_CERTIFICATES));
  const key = await readIfPresent(path.replace(/\.[^.]*$/, ".key"));
  const trusted = caBundle === null ? null : certificatesIn(caBundle, join(folder, CA_CERTIFICATES));
  return certificatesIn(text, path).map((certificate) => facts(path, certificate, { nowMs, key, trusted, origins }));
}

const namesOf = ({ subjectAltName = "" }: X509Certificate, prefix: string): readonly string[] =>
  subjectAltName.split(", ").flatMap((name) => (name.startsWith(prefix) ? [name.slice(prefix.length)] : []));

export const hostsOf = (certificate: X509Certificate): readonly string[] => [
  ...namesOf(certificate, "DNS:"),
  ...namesOf(certificate, "IP Address:"),
];

interface InspectContext {
  readonly nowMs: number;
  /** Key file beside the certificate, or null. */
  readonly key: string | null;
  /** CAs in the `ca.crt` beside the certificate; null: there is no such file. */
  readonly trusted: readonly X509Certificate[] | null;
  readonly origins: readonly Origin[];
}

const hasSigned = (ca: X509Certificate, certificate: X509Certificate): boolean =>
  certificate.checkIssued(ca) && certificate.verify(ca.publicKey);

function facts(path: string, certificate: X509Certificate, context: InspectContext): CertificateFacts {
  const [uri = ""] = namesOf(certificate, "URI:");
  const identity = parseIdentity(uri);
  const endMs = Date.parse(certificate.validTo);
  const daysLeft = Math.floor((endMs - context.nowMs) / DAY_MS);
  const lifetimeMs = endMs - Date.parse(certificate.validFrom);
  const isLate = lifetimeMs > SHORT_LIVED_DAYS * DAY_MS || endMs - context.nowMs < lifetimeMs * WARNING_PART;
  const origins = context.origins.filter(({ ca }) => trustDomainOf(ca) === identity?.trustDomain);
  const origin = origins.find(({ ca }) => hasSigned(ca, certificate));
  const foreign = origins[0] && origin === undefined ? `not signed by a CA in ${origins[0].path}` : "";
  const problem = problemOf(certificate, identity, context) || foreign;
  const expiry = daysLeft < EXPIRES_SOON_DAYS && isLate ? "expires soon" : "";
  const warning = expiry || (origin?.isSigning === false ? "signed by an earlier CA" : "");
  return {
    path,
    identity: certificate.ca ? `ca ${caId(certificate)}` : identity === null ? "" : identityPath(identity),
    trustDomain: identity?.trustDomain ?? trustDomainOf(certificate) ?? "",
    subject: nameInOneLine(certificate.subject),
    issuer: nameInOneLine(certificate.issuer),
    serialNumber: certificate.serialNumber.toLowerCase(),
    fingerprint: certificate.fingerprint256,
    hosts: hostsOf(certificate),
    notBefore: new Date(Date.parse(certificate.validFrom)).toISOString(),
    notAfter: new Date(endMs).toISOString(),
    daysLeft,
    problem,
    warning: problem === "" ? warning : "",
  };
}

function problemOf(certificate: X509Certificate, identity: Identity | null, context: InspectContext): string {
  const { nowMs, key, trusted } = context;
  if (nowMs > Date.parse(certificate.validTo)) return "expired";
  if (nowMs < Date.parse(certificate.validFrom)) return "not valid yet";
  if (certificate.ca) return "";
  if (identity === null) return "names no identity of Ananta";
  if (key !== null && !matches(certificate, key)) return "the key beside it is another one's";
  const isTrusted = trusted?.some((ca) => hasSigned(ca, certificate)) ?? true;
  return isTrusted ? "" : `not signed by a CA in ${CA_CERTIFICATES}`;
}
