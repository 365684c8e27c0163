/**
 * A pod's side of getting its certificate: it makes a key, which never leaves the pod, and sends a
 * CertificateSigningRequest that the keeper answers.
 */
import { createPrivateKey, createPublicKey, webcrypto } from "node:crypto";
import { Pkcs10CertificateRequestGenerator } from "../../lib/tls/x509.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { KubernetesApi } from "../api/api.js";
import type { Resource } from "../api/reflector.js";
import { type ControllerEnv, pause } from "../pause.js";
import type { Author } from "./identities.js";

export const REQUESTS = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

export interface SigningRequest extends Resource {
  /** `request` is PEM in base64. */
  readonly spec: Author & { readonly request: string };
  readonly status?: {
    /** The certificate followed by its CA, as PEM in base64. */
    readonly certificate?: string;
    readonly conditions?: readonly { readonly type: string; readonly message?: string }[];
  };
}

/** Returns PEM that begins with a certificate for the key. */
export type Issuer = (key: string) => Promise<string>;

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
const POLL_MS = { min: 100, max: 2_000 };

/** Returns an issuer that sends a CertificateSigningRequest, and polls until the keeper has signed or denied it. */
export const siteOperatorAsIssuer =
  (env: ControllerEnv, api: KubernetesApi, signerName: string, pod: string, signal: AbortSignal): Issuer =>
  async (key) => {
    const spec = {
      signerName,
      request: btoa(await requestFor(key)),
      usages: ["digital signature", "client auth", "server auth"],
    };
    let request = (await api.request("POST", REQUESTS, {
      metadata: { generateName: `${pod}-` },
      spec,
    })) as SigningRequest;
    const { name } = request.metadata;
    env.log.info("waiting for a certificate from ananta-keeper", { request: name });
    for (
      let waitMs = POLL_MS.min;
      request.status?.certificate === undefined;
      waitMs = Math.min(POLL_MS.max, waitMs * 1.5)
    ) {
      const refusal = request.status?.conditions?.find(({ type }) => type !== "Approved");
      if (refusal !== undefined) throw new AnantaError("PERMISSION_DENIED", refusal.message ?? refusal.type);
      await pause(env.clock, waitMs, signal);
      signal.throwIfAborted();
      request = (await api.request("GET", `${REQUESTS}/${name}`)) as SigningRequest;
    }
    return atob(request.status.certificate);
  };

async function requestFor(key: string): Promise<string> {
  const secret = createPrivateKey(key).export({ type: "pkcs8", format: "der" });
  const keys = {
    privateKey: await webcrypto.subtle.importKey("pkcs8", secret, ALGORITHM, false, ["sign"]),
    publicKey: await webcrypto.subtle.importKey("spki", publicKeyOf(key), ALGORITHM, true, ["verify"]),
  };
  const request = await Pkcs10CertificateRequestGenerator.create({
    name: "CN=ananta",
    keys,
    signingAlgorithm: ALGORITHM,
  });
  return request.toString("pem");
}

export const publicKeyOf = (key: string): Buffer<ArrayBuffer> =>
  createPublicKey(key).export({ type: "spki", format: "der" });
