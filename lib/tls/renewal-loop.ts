/** Keeps a process's certificate valid, whoever issues it: a local CA, a Manager, or the Kubernetes site operator. */
import { X509Certificate } from "node:crypto";
import { AnantaError } from "../core/errors.js";
import { BACKOFF, backoffMs } from "../core/retry.js";
import type { Env, Timer } from "../runtime/env.js";

/** Interval in ms of the checks. It is short, because the wall clock may jump. */
const CHECK_MS = 5_000;

export type RenewalEnv = Pick<Env, "clock" | "log" | "random">;

export class RenewalLoop {
  readonly #env: RenewalEnv;
  readonly #check: () => Promise<void>;
  /** Null during a check. */
  #timer: Timer | null = null;
  #isWoken = false;
  #isStopped = false;
  #failures = 0;
  /** Last problem that was logged. */
  #problem = "";

  /** `check` renews the certificate if that is due. After a failure it is called again sooner. */
  constructor(env: RenewalEnv, check: () => Promise<void>) {
    this.#env = env;
    this.#check = check;
  }

  /** Resolves after the first check, and never rejects. Further checks follow until `stop`. */
  async run(): Promise<void> {
    const { clock, log, random } = this.#env;
    this.#timer?.cancel();
    this.#timer = null;
    this.#isWoken = false;
    try {
      await this.#check();
      this.#failures = 0;
      this.#problem = "";
    } catch (caught) {
      const problem = AnantaError.from(caught).message;
      if (problem !== this.#problem && !this.#isStopped) log.warn("the certificate cannot be renewed", { problem });
      this.#failures++;
      this.#problem = problem;
    }
    if (!this.#isStopped) this.#timer = clock.setTimer(this.#pauseMs(random.nextFloat()), () => void this.run());
  }

  /** Checks at once, or right after the check that is under way. */
  wake(): void {
    if (this.#timer === null) this.#isWoken = true;
    else if (!this.#isStopped) void this.run();
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #pauseMs(chance: number): number {
    if (this.#failures > 0) return backoffMs(BACKOFF.renewal, this.#failures, () => chance);
    return this.#isWoken ? 0 : CHECK_MS;
  }
}

/** True if the certificate is from another CA, is past half of its lifetime, or is not yet valid. Inputs are PEM. */
export const isDue = (certificate: string, ca: string, nowMs: number): boolean =>
  !isIssuedBy(certificate, ca) || isOld(certificate, nowMs);

/** Throws if a new certificate is already due, so that an issuer with a wrong clock cannot replace a working one. */
export function checkRenewed(certificate: string, ca: string, nowMs: number): void {
  if (!isIssuedBy(certificate, ca)) throw new AnantaError("UNAVAILABLE", "the CA has changed meanwhile");
  if (isOld(certificate, nowMs))
    throw new AnantaError(
      "FAILED_PRECONDITION",
      "a new one would be due at once; set the clock of this server or of the Managers",
    );
}

const isIssuedBy = (certificate: string, ca: string): boolean => parsed(certificate).issuer === parsed(ca).subject;

function isOld(certificate: string, nowMs: number): boolean {
  const { validFrom, validTo } = parsed(certificate);
  const [fromMs, untilMs] = [Date.parse(validFrom), Date.parse(validTo)];
  return nowMs < fromMs || nowMs > (fromMs + untilMs) / 2;
}

const PARSED_MAX = 8;
/** Cache of parsed certificates by PEM text. Parsing is most of the cost of a renewal check. */
const parsedByText = new Map<string, X509Certificate>();

function parsed(pem: string): X509Certificate {
  const certificate = parsedByText.get(pem) ?? new X509Certificate(pem);
  if (parsedByText.size >= PARSED_MAX) parsedByText.clear();
  parsedByText.set(pem, certificate);
  return certificate;
}
