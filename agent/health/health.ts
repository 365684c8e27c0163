/**
 * Health of this host's members (Ananta §3.4.3): checks the local backends, and reports the results to the Managers.
 *
 *     tables (probe items) --> monitor --due--> runner --packets--> backends
 *                                 ^---outcome------'                   |
 *     Managers <--changes at once, all of it every few seconds-- monitor
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { HEALTH_CHECK_PROTOCOLS } from "../../lib/core/health-check-protocols.js";
import type { Random } from "../../lib/core/random.js";
import type { HealthCheckItem, ServedPort } from "../../lib/dataplane/host-items.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import type { Log } from "../../lib/runtime/env.js";
import { TICKER_MS } from "../../lib/runtime/periodic.js";
import type { PortAnswer, PortCheck, HealthCheckHost } from "../dataplane/health-check-host.js";
import { HEALTH_CHECK_PORTS } from "../dataplane/reserved.js";
import { MemberGates } from "../dataplane/tables/member-gates.js";
import type { StartHostCommand } from "./commands.js";
import { definedByHost } from "./host-settings.js";
import type { FindLogin } from "./logins.js";
import { MemberRoles } from "./member-roles.js";
import { HealthMonitor, type MemberHealth, type HealthCheckOutcome } from "./monitor.js";
import { servedPorts } from "./check-paths.js";
import { HealthCheckRunner, type StartCommand } from "./check-runner.js";
import { HealthChecker, type HealthCheckerOptions, REJECTED_SYN } from "./health-checker.js";
import { openTls } from "./tls-session.js";

export interface HealthOptions {
  readonly random: Random;
  readonly log: Log;
  readonly host: HealthCheckHost;
  /** Sends a report to the Managers. `whole`: `members` has all members, else only changed ones. */
  readonly report: (members: readonly MemberHealth[], whole: boolean) => void;
  /** Called with all members that have a verdict, whenever any verdict changes. */
  readonly changed?: (members: readonly MemberHealth[]) => void;
  readonly openTls?: HealthCheckerOptions["openTls"];
  /** Default: this host has no commands. */
  readonly startCommand?: StartCommand;
  readonly startMemberCommand?: StartHostCommand;
  /** Default: no pool has `singleActive`. */
  readonly gates?: MemberGates;
  /** Default: this host has no logins. */
  readonly findLogin?: FindLogin;
}

/** Interval in ms between full reports. They make up for reports lost when a stream broke or the leader changed. */
const WHOLE_REPORT_MS = 5_000;

/** Gap in ms between ticks that means this process has stalled. While checks run, ticks are `TICKER_MS` apart. */
const LATE_MS = 3 * TICKER_MS;

/** Interval in ms for checking whether members that have left their pool still have flows. */
const FORMER_CHECK_MS = 10_000;

/** Maximum number of packets that wait for room in a batch: a FIN and two resets for each port of a check. */
const UNSENT_MAX = 3 * HEALTH_CHECK_PORTS.count;

/** Maximum number of health changes kept for all members. `CHANGES_OF_ONE_MAX`: those returned for one backend. */
const CHANGES_MAX = 1_000;
const CHANGES_OF_ONE_MAX = 20;

export interface HealthHistoryEntry {
  /** Time in ms since the change. */
  readonly ageMs: number;
  readonly healthy: boolean;
  /** Reason why the backend is unhealthy; else empty. */
  readonly reason: string;
}

/** Health check of one TCP port. The timeout allows for one SYN retransmission, after a second. */
const PORT_CHECK: Omit<HealthCheckItem, "dipId" | "port"> = {
  kind: "probe",
  protocol: "tcp",
  poolId: 0 as PoolId,
  intervalSeconds: 0,
  timeoutSeconds: 1.5,
  healthyThreshold: 1,
  unhealthyThreshold: 1,
};

export class Health {
  /** True if the server has rebooted since the previous agent ran. Set it before the first health checks. */
  hasBooted = false;
  readonly roles: MemberRoles;
  readonly #options: HealthOptions;
  readonly #monitor: HealthMonitor;
  readonly #checker: HealthChecker;
  readonly #runner: HealthCheckRunner;
  readonly #batch = new PacketBatch({ packets: 256 });
  /** Queue of packets to send. Many checks may end at once, and nothing would retransmit a dropped reset. */
  readonly #unsent: { readonly dipId: DipId; readonly packet: Uint8Array }[] = [];
  #version = -1;
  #hasView = false;
  #wholeMs = 0;
  #tickedMs = Infinity;
  #formerCheckMs = Infinity;
  #healthChecks = 0;
  #failures = 0;
  /** Functions that end the port checks under way. */
  readonly #checks = new Set<(outcome: HealthCheckOutcome) => void>();
  /** Newest changes of all members, oldest first. */
  readonly #changes: (MemberHealth & { readonly atMs: number })[] = [];

  constructor(options: HealthOptions) {
    this.#options = options;
    const { random, log, host, gates = new MemberGates() } = options;
    const { findLogin, startCommand, startMemberCommand } = { ...definedByHost({}, {}, () => null), ...options };
    this.#monitor = new HealthMonitor(random.fork());
    this.#checker = new HealthChecker({
      random: random.fork(),
      transmit: (dipId, packet) => {
        if (this.#unsent.length < UNSENT_MAX) this.#unsent.push({ dipId, packet });
      },
      linkOf: (dipId) => host.linkOf?.(dipId) ?? dipId,
      openTls: options.openTls ?? openTls,
      findLogin,
    });
    this.roles = new MemberRoles({ log, gates, monitor: this.#monitor, startCommand: startMemberCommand });
    this.#runner = new HealthCheckRunner({ host, checker: this.#checker, startCommand });
  }

  get counters(): { readonly checkedMembers: number; readonly healthChecks: number; readonly failures: number } {
    return { checkedMembers: this.#monitor.size, healthChecks: this.#healthChecks, failures: this.#failures };
  }

  states(): readonly MemberHealth[] {
    return this.#monitor.states();
  }

  /** True while a member waits for its first health check result after a reboot. */
  get hasPending(): boolean {
    return this.hasBooted && this.#monitor.hasPending;
  }

  /** True while commands wait to start. Ticks must not slow down then, because each tick starts only one. */
  get needsTicks(): boolean {
    return this.#runner.hasWaitingCommands;
  }

  /** Time in ms before which `tick` has no health check to start or advance. */
  get dueMs(): number {
    return this.#checks.size > 0 || this.#checker.isBusy || this.#unsent.length > 0 ? 0 : this.#monitor.dueMs;
  }

  /** Call it once the Managers' view has been applied. Health checks added after that belong to new members. */
  viewArrived(): void {
    this.#hasView = true;
  }

  /** Passes the health checks in the data plane's tables to the monitor, if they have changed. */
  followHealthChecks(nowMs: number): void {
    const { host, changed } = this.#options;
    if (host.healthChecksVersion() === this.#version) return;
    this.#version = host.healthChecksVersion();
    this.#monitor.setChecks(
      host.healthChecks(),
      nowMs,
      this.#hasView ? "new" : this.hasBooted ? "booted" : "inherited",
    );
    this.#formerCheckMs = nowMs;
    this.#followRoles(nowMs);
    changed?.(this.#monitor.states());
  }

  /** Starts due health checks, and appends their packets to `out`. Call it every few tens of milliseconds. */
  tick(nowMs: number, out: PacketBatch): void {
    this.#skipOwnDelay(nowMs);
    this.followHealthChecks(nowMs);
    if (this.#formerCheckMs !== Infinity) this.#followFormer(nowMs);
    this.#runner.nowMs = nowMs;
    this.#checker.tick(nowMs);
    this.#runner.expire();
    for (const check of this.#options.host.dueChecks(nowMs)) void this.#checkAfterClient(check, nowMs);
    for (const { check, attempt } of this.#monitor.due(nowMs)) {
      this.#healthChecks++;
      this.#runner.start(check, nowMs, (outcome) => {
        if (!outcome.ok) this.#failures++;
        this.#notePort(check, outcome);
        this.#monitor.finished(check, attempt, outcome);
      });
    }
    this.#runner.advance();
    this.#report(nowMs);
    this.#flush(nowMs, out);
  }

  /** Extends deadlines by the time for which this process has stalled: responses may be waiting to be read. */
  #skipOwnDelay(nowMs: number): void {
    const pauseMs = nowMs - this.#tickedMs;
    this.#tickedMs = nowMs;
    if (pauseMs >= LATE_MS)
      for (const part of [this.#monitor, this.#runner, this.#checker, this.roles]) part.skip(pauseMs - TICKER_MS);
  }

  /** Handles a packet that a backend sent to the host itself. */
  receive(batch: PacketBatch, index: number, dipId: number, nowMs: number): void {
    this.#runner.nowMs = nowMs;
    this.#checker.receive(batch, index, dipId, nowMs);
  }

  /** Reports changes, and appends the answers to received packets to `out`. */
  settle(nowMs: number, out: PacketBatch): void {
    this.#skipOwnDelay(nowMs); // first, because `#report` ends the members' commands that are past their deadline
    this.#report(nowMs);
    this.#flush(nowMs, out);
  }

  /** Sends a full report. Call it after switching to another Manager replica, which has no health states yet. */
  reportAll(nowMs: number): void {
    this.#wholeMs = nowMs;
    this.#options.report(this.#monitor.states(), true);
  }

  /** Tests a TCP port with only a SYN, since MySQL blocks clients that never log in. `served`: the rules' ports. */
  async checkPort(dipId: DipId, port: number, served: readonly ServedPort[], nowMs: number): Promise<PortAnswer> {
    const { host } = this.#options;
    if (host.addressOf(dipId) === null) return "silent";
    if (!host.letsHostIn(dipId, port)) return "blocked";
    const outcome = await new Promise<HealthCheckOutcome>((resolve) => {
      this.#checks.add(resolve);
      const finished = (result: HealthCheckOutcome): void => {
        this.#checks.delete(resolve);
        resolve(result);
      };
      this.#runner.start({ ...PORT_CHECK, dipId, port, served }, nowMs, finished, true);
    });
    if (outcome.ok) return "open";
    return outcome.port === "closed" && outcome !== REJECTED_SYN ? "refused" : "silent";
  }

  /** Newest changes of the backend's health, oldest first. */
  changesOf(dipId: DipId, nowMs: number): readonly HealthHistoryEntry[] {
    return this.#changes
      .filter((change) => change.dipId === dipId)
      .slice(-CHANGES_OF_ONE_MAX)
      .map(({ healthy, reason, atMs }) => ({ ageMs: Math.round(nowMs - atMs), healthy, reason }));
  }

  /** Ends all checks, and resets their connections. `send` sends the packets of `out`, and clears it. */
  stop(nowMs: number, out: PacketBatch, send: () => void): void {
    this.#runner.stop();
    this.#checker.stop();
    this.roles.stop();
    while (this.#unsent.length > 0) {
      this.#flush(nowMs, out);
      send();
    }
    for (const end of this.#checks) end({ ok: false, reason: "the agent stops" });
  }

  /** Tests a port at which a client's connection has failed. If it is not open, the next health check runs early. */
  async #checkAfterClient(check: PortCheck, nowMs: number): Promise<void> {
    const { poolId, endpoint } = check;
    const { dipId, dipPort } = endpoint;
    const answer = await this.checkPort(dipId, dipPort, servedPorts([endpoint], dipId, dipPort), nowMs);
    if (answer !== "open") this.#monitor.checkNow({ poolId, dipId }, this.#runner.nowMs);
    check.done(answer, this.#runner.nowMs);
  }

  /** Tells the data plane whether the checked TCP port is open. With `allPorts`, a failure may be another port's. */
  #notePort({ protocol, dipId, port, allPorts, served = [] }: HealthCheckItem, outcome: HealthCheckOutcome): void {
    const { transport } = HEALTH_CHECK_PROTOCOLS[protocol];
    const found = outcome.ok
      ? "open"
      : allPorts && served.some((other) => other.port !== port)
        ? undefined
        : outcome.port;
    if (found !== undefined && (transport === "tcp" || transport === "tls"))
      this.#options.host.portChecked(dipId, port, found === "open", this.#runner.nowMs);
  }

  /** Keeps checking removed members while they have datagram flows, so that these flows move if the backend dies. */
  #followFormer(nowMs: number): void {
    const { host } = this.#options;
    const monitor = this.#monitor;
    for (const dipId of monitor.takeFailedFormer()) host.backendFailed(dipId, nowMs);
    if (nowMs < this.#formerCheckMs) return;
    const ages = monitor.hasFormer ? host.oldestDatagramFlows(nowMs) : null;
    // Flows may still start shortly after the removal, until all MUXes have applied it.
    monitor.keepFormer((dipId, removedMs) => nowMs - (ages?.get(dipId) ?? -Infinity) < removedMs + FORMER_CHECK_MS);
    this.#formerCheckMs = monitor.hasFormer ? nowMs + FORMER_CHECK_MS : Infinity;
  }

  /** Call it before reporting verdicts, because a member's role may override its verdict. */
  #followRoles(nowMs: number): void {
    this.roles.follow(nowMs, this.#hasView || (this.#options.host.hostProbes?.().answered ?? 0) > 0);
  }

  #report(nowMs: number): void {
    this.#followRoles(nowMs);
    const changes = this.#monitor.changes();
    if (changes.length > 0) this.#options.changed?.(this.#monitor.states());
    for (const change of changes) {
      const { poolId, dipId, healthy, reason, verdict } = change;
      if (verdict === "pending") continue;
      this.#options.log.info(healthy ? "member is healthy" : "member is unhealthy", { poolId, dipId, reason });
      this.#changes.push({ ...change, atMs: nowMs });
      if (this.#changes.length > CHANGES_MAX) this.#changes.shift();
    }
    if (nowMs - this.#wholeMs >= WHOLE_REPORT_MS) this.reportAll(nowMs);
    else if (changes.length > 0) this.#options.report(changes, false);
  }

  #flush(nowMs: number, out: PacketBatch): void {
    if (this.#unsent.length === 0) return;
    for (const { dipId, packet } of this.#unsent)
      if (this.#batch.count === out.freePackets || !this.#batch.append(packet, dipId)) break;
    this.#unsent.splice(0, this.#batch.count);
    this.#options.host.processFromHost(this.#batch, nowMs, out);
    this.#batch.clear();
  }
}
