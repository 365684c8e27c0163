/** Certificates as other CAs and strangers write them, which `ananta certs` never makes. */
import "reflect-metadata"; // needed by @peculiar/x509
import { KeyObject, webcrypto } from "node:crypto";
import * as x509 from "@peculiar/x509";

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

export interface OddCertificate {
  /** Certificate and key as PEM. */
  readonly cert: string;
  readonly key: string;
  readonly subject: x509.Name;
  readonly keys: webcrypto.CryptoKeyPair;
}

export interface OddOptions {
  /** Such as "CN=web"; default: empty. */
  readonly subject?: string;
  readonly uris?: readonly string[];
  /** Default: it signs itself. */
  readonly issuer?: OddCertificate;
  readonly isCa?: boolean;
  /** Default: what a CA or a leaf needs. */
  readonly usages?: readonly (keyof typeof x509.KeyUsageFlags)[];
  /** Times in ms since 1970; default: from 2000 to 2099. */
  readonly validMs?: readonly [from: number, until: number];
}

export async function oddCertificate(options: OddOptions = {}): Promise<OddCertificate> {
  const { uris = [], issuer, isCa = false, validMs = [946_684_800_000, 4_070_908_800_000] } = options;
  const { usages = [isCa ? "keyCertSign" : "digitalSignature"] } = options;
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
  const subject = new x509.Name(options.subject ?? []);
  const names = uris.map((value) => ({ type: "url" as const, value }));
  const flags = usages.reduce((all, usage) => all | x509.KeyUsageFlags[usage], 0);
  const certificate = await x509.X509CertificateGenerator.create({
    subject,
    issuer: issuer?.subject ?? subject,
    notBefore: new Date(validMs[0]),
    notAfter: new Date(validMs[1]),
    signingAlgorithm: ALGORITHM,
    signingKey: (issuer?.keys ?? keys).privateKey,
    publicKey: keys.publicKey,
    extensions: [
      new x509.BasicConstraintsExtension(isCa, undefined, true),
      new x509.KeyUsagesExtension(flags, true),
      ...(names.length === 0 ? [] : [new x509.SubjectAlternativeNameExtension(names, true)]),
    ],
  });
  const key = KeyObject.from(keys.privateKey).export({ type: "pkcs8", format: "pem" });
  return { cert: `${certificate.toString("pem")}\n`, key, subject, keys };
}
