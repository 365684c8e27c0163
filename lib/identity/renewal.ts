/**
 * Renews the certificates in a server's folder when this process's certificate is past half of its lifetime, is not yet
 * valid by the local clock, or is from a former CA. If processes share a folder, the first one renews all certificates,
 * and the others pick up the new files.
 *
 * A Manager signs by itself, so a site starts also when all its certificates have expired. Other processes ask a
 * Manager, over a connection that needs no certificate.
 */
import { X509Certificate } from "node:crypto";
import type { ananta } from "../../proto/gen/wire.js";
import { AnantaError } from "../core/errors.js";
import type { ServerRole } from "../core/join-token.js";
import type { Env } from "../runtime/env.js";
import { proofOf } from "../tls/key-proof.js";
import { KEYED_ROLES } from "../tls/role-keys.js";
import { grantIn } from "../tls/ca.js";
import { trustEvents } from "../tls/trust-events.js";
import type { CertificateStore } from "../tls/certificate-store.js";
import { checkRenewed, isDue, type RenewalEnv, RenewalLoop } from "../tls/renewal-loop.js";
import type { LocalCa } from "./local-ca.js";
import {
  certificateFileOf,
  knownManagers,
  readServerFile,
  requireServerFile,
  SERVER_FILES,
  writeCertificates,
} from "./server-folder.js";
import { CALL_MS, callPinned, ENROLMENT, followSuccessor, trust, trustedIn, withSuccessor } from "./site-trust.js";

type Issue = () => Promise<readonly { readonly role: string; readonly pem: string }[]>;

export interface RenewalOptions {
  readonly folder: string;
  readonly store: CertificateStore;
  /** Returns new certificates. Default: the Managers are asked. */
  readonly issue?: Issue;
  /** The local CA, if this process is a Manager. Its key is kept up to date, too. */
  readonly ca?: LocalCa;
}

export class Renewal {
  readonly #env: RenewalEnv;
  readonly #options: RenewalOptions;
  /** Certificates of CAs that Managers have announced, and that are not stored yet. */
  readonly #announced = new Set<string>();
  /** True if the site may have rotated its CA without this server. */
  #isInDoubt = false;

  constructor(env: RenewalEnv, options: RenewalOptions) {
    this.#env = env;
    this.#options = options;
  }

  /** Resolves after the first check. Later ones follow as long as the process lives. */
  async run(): Promise<void> {
    const loop = new RenewalLoop(this.#env, () => this.#check());
    trustEvents.on("unknown", () => (this.#isInDoubt = true));
    trustEvents.on("announced", (certificate) => {
      this.#announced.add(certificate);
      loop.wake();
    });
    await loop.run();
    // A Manager checks for a missed CA rotation once: as a Raft learner it opens no connection that would reveal it.
    this.#isInDoubt ||= this.#options.ca !== undefined;
  }

  async #check(): Promise<void> {
    try {
      await this.#followCa();
      await this.#renewIfDue();
    } catch (caught) {
      this.#isInDoubt = true;
      throw caught;
    }
  }

  async #followCa(): Promise<void> {
    const { folder, ca } = this.#options;
    for (const certificate of this.#announced) {
      await trust(folder, certificate);
      this.#announced.delete(certificate);
    }
    if (this.#isInDoubt) {
      this.#isInDoubt = false;
      await followSuccessor(this.#env, folder);
    }
    if (ca === undefined) return;
    if (!ca.hasKey) await ca.adopt((await askManagers(this.#env, folder)).sealedAuthorityKey);
    const { certificate } = ca;
    if (certificate !== requireServerFile(folder, SERVER_FILES.ca)) await trust(folder, certificate);
  }

  async #renewIfDue(): Promise<void> {
    const { folder, store, issue } = this.#options;
    const { identity } = store.current;
    const role = identity.role === "tenant" ? "operator" : (identity.role as ServerRole); // the folder has no others
    if (await renewIfDue(this.#env, folder, role, issue)) await store.refresh();
  }
}

/** Renews all of the folder's certificates if the certificate of `role` is due. Returns true if it renewed them. */
export async function renewIfDue(
  env: RenewalEnv,
  folder: string,
  role: ServerRole,
  issue: Issue = async () => (await askManagers(env, folder)).certificates,
): Promise<boolean> {
  const ca = (): string => requireServerFile(folder, SERVER_FILES.ca);
  if (!isDue(requireServerFile(folder, certificateFileOf(role)), ca(), env.clock.wallMs())) return false;
  const certificates = await issue();
  for (const { pem } of certificates) checkRenewed(pem, ca(), env.clock.wallMs());
  await writeCertificates(folder, certificates);
  return true;
}

/** A private key as PEM. `role` and `grant` are set for a role key (`role-keys.ts`), and empty for a server's key. */
type KeyHolder = Readonly<Record<"key" | "role" | "grant", string>>;

function holderOf(folder: string): KeyHolder {
  const key = requireServerFile(folder, SERVER_FILES.key);
  for (const role of KEYED_ROLES) {
    const certificate = readServerFile(folder, certificateFileOf(role));
    const grant = certificate === null ? "" : grantIn(new X509Certificate(certificate));
    if (grant !== "") return { key, role, grant };
  }
  return { key, role: "", grant: "" };
}

/**
 * Returns a function that requests new certificates from one Manager, with a proof of the folder's key. The function
 * follows a routine CA rotation at once, because a starting process uses it to check that its server was not removed.
 */
export function renewalCall(env: Pick<Env, "clock" | "log">, folder: string, holder = holderOf(folder)) {
  const trusted = trustedIn(folder);
  const { key, role, grant } = holder;
  return async (address: string, { dryRun, deadlineMs }: { readonly dryRun: boolean; readonly deadlineMs: number }) => {
    const ask = (pin: string) =>
      callPinned(env, { pin, address, deadlineMs }, ENROLMENT.renew, {
        proof: proofOf(key, "renew", pin),
        dryRun,
        role,
        grant,
      });
    return withSuccessor(env, trusted.pin, [address], ask);
  };
}

/** Returns a Manager's cluster epoch; 0: not reported. A Manager also reports the epoch when it refuses the key. */
export async function epochAt(env: RenewalEnv, folder: string, address: string, deadlineMs: number): Promise<number> {
  try {
    return (await renewalCall(env, folder)(address, { dryRun: true, deadlineMs })).clusterEpoch;
  } catch (caught) {
    const { clusterEpoch } = AnantaError.from(caught).facts;
    if (typeof clusterEpoch === "number") return clusterEpoch;
    throw caught;
  }
}

export async function askManagers(env: RenewalEnv, folder: string, holder?: KeyHolder): Promise<ananta.v1.Enrolment> {
  const ask = renewalCall(env, folder, holder);
  const managers = knownManagers(folder);
  const first = env.random.below(Math.max(1, managers.length));
  const problems = new Set<string>();
  for (const address of [...managers.slice(first), ...managers.slice(0, first)]) {
    try {
      return await ask(address, { dryRun: false, deadlineMs: CALL_MS });
    } catch (caught) {
      problems.add(AnantaError.from(caught).message);
    }
  }
  throw new AnantaError("UNAVAILABLE", [...problems].sort().join("; "));
}
