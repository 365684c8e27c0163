/**
 * A pod's side of getting its certificate: it makes a key, which never leaves the pod, and sends a
 * CertificateSigningRequest that the keeper answers.
 */
import { createPrivateKey, createPublicKey, webcrypto, X509Certificate } from "node:crypto";
import { Pkcs10CertificateRequestGenerator } from "../../lib/runtime/node/tls/x509.js";
import { AnantaError } from "../../lib/core/errors.js";
import { newKey } from "../../lib/runtime/key-proof.js";
import { readServerFile, writeServerFile } from "../../lib/runtime/node/enrolment/server-folder.js";
import { CERTIFICATE_FILES } from "../../lib/runtime/node/tls/settings.js";
import type { KubernetesApi } from "../api/api.js";
import type { Resource } from "../api/reflector.js";
import { type ControllerEnv, pause, persist } from "../pause.js";
import type { Author } from "./identities.js";

export const REQUESTS = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

export interface SigningRequest extends Resource {
  /** `request` is PEM in base64. */
  readonly spec: Author & { readonly request: string };
  readonly status?: {
    /** The certificate and then its authority, as PEM in base64. */
    readonly certificate?: string;
    readonly conditions?: readonly { readonly type: string; readonly message?: string }[];
  };
}

/** Returns a certificate for the key and then the authority's, as PEM. */
export type Issuer = (key: string) => Promise<string>;

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
const POLL_MS = { min: 100, max: 5_000 };
/** Longest sleep in ms before a renewal. It is below the limit of Node's timers, and follows jumps of the clock. */
const CHECK_MS = 3_600_000;

/** Asks the keeper, and waits for its answer. */
export const keeperAsIssuer =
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

export const publicKeyOf = (key: string): Buffer => createPublicKey(key).export({ type: "spki", format: "der" });

/**
 * Keeps the three files of TLS in the folder, and renews the certificate after half of its life. Resolves as soon as
 * the folder has a valid one, which after a restart of the container needs neither the API server nor the keeper.
 */
export async function keepCertificate(env: ControllerEnv, folder: string, issue: Issuer, signal: AbortSignal) {
  const { clock, log } = env;
  const key = readServerFile(folder, CERTIFICATE_FILES.key) ?? newKey();
  await writeServerFile(folder, CERTIFICATE_FILES.key, key);
  /** Returns the time in ms at which this part of the certificate's life is over. */
  const timeOf = (part: number): number => {
    const certificate = readServerFile(folder, CERTIFICATE_FILES.certificate);
    if (certificate === null) return 0;
    const { validFrom, validTo } = new X509Certificate(certificate);
    return Date.parse(validFrom) * (1 - part) + Date.parse(validTo) * part;
  };
  const renew = (): Promise<unknown> =>
    persist(env, signal, "cannot get a certificate", async () => {
      const [certificate = "", authority = ""] = (await issue(key)).split(/(?=-----BEGIN)/);
      await writeServerFile(folder, CERTIFICATE_FILES.authorities, authority);
      await writeServerFile(folder, CERTIFICATE_FILES.certificate, certificate);
      log.info("got a certificate", { validUntil: new X509Certificate(certificate).validTo });
    });
  if (timeOf(1) <= clock.wallMs()) await renew();
  void (async () => {
    while (!signal.aborted) {
      // At least a second, because an authority that has expired gives only certificates that have, too.
      const dueMs = Math.max(clock.wallMs() + 1_000, timeOf(0.5));
      while (clock.wallMs() < dueMs && !signal.aborted)
        await pause(clock, Math.min(CHECK_MS, dueMs - clock.wallMs()), signal);
      await renew();
    }
  })();
}

export { newKey };
