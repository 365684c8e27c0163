/** Selected pods that no agent has found. Without SNAT ports, their connections are held or use the node's address. */
import { isEqual } from "../../lib/core/equal.js";
import { listed } from "../../lib/core/listed.js";
import { type ControllerEnv, pause } from "../pause.js";
import type { PoolStatuses } from "../reconcile/pool-statuses.js";
import type { Owner } from "../translate/owner.js";
import type { Problem } from "../translate/placement.js";
import { poolNameOf } from "./memberships.js";
import type { EgressView } from "./view.js";

const ROUND_MS = 1_000;
/** Time in ms before a member without a host is reported. Agents notice a deleted pod before the controller does. */
const MISSING_MS = 15_000;

export class MissingPods {
  readonly #env: ControllerEnv;
  readonly #owner: Owner;
  readonly #view: EgressView;
  readonly #pools: PoolStatuses;
  /** Time in ms since which each member has been without an agent, by address. */
  #sinceMs: ReadonlyMap<string, number> = new Map();
  /** Addresses that have been missing for too long, by the key of their rule. */
  #overdue: ReadonlyMap<string, readonly string[]> = new Map();

  constructor(env: ControllerEnv, owner: Owner, view: EgressView, pools: PoolStatuses) {
    this.#env = env;
    this.#owner = owner;
    this.#view = view;
    this.#pools = pools;
  }

  /** Calls `changed` with the key of each rule whose overdue addresses have changed, until the signal aborts. */
  async run(signal: AbortSignal, changed: (key: string) => void): Promise<void> {
    while (!signal.aborted) {
      const before = this.#overdue;
      this.#search();
      for (const key of new Set([...before.keys(), ...this.#overdue.keys()]))
        if (!isEqual(before.get(key), this.#overdue.get(key))) changed(key);
      await pause(this.#env.clock, ROUND_MS, signal);
    }
  }

  problemOf(key: string): Problem | null {
    const missing = this.#overdue.get(key);
    if (missing === undefined) return null;
    const message = `no agent has found the pods at ${listed(missing)}; the agent of each node needs discovery and the roster`;
    return { reason: "PodsNotFound", message };
  }

  #search(): void {
    const nowMs = this.#env.clock.nowMs();
    const sinceMs = new Map<string, number>();
    const overdue = new Map<string, string[]>();
    for (const rule of this.#view.policy.rules) {
      const { key } = rule;
      const dips = overdue.get(key) ?? [];
      for (const dip of this.#pools.missingIn(poolNameOf(this.#owner, this.#view, rule)) ?? []) {
        const firstMs = this.#sinceMs.get(dip) ?? nowMs;
        sinceMs.set(dip, firstMs);
        if (nowMs - firstMs >= MISSING_MS) dips.push(dip);
      }
      if (dips.length > 0) overdue.set(key, dips);
    }
    [this.#sinceMs, this.#overdue] = [sinceMs, overdue];
  }
}
