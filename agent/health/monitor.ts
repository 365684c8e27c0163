/**
 * [pure] Health state of each probed member. It decides when probes start and what their results mean (Ananta §3.4.3).
 *
 *     unknown --healthyThreshold successes in a row--> healthy --unhealthyThreshold failures in a row--> unhealthy
 *        \_________________________________________________________ failures ______________________________/
 *
 * (M1) Probes of a member start exactly `intervalSeconds` apart and never overlap. Members are spread over the
 *      interval.
 * (M2) Only consecutive results count: a success ends a series of failures, and a failure ends a series of successes.
 * (M3) Late results do not count: the attempt has timed out, or the probe was changed.
 *
 * A member that has left its pool keeps its flows. Its probe goes on as a *former* one, until it fails or those flows
 * have ended. The Managers do not hear of it.
 *
 * Only probes decide. Traffic does not, because a UDP service need not answer every datagram, and because clients could
 * otherwise remove a member from its pool. To check a UDP service by its replies, configure a probe with `protocol:
 * udp`.
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import type { Random } from "../../lib/core/random.js";
import type { HostProbeItem } from "../../lib/dataplane/host-items.js";

export type ProbeOutcome =
  | { readonly ok: true }
  /**
   * `reason` is for operators. `port` is "open" if the service took the connection or answered the datagram, and
   * "closed" after a reset to the SYN or "port unreachable". Absent: nothing is known.
   */
  | { readonly ok: false; readonly reason: string; readonly port?: "open" | "closed" };

export interface ProbeStart {
  readonly probe: HostProbeItem;
  /** Number of the attempt, for `finished`. */
  readonly attempt: number;
}

export interface MemberHealth {
  readonly poolId: PoolId;
  readonly dipId: DipId;
  readonly healthy: boolean;
  /** Reason why the member is unhealthy; else empty. */
  readonly reason: string;
}

interface Member {
  probe: HostProbeItem;
  nextMs: number;
  /** Number of the current attempt and its timeout in ms; 0: no attempt. */
  attempt: number;
  deadlineMs: number;
  /** Number of consecutive results of the same kind: positive for successes, negative for failures. */
  run: number;
  byProbe: boolean | null;
  probeReason: string;
  reported: string;
  /** Time in ms at which the probe was removed; null: it is in force. */
  removedMs: number | null;
}

const SECOND_MS = 1_000;

const keyOf = ({ poolId, dipId }: { readonly poolId: number; readonly dipId: number }): string => `${poolId}/${dipId}`;

export class HealthMonitor {
  readonly #members = new Map<string, Member>();
  readonly #random: Random;
  #attempts = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  get size(): number {
    return this.#members.size;
  }

  get hasFormer(): boolean {
    for (const { removedMs } of this.#members.values()) if (removedMs !== null) return true;
    return false;
  }

  /**
   * Replaces the probes of this host. Unchanged probes continue. A changed one starts again, and its member keeps the
   * last state.
   */
  setProbes(probes: readonly HostProbeItem[], nowMs: number): void {
    const wanted = new Map(probes.map((probe) => [keyOf(probe), probe]));
    for (const [key, member] of this.#members) if (!wanted.has(key)) member.removedMs ??= nowMs;
    for (const [key, probe] of wanted) {
      const member = this.#members.get(key);
      if (member?.removedMs !== null) this.#members.set(key, this.#newMember(probe, nowMs));
      else if (JSON.stringify(member.probe) !== JSON.stringify(probe)) {
        member.probe = probe;
        member.nextMs = nowMs;
        member.attempt = 0; // (M3)
        member.run = 0;
      }
    }
  }

  /** Ends former probes, except those of machines that have a flow from before `removedMs`. */
  keepFormer(hasFlowFrom: (dipId: DipId, removedMs: number) => boolean): void {
    for (const [key, { probe, removedMs }] of this.#members)
      if (removedMs !== null && !hasFlowFrom(probe.dipId, removedMs)) this.#members.delete(key);
  }

  /**
   * Ends the former probes of machines that fail all of them, and returns these machines. One that has left two pools
   * may still serve the flows of the second.
   */
  takeFailedFormer(): readonly DipId[] {
    const former = [...this.#members].filter(([, { removedMs }]) => removedMs !== null);
    const alive = new Set(former.filter(([, { byProbe }]) => byProbe !== false).map(([, { probe }]) => probe.dipId));
    const failed = former.filter(([, { probe }]) => !alive.has(probe.dipId));
    for (const [key] of failed) this.#members.delete(key);
    return failed.map(([, { probe }]) => probe.dipId);
  }

  /** Returns the attempts that start now. Each ends with `finished`, or here with a timeout. */
  due(nowMs: number): readonly ProbeStart[] {
    const starts: ProbeStart[] = [];
    for (const member of this.#members.values()) {
      if (member.attempt !== 0 && nowMs >= member.deadlineMs) this.#judge(member, { ok: false, reason: "timed out" });
      if (member.attempt !== 0 || nowMs < member.nextMs) continue;
      const { probe } = member;
      member.attempt = ++this.#attempts;
      member.deadlineMs = nowMs + probe.timeoutSeconds * SECOND_MS;
      const intervalMs = probe.intervalSeconds * SECOND_MS;
      member.nextMs += intervalMs; // (M1): counted from when it was due, so that delays do not add up
      // after a pause of the process there is no burst of probes
      if (member.nextMs <= nowMs) member.nextMs = nowMs + intervalMs;
      starts.push({ probe, attempt: member.attempt });
    }
    return starts;
  }

  finished(probe: HostProbeItem, attempt: number, outcome: ProbeOutcome): void {
    const member = this.#members.get(keyOf(probe));
    if (member?.attempt === attempt) this.#judge(member, outcome); // (M3)
  }

  /** Members with a known state. */
  states(): readonly MemberHealth[] {
    return [...this.#members.values()].flatMap((member) => stateOf(member) ?? []);
  }

  /** Members whose state has changed since the last call. */
  changes(): readonly MemberHealth[] {
    const changed: MemberHealth[] = [];
    for (const member of this.#members.values()) {
      const state = stateOf(member);
      const text = state === null ? "" : `${state.healthy ? "up" : "down"} ${state.reason}`;
      if (text === member.reported) continue;
      member.reported = text;
      if (state !== null) changed.push(state);
    }
    return changed;
  }

  #newMember(probe: HostProbeItem, nowMs: number): Member {
    return {
      probe,
      // The first probes of a host's members are spread over the first second.
      nextMs: nowMs + this.#random.below(Math.min(1_000, probe.intervalSeconds * SECOND_MS)),
      attempt: 0,
      deadlineMs: 0,
      run: 0,
      byProbe: null,
      probeReason: "",
      reported: "",
      removedMs: null,
    };
  }

  #judge(member: Member, outcome: ProbeOutcome): void {
    const { healthyThreshold, unhealthyThreshold } = member.probe;
    member.attempt = 0;
    member.run = outcome.ok ? Math.max(0, member.run) + 1 : Math.min(0, member.run) - 1; // (M2)
    if (!outcome.ok && (member.byProbe !== true || -member.run >= unhealthyThreshold))
      member.probeReason = outcome.reason;
    if (member.run >= healthyThreshold) member.byProbe = true;
    else if (-member.run >= unhealthyThreshold) member.byProbe = false;
  }
}

function stateOf({ probe, byProbe, probeReason, removedMs }: Member): MemberHealth | null {
  const { poolId, dipId } = probe;
  if (byProbe === null || removedMs !== null) return null;
  if (!byProbe) return { poolId, dipId, healthy: false, reason: probeReason };
  return { poolId, dipId, healthy: true, reason: "" };
}
