/**
 * Decides on the leader which hosts are silent. MUXes probe hosts through the tunnel and report the results. The leader
 * then also asks the host over its control connection.
 *     MUXes get no answer --ask the host--> no answer within `answerMs`                  -> silent
 *                                           an answer, but the MUXes get none for
 *                                           `unreachedMs` while other hosts answer them  -> silent
 *     MUXes get answers again                                                            -> no longer silent
 * (W1) The leader asks a host only after a MUX has reported it. A host that only the Managers cannot reach is not
 * silent.
 * (W2) Two MUXes probe each host (`lib/dataplane/probing-muxes.ts`), and both must report a failure. A MUX that has not
 * renewed its lease recently does not count.
 * (W3) Reports on a host count only if its agent supports probes. Either the boot id of the process that registered
 * last says so, or this process has answered the MUX before. A host is therefore judged even if it died before the
 * MUXes started.
 * (W4) A silent host stays silent until these MUXes find it good. Its members with a health check then stay down until
 * they pass one.
 * (W5) A host whose kernel answers for a stalled or missing agent is not silent: MUXes prefer others by themselves. It
 * counts as silent only if it has the active member of a pool, and a host whose agent works can take over, or if
 * it drops the packets of a MUX that its agent has not learned of.
 */
import type { HostId } from "../../lib/core/brands.js";
import { LEVEL_OF, levelMessage } from "../../lib/core/feature-level.js";
import { type AgentState, answersProbes, isAbsent, PROCESS_MARK_BYTES } from "../../lib/dataplane/host-probe.js";
import { probingMuxes } from "../../lib/dataplane/probing-muxes.js";
import { IP_IN_IP } from "../../lib/packet/tunnel.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { Host } from "../state/hosts-and-muxes.js";
import type { StateMachine } from "../state/state-machine.js";
import { type Complaint, UnreachedHosts } from "./unreached-hosts.js";

/** State of a host according to the probes of one MUX. "lossy": it answers too few of them. */
export interface HostReport {
  readonly hostId: HostId;
  readonly verdict: "good" | "silent" | "lossy";
  /** Prefixes of the boot ids of the host's agent processes that have answered the MUX, newest first. */
  readonly marks: readonly string[];
  /** Bit mask of the tunnel formats that the MUX has tried. Default: IP-in-IP. */
  readonly formats?: number;
  /** State of the host's agent if the verdict is "good". Default: it works. */
  readonly agent?: AgentState;
}

export interface HostsReport {
  readonly mux: string;
  readonly bootId: string;
  /** True if any host has answered the MUX recently. */
  readonly hearsOthers: boolean;
  readonly hosts: readonly HostReport[];
}

export interface HostPatience {
  /** Time in ms for an answer over the control connection. */
  readonly answerMs: number;
  /** Time in ms after which a host that answers the Managers but not the MUXes is silent. */
  readonly unreachedMs: number;
}

/** Default timeouts after which a host that fails the MUXes' probes is declared silent. */
export const HOST_PATIENCE: HostPatience = { answerMs: 250, unreachedMs: 700 };
/**
 * Timeouts in the built-in network. Its processes share the cores of one machine, where an agent that works may get no
 * processor time for a second. Repeated SYNs of its clients would then reach another backend, and both would answer.
 */
export const SHARED_MACHINE_PATIENCE: HostPatience = { answerMs: 2_000, unreachedMs: 3_000 };

/** `unreachedMs` if the host has never answered one of these MUXes. It may not have received the MUX's address yet. */
const UNREACHED_NEW_MUX_MS = 5_000;
/** Age in ms at which the report of a MUX expires. MUXes report every second. */
const REPORT_MS = 2_500;
/**
 * Time in ms without a renewal after which a MUX does not count (W2). MUXes renew their leases at least every 400 ms.
 */
const MUX_SILENT_MS = 700;
/** Time in ms after which a proposal without effect is repeated. */
const REPEAT_MS = 1_000;
/** Time in ms between two checks that means that this process has stalled, and could not receive answers. */
const STALL_MS = 400;

const HOST_SILENT = "host does not answer";

/** Returns the message for a silent host and its health-checked members. `sinceWallMs` null: the time is unknown. */
export function silentText(sinceWallMs: number | null): string {
  if (sinceWallMs === null) return HOST_SILENT;
  const seconds = Math.floor(sinceWallMs / 1_000);
  const parts = [(seconds / 3_600) % 24, (seconds / 60) % 60, seconds % 60]; // UTC
  return `${HOST_SILENT} since ${parts.map((part) => String(Math.floor(part)).padStart(2, "0")).join(":")}`;
}

export const isSilentText = (reason: string): boolean => reason.startsWith(HOST_SILENT);

type Facts = Pick<
  StateMachine,
  | "activeMembers"
  | "featureLevel"
  | "has"
  | "host"
  | "hostByName"
  | "hosts"
  | "memberHealth"
  | "muxes"
  | "checkedMembersOf"
  | "silentSinceMs"
  | "standbyHosts"
>;
type HostCommand = CommandOf<"expire-hosts" | "renew-hosts"> | CommandOf<"report-health">;

/** A MUX's report on one host that is valid by (W2) and (W3). */
interface CountedReport {
  readonly mux: string;
  readonly report: HostReport;
  readonly hearsOthers: boolean;
}

interface Suspect {
  readonly sinceMs: number;
  readonly sinceWallMs: number;
  /** Time in ms of the last liveness request to the host; null: the host has answered it. */
  askedAtMs: number | null;
  /** Time in ms at which the host was last proposed as silent; -Infinity: never. */
  proposedAtMs: number;
}

export interface HostWatchOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly state: Facts;
  readonly patience: HostPatience;
  /** Time in ms since this leader last received a lease renewal of the MUX; null: never. */
  readonly muxHeardMsAgo: (mux: { readonly name: string; readonly bootId: string }) => number | null;
  /**
   * Asks hosts over their control connections to all replicas. `reportHealth`: they must also report the health of
   * their members.
   */
  readonly ask: (hosts: readonly HostId[], reportHealth: boolean) => void;
  /** Calls `answered` once, with the reason of a refusal or null. */
  readonly propose: (command: HostCommand, answered: (refusal: string | null) => void) => void;
}

export class HostWatch {
  readonly #options: HostWatchOptions;
  readonly #reports = new Map<string, { readonly report: HostsReport; readonly atMs: number }>();
  readonly #hostReports = new Map<string, ReadonlyMap<HostId, HostReport>>();
  readonly #suspects = new Map<HostId, Suspect>();
  readonly #unreached = new UnreachedHosts();
  readonly #renewing = new Set<HostId>();
  /** Time in ms of the last check, plus the pause after it. */
  #checkedAtMs = 0;
  #isLeading = false;
  #timer: Timer | null = null;

  constructor(options: HostWatchOptions) {
    this.#options = options;
  }

  startLeading(): void {
    this.stopLeading();
    this.#isLeading = true;
    this.#checkedAtMs = this.#options.clock.nowMs();
  }

  stopLeading(): void {
    this.#isLeading = false;
    this.#timer?.cancel();
    this.#timer = null;
    this.#reports.clear();
    this.#hostReports.clear();
    this.#suspects.clear();
    this.#unreached.clear();
    this.#renewing.clear();
  }

  /** Time since which the host is silent, in ms since 1970. Null: this leader does not know it as silent. */
  silentSinceMs(hostId: HostId): number | null {
    const suspect = this.#suspects.get(hostId); // at feature level 1, silent hosts are not in the state
    return suspect === undefined || suspect.proposedAtMs === -Infinity
      ? this.#options.state.silentSinceMs(hostId)
      : suspect.sinceWallMs;
  }

  /** Explains to operators why MUXes do not reach the host; "" if they do, or if `silentText` covers it. */
  unreachedText(hostId: HostId): string {
    return this.#unreached.textOf(hostId, this.silentSinceMs(hostId) !== null, this.#options.clock.nowMs());
  }

  /** True if a MUX reports that the process of the host that registered last answers its probes. */
  isReached(host: Host): boolean {
    const mark = host.bootId.slice(0, 2 * PROCESS_MARK_BYTES);
    const reports = this.#reportsOn(host, this.#options.clock.nowMs());
    return reports.some(
      ({ report }) => report.verdict !== "silent" && !isAbsent(report.agent) && report.marks[0] === mark,
    );
  }

  /** State of the host's agent, if all MUXes that reach its kernel agree that the agent does not work. */
  lateAgent(host: Host): AgentState | null {
    const good = this.#reportsOn(host, this.#options.clock.nowMs()).filter(({ report }) => report.verdict === "good");
    return good.every(({ report }) => report.agent !== undefined) ? (good[0]?.report.agent ?? null) : null;
  }

  /** Processes the probe results of a MUX, from its stream here or from a follower. */
  report(report: HostsReport): void {
    if (!this.#isLeading) return;
    const nowMs = this.#options.clock.nowMs();
    this.#reports.set(report.mux, { report, atMs: nowMs });
    this.#hostReports.set(report.mux, new Map(report.hosts.map((host) => [host.hostId, host])));
    for (const { hostId, verdict, agent } of report.hosts) {
      const isOpen = verdict !== "good" || isAbsent(agent) || this.#suspects.has(hostId) || this.#unreached.has(hostId);
      if (isOpen || this.#options.state.host(hostId)?.isExpired === true) this.#judge(hostId, nowMs);
    }
  }

  /** Records that the host has answered a liveness request over its control connection. */
  answered(hostId: HostId): void {
    this.#unreached.answered(hostId, this.#options.clock.nowMs());
    const suspect = this.#suspects.get(hostId);
    if (suspect !== undefined) suspect.askedAtMs = null;
  }

  /**
   * (W4) Applying a hello clears a host's silent mark. But an agent repeats its hello on each new stream, which says
   * nothing about the tunnel. Returns the command that marks the host as silent again, or null.
   */
  afterHello({ name, bootId }: { readonly name: string; readonly bootId: string }): CommandOf<"expire-hosts"> | null {
    const host = this.#options.state.hostByName(name);
    if (host === null || !host.isExpired || host.bootId !== bootId) return null;
    return { kind: "expire-hosts", hosts: [{ hostId: host.hostId, incarnation: host.incarnation }] };
  }

  /** Re-evaluates suspected hosts. Call it about every 100 ms while leading; the next call may be `pauseMs` later. */
  check(pauseMs = 0): void {
    const nowMs = this.#options.clock.nowMs();
    if (nowMs - this.#checkedAtMs > STALL_MS)
      for (const suspect of this.#suspects.values()) if (suspect.askedAtMs !== null) suspect.askedAtMs = nowMs;
    this.#checkedAtMs = nowMs + pauseMs;
    for (const hostId of [...this.#suspects.keys()]) this.#judge(hostId, nowMs);
    const answering = [...this.#suspects].filter(([, { askedAtMs }]) => askedAtMs === null);
    for (const [, suspect] of answering) suspect.askedAtMs = nowMs;
    const asked = new Set([...answering.map(([hostId]) => hostId), ...this.#unreached.due(nowMs)]);
    if (asked.size > 0) this.#options.ask([...asked], false);
  }

  #judge(hostId: HostId, nowMs: number): void {
    const { state, clock, ask, patience } = this.#options;
    const host = state.host(hostId);
    const isThere = host !== null && host.dips.length > 0;
    const reports = isThere ? this.#reportsOn(host, nowMs) : [];
    if (isThere && reports.length === 0) return; // nothing is known now, perhaps because this process has stalled
    const unreached = reports.filter(({ report }) => report.verdict !== "good");
    this.#unreached.note(hostId, unreached.length === 0 ? null : this.#complaintOf(unreached), nowMs);
    const absent = reports.filter(({ report }) => isAbsent(report.agent));
    const mustYield =
      host !== null &&
      absent.length > 0 &&
      (host.isExpired || this.#hasSuccessor(hostId, nowMs) || this.#refusesNewMux(hostId, nowMs));
    const bad = mustYield ? [...unreached, ...absent] : unreached; // (W5)
    let suspect = this.#suspects.get(hostId);
    if (host === null || bad.length === 0) {
      this.#suspects.delete(hostId);
      if (isThere && host.isExpired) this.#renew(host);
      else if (suspect !== undefined && suspect.proposedAtMs > -Infinity) ask([hostId], true);
      return;
    }
    if (host.isExpired) {
      this.#suspects.delete(hostId);
      return; // (W4)
    }
    if (suspect === undefined) {
      suspect = { sinceMs: nowMs, sinceWallMs: clock.wallMs(), askedAtMs: nowMs, proposedAtMs: -Infinity };
      this.#suspects.set(hostId, suspect);
      ask([hostId], false);
      this.#judgeSoon();
    }
    if (bad.length < reports.length || nowMs - suspect.proposedAtMs < REPEAT_MS) return; // (W2)
    const doMuxesHear = bad.every(({ hearsOthers }) => hearsOthers);
    // Replicas of build 0.1.0, which may run at level 1, do not forward liveness requests to their hosts.
    const isAsked = doMuxesHear || state.has("silentHosts");
    const isSilent = isAsked && suspect.askedAtMs !== null && nowMs - suspect.askedAtMs >= patience.answerMs;
    const isUnreached = nowMs - suspect.sinceMs >= this.#complaintOf(bad).patienceMs && doMuxesHear;
    if (!isSilent && !isUnreached) return;
    this.#expire(host, suspect, isSilent ? "no answer to MUXes and Managers" : "no answer to MUXes");
    suspect.proposedAtMs = nowMs;
  }

  /** True if the host has an active member that a host with a working agent can replace (W5). */
  #hasSuccessor(hostId: HostId, nowMs: number): boolean {
    const { state } = this.#options;
    const works = (other: HostId): boolean => {
      const host = state.host(other);
      const reports = host === null ? [] : this.#reportsOn(host, nowMs);
      return (
        reports.length > 0 && reports.every(({ report }) => report.verdict === "good" && report.agent === undefined)
      );
    };
    return state
      .activeMembers()
      .some((active) => active.hostId === hostId && state.standbyHosts(active.poolId).some(works));
  }

  /** True if a MUX that reaches other hosts has never had an answer from this one (W5). */
  #refusesNewMux(hostId: HostId, nowMs: number): boolean {
    return [...this.#reports].some(([mux, { report, atMs }]) => {
      const onHost = this.#hostReports.get(mux)?.get(hostId);
      return (
        nowMs - atMs <= REPORT_MS && report.hearsOthers && onHost?.verdict === "silent" && onHost.marks.length === 0
      );
    });
  }

  #complaintOf(bad: readonly CountedReport[]): Complaint {
    const isMuxNew = bad.some(({ report }) => report.marks.length === 0);
    return {
      muxes: bad.map(({ mux }) => mux).sort(),
      formats: bad.reduce((all, { report }) => all | (report.formats ?? IP_IN_IP), 0),
      isLossy: bad.every(({ report }) => report.verdict === "lossy"),
      patienceMs: isMuxNew ? UNREACHED_NEW_MUX_MS : this.#options.patience.unreachedMs,
    };
  }

  #reportsOn({ hostId, bootId }: Host, nowMs: number): readonly CountedReport[] {
    const { state, muxHeardMsAgo } = this.#options;
    const live = state.muxes().filter((mux) => mux.state === "live");
    const chosen = probingMuxes(
      hostId,
      live.map(({ muxId }) => muxId),
    );
    return live.flatMap((mux) => {
      const known = this.#reports.get(mux.name);
      const report = this.#hostReports.get(mux.name)?.get(hostId);
      if (!chosen.includes(mux.muxId) || known === undefined || report === undefined) return [];
      if (known.report.bootId !== mux.bootId || nowMs - known.atMs > REPORT_MS) return [];
      if ((muxHeardMsAgo(mux) ?? Infinity) > MUX_SILENT_MS) return [];
      const isOfProcess = report.marks.includes(bootId.slice(0, 2 * PROCESS_MARK_BYTES));
      return isOfProcess || answersProbes(bootId)
        ? [{ mux: mux.name, report, hearsOthers: known.report.hearsOthers }]
        : [];
    });
  }

  #expire(host: Host, suspect: Suspect, why: string): void {
    const { log, propose, state } = this.#options;
    const { hostId, incarnation, name } = host;
    const isFirst = suspect.proposedAtMs === -Infinity;
    if (isFirst) log.warn("a host does not answer: its DIPs get no new connections", { host: name, incarnation, why });
    const reason = silentText(suspect.sinceWallMs);
    const verdict = state.has("memberFacts") ? { verdict: "pending" as const } : {};
    const transitions = state
      .checkedMembersOf(hostId)
      .filter(({ poolId, dipId }) => state.memberHealth(poolId, dipId) === null)
      .map((member) => ({ ...member, healthy: false, reason, ...verdict }));
    if (transitions.length > 0) propose({ kind: "report-health", hostId, incarnation, transitions }, () => undefined);
    propose({ kind: "expire-hosts", hosts: [{ hostId, incarnation }] }, (refusal) => {
      if (refusal === null || !isFirst) return;
      const level = state.has("silentHosts") ? {} : { needs: levelMessage(LEVEL_OF.silentHosts, state.featureLevel) };
      log.warn("members without a health check of a silent host still get connections", {
        host: name,
        reason: refusal,
        ...level,
      });
    });
  }

  #renew({ hostId, incarnation, name }: Host): void {
    const { log, propose, ask } = this.#options;
    if (this.#renewing.has(hostId)) return;
    this.#renewing.add(hostId);
    log.info("a host answers again", { host: name, incarnation });
    propose({ kind: "renew-hosts", hosts: [{ hostId, incarnation }] }, () => {
      this.#renewing.delete(hostId);
      ask([hostId], true);
    });
  }

  /**
   * Schedules a check at the end of the time for an answer, which is earlier than the next regular one. Answers that
   * have arrived are processed first.
   */
  #judgeSoon(): void {
    const { clock, patience } = this.#options;
    this.#timer ??= clock.setTimer(patience.answerMs, () => {
      this.#timer = clock.nextTurn(() => {
        this.#timer = null;
        const nowMs = clock.nowMs();
        for (const hostId of [...this.#suspects.keys()]) this.#judge(hostId, nowMs);
      });
    });
  }
}
