/** Creates certificate authorities, signs certificates with them, and reads Ananta's fields from certificates. */
import { X509Certificate } from "node:crypto";
import type { Identity } from "../core/identity.js";
import { pinOf } from "./key-proof.js";
import type { Issued } from "./issue.js";

const YEAR_DAYS = 365;
const DAY_MS = 86_400_000;
const SITE_YEARS = 30;
/** Bounds in ms of how far a certificate is backdated, to tolerate clock skew. */
const BACKDATED_MS = { min: 30_000, max: 3_600_000 };

/** Loaded on demand: the X.509 library needs 3 MB, and most processes rarely issue a certificate. */
const issuing = () => import("./issue.js");

export const backdatedMs = (lifeSeconds: number): number =>
  Math.min(BACKDATED_MS.max, Math.max(BACKDATED_MS.min, (lifeSeconds * 1_000) / 4));

/** Returns the generation of the CA that has signed the certificate: 1, plus the number of rotations before it. */
export const generationOf = ({ issuer }: X509Certificate): number =>
  Number(/^OU=generation (\d{1,9})$/m.exec(issuer)?.[1] ?? 1);

export const isCredential = ({ subject }: X509Certificate): boolean => /^OU=credential$/m.test(subject);

export const localityOf = ({ subject }: X509Certificate): string | null => /^L=(.*)$/m.exec(subject)?.[1] ?? null;

/** Returns the role grant (`role-keys.ts`) in the certificate's subject, or "" if there is none. */
export const grantIn = ({ subject }: X509Certificate): string => /^description=grant (\S+)$/m.exec(subject)?.[1] ?? "";

/** Certificate, pin and generation of a CA, without its key. */
export interface CaFacts {
  /** PEM. */
  readonly certificate: string;
  readonly pin: string;
  readonly generation: number;
}

export function factsOf(pem: string): CaFacts {
  const parsed = new X509Certificate(pem);
  return { certificate: parsed.toString(), pin: pinOf(parsed.publicKey), generation: generationOf(parsed) };
}

/** Creates a site's CA. It is backdated by a year, so that it stays valid if this machine's clock is set back. */
export async function makeCa(trustDomain: string, nowMs: number, generation = 1): Promise<Issued> {
  const lifetime = { nowMs: nowMs - YEAR_DAYS * DAY_MS, days: (1 + SITE_YEARS) * YEAR_DAYS };
  return (await issuing()).issueCa(trustDomain, lifetime, generation);
}

interface Signing {
  /** SubjectPublicKeyInfo in DER. */
  readonly publicKey: Uint8Array;
  readonly hosts?: readonly string[];
  readonly locality?: string | undefined;
  readonly nowMs: number;
  readonly lifeSeconds: number;
}

/** Returns a certificate as PEM. */
export async function signWith(ca: Issued, identity: Identity, request: Signing): Promise<string> {
  const { publicKey, hosts = [], locality, nowMs, lifeSeconds } = request;
  const validity = { fromMs: nowMs - backdatedMs(lifeSeconds), untilMs: nowMs + lifeSeconds * 1_000 };
  return (await issuing()).certify(ca, identity, { publicKey, hosts, locality, ...validity });
}
