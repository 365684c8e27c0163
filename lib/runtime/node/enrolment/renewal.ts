/**
 * Renews the certificates in a server's folder when that of this process has half of its life left, or is not valid by
 * this clock. Each process of the server does so: the first one renews all, and the others find the new files.
 *
 * A Manager signs by itself, so a site starts also when all its certificates have expired. Other processes ask a
 * Manager, over a connection that needs no certificate.
 */
import { X509Certificate } from "node:crypto";
import { ananta } from "../../../../proto/gen/wire.js";
import { AnantaError } from "../../../core/errors.js";
import type { ServerRole } from "../../../core/join-token.js";
import { BACKOFF, backoffMs } from "../../../core/retry.js";
import type { Env } from "../../env.js";
import { pinOf, proofOf } from "../../key-proof.js";
import { callsOf } from "../../method.js";
import { GrpcNetwork } from "../grpc-network.js";
import type { CertificateStore } from "../tls/certificate-store.js";
import {
  certificateFileOf,
  knownManagers,
  requireServerFile,
  SERVER_FILES,
  writeCertificates,
} from "./server-folder.js";

/** Interval in ms of the look at the certificate. It is short, because the wall clock may jump. */
const CHECK_MS = 5_000;
const CALL_MS = 3_000;

type Issue = () => Promise<readonly { readonly role: string; readonly pem: string }[]>;
type RenewalEnv = Pick<Env, "clock" | "log" | "random">;

export interface RenewalOptions {
  readonly folder: string;
  readonly store: CertificateStore;
  /** Returns new certificates. Default: the Managers are asked. */
  readonly issue?: Issue;
}

export class Renewal {
  readonly #env: RenewalEnv;
  readonly #options: RenewalOptions;
  #failures = 0;
  /** Last problem that was logged. */
  #problem = "";

  constructor(env: RenewalEnv, options: RenewalOptions) {
    this.#env = env;
    this.#options = options;
  }

  /** Resolves after the first check. Later ones follow as long as the process lives, and do not keep it alive. */
  async run(): Promise<void> {
    await this.#check();
    const random = (): number => this.#env.random.nextFloat();
    const pauseMs = this.#failures === 0 ? CHECK_MS : backoffMs(BACKOFF.renewal, this.#failures, random);
    setTimeout(() => void this.run(), pauseMs).unref();
  }

  /** Renews the certificates if they are due. Never rejects. */
  async #check(): Promise<void> {
    const { folder, store, issue = () => askManagers(this.#env, folder) } = this.#options;
    const role = store.current.identity.role as ServerRole; // the folder has no others
    try {
      if (this.#isDue(requireServerFile(folder, certificateFileOf(role)))) {
        const certificates = await issue();
        // A Manager with a wrong clock must not replace certificates that still work.
        if (certificates.some(({ pem }) => this.#isDue(pem)))
          throw new Error("a new one would be due at once; set the clock of this server or of the Managers");
        await writeCertificates(folder, certificates);
        await store.refresh();
      }
      this.#failures = 0;
      this.#problem = "";
    } catch (caught) {
      const problem = AnantaError.from(caught).message;
      if (problem !== this.#problem) this.#env.log.warn("the certificate cannot be renewed", { problem });
      this.#failures++;
      this.#problem = problem;
    }
  }

  #isDue(pem: string): boolean {
    const { validFrom, validTo } = new X509Certificate(pem);
    const [fromMs, untilMs, nowMs] = [Date.parse(validFrom), Date.parse(validTo), this.#env.clock.wallMs()];
    return nowMs < fromMs || nowMs > (fromMs + untilMs) / 2;
  }
}

/** Returns a function that asks one Manager for new certificates, with the proof of the folder's key. */
export function renewalCall({ clock, log }: Pick<Env, "clock" | "log">, folder: string) {
  const pin = pinOf(new X509Certificate(requireServerFile(folder, SERVER_FILES.authority)).publicKey);
  const proof = proofOf(requireServerFile(folder, SERVER_FILES.key), "renew", pin);
  const network = new GrpcNetwork({ clock, log, insecure: false, pin });
  const { renew } = callsOf(ananta.v1.EnrolmentService, ananta.v1);
  return (address: string, { dryRun, deadlineMs }: { readonly dryRun: boolean; readonly deadlineMs: number }) => {
    const channel = network.connect(address);
    return channel.call(renew, { proof, dryRun }, { deadlineMs }).finally(() => channel.close());
  };
}

/** Returns the epoch of a Manager's state; 0: it does not say. A Manager also names it when it refuses the key. */
export async function epochAt(env: RenewalEnv, folder: string, address: string, deadlineMs: number): Promise<number> {
  try {
    return (await renewalCall(env, folder)(address, { dryRun: true, deadlineMs })).clusterEpoch;
  } catch (caught) {
    const { clusterEpoch } = AnantaError.from(caught).facts;
    if (typeof clusterEpoch === "number") return clusterEpoch;
    throw caught;
  }
}

async function askManagers(env: RenewalEnv, folder: string): ReturnType<Issue> {
  const ask = renewalCall(env, folder);
  const managers = knownManagers(folder);
  const first = env.random.below(Math.max(1, managers.length));
  const problems = new Set<string>();
  for (const address of [...managers.slice(first), ...managers.slice(0, first)]) {
    try {
      return (await ask(address, { dryRun: false, deadlineMs: CALL_MS })).certificates;
    } catch (caught) {
      problems.add(AnantaError.from(caught).message);
    }
  }
  throw new AnantaError("UNAVAILABLE", [...problems].sort().join("; "));
}
