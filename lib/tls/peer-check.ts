/**
 * Decides after a TLS handshake whether the peer's certificate is accepted. OpenSSL has checked it against the CAs and
 * the clock. This file turns OpenSSL's result into a message with a remedy, and checks the SPIFFE ID.
 */
import { type KeyObject, X509Certificate } from "node:crypto";
import type { TLSSocket } from "node:tls";
import { type Identity, identityPath } from "../core/identity.js";
import { generationOf } from "./ca.js";
import { trustEvents } from "./trust-events.js";
import { type Certificates, commonName, identityOf, isoTime, isSigning, nameOf, timeProblem } from "./certificates.js";
import { applyPeerRule } from "./peer-rule.js";

export type PeerCheck =
  | {
      readonly kind: "accepted";
      readonly identity: Identity;
      readonly expiresAtMs: number;
      readonly publicKey: KeyObject;
      readonly certificate: X509Certificate;
    }
  | { readonly kind: "refused"; readonly problem: string };

export interface Checker {
  readonly certificates: Certificates;
  /** Name of the local side in error messages, for example "manager/1" or "this process". */
  readonly name: string;
  readonly nowMs: number;
}

/** OpenSSL error codes that mean that no trusted CA has signed the certificate. */
const UNKNOWN_CA: ReadonlySet<string> = new Set([
  "DEPTH_ZERO_SELF_SIGNED_CERT",
  "SELF_SIGNED_CERT_IN_CHAIN",
  "UNABLE_TO_GET_ISSUER_CERT",
  "UNABLE_TO_GET_ISSUER_CERT_LOCALLY",
  "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
  "CERT_SIGNATURE_FAILURE",
]);

/** Never throws, because an unauthenticated peer controls every byte of the certificate. */
export function checkPeer(socket: TLSSocket, checker: Checker): PeerCheck {
  try {
    const certificate = socket.getPeerX509Certificate();
    if (certificate === undefined) return refused("it presents no certificate: give it one of this site");
    // At run time `authorizationError` is a code string, although its type is Error.
    const code = socket.authorized ? null : String(socket.authorizationError);
    if (UNKNOWN_CA.has(code ?? "")) trustEvents.emit("unknown");
    const check = checkCertificate(certificate, code, checker);
    const problem = check.kind === "accepted" ? applyPeerRule(socket, certificate) : null;
    return problem === null ? check : refused(problem);
  } catch {
    return refused("its certificate cannot be read: give it one of this site");
  }
}

/** `code` is the result of OpenSSL's verification; null: valid. */
export function checkCertificate(certificate: X509Certificate, code: string | null, checker: Checker): PeerCheck {
  const { certificates, name } = checker;
  if (code !== null) return refused(problemOf(certificate, code, checker));
  const identity = identityOf(certificate);
  if (identity === null)
    return refused(
      `the certificate of ${nameOf(certificate)} has no SPIFFE ID such as spiffe://SITE/mux/NAME as its only URI name: ` +
        "make it with ananta certs",
    );
  if (isSigning(certificate))
    return refused(`the certificate of ${identityPath(identity)} may sign others: use one that is not a CA`);
  const own = certificates.identity.trustDomain;
  if (identity.trustDomain !== own)
    return refused(
      `${identityPath(identity)} has a certificate of the site "${identity.trustDomain}", and ${name} one of "${own}": ` +
        "use addresses and certificates of one site",
    );
  return {
    kind: "accepted",
    identity,
    expiresAtMs: Date.parse(certificate.validTo),
    publicKey: certificate.publicKey,
    certificate,
  };
}

const refused = (problem: string): PeerCheck => ({ kind: "refused", problem });

function problemOf(certificate: X509Certificate, code: string, { certificates, name, nowMs }: Checker): string {
  const { paths, contextOptions } = certificates;
  const ownGeneration = (): number => generationOf(new X509Certificate(contextOptions.cert as string)); // PEM text
  // The former CA's key may have been stolen, so this message does not advise trusting that CA.
  if (UNKNOWN_CA.has(code) && generationOf(certificate) !== ownGeneration())
    return (
      `${name} does not know the CA of ${nameOf(certificate)}, because one of them has missed a rotation: make a new ` +
      "credential, or for a server see ananta ca show on one that works"
    );
  if (UNKNOWN_CA.has(code))
    return (
      `the certificate of ${nameOf(certificate)} is from the CA "${commonName(certificate.issuer)}", which ` +
      `${name} does not know: add it to ${paths.caBundle} of ${name}, or use a certificate of this site`
    );
  if (code === "CERT_HAS_EXPIRED" || code === "CERT_NOT_YET_VALID") {
    const problem = timeProblem(certificate, nowMs) ?? `a CA of ${nameOf(certificate)} is out of its time`;
    const remedy =
      code === "CERT_HAS_EXPIRED" ? "renew the certificate, or set that clock right" : "set that clock right";
    return `${problem}, by the clock of ${name} (${isoTime(nowMs)}): ${remedy}`;
  }
  if (code === "INVALID_PURPOSE")
    return `the certificate of ${nameOf(certificate)} is not for this use: it needs clientAuth and serverAuth`;
  return `the certificate of ${nameOf(certificate)} is not valid: ${code}`;
}
