/**
 * Obtains and renews the TLS key, certificate and CA of a pod.
 *
 * (P1) A pod refuses the former CA as soon as it learns of a new one, also before it has its own new certificate.
 * (P2) A container that restarts asks the API server first. It uses the stored CA only if no answer comes.
 * (P3) When a certificate is revoked, its key is replaced too.
 * (P4) A process belongs to one site. If the keeper publishes another cluster id, the process exits and restarts.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { newKey } from "../../lib/tls/key-proof.js";
import { readServerFile, writeServerFile, writeServerJson } from "../../lib/identity/server-folder.js";
import type { PeerRule } from "../../lib/tls/peer-rule.js";
import { checkRenewed, isDue, RenewalLoop } from "../../lib/tls/renewal-loop.js";
import { CERTIFICATE_FILES } from "../../lib/tls/settings.js";
import { Reflector } from "../api/reflector.js";
import { type ControllerEnv, pause, persist } from "../pause.js";
import type { Issuer } from "./certificate-request.js";
import type { Namespace, WithData } from "./namespace.js";
import { readTrust, ruleOf, type Trust, TRUST_MAP } from "./trust.js";

const TRUST_FILE = "trust.json";
/** (P2) Time in ms that a start waits for the API server. */
const ANSWER_MS = 5_000;
const POLL_MS = 100;

interface PodCertificateOptions {
  readonly namespace: Namespace;
  readonly folder: string;
  readonly issue: Issuer;
  /** Sets the check of peer certificates for all connections of the process. */
  readonly enforce: (rule: PeerRule) => void;
  /** (P4) Ends the process. */
  readonly fail: (error: Error) => void;
}

/** Resolves with the site's id as soon as the folder has a valid certificate, and renews that until the signal. */
export async function keepCertificate(env: ControllerEnv, options: PodCertificateOptions, signal: AbortSignal) {
  const { clock, log } = env;
  const { namespace, folder, issue, enforce, fail } = options;
  let trust: Trust | null = null;
  let storing: Promise<unknown> = Promise.resolve();

  const renewal = new RenewalLoop(env, async () => {
    if (trust === null) return;
    const held = heldIn(folder, trust);
    if (held !== null && !isDue(held.certificate, trust.ca, clock.wallMs())) return;
    const key = held?.key ?? newKey(); // (P3)
    const certificate = new X509Certificate(await issue(key));
    const { ca } = trust;
    checkRenewed(certificate.toString(), ca, clock.wallMs());
    await writeServerFile(folder, CERTIFICATE_FILES.key, key);
    await writeServerFile(folder, CERTIFICATE_FILES.caBundle, ca);
    await writeServerFile(folder, CERTIFICATE_FILES.certificate, certificate.toString());
    log.info("got a certificate", { validUntil: certificate.validTo });
  });
  const learn = (next: Trust | null): void => {
    if (next === null) return; // the keeper recreates a missing or damaged ConfigMap
    if (trust !== null && trust.clusterId !== next.clusterId) fail(new Error("the keeper has created a new site"));
    trust = next;
    enforce(ruleOf(next)); // (P1)
    const store = (): Promise<void> => writeServerJson(folder, TRUST_FILE, next);
    storing = storing.then(() => persist(env, signal, "cannot store the CA", store));
    renewal.wake();
  };
  signal.addEventListener("abort", () => renewal.stop(), { once: true });
  void renewal.run();
  void new Reflector(env, namespace.api, {
    ...namespace.only("configmaps", TRUST_MAP),
    read: ({ data }: WithData) => readTrust(data),
    changed: (_, next) => learn(next),
  }).run(signal, () => trust === null && log.info("waiting for ananta-keeper to publish the CA"));

  const siteId = (): string | null =>
    trust !== null && (heldIn(folder, trust)?.untilMs ?? 0) > clock.wallMs() ? trust.clusterId : null;
  const startMs = clock.nowMs();
  for (;;) {
    signal.throwIfAborted();
    if (trust === null && clock.nowMs() - startMs >= ANSWER_MS)
      learn(readTrust(JSON.parse(readServerFile(folder, TRUST_FILE) ?? "null"))); // (P2)
    const clusterId = siteId();
    if (clusterId !== null) return clusterId;
    await pause(clock, POLL_MS, signal);
  }
}

/** Returns null unless the folder has a certificate that is not revoked, and its key. */
function heldIn(folder: string, trust: Trust) {
  const certificate = readServerFile(folder, CERTIFICATE_FILES.certificate);
  const key = readServerFile(folder, CERTIFICATE_FILES.key);
  if (certificate === null || key === null) return null;
  const parsed = new X509Certificate(certificate);
  const isUsable = parsed.checkPrivateKey(createPrivateKey(key)) && ruleOf(trust)(parsed) === null;
  return isUsable ? { certificate, key, untilMs: Date.parse(parsed.validTo) } : null;
}
