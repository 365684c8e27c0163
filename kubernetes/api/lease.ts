/**
 * Election of one active replica by a Lease, with the rules and times of client-go.
 *
 * (L1) Clocks of different machines are never compared. A candidate takes the Lease when it has itself seen no change
 *      of it for the Lease's duration.
 * (L2) The holder measures its time from before it sent its renewal, and stops before a candidate may take over.
 * (L3) Each write names the resource version that was read, so that only one of two candidates succeeds.
 */
import type { Timer } from "../../lib/runtime/env.js";
import { type ControllerEnv, pause } from "../pause.js";
import { CONFLICT, hasStatus, type KubernetesApi, messageOf, NOT_FOUND, retryAfterMsOf } from "./api.js";

export interface LeaseOptions {
  readonly namespace: string;
  readonly name: string;
  /** Unique name of this replica. */
  readonly holder: string;
}

interface Lease {
  readonly metadata: { readonly name: string; readonly resourceVersion?: string };
  readonly spec?: {
    readonly holderIdentity?: string;
    readonly leaseDurationSeconds?: number;
    readonly acquireTime?: string;
    readonly leaseTransitions?: number;
  };
}

/** Work to run while holding the Lease. It must end soon after the signal aborts. */
type Work = (signal: AbortSignal) => Promise<void>;

const DURATION_SECONDS = 15;
/** Time in ms after its last renewal at which the holder stops (L2). */
const HOLD_MS = 10_000;
const RETRY_MS = 2_000;

export class Election {
  readonly #env: ControllerEnv;
  readonly #api: KubernetesApi;
  readonly #options: LeaseOptions;
  #seen = { version: "", atMs: 0 };
  #term: { readonly end: AbortController; expiry: Timer } | null = null;
  /** Resolves when the work of all terms has ended. */
  #workEnded: Promise<void> = Promise.resolve();
  /** Error of the last attempt to read or write the Lease; null: none. */
  problem: string | null = "the Lease has not been read yet";

  constructor(env: ControllerEnv, api: KubernetesApi, options: LeaseOptions) {
    this.#env = env;
    this.#api = api;
    this.#options = options;
  }

  get isHolder(): boolean {
    return this.#term !== null;
  }

  /** Runs `work` whenever this replica holds the Lease. When the signal aborts, it releases the Lease. */
  async run(signal: AbortSignal, work: Work): Promise<void> {
    const { clock, log } = this.#env;
    while (!signal.aborted) {
      const sentMs = clock.nowMs();
      let pauseMs = RETRY_MS;
      try {
        if (await this.#claim()) this.#hold(sentMs + HOLD_MS - clock.nowMs(), work);
        else this.#endTerm();
        this.problem = null;
      } catch (caught) {
        pauseMs = Math.max(RETRY_MS, retryAfterMsOf(caught));
        this.problem = hasStatus(caught, CONFLICT) ? null : messageOf(caught);
        if (this.problem !== null) log.warn("cannot reach the Lease", { error: this.problem });
      }
      await pause(clock, pauseMs, signal);
    }
    const wasHolder = this.isHolder;
    this.#endTerm();
    await this.#workEnded;
    if (wasHolder) await this.#free().catch(() => undefined); // otherwise it expires
  }

  #hold(forMs: number, work: Work): void {
    if (forMs <= 0) return;
    const expiry = this.#env.clock.setTimer(forMs, () => this.#endTerm());
    if (this.#term !== null) {
      this.#term.expiry.cancel();
      this.#term.expiry = expiry;
      return;
    }
    const end = new AbortController();
    this.#term = { end, expiry };
    this.#env.log.info("this replica is active");
    this.#workEnded = this.#workEnded.then(() => work(end.signal));
  }

  #endTerm(): void {
    if (this.#term === null) return;
    this.#term.expiry.cancel();
    this.#term.end.abort();
    this.#term = null;
    this.#env.log.info("this replica stands by");
  }

  /** Takes or renews the Lease. Returns false if another replica holds it. */
  async #claim(): Promise<boolean> {
    const { name, holder } = this.#options;
    const { clock } = this.#env;
    const lease = await this.#read();
    const { holderIdentity = "", leaseDurationSeconds = DURATION_SECONDS, leaseTransitions = -1 } = lease?.spec ?? {};
    const version = lease?.metadata.resourceVersion ?? "";
    if (version !== this.#seen.version) this.#seen = { version, atMs: clock.nowMs() };
    const hasExpired = clock.nowMs() - this.#seen.atMs >= leaseDurationSeconds * 1_000; // (L1)
    if (holderIdentity !== holder && holderIdentity !== "" && !hasExpired) return false;
    const now = microTime(clock.wallMs());
    const taken = holderIdentity === holder ? {} : { acquireTime: now, leaseTransitions: leaseTransitions + 1 };
    const spec = { ...lease?.spec, ...taken, holderIdentity: holder, leaseDurationSeconds: DURATION_SECONDS };
    const body = { metadata: { name }, ...lease, spec: { ...spec, renewTime: now } }; // (L3)
    if (lease === null) await this.#api.request("POST", this.#collection, body);
    else await this.#api.request("PUT", `${this.#collection}/${name}`, body);
    return true;
  }

  async #free(): Promise<void> {
    const lease = await this.#read();
    if (lease?.spec?.holderIdentity !== this.#options.holder) return;
    const body = { ...lease, spec: { ...lease.spec, holderIdentity: "" } };
    await this.#api.request("PUT", `${this.#collection}/${this.#options.name}`, body);
  }

  async #read(): Promise<Lease | null> {
    try {
      return (await this.#api.request("GET", `${this.#collection}/${this.#options.name}`)) as Lease;
    } catch (caught) {
      if (hasStatus(caught, NOT_FOUND)) return null;
      throw caught;
    }
  }

  get #collection(): string {
    return `/apis/coordination.k8s.io/v1/namespaces/${this.#options.namespace}/leases`;
  }
}

/** Formats a time as a Kubernetes MicroTime, which must have exactly six digits after the point. */
const microTime = (wallMs: number): string => new Date(wallMs).toISOString().replace("Z", "000Z");
