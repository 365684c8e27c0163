/**
 * Answers the CertificateSigningRequests of the site's pods (docs/internals/decisions/0118-certificates-of-pods.md).
 */
import { createPublicKey } from "node:crypto";
import { Pkcs10CertificateRequest } from "../../lib/tls/x509.js";
import { identityPath } from "../../lib/core/identity.js";
import { factsOf } from "../../lib/tls/ca.js";
import { CONFLICT, hasStatus, NOT_FOUND } from "../api/api.js";
import { keyOf, Reflector } from "../api/reflector.js";
import { type ControllerEnv, persist } from "../pause.js";
import type { ClusterCa } from "./cluster-ca.js";
import { REQUESTS, type SigningRequest } from "./certificate-request.js";
import { boundTo, identityOf, serverNameOf, signerOf } from "./identities.js";
import type { Namespace } from "./namespace.js";
import type { ClusterNode, Nodes } from "./resources.js";
import { SIGNED_BY } from "./trust.js";

interface Signer {
  readonly env: ControllerEnv;
  readonly namespace: Namespace;
  readonly clusterCa: ClusterCa;
  readonly nodes: Nodes;
}

const isOpen = ({ status }: SigningRequest): boolean =>
  status?.certificate === undefined && (status?.conditions ?? []).every(({ type }) => type === "Approved");

/** Runs until the signal aborts. Each write triggers a watch event, and so the next step: approve, sign, annotate. */
export function signRequests(signer: Signer, signal: AbortSignal, listed: () => void): Promise<void> {
  const { env, namespace } = signer;
  const requests: Reflector<SigningRequest, SigningRequest> = new Reflector(env, namespace.api, {
    path: REQUESTS,
    selectors: { fieldSelector: `spec.signerName=${signerOf(namespace.name)}` },
    read: (request: SigningRequest) => (isOpen(request) || request.status?.certificate ? request : null),
    changed: (_, request) => {
      if (request === null) return;
      if (isOpen(request)) return void persist(env, signal, "cannot answer a request", () => answer(signer, request));
      // Retries end when the request is gone. Kubernetes deletes it after an hour.
      void persist(env, signal, "cannot annotate a pod", async () => {
        if (requests.items.has(keyOf(request.metadata))) await annotate(signer, request);
      });
    },
  });
  return requests.run(signal, listed);
}

/** Annotates the pod with its certificate's CA, for `ca show`. A webhook may refuse that, so it follows the signing. */
async function annotate({ namespace, clusterCa }: Signer, { spec, status }: SigningRequest): Promise<void> {
  const ca = clusterCa.trust?.ca;
  if (ca === undefined || !atob(status?.certificate ?? "").endsWith(ca)) return;
  const annotations = { [SIGNED_BY]: factsOf(ca).pin };
  await namespace.patch("pods", boundTo(spec, "pod-name") ?? "", { metadata: { annotations } });
}

/** Approves a request, or signs an approved one. The identity follows from its author, whoever has approved it. */
async function answer({ env, namespace, clusterCa, nodes }: Signer, { metadata, spec, status }: SigningRequest) {
  const { name, resourceVersion } = metadata;
  const write = async (part: string, change: object): Promise<void> => {
    const patch = { metadata: { resourceVersion }, status: change };
    await namespace.api.request("PATCH", `${REQUESTS}/${name}/${part}`, patch).catch((caught: unknown) => {
      if (!hasStatus(caught, CONFLICT, NOT_FOUND)) throw caught;
    });
  };
  const { conditions = [] } = status ?? {};
  const add = (part: string, type: string, message: string): Promise<void> =>
    write(part, { conditions: [...conditions, { type, status: "True", reason: "AnantaKeeper", message }] });
  const refuse = (message: string): Promise<void> =>
    conditions.length === 0 ? add("approval", "Denied", message) : add("status", "Failed", message);

  const identity = identityOf(spec, namespace.name);
  if (identity === null) return refuse(`${spec.username ?? ""} is not a pod of this site`);
  // The API server accepts the token of a pod until it has deleted the pod, about a minute after its node.
  const node = nodes.get(boundTo(spec, "node-name") ?? "");
  if (node === undefined || node.uid !== boundTo(spec, "node-uid")) return refuse("the pod's node was deleted");
  const rival = identity.role === "host" || identity.role === "mux" ? rivalOf(node, nodes) : undefined;
  if (rival !== undefined)
    return refuse(`node ${rival.name} has the name ${identity.name} in the site; rename this node`);
  if (conditions.length === 0) return add("approval", "Approved", `for ${identityPath(identity)}`);
  const publicKey = keyIn(spec.request);
  if (publicKey === null) return refuse("the key is not one of ECDSA on P-256");
  const { certificate, ca } = await clusterCa.issue(identity, publicKey, node.uid);
  await write("status", { certificate: btoa(certificate + ca) });
  env.log.info("signed a certificate", { request: name, identity: identityPath(identity) });
}

/** Returns an older node that already has this name in the site. A node's name can equal another's hashed name. */
function rivalOf(node: ClusterNode, nodes: Nodes): ClusterNode | undefined {
  const name = serverNameOf(node.name);
  const isOlder = (other: ClusterNode): boolean => (other.createdAt ?? "") <= (node.createdAt ?? "");
  return [...nodes.values()].find((other) => other !== node && isOlder(other) && serverNameOf(other.name) === name);
}

/** Only the key is taken from a request. The API server has checked that its author has the private key. */
function keyIn(request: string): Uint8Array | null {
  try {
    const key = Buffer.from(new Pkcs10CertificateRequest(atob(request)).publicKey.rawData);
    const { asymmetricKeyDetails } = createPublicKey({ key, type: "spki", format: "der" });
    return asymmetricKeyDetails?.namedCurve === "prime256v1" ? key : null;
  } catch {
    return null;
  }
}
