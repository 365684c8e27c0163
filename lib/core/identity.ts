/**
 * Identities of processes and people: SPIFFE IDs, which certificates carry as their URI name.
 *
 *     spiffe://<trust domain>/manager/<node id>      spiffe://<trust domain>/operator/<name>
 *     spiffe://<trust domain>/mux/<name>             spiffe://<trust domain>/viewer/<name>
 *     spiffe://<trust domain>/host/<name>            spiffe://<trust domain>/tenant/<tenant>/<name>
 */
export const ROLES = ["manager", "mux", "host", "operator", "viewer", "tenant"] as const;
export type Role = (typeof ROLES)[number];

export interface Identity {
  readonly trustDomain: string;
  readonly role: Role;
  /** Tenant whose objects this identity may change; null for every role except `tenant`. */
  readonly tenant: string | null;
  readonly name: string;
  /**
   * Public key of the caller's certificate, or of the server that has signed its `grant`: SubjectPublicKeyInfo in DER,
   * as base64. Only a `CallerFilter` needs it.
   */
  readonly key?: string;
  /** Generation of the CA that has signed the certificate. Only a `CallerFilter` needs it. */
  readonly generation?: number;
  /** True if the certificate is valid only while it is in the site's list of credentials. */
  readonly isCredential?: boolean;
  /** For a new certificate: the server's signed statement that this key may act in the role (`role-keys.ts`). */
  readonly grant?: string;
}

/** Letters that the SPIFFE standard allows in a trust domain and in a segment of the path. */
const TRUST_DOMAIN = /^[a-z0-9._-]{1,255}$/;
const SEGMENT = /^[A-Za-z0-9._-]{1,255}$/;

const isRole = (text: string): text is Role => (ROLES as readonly string[]).includes(text);
const isSegment = (text: string): boolean => SEGMENT.test(text) && text !== "." && text !== "..";

/** Returns null for text that is not the SPIFFE ID of one of the roles. */
export function parseIdentity(uri: string): Identity | null {
  const [, trustDomain = "", path = ""] = /^spiffe:\/\/([^/]*)\/(.*)$/.exec(uri) ?? [];
  const [role = "", ...names] = path.split("/");
  if (!TRUST_DOMAIN.test(trustDomain) || !isRole(role) || !names.every(isSegment)) return null;
  if (names.length !== (role === "tenant" ? 2 : 1)) return null;
  return { trustDomain, role, tenant: role === "tenant" ? names[0]! : null, name: names.at(-1)! }; // one or two names
}

/** The part of the SPIFFE ID after the trust domain, such as "host/rack1-07" or "tenant/shop/anna". */
export const identityPath = ({ role, tenant, name }: Omit<Identity, "trustDomain">): string =>
  [role, ...(tenant === null ? [] : [tenant]), name].join("/");

export const identityUri = (identity: Identity): string => `spiffe://${identity.trustDomain}/${identityPath(identity)}`;
