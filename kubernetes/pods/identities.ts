/**
 * [pure] The identity in the site that a pod gets. It follows only from what the API server has verified about the
 * author of a request: its service account, and the pod and node to which its token is bound. The agent of one node
 * therefore cannot get the certificate of another node, or of a Manager.
 */
import { createHash } from "node:crypto";
import type { Identity } from "../../lib/core/identity.js";

/** Programs that `ananta-kubernetes run` starts. Each has the service account "ananta-PART". */
export const PARTS = ["manager", "mux", "agent", "controller"] as const;
export type Part = (typeof PARTS)[number];

/** Fields of a CertificateSigningRequest that the API server fills in. */
export interface Author {
  readonly username?: string;
  readonly extra?: Readonly<Record<string, readonly string[]>>;
}

export const TRUST_DOMAIN = "kubernetes";
/** Folder with the files of TLS and the settings of a pod. It lives as long as the pod. */
export const IDENTITY_FOLDER = "/run/ananta";

/** Each namespace with a site has a signer of its own. */
export const signerOf = (namespace: string): string => `ananta.internal/${namespace}`;

/** Returns a valid name for a node's host and MUX. A node's own name may have dots, and up to 253 characters. */
export function serverNameOf(node: string): string {
  if (/^[a-z0-9-]{1,63}$/.test(node)) return node;
  const hash = createHash("sha256").update(node).digest("hex");
  return `${node.replaceAll(".", "-").slice(0, 50)}-${hash.slice(0, 12)}`;
}

/** The Manager in the pod "ananta-manager-0" has the node id 1. Null for another name. */
export function nodeIdOf(pod: string): number | null {
  const [, ordinal] = /^ananta-manager-(0|[1-9]\d{0,4})$/.exec(pod) ?? [];
  return ordinal === undefined ? null : Number(ordinal) + 1;
}

export const boundTo = ({ extra }: Author, fact: "pod-name" | "node-name" | "node-uid"): string | undefined =>
  extra?.[`authentication.kubernetes.io/${fact}`]?.[0];

/** Returns null for an author that gets no certificate. */
export function identityOf(author: Author, namespace: string): Identity | null {
  const part = PARTS.find((each) => author.username === `system:serviceaccount:${namespace}:ananta-${each}`);
  const node = boundTo(author, "node-name");
  const pod = boundTo(author, "pod-name") ?? "";
  if (part === undefined || node === undefined) return null;
  const name = part === "manager" ? nodeIdOf(pod)?.toString() : part === "controller" ? part : serverNameOf(node);
  const role = ({ manager: "manager", mux: "mux", agent: "host", controller: "operator" } as const)[part];
  return name === undefined ? null : { trustDomain: TRUST_DOMAIN, role, tenant: null, name };
}
