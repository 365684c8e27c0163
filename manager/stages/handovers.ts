/**
 * Decides on the leader when the new active member of a pool may serve (`state/active-table.ts`): once the host of its
 * predecessor has the change in force, and has therefore reset that member's connections. Without that acknowledgement:
 *
 * (A1) In an available pool the member serves after `ANSWER_MS`, or at once if that host is silent. The same
 *      holds for each carrier of an agentless predecessor.
 * (A2) In a fenced pool it waits until the last lease has ended. A lease counts from the host's request, and is granted
 *      only after a linearizable read that followed it. Every lease was therefore requested before the change was
 *      committed, and before any leader saw it.
 *
 * (A3) The leader also moves a fenced pool to its next member when the active one has no lease, because its host does
 *      not reach the Managers. The wait after a restore does not count (`state/restored-pools.ts`): a host asks for no
 *      lease before it has registered.
 * (A4) That takes longer where the host probably just needs time: before its first message to this leader, after a
 *      rotation of the CA, and when requests have been late before. MUX probes still detect a dead host.
 * (A5) In a pool with commands, the predecessor's host ends the handover when its `demote` has ended
 *      (`projection/role-reports.ts`). The leader does so only for a host that is late or does not acknowledge.
 */
import type { HostId, LogIndex } from "../../lib/core/brands.js";
import { Patience } from "../../lib/core/patience.js";
import { LEASE_MS } from "../../lib/core/lease-time.js";
import { fenceMsOf } from "../../lib/dataplane/member-facts.js";
import { bestMembers } from "../../lib/dataplane/serving-members.js";
import type { ObjectRef } from "../../lib/objects/kinds.js";
import type { Clock } from "../../lib/runtime/env.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { StateMachine } from "../state/state-machine.js";

/** (A1) Time in ms to wait for the previous member's host. A running agent acknowledges within a few ms. */
const ANSWER_MS = 500;
/** (A5) Time in ms for a busy host to acknowledge the change, and again to report the end of its command. */
const BUSY_HOST_MS = 5_000;
/** (A3) Extra time in ms after a lease has ended before the pool fails over. An agent may need to find a replica. */
const UNHEARD_MS = 1_000;
/** (A4) Timeout in ms for a host that may have to reconnect. At worst it tries one replica every 3 s. */
const RETURN_MS = 12_000;
/** Gap in ms between two calls of `consider` above which this process counts as having stalled. */
const STALL_MS = 400;

export interface HandoversOptions {
  readonly clock: Clock;
  readonly state: Pick<StateMachine, "activeMembers" | "host" | "leaseMs" | "muxItemsOf" | "restoredPool" | "servers">;
  /** Returns the index that the host has in force, or 0 if it is unknown. */
  readonly hostIndex: (host: HostId) => LogIndex;
  readonly propose: (command: CommandOf<"end-handover" | "switch-pool">, refused: () => void) => void;
}

interface Wait {
  sinceMs: number;
  isProposed: boolean;
  /** (A5) Time in ms at which the predecessor's host was seen to have the change. */
  takenAtMs?: number;
  /** (A5) Time in ms at which this leader's first stall before `takenAtMs` ended. An answer may have waited unread. */
  resumedAtMs?: number;
}

export class Handovers {
  readonly #options: HandoversOptions;
  /** Current waits: for a handover (key: pool and log index), or for a lease request (key: pool and epoch). */
  #waits = new Map<string, Wait>();
  readonly #heardAtMs = new Map<HostId, number>();
  /** Hosts of active members in fenced pools that have sent a message since their member became active. */
  #holders = new Set<HostId>();
  /** (A4) Timeout that adapts to the recent intervals between the hosts' lease requests. */
  readonly #patience = new Patience(LEASE_MS + UNHEARD_MS, RETURN_MS);
  /** (A4) Generation of the CA, and the time in ms since which it is known. */
  #ca = { generation: 0, sinceMs: -Infinity };
  #consideredAtMs = 0;
  #resumedAtMs = 0;
  /** True while a handover is pending. The caller must then call `consider` whenever a host acknowledges an index. */
  isWaiting = false;
  /** Fenced pools whose active member has no lease. */
  withoutLease: ObjectRef[] = [];

  constructor(options: HandoversOptions) {
    this.#options = options;
  }

  /** True while a pool is fenced or in a handover. The leader must then make no idle pauses (raft/core/pause.ts). */
  get isWatching(): boolean {
    return this.#waits.size > 0;
  }

  /** Records that a replica has received a message from the host, for example its request for a lease. */
  hostAnswered(host: HostId): void {
    if (this.#waits.size === 0) return;
    const nowMs = this.#options.clock.nowMs();
    if (this.#holders.has(host)) this.#patience.waited(nowMs - (this.#heardAtMs.get(host) ?? nowMs), nowMs);
    this.#heardAtMs.set(host, nowMs);
  }

  /** True if the host's silence since `sinceMs` is too long for a host that reaches the Managers (A3, A4). */
  #hasLeft(host: HostId, leaseMs: number, sinceMs: number, nowMs: number): boolean {
    const mayReturn = !this.#heardAtMs.has(host) || sinceMs - this.#ca.sinceMs < RETURN_MS;
    const limitMs = Math.max(leaseMs + UNHEARD_MS, mayReturn ? RETURN_MS : this.#patience.limitMs(sinceMs));
    return nowMs - sinceMs >= limitMs;
  }

  /** Ends due handovers and fails over fenced pools. The leader calls it after applying entries and on every tick. */
  consider(): void {
    const { clock, state, hostIndex, propose } = this.#options;
    const nowMs = clock.nowMs();
    if (nowMs - this.#consideredAtMs > STALL_MS) {
      this.#resumedAtMs = nowMs;
      this.#heardAtMs.clear(); // (A4): hosts disconnect from a stalled replica
    }
    this.#consideredAtMs = nowMs;
    const { generation } = state.servers;
    if (generation !== this.#ca.generation)
      this.#ca = { generation, sinceMs: this.#ca.generation === 0 ? -Infinity : nowMs };
    const before = this.#waits;
    this.#holders = new Set();
    this.#waits = new Map();
    this.isWaiting = false;
    this.withoutLease = [];
    for (const active of state.activeMembers()) {
      const { poolId, ref, epoch, dipId, hostId, handover, isFenced, commandMs, longestLeaseMs = LEASE_MS } = active;
      if (handover === undefined && !isFenced) continue;
      const key = handover === undefined ? `${poolId} epoch ${epoch}` : `${poolId} entry ${handover.index}`;
      const wait = before.get(key) ?? { sinceMs: nowMs, isProposed: false };
      this.#waits.set(key, wait);
      if (wait.isProposed) continue;
      if (handover === undefined) {
        if (state.restoredPool(poolId)?.isWaiting === true) wait.sinceMs = nowMs; // (A3)
        const heardAtMs = this.#heardAtMs.get(hostId) ?? -Infinity;
        if (heardAtMs >= wait.sinceMs) this.#holders.add(hostId);
        const [leaseMs, sinceMs] = [state.leaseMs(poolId), Math.max(wait.sinceMs, this.#resumedAtMs, heardAtMs)];
        if (nowMs - sinceMs < leaseMs + UNHEARD_MS) continue;
        this.withoutLease.push(ref);
        if (!this.#hasLeft(hostId, leaseMs, sinceMs, nowMs)) continue;
        const [item] = state.muxItemsOf(ref, "health");
        if (item?.kind !== "pool" || bestMembers(item).every((member) => member.dipId === dipId)) continue;
        wait.isProposed = true;
        propose({ kind: "switch-pool", tenant: ref.tenant, name: ref.name, dip: null }, () => this.#waits.delete(key));
        continue;
      }
      this.isWaiting = true;
      const isAlive = state.host(handover.from)?.isExpired === false;
      const hasChange = hostIndex(handover.from) >= handover.index;
      const lags = (host: HostId): boolean => state.host(host)?.isExpired === false && hostIndex(host) < handover.index;
      const answerMs = [handover.from, ...(handover.carriers ?? [])].some(lags) ? ANSWER_MS : 0;
      const patienceMs = isFenced && !hasChange ? fenceMsOf(longestLeaseMs) : answerMs;
      const heardAtMs = Math.max(wait.sinceMs, this.#resumedAtMs, this.#heardAtMs.get(handover.from) ?? 0);
      const isHeard = isAlive || nowMs - heardAtMs < BUSY_HOST_MS;
      const demotionMs = hasChange && isHeard ? BUSY_HOST_MS + commandMs : isAlive ? BUSY_HOST_MS : ANSWER_MS; // (A5)
      if (hasChange) wait.takenAtMs ??= nowMs;
      else if (this.#resumedAtMs > wait.sinceMs) wait.resumedAtMs ??= this.#resumedAtMs;
      const sinceMs = wait.takenAtMs ?? wait.resumedAtMs ?? wait.sinceMs;
      if (nowMs - wait.sinceMs < patienceMs || (commandMs > 0 && nowMs - sinceMs < demotionMs)) continue;
      wait.isProposed = true;
      propose({ kind: "end-handover", poolId, sinceIndex: handover.index }, () => (wait.isProposed = false));
    }
  }

  stopLeading(): void {
    this.#waits.clear();
    this.#heardAtMs.clear();
    this.isWaiting = false;
  }
}
