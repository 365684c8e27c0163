/**
 * The status of the backend pools: which members the agents have found, and which the MUXes use. A watch reports
 * changes at once. Listings correct it, because a Manager that is cut off from its leader keeps a stale watch open.
 */
import type { EditableObject, ObjectClient } from "../../lib/client/index.js";
import { isEqual } from "../../lib/core/equal.js";
import { type ControllerEnv, persist } from "../pause.js";
import type { MemberFault } from "../translate/backend-problems.js";
import { groupIn, type Owner, ownerSelector } from "../translate/owner.js";
import type { Member } from "../translate/pools.js";
import type { NodeHealthCheck } from "./node-health-check.js";

interface PoolStatus {
  readonly faults: readonly MemberFault[];
  /** True if some member has no fault. */
  readonly hasSoundMember: boolean;
  /** Members that were up when the pool was last Ready, that is, in force at all MUXes. Formatted by `keyOf`. */
  readonly inForce: readonly string[];
  /** Addresses of all members at that time, whatever their health. Null: it has not been seen Ready yet. */
  readonly dipsInForce: readonly string[] | null;
}

const FAULTS = ["no-host", "silent", "pending", "failing"] as const;

const keyOf = ({ dip, identity }: Member): string => `${dip ?? ""} ${identity ?? ""}`;

export class PoolStatuses {
  readonly #env: ControllerEnv;
  readonly #client: ObjectClient;
  readonly #owner: Owner;
  readonly #nodeHealthCheck: NodeHealthCheck;
  readonly #changed: (group: string | null) => void;
  readonly #pools = new Map<string, PoolStatus>();
  /** Pools with a watch event since the running listing began, which may be stale for them. Null: none runs. */
  #changedWhileListing: Set<string> | null = null;

  /** Calls `changed` with the group of each pool whose status has changed; null for a pool of all groups. */
  constructor(
    env: ControllerEnv,
    client: ObjectClient,
    owner: Owner,
    nodeHealthCheck: NodeHealthCheck,
    changed: (group: string | null) => void,
  ) {
    this.#env = env;
    this.#client = client;
    this.#owner = owner;
    this.#nodeHealthCheck = nodeHealthCheck;
    this.#changed = changed;
  }

  /** Addresses of the pool's primary members that no agent has found; null: its status is not known yet. */
  missingIn(pool: string): readonly string[] | null {
    return this.faultsIn(pool)?.flatMap(({ dip, kind }) => (kind === "no-host" ? dip : [])) ?? null;
  }

  /** Null: the pool's status is not known yet. */
  faultsIn(pool: string): readonly MemberFault[] | null {
    return this.#pools.get(pool)?.faults ?? null;
  }

  /** Returns a predicate that is true for the members to which all MUXes send traffic. O(the pool's members). */
  inForceIn(pool: string): (member: Member) => boolean {
    const keys = new Set(this.#pools.get(pool)?.inForce);
    return (member) => keys.has(keyOf(member));
  }

  /** True if all MUXes have at least one of these addresses in the pool; null: not known. O(the pool's members). */
  hasAnyInForce(pool: string, dips: ReadonlySet<string>): boolean | null {
    return this.#pools.get(pool)?.dipsInForce?.some((dip) => dips.has(dip)) ?? null;
  }

  /** Watches the pools until the signal ends it. */
  async run(signal: AbortSignal): Promise<void> {
    const request = { kind: "BackendPool", tenant: this.#owner.tenant, selector: ownerSelector(this.#owner), signal };
    await persist(this.#env, signal, "cannot watch the pools", () =>
      this.#client.watch(request, {
        event: ({ type, object }) => {
          const name = object?.metadata?.name;
          if (!object || !name) return;
          this.#changedWhileListing?.add(name);
          if (type === "deleted") this.#pools.delete(name);
          else this.#put(name, object);
        },
      }),
    );
  }

  /** Lists the pools. Calls must not overlap. */
  async refresh(): Promise<void> {
    const changed = (this.#changedWhileListing = new Set());
    const options = { selector: ownerSelector(this.#owner) };
    const pools = await this.#client
      .list("BackendPool", this.#owner.tenant, options)
      .finally(() => (this.#changedWhileListing = null));
    const listed = new Map(pools.map((pool) => [pool.metadata?.name ?? "", pool]));
    for (const name of this.#pools.keys()) if (!listed.has(name) && !changed.has(name)) this.#pools.delete(name);
    for (const [name, pool] of listed) if (!changed.has(name)) this.#put(name, pool);
  }

  #put(name: string, pool: EditableObject): void {
    const { backendPool, status } = pool;
    if (this.#nodeHealthCheck.observe(pool)) this.#changed(null);
    const before = this.#pools.get(name);
    const members = backendPool?.members ?? [];
    const healthAt = (at: number): string | undefined => status?.members[at]?.health;
    const isReady = status?.conditions.find(({ type }) => type === "Ready")?.status === true;
    // `NodeHealthCheck` drops a port at which no node answers, so a node that is down here has a failed kube-proxy.
    const checksProxy = backendPool?.probe?.port === this.#nodeHealthCheck.port;
    const faults = members.flatMap(({ dip, role }, at) => {
      const verdict = checksProxy && healthAt(at) === "down" ? "failing" : status?.members[at]?.verdict;
      const kind = FAULTS.find((one) => one === healthAt(at) || one === verdict);
      return kind !== undefined && role !== "backup" && dip ? { dip, kind } : [];
    });
    const after = {
      faults,
      hasSoundMember: faults.length < members.length,
      inForce: isReady ? members.filter((_, at) => healthAt(at) === "up").map(keyOf) : (before?.inForce ?? []),
      dipsInForce: isReady ? members.flatMap(({ dip }) => dip ?? []) : (before?.dipsInForce ?? null),
    };
    if (isEqual(before, after)) return;
    this.#pools.set(name, after);
    const group = groupIn(this.#owner, pool);
    // The shared pool of all nodes causes a pass over all Services only if it had or has no working member.
    const mayHaveNone = [before, after].some((one) => one?.hasSoundMember !== true);
    if (group !== null || mayHaveNone) this.#changed(group);
  }
}
