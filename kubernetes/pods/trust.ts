/**
 * The peers that the pods of a site trust. The keeper publishes them in a ConfigMap, so the API server vouches for a
 * new CA, without a signature by the former CA (docs/internals/decisions/0180-trust-from-the-api-server.md).
 */
import { X509Certificate } from "node:crypto";
import { z } from "zod";
import { orNull } from "../../lib/core/errors.js";
import { localityOf } from "../../lib/tls/ca.js";
import { nameOf } from "../../lib/tls/certificates.js";
import type { PeerRule } from "../../lib/tls/peer-rule.js";

export const TRUST_MAP = "ananta-trust";
/** Annotation of a pod with the pin of the CA that has signed its last certificate. */
export const SIGNED_BY = "ananta/signed-by";

function isCertificate(pem: string): boolean {
  return orNull(() => new X509Certificate(pem).ca) ?? false;
}

const trustData = z.object({
  /** Pin of the site's first CA. */
  clusterId: z.string().regex(/^[0-9a-f]+$/),
  /** The only valid CA, as PEM. */
  ca: z.string().refine(isCertificate),
  /** Marks (see `markOf`) of all existing nodes, separated by spaces. */
  nodes: z.string(),
  /** Pin of the CA under which the key of the MUXes was made. */
  muxKeyOf: z.string(),
});

export type Trust = z.infer<typeof trustData>;

/** Returns null for data that are missing or damaged. */
export const readTrust = (data: unknown): Trust | null => trustData.safeParse(data).data ?? null;

/** Identifies a node in certificates: the last 48 bits of its UID. A new node of the same name has another mark. */
export const markOf = (uid: string): string => uid.slice(-12);

/** Accepts the CA's certificates, except a deleted node's. Those of the keeper and of release 0.3.0 name no node. */
export function ruleOf({ ca, nodes }: Trust): PeerRule {
  const { publicKey } = new X509Certificate(ca);
  const marks = new Set(nodes.split(" "));
  return (certificate) => {
    if (!certificate.verify(publicKey)) return `the site has replaced the CA of ${nameOf(certificate)}`;
    const mark = localityOf(certificate);
    return mark === null || marks.has(mark) ? null : `the node of ${nameOf(certificate)} was deleted`;
  };
}
