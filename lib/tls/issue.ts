/**
 * Creates X.509 certificates as SPIFFE defines them (X509-SVID): the identity is the only URI name. Keys are ECDSA on
 * P-256, made by Node's crypto module.
 */
import { webcrypto } from "node:crypto";
import { isIP } from "node:net";
import * as x509 from "./x509.js";
import { identityPath, identityUri, type Identity } from "../core/identity.js";

/** A certificate and its private key, both as PEM. */
export interface Issued {
  readonly certificate: string;
  readonly key: string;
}

export interface Lifetime {
  /** Present time in ms since 1970. */
  readonly nowMs: number;
  readonly days: number;
}

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
const DAY_MS = 86_400_000;
/** Certificates are valid from one hour before their creation, because clocks of servers differ. */
const BACKDATED_MS = 3_600_000;
/** Maximum length of a common name (RFC 5280, appendix A.1). */
const COMMON_NAME_MAX = 64;
/** OID of the name attribute `description` (RFC 4519 §2.5), for longer texts. Node.js cannot read extensions. */
const DESCRIPTION = "2.5.4.13";

/** Creates a certificate authority for one trust domain. A `generation` above 1 becomes a part of its name. */
export async function issueCa(trustDomain: string, lifetime: Lifetime, generation = 1): Promise<Issued> {
  const keys = await createKeys();
  const serialNumber = randomSerial();
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    // The serial number makes CA names unique, so that two CAs can be trusted during a rotation.
    name: [
      { O: [trustDomain] },
      ...(generation > 1 ? [{ OU: [`generation ${generation}`] }] : []),
      { CN: [`Ananta CA ${serialNumber.slice(0, 8)}`] },
    ],
    serialNumber,
    ...validity(lifetime),
    signingAlgorithm: ALGORITHM,
    keys,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      new x509.SubjectAlternativeNameExtension([{ type: "url", value: `spiffe://${trustDomain}` }]),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return { certificate: pem(certificate), key: await exportKey(keys.privateKey) };
}

/**
 * Creates a certificate for use by both clients and servers. `hosts` are DNS names and addresses of the server, for
 * clients that check them. The certificate expires no later than its CA.
 */
export async function issueCertificate(
  ca: Issued,
  identity: Identity,
  { hosts = [], ...lifetime }: Lifetime & { readonly hosts?: readonly string[] },
): Promise<Issued> {
  const keys = await createKeys();
  const publicKey = new Uint8Array(await webcrypto.subtle.exportKey("spki", keys.publicKey));
  const { notBefore, notAfter } = validity(lifetime);
  const request = { publicKey, hosts, fromMs: notBefore.getTime(), untilMs: notAfter.getTime() };
  return { certificate: await certify(ca, identity, request), key: await exportKey(keys.privateKey) };
}

export interface CertificateRequest {
  /** SubjectPublicKeyInfo in DER. */
  readonly publicKey: Uint8Array;
  readonly hosts: readonly string[];
  /** Subject attribute L. On Kubernetes it identifies the node on which the certificate's owner runs. */
  readonly locality?: string | undefined;
  /** Validity in ms since 1970. */
  readonly fromMs: number;
  readonly untilMs: number;
}

/** Like `issueCertificate`, for a key that its owner has made. Returns PEM. */
export async function certify(ca: Issued, identity: Identity, request: CertificateRequest): Promise<string> {
  const issuer = new x509.X509Certificate(ca.certificate);
  const publicKey = await webcrypto.subtle.importKey("spki", Buffer.from(request.publicKey), ALGORITHM, true, [
    "verify",
  ]);
  const [notBefore, notAfter] = [new Date(request.fromMs), new Date(request.untilMs)];
  const certificate = await x509.X509CertificateGenerator.create({
    subject: [
      { O: [identity.trustDomain] },
      ...(identity.isCredential === true ? [{ OU: ["credential"] }] : []),
      ...(request.locality === undefined ? [] : [{ L: [request.locality] }]),
      ...(identity.grant === undefined ? [] : [{ [DESCRIPTION]: [`grant ${identity.grant}`] }]),
      { CN: [identityPath(identity).slice(0, COMMON_NAME_MAX)] },
    ],
    issuer: issuer.subjectName,
    serialNumber: randomSerial(),
    notBefore,
    notAfter: notAfter < issuer.notAfter ? notAfter : issuer.notAfter,
    signingAlgorithm: ALGORITHM,
    signingKey: await importKey(ca.key),
    publicKey,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth, x509.ExtendedKeyUsage.clientAuth]),
      new x509.SubjectAlternativeNameExtension([
        { type: "url", value: identityUri(identity) },
        ...request.hosts.map((value) => ({ type: isIP(value) === 0 ? ("dns" as const) : ("ip" as const), value })),
      ]),
      await x509.AuthorityKeyIdentifierExtension.create(issuer),
      await x509.SubjectKeyIdentifierExtension.create(publicKey),
    ],
  });
  return pem(certificate);
}

const createKeys = (): Promise<webcrypto.CryptoKeyPair> =>
  webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);

const validity = ({ nowMs, days }: Lifetime): { readonly notBefore: Date; readonly notAfter: Date } => ({
  notBefore: new Date(nowMs - BACKDATED_MS),
  notAfter: new Date(nowMs + days * DAY_MS),
});

/** Hexadecimal, 16 bytes. The first digit is 4 to 7, so that the number is positive and has no leading zeros. */
function randomSerial(): string {
  const bytes = webcrypto.getRandomValues(new Uint8Array(16));
  bytes[0] = (bytes[0]! & 0x3f) | 0x40; // index 0 exists
  return Buffer.from(bytes).toString("hex");
}

const pem = (certificate: x509.X509Certificate): string => `${certificate.toString("pem").trim()}\n`;

async function exportKey(key: webcrypto.CryptoKey): Promise<string> {
  const bytes = await webcrypto.subtle.exportKey("pkcs8", key);
  return `${x509.PemConverter.encode(bytes, "PRIVATE KEY").trim()}\n`;
}

const importKey = (text: string): Promise<webcrypto.CryptoKey> =>
  webcrypto.subtle.importKey("pkcs8", x509.PemConverter.decodeFirst(text), ALGORITHM, false, ["sign"]);
