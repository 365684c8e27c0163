/** The certificates of a process: checked text of the three PEM files, ready for TLS. */
import { createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import { createSecureContext, type SecureContext, type SecureContextOptions } from "node:tls";
import { AnantaError, messageOf } from "../core/errors.js";
import { type Identity, identityPath, parseIdentity } from "../core/identity.js";
import type { CertificatePaths } from "./settings.js";

/** Contents of the files. */
export type CertificateTexts = Readonly<Record<keyof CertificatePaths, string>>;

export interface Certificates {
  readonly paths: CertificatePaths;
  /** Identity of this process. */
  readonly identity: Identity;
  /** Earliest expiry time, in ms since 1970, of the certificate and the CAs in its chain. */
  readonly expiresAtMs: number;
  /** Time in ms for which the certificate itself is valid. */
  readonly lifetimeMs: number;
  /** TLS context for outgoing connections. */
  readonly context: SecureContext;
  /** TLS options for accepted connections. */
  readonly contextOptions: SecureContextOptions;
  /** Problems that do not prevent the use of the files. */
  readonly warnings: readonly string[];
}

/**
 * Curves and ciphers, the cheapest first. Some systems prefer secp384r1, with which a handshake takes twice the CPU
 * time: after an outage all hosts connect at once.
 */
const CURVES = "X25519:prime256v1:secp384r1";
const CIPHERS = "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256";

/** Throws INVALID_ARGUMENT if a file is incomplete, or the files do not fit together. */
export function parseCertificates(paths: CertificatePaths, texts: CertificateTexts, nowMs: number): Certificates {
  const chain = certificatesIn(paths.certificate, texts.certificate);
  const trustedCas = certificatesIn(paths.caBundle, texts.caBundle);
  const own = chain[0]!; // at least one, see certificatesIn
  const identity = identityOf(own);
  if (identity === null)
    throw invalid(
      `the certificate in ${paths.certificate} has no SPIFFE ID such as spiffe://SITE/manager/1 as its only URI name; ` +
        "make it with ananta certs, or request the URI name from your CA",
    );
  if (!own.checkPrivateKey(keyIn(paths.key, texts.key)))
    throw invalid(`the key in ${paths.key} does not belong to the certificate in ${paths.certificate}; replace both`);
  const contextOptions: SecureContextOptions = {
    cert: texts.certificate,
    key: texts.key,
    ca: trustedCas.map((ca) => asTrustAnchor(ca, trustedCas)).join(""),
    minVersion: "TLSv1.3",
    ecdhCurve: CURVES,
    ciphers: CIPHERS,
  };
  const needed = [...chain, ...issuersOf(chain, trustedCas)];
  return {
    paths,
    identity,
    expiresAtMs: Math.min(...needed.map(({ validTo }) => Date.parse(validTo))),
    lifetimeMs: Date.parse(own.validTo) - Date.parse(own.validFrom),
    context: contextOf(contextOptions, paths),
    contextOptions,
    warnings: [
      ...(needed.length > chain.length
        ? []
        : [
            `the CA of ${paths.certificate} is not in ${paths.caBundle}: processes with the same CAs ` +
              "refuse this one",
          ]),
      ...needed.flatMap((certificate) => timeProblem(certificate, nowMs) ?? []),
    ],
  };
}

/** DER of OpenSSL's trust settings: "trusted for any extended key usage" (OID 2.5.29.37.0). */
const TRUSTED_FOR_ALL = Buffer.from("300830060604551d2500", "hex");

/**
 * Returns a CA's PEM as a trust anchor. OpenSSL ends chains only at self-signed certificates, unless a certificate has
 * trust settings. RFC 5280 §6.1 and SPIFFE allow any CA as the anchor, such as an intermediate CA without its root.
 */
function asTrustAnchor(ca: X509Certificate, all: readonly X509Certificate[]): string {
  if (!ca.ca || issuersOf([ca], all).length > 0) return ca.toString();
  const lines = Buffer.concat([ca.raw, TRUSTED_FOR_ALL])
    .toString("base64")
    .replaceAll(/.{1,64}/g, "$&\n");
  return `-----BEGIN TRUSTED CERTIFICATE-----\n${lines}-----END TRUSTED CERTIFICATE-----\n`;
}

/** Key usages that only a CA may have: keyCertSign and cRLSign, in the first byte of the bit string. */
const SIGNING_USAGES = 0x06;
/** DER of the extension "key usage" (OID 2.5.29.15), critical or not. The group captures the first byte of usages. */
const KEY_USAGE = /0603551d0f(?:0101(?:ff|00))?04..03....(..)/g;

/**
 * DER of the extension "basic constraints" (OID 2.5.29.19) with cA. Node.js shows it only together with keyCertSign.
 */
const IS_CA = /0603551d13(?:0101(?:ff|00))?04..30..0101ff/;

/** True for a certificate that may sign others. X509-SVID §5.2 forbids it as the identity of a peer. */
export function isSigning(certificate: X509Certificate): boolean {
  const der = certificate.raw.toString("hex");
  const usages = [...der.matchAll(KEY_USAGE)].map(([, byte = ""]) => Number.parseInt(byte, 16));
  return IS_CA.test(der) || usages.some((usage) => (usage & SIGNING_USAGES) !== 0);
}

function contextOf(options: SecureContextOptions, { certificate }: CertificatePaths): SecureContext {
  try {
    return createSecureContext(options);
  } catch (caught) {
    throw invalid(`OpenSSL cannot use ${certificate}, its key and its CAs: ${messageOf(caught)}`, caught);
  }
}

/** Returns null unless the certificate has exactly one URI name, and that is the SPIFFE ID of a role. */
export function identityOf({ subjectAltName = "" }: X509Certificate): Identity | null {
  // Node.js quotes a name that contains a comma and escapes the comma, so one name cannot pose as several.
  const uris = subjectAltName.split(", ").filter((name) => name.startsWith("URI:"));
  return uris.length === 1 ? parseIdentity(uris[0]!.slice("URI:".length)) : null;
}

/** Name of a certificate in messages: "manager/1", or the common name of a CA. */
export function nameOf(certificate: X509Certificate): string {
  const identity = identityOf(certificate);
  return identity === null ? commonName(certificate.subject) : identityPath(identity);
}

/** Maximum length of a common name (RFC 5280, appendix A.1). Untrusted peers choose the names that are logged. */
const NAME_CHARACTERS_MAX = 64;

/**
 * The common name in a subject or issuer of an X.509 certificate, or all of it in one line. For an empty name, which
 * RFC 5280 §4.1.2.6 allows, Node.js gives undefined, whatever its types say.
 */
export function commonName(name: string | undefined): string {
  if (name === undefined || name === "") return "(no name)";
  return (/^CN=(.*)$/m.exec(name)?.[1] ?? nameInOneLine(name)).slice(0, NAME_CHARACTERS_MAX);
}

/** A subject or issuer in one line; "" for an empty one. */
export const nameInOneLine = (name: string | undefined): string => (name ?? "").replaceAll("\n", ", ");

/** Returns a message if the certificate is expired or not yet valid at `nowMs`; null: it is valid. */
export function timeProblem(certificate: X509Certificate, nowMs: number): string | null {
  const fromMs = Date.parse(certificate.validFrom);
  const untilMs = Date.parse(certificate.validTo);
  const name = `the certificate of ${nameOf(certificate)}`;
  if (nowMs < fromMs) return `${name} is not valid before ${isoTime(fromMs)}, in ${spanText(fromMs - nowMs)}`;
  return nowMs > untilMs ? `${name} expired at ${isoTime(untilMs)}, ${spanText(nowMs - untilMs)} ago` : null;
}

/** Text such as "2026-12-23T16:00Z". Without seconds, a repeated message stays the same for a minute. */
export const isoTime = (ms: number): string => `${new Date(ms).toISOString().slice(0, 16)}Z`;

/** Text such as "23.9 hours". */
function spanText(ms: number): string {
  const hours = ms / 3_600_000;
  if (hours >= 48) return `${Math.round(hours / 24)} days`;
  return hours >= 1 ? `${hours.toFixed(1)} hours` : `${Math.ceil(ms / 60_000)} minutes`;
}

/** Returns the trusted CAs from the chain's issuer up to a root. Empty: the issuer is not in `trustedCas`. */
function issuersOf(chain: readonly X509Certificate[], trustedCas: readonly X509Certificate[]): X509Certificate[] {
  const issuers: X509Certificate[] = [];
  let last = chain.at(-1)!; // at least one
  for (;;) {
    const issuer = trustedCas.find((one) => last.checkIssued(one) && last.verify(one.publicKey));
    if (issuer === undefined || issuers.includes(issuer)) return issuers;
    issuers.push(issuer);
    last = issuer;
  }
}

const invalid = (message: string, cause?: unknown): AnantaError =>
  new AnantaError("INVALID_ARGUMENT", message, {}, { cause });

const BEGIN = /-----BEGIN CERTIFICATE-----/g;
const WHOLE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** Returns at least one certificate. */
function certificatesIn(path: string, text: string): readonly X509Certificate[] {
  const blocks = text.match(WHOLE) ?? [];
  const begun = text.match(BEGIN)?.length ?? 0;
  if (begun === 0) throw invalid(`${path} has no certificate in PEM format ("-----BEGIN CERTIFICATE-----")`);
  if (blocks.length < begun) throw incomplete(path);
  try {
    return blocks.map((block) => new X509Certificate(block));
  } catch (caught) {
    throw incomplete(path, caught);
  }
}

function keyIn(path: string, text: string): KeyObject {
  if (text.includes("ENCRYPTED")) throw invalid(`the key in ${path} is encrypted; store it without a passphrase`);
  if (!text.includes("-----BEGIN ")) throw invalid(`${path} has no private key in PEM format`);
  try {
    return createPrivateKey(text);
  } catch (caught) {
    throw incomplete(path, caught);
  }
}

const incomplete = (path: string, cause?: unknown): AnantaError =>
  invalid(`${path} is damaged or only half written; write it again`, cause);
