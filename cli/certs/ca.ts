/**
 * Folder of the certificate authority. It stays on the machine where it was made.
 *
 *     ca.crt        all trusted CAs, the newest first; a copy is in the folder of every server
 *     ca.key        key of the CA that signs
 *     ca-<id>.key   key of an earlier CA, after a rotation
 */
import { X509Certificate, createPrivateKey } from "node:crypto";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { AnantaError, orNull } from "../../lib/core/errors.js";
import { readIfPresent, writePrivate } from "./files.js";
import { issueCa, type Issued, type Lifetime } from "../../lib/tls/issue.js";

export const CA_CERTIFICATES = "ca.crt";
export const CA_KEY = "ca.key";

export interface Ca {
  /** Certificate and key of the CA that signs. */
  readonly signing: Issued;
  /** All trusted CAs, as PEM. */
  readonly bundle: string;
  /** Trust domain of the identities; null for a CA that names none. */
  readonly trustDomain: string | null;
}

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\r?\n?/g;

/** All certificates of a PEM file, in their order. Throws INVALID_ARGUMENT if there is none, or one is damaged. */
export function certificatesIn(text: string, path: string): readonly X509Certificate[] {
  const parts = text.match(CERTIFICATE) ?? [];
  if (parts.length === 0) throw new AnantaError("INVALID_ARGUMENT", `${path} contains no certificate`, { path });
  return parts.map((part) => {
    try {
      return new X509Certificate(part);
    } catch (cause) {
      throw new AnantaError("INVALID_ARGUMENT", `${path} contains a damaged certificate`, { path }, { cause });
    }
  });
}

/** Short name of a CA: the first eight digits of its serial number. */
export const caId = ({ serialNumber }: X509Certificate): string => serialNumber.slice(0, 8).toLowerCase();

/** The trust domain in the URI names of a CA, "spiffe://<trust domain>"; null if there is none. */
export const trustDomainOf = ({ subjectAltName = "" }: X509Certificate): string | null =>
  /(?:^|, )URI:spiffe:\/\/([^/,]+)(?:$|,)/.exec(subjectAltName)?.[1] ?? null;

export async function createCa(folder: string, trustDomain: string, lifetime: Lifetime): Promise<X509Certificate> {
  const path = join(folder, CA_CERTIFICATES);
  if ((await readIfPresent(path)) !== null) {
    throw new AnantaError("ALREADY_EXISTS", `${path} exists; --rotate adds a new CA and keeps the present one`, {
      path,
    });
  }
  const issued = await issueCa(trustDomain, lifetime);
  await writePrivate(join(folder, CA_KEY), issued.key);
  await writePrivate(path, issued.certificate);
  return new X509Certificate(issued.certificate);
}

/**
 * Returns the trust domain for new identities: the CA's, or `wanted` if the CA names none. Throws FAILED_PRECONDITION
 * if both are missing, or if they differ.
 */
export function trustDomainFor(folder: string, { trustDomain }: Ca, wanted: string | undefined): string {
  const found = trustDomain ?? wanted;
  if (found === undefined)
    throw new AnantaError("FAILED_PRECONDITION", `the CA in ${folder} names no trust domain; add --trust-domain`);
  if (wanted !== undefined && wanted !== found)
    throw new AnantaError("FAILED_PRECONDITION", `the CA in ${folder} is for ${found}, not ${wanted}`);
  return found;
}

/** Adds a new CA, which signs from now on. Certificates of the earlier ones remain valid. */
export async function rotateCa(folder: string, lifetime: Lifetime, wanted?: string): Promise<X509Certificate> {
  const ca = await readCa(folder);
  const { signing, bundle } = ca;
  const trustDomain = trustDomainFor(folder, ca, wanted);
  const issued = await issueCa(trustDomain, lifetime);
  // The bundle is written first: a crash after that only leaves an extra CA in it, which signs nothing.
  await writePrivate(join(folder, CA_CERTIFICATES), issued.certificate + bundle, { replace: true });
  const earlier = caId(new X509Certificate(signing.certificate));
  await writePrivate(join(folder, `ca-${earlier}.key`), signing.key, { replace: true });
  await writePrivate(join(folder, CA_KEY), issued.key, { replace: true });
  return new X509Certificate(issued.certificate);
}

/** Removes an earlier CA and its key. Servers distrust it when they have the new `ca.crt`. */
export async function removeCa(folder: string, id: string): Promise<void> {
  const path = join(folder, CA_CERTIFICATES);
  const { signing, bundle } = await readCa(folder);
  const all = certificatesIn(bundle, path);
  if (caId(new X509Certificate(signing.certificate)) === id)
    throw new AnantaError("FAILED_PRECONDITION", 'this CA signs the certificates; "create-ca --rotate" replaces it');
  const rest = all.filter((certificate) => caId(certificate) !== id);
  if (rest.length === all.length)
    throw new AnantaError("NOT_FOUND", `${path} has no CA ${id}; "ananta certs show" lists them`);
  await writePrivate(path, rest.map(String).join(""), { replace: true });
  await rm(join(folder, `ca-${id}.key`), { force: true });
}

export async function readCa(folder: string): Promise<Ca> {
  const [bundle, key] = await Promise.all([
    readIfPresent(join(folder, CA_CERTIFICATES)),
    readIfPresent(join(folder, CA_KEY)),
  ]);
  if (bundle === null || key === null) {
    const missing = join(folder, bundle === null ? CA_CERTIFICATES : CA_KEY);
    throw new AnantaError(
      "NOT_FOUND",
      `${missing} does not exist; "ananta certs create-ca" makes a CA, and --ca names its folder`,
      { path: missing },
    );
  }
  const signing = certificatesIn(bundle, join(folder, CA_CERTIFICATES)).find((certificate) =>
    matches(certificate, key),
  );
  if (signing === undefined) {
    const message = `${join(folder, CA_KEY)} is not the key of a CA in ${CA_CERTIFICATES}`;
    throw new AnantaError("FAILED_PRECONDITION", message, { folder });
  }
  return { signing: { certificate: signing.toString(), key }, bundle, trustDomain: trustDomainOf(signing) };
}

/** True if `key`, as PEM, is the private key of the certificate. */
export function matches(certificate: X509Certificate, key: string): boolean {
  return orNull(() => certificate.checkPrivateKey(createPrivateKey(key))) ?? false;
}
