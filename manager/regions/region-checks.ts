/**
 * Checks the regional endpoints that are this replica's share, and reports results that change the replicated state.
 *
 *     every interval: all checks of an endpoint --> result --> would it change the record? --> log
 *
 * (K1) A single failed check counts only if the endpoint is not up, or was never checked. Otherwise more failures in a
 *      row than tolerated are needed.
 * (K2) A result that may not take effect yet (`endpoint-health`) is considered again until it does, or until the next
 *      check replaces it.
 */
import type { IpAddress, NodeId } from "../../lib/core/brands.js";
import { parseIpAddress } from "../../lib/core/address.js";
import type { Env, Timer } from "../../lib/runtime/env.js";
import { afterResult, type EndpointResult } from "../state/regions/endpoint-health.js";
import type { GlobalEndpointSpec, RegionalEndpoint } from "../../lib/objects/global-endpoint.js";
import type { StateMachine } from "../state/state-machine.js";
import type { Stored, VipObject } from "../state/objects.js";
import { CheckShares } from "./check-shares.js";
import { type CheckerOptions, checkEndpoint } from "./endpoint-check.js";
import { type AddressFacts, foreignAddress } from "./foreign-addresses.js";
import { vipHealth } from "./vip-health.js";

/** Interval in ms at which results that are not settled are considered again (K2). */
const CONSIDER_MS = 200;
/** Maximum number of results in one log entry. */
const RESULTS_MAX = 256;
const REASON_LENGTH_MAX = 200;
/** Time in ms per endpoint over which the first checks are spread, so that many do not block the event loop. */
const SPREAD_MS = 2;

type Facts = Parameters<typeof vipHealth>[1] &
  AddressFacts &
  Pick<StateMachine, "endpointHealth" | "globalEndpoints" | "regionRevision" | "vipAt">;

export interface RegionChecksOptions extends Pick<CheckerOptions, "allowedPrefixes"> {
  readonly env: Pick<Env, "clock" | "random" | "services">;
  readonly nodeId: NodeId;
  readonly state: Facts;
  readonly clusterTimeMs: () => number;
  /** Writes results into the log. Resolves with false if they may not have been written. */
  readonly report: (results: readonly EndpointResult[]) => Promise<boolean>;
}

/** Counters since the start of this replica. */
export interface CheckCounters {
  passed: number;
  failed: number;
}

export class RegionChecks {
  readonly shares: CheckShares;
  readonly counters: CheckCounters = { passed: 0, failed: 0 };
  readonly #options: RegionChecksOptions;
  readonly #targets = new Map<string, Target>();
  #revision = -1;
  /** GlobalEndpoints whose checks are assigned. */
  #objects: readonly Stored<"GlobalEndpoint">[] = [];
  #consider: Timer | null = null;
  #isStopped = false;

  constructor(options: RegionChecksOptions) {
    this.#options = options;
    this.shares = new CheckShares(options.nodeId, () => this.#assign());
  }

  /** Number of endpoints that this replica checks. */
  get count(): number {
    return this.#targets.size;
  }

  /** Call when entries have been applied, or a snapshot was loaded. */
  applied(): void {
    const { regionRevision } = this.#options.state;
    if (regionRevision === this.#revision) return;
    this.#revision = regionRevision;
    const objects = [...this.#options.state.globalEndpoints()];
    const before = this.#objects;
    // Most revisions are changes of health, which do not move checks.
    if (objects.length === before.length && objects.every((object, at) => object === before[at])) return;
    this.#objects = objects;
    this.#assign();
  }

  stop(): void {
    this.#isStopped = true;
    this.#consider?.cancel();
    for (const target of this.#targets.values()) target.stop();
    this.#targets.clear();
  }

  #assign(): void {
    if (this.#isStopped) return;
    const left = new Set(this.#targets.keys());
    for (const { ref, spec, deleting } of this.#objects) {
      if (deleting) continue;
      for (const endpoint of spec.endpoints) {
        const key = `${ref.tenant}/${ref.name}/${endpoint.name}`;
        if (endpoint.adminState !== "none" || !this.shares.isMine(key)) continue;
        left.delete(key);
        const known = this.#targets.get(key);
        if (known?.spec === spec) continue;
        known?.stop();
        const { tenant, name } = ref;
        const unknown = { tenant, name, endpoint: endpoint.name, passes: true, reason: "", roundTripMs: 0 };
        const target = new Target({ env: this.#options.env, spec, endpoint, result: unknown }, (due) => {
          void this.#check(due);
        });
        this.#targets.set(key, target);
        target.start(this.#targets.size * SPREAD_MS);
      }
    }
    for (const key of left) {
      this.#targets.get(key)?.stop();
      this.#targets.delete(key);
    }
  }

  async #check(target: Target): Promise<void> {
    const { spec, endpoint } = target;
    const checks = [...spec.checks, ...endpoint.checks];
    const ownVip = this.#ownVip(endpoint);
    const { env, allowedPrefixes, state } = this.#options;
    const { tenant, name } = target.result;
    const vipFailure = ownVip === null ? null : vipHealth(ownVip, state).failure;
    // Hide the reason from other tenants: it names pools and quotes text that operators wrote.
    const ownFailure = vipFailure === null || ownVip?.ref.tenant === tenant ? vipFailure : "the VIP does not serve";
    const checker = { env, allowedPrefixes, foreign: (address: IpAddress) => foreignAddress(address, tenant, state) };
    const outcomes = await Promise.all(
      checks.map((check) => checkEndpoint(checker, check, endpoint.address, spec.timeoutSeconds * 1_000)),
    );
    if (target.isStopped) return;
    const failure = ownFailure ?? outcomes.find((outcome) => outcome.failure !== null)?.failure ?? null;
    this.counters[failure === null ? "passed" : "failed"] += 1;
    target.failures = failure === null ? 0 : target.failures + 1;
    const known = state.endpointHealth(tenant, name, endpoint.name);
    const isTolerated = known?.isUp === true && target.failures <= spec.toleratedFailures; // (K1)
    const direct = outcomes.filter((_, at) => checks[at]?.address === "");
    const measured = [...direct, ...outcomes].find(({ roundTripMs }) => roundTripMs > 0)?.roundTripMs ?? 0;
    target.result = {
      ...target.result,
      passes: failure === null || isTolerated,
      reason: failure === null || isTolerated ? "" : failure.slice(0, REASON_LENGTH_MAX),
      roundTripMs: failure !== null ? 0 : ownVip === null ? measured : 1, // this site's VIP is always nearest
    };
    target.isOpen = true;
    this.#reportOpen();
  }

  /** VIP of this site with the address of the endpoint; null: it belongs to another site. */
  #ownVip({ address }: RegionalEndpoint): VipObject | null {
    const parsed = parseIpAddress(address);
    return parsed === null ? null : this.#options.state.vipAt(parsed);
  }

  #reportOpen(): void {
    const { state, clusterTimeMs } = this.#options;
    const now = { nowMs: clusterTimeMs(), wallMs: 0 };
    const changing: Target[] = [];
    for (const target of this.#targets.values()) {
      if (!target.isOpen || changing.length === RESULTS_MAX) continue;
      const { result, spec } = target;
      const known = state.endpointHealth(result.tenant, result.name, result.endpoint);
      if (afterResult(known, result, spec, now) !== known) changing.push(target);
      else if (known?.isUp === result.passes) target.isOpen = false;
    }
    if (changing.length > 0) void this.#report(changing);
    if ([...this.#targets.values()].some(({ isOpen }) => isOpen)) this.#considerLater();
  }

  #considerLater(): void {
    const { clock } = this.#options.env;
    this.#consider ??= clock.setTimer(CONSIDER_MS, () => {
      this.#consider = null;
      this.#reportOpen();
    });
  }

  async #report(targets: readonly Target[]): Promise<void> {
    for (const target of targets) target.isOpen = false;
    const isWritten = await this.#options.report(targets.map(({ result }) => result));
    if (this.#isStopped) return;
    for (const target of targets) target.isOpen = !target.isStopped;
    if (isWritten) this.#reportOpen();
    else this.#considerLater();
  }
}

interface TargetOptions {
  readonly env: Pick<Env, "clock" | "random">;
  readonly spec: GlobalEndpointSpec;
  readonly endpoint: RegionalEndpoint;
  readonly result: EndpointResult;
}

/** An endpoint that this replica checks. */
class Target {
  readonly spec: GlobalEndpointSpec;
  readonly endpoint: RegionalEndpoint;
  result: EndpointResult;
  /** Number of failed checks in a row. */
  failures = 0;
  /** True if the result may still change the replicated state. */
  isOpen = false;
  isStopped = false;
  readonly #env: TargetOptions["env"];
  readonly #check: (target: Target) => void;
  #timer: Timer | null = null;

  constructor({ env, spec, endpoint, result }: TargetOptions, check: (target: Target) => void) {
    this.#env = env;
    this.spec = spec;
    this.endpoint = endpoint;
    this.result = result;
    this.#check = check;
  }

  /** Checks within `withinMs`, then once more at a random time of the interval, and from then on at every interval. */
  start(withinMs: number): void {
    const { clock, random } = this.#env;
    const intervalMs = this.spec.intervalSeconds * 1_000;
    this.#timer = clock.setTimer(random.below(withinMs), () => {
      this.#timer = clock.setTimer(random.below(intervalMs), () => this.#repeat(intervalMs));
      this.#check(this);
    });
  }

  #repeat(intervalMs: number): void {
    this.#timer = this.#env.clock.setTimer(intervalMs, () => this.#repeat(intervalMs));
    this.#check(this);
  }

  stop(): void {
    this.isStopped = true;
    this.#timer?.cancel();
  }
}
