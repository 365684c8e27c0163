/**
 * [pure] Runs a pool's `commands` for one member, to give it its role in the current term (epoch and active member).
 *
 *     standby --the term names it--> promote --> first good check --> serves
 *        ^                              | fails         | none           | another term, or its check fails
 *        '---------- demote <-----------'---------------'----------------'
 *
 * (C1) Each term has one command for each member, so that standbys learn who is active. One command runs at a time.
 * (C2) The member gets packets only from the first successful check after `promote` until it loses its role.
 * (C3) The term's active member is "pending" during its promotion and demotion. Neither Managers nor MUXes replace a
 *      pending member, so its `demote` ends before the successor's `promote` begins.
 * (C4) After a failed command, the member is reported as down for a back-off time. So is a `coldStandby` member whose
 *      check fails while it is active, because no check can tell when its stopped service would work again. The
 *      back-off counts from the end of `demote`, because the member cannot be replaced before that (C3).
 * (C5) A service that recovers from a failed check has probably restarted, so its command runs again.
 */
import type { DipId } from "../../lib/core/brands.js";
import type { GateCommands } from "../../lib/dataplane/host-items.js";
import type { MemberRole } from "../../lib/dataplane/member-facts.js";
import { type CheckResult, isFailure, type ShownVerdict } from "./monitor.js";

/** (C4) Back-off in ms, which doubles from `first` to `max`. It is reset once the member has served for `max`. */
const PAUSE_MS = { first: 5_000, max: 60_000 };
/** Interval in ms of the checks of a service that has just been promoted. */
const RECHECK_MS = 200;
/** (C5) Time in ms after a command has ended in which it may still cause a restart of the service, e.g. by systemd. */
const RESTART_MS = 10_000;

/** Both sides of a network partition may start the same epoch, so the active member is part of a term's identity. */
interface Term {
  readonly epoch: number;
  readonly activeId: DipId;
}

export interface Role extends Term {
  readonly role: MemberRole;
}

export interface RoleFacts extends Term {
  readonly commands: GateCommands;
  /** True if this member is the term's active member. */
  readonly isNamed: boolean;
  /** False while the predecessor may hold its role, or a fenced member has no lease. */
  readonly mayPromote: boolean;
  readonly check: CheckResult;
}

export interface CommandResult {
  readonly isOk: boolean;
  /** Reason why the command has failed; empty on success. */
  readonly reason: string;
}

export interface RoleActions {
  /** Starts a command. `ended` is called once: asynchronously, or by `stop`. */
  start(name: string, role: Role, ended: (result: CommandResult) => void): { stop(why: "timeout" | "switch"): void };
  /** Checks the member at once, and lets the first success decide. */
  recheck(): void;
}

interface Run extends Role {
  readonly stop: (why: "timeout" | "switch") => void;
}

const hasPassed = ({ verdict, last }: CheckResult): boolean => verdict === "passing" && last === "success";

export class RoleChanges {
  /** True while the member may get packets (C2). */
  isServing: boolean;
  readonly #actions: RoleActions;
  /** Role of the last command that has ended; null: the member's role is unknown. */
  #tried: (Role & { readonly isOk: boolean }) | null;
  /** True from the start of `promote` until the end of the next `demote`, and while the role is unknown. */
  #mayHoldRole: boolean;
  #run: Run | null = null;
  /** True while waiting for the first successful check after `promote`. */
  #isStarting = false;
  /** Time in ms at which the running command, or the wait for the check after `promote`, times out. */
  #deadlineMs = 0;
  #recheckMs = 0;
  #fault: { readonly reason: string; readonly pauseMs: number; untilMs: number } | null = null;
  #pauseMs = PAUSE_MS.first;
  #servingSinceMs = 0;
  /** (C5) State of the service according to its check. A failure right after a command counts as "restarting". */
  #service: "unknown" | "passed" | "restarting" | "failed" = "unknown";
  /** (C5) True while a command is being repeated. Check failures until `#quietUntilMs` cause no further repeat. */
  #isRepeating = false;
  #quietUntilMs = 0;
  #nowMs = 0;

  /** `known`: the role that a previous agent process has given the member. */
  constructor(actions: RoleActions, known: Role | null, isServing: boolean) {
    this.#actions = actions;
    this.#tried = known && { ...known, isOk: true };
    this.#mayHoldRole = known?.role !== "standby";
    this.isServing = isServing || known?.role === "active";
  }

  get mayHoldRole(): boolean {
    return this.#mayHoldRole;
  }

  /** True while a command runs, or the first successful check after `promote` is outstanding. */
  get isBusy(): boolean {
    return this.#run !== null || this.#isStarting;
  }

  /** Role that the next process of the agent can rely on, or null. */
  get settled(): Role | null {
    const tried = this.#tried;
    return tried?.isOk === true && !this.isBusy
      ? { role: tried.role, epoch: tried.epoch, activeId: tried.activeId }
      : null;
  }

  /** Extends the deadline of a running command by `ms`. */
  skip(ms: number): void {
    this.#deadlineMs += ms;
  }

  follow(facts: RoleFacts, nowMs: number): void {
    this.#nowMs = nowMs;
    if (!facts.isNamed) this.isServing = this.#isStarting = false;
    if (this.#run?.role === "active" && !facts.isNamed) this.#run.stop("switch");
    if (this.#run !== null && nowMs >= this.#deadlineMs) this.#run.stop("timeout");
    if (this.#run !== null || facts.epoch === 0) return;
    if (this.#isStarting) this.#awaitService(facts);
    else this.#watchService(facts);
    const isPaused = nowMs < (this.#fault?.untilMs ?? 0);
    if (!isPaused && (facts.isNamed || this.#tried?.isOk === true)) this.#fault = null;
    const role = this.#nextRole(facts, isPaused);
    if (role !== null) this.#start({ role, epoch: facts.epoch, activeId: facts.activeId }, facts.commands);
  }

  /** Verdict to report to the Managers and MUXes instead of the health check's verdict; null: no override. */
  shown({ isNamed, mayPromote, commands, check }: RoleFacts): ShownVerdict | null {
    if (this.isServing && !isFailure(check.verdict)) return null;
    const isCheckFailing = !commands.coldStandby && isFailure(check.verdict);
    const isOut = (isCheckFailing || this.#fault !== null) && !this.#mayHoldRole && this.#run === null;
    if (isNamed && !isOut) return { verdict: "pending", reason: this.#progress(commands, mayPromote) }; // (C3)
    if (isCheckFailing) return null;
    if (this.#fault !== null) return { verdict: "unanswered", reason: this.#fault.reason };
    return commands.coldStandby ? { verdict: "passing", reason: "" } : null;
  }

  #progress(commands: GateCommands, mayPromote: boolean): string {
    if (this.#run !== null) return `command ${nameFor(this.#run.role, commands) ?? ""} runs`;
    if (this.#isStarting) return "it is promoted, and waits for its first good health check";
    return mayPromote ? "it waits to be promoted" : "it waits for its predecessor";
  }

  /** Returns the role whose command must run now, or null. */
  #nextRole(facts: RoleFacts, isPaused: boolean): MemberRole | null {
    const { epoch, activeId, isNamed, mayPromote, commands, check } = facts;
    const tried = this.#tried?.epoch === epoch && this.#tried.activeId === activeId ? this.#tried : null;
    const hasFailed = check.isRunning ? isFailure(check.verdict) : this.#service === "failed";
    const isCheckFailing = !commands.coldStandby && hasFailed && !this.#isStarting;
    if (isNamed && !isCheckFailing && this.#fault === null) {
      const isChecked = commands.coldStandby === true || this.isServing || check.verdict === "passing";
      const isPromoted = tried?.role === "active" && tried.isOk;
      return !isPromoted && mayPromote && isChecked ? "active" : null;
    }
    if (this.#mayHoldRole) return "standby";
    if (isCheckFailing) return null;
    return tried?.role !== "standby" || (!tried.isOk && !isPaused) ? "standby" : null; // (C1)
  }

  /** Lets the member serve after its first successful check (C2), or fails the promotion at the deadline. */
  #awaitService({ check }: RoleFacts): void {
    const nowMs = this.#nowMs;
    if (hasPassed(check)) {
      this.isServing = true;
      this.#isStarting = false;
      this.#servingSinceMs = nowMs;
      this.#service = "passed";
    } else if (nowMs >= this.#deadlineMs) this.#fail(`its check fails after the promotion: ${check.reason}`);
    else if (check.last !== null && nowMs >= this.#recheckMs) {
      this.#recheckMs = nowMs + RECHECK_MS;
      this.#actions.recheck();
    }
  }

  #watchService({ commands, check }: RoleFacts): void {
    if (!check.isRunning) return;
    const hasFailed = isFailure(check.verdict);
    if (this.isServing && this.#nowMs - this.#servingSinceMs >= PAUSE_MS.max) this.#pauseMs = PAUSE_MS.first;
    if (commands.coldStandby) {
      if (this.isServing && hasFailed) this.#fail(`its check failed while it was active: ${check.reason}`); // (C4)
    } else if (hasFailed) {
      this.isServing = false;
      const isRestart =
        this.#service === "restarting" || (this.#service === "passed" && this.#nowMs < this.#quietUntilMs);
      this.#service = isRestart && this.#tried?.isOk !== false ? "restarting" : "failed";
    } else if (hasPassed(check)) {
      if (this.#service === "failed") [this.#tried, this.#fault, this.#isRepeating] = [null, null, true]; // (C5)
      this.#service = "passed";
    }
  }

  #start(role: Role, commands: GateCommands): void {
    const name = nameFor(role.role, commands);
    if (role.role === "active") this.#mayHoldRole = true;
    else this.isServing = false;
    this.#isStarting = false;
    this.#deadlineMs = this.#nowMs + commands.timeoutSeconds * 1_000;
    if (name === undefined) {
      this.#ended(role, { isOk: true, reason: "" });
      return;
    }
    let isWanted = true;
    const running = this.#actions.start(name, role, (result) => {
      this.#run = null;
      if (isWanted) this.#ended(role, result);
      else this.#tried = null;
    });
    const stop = (why: "timeout" | "switch"): void => {
      isWanted = why === "timeout";
      running.stop(why);
    };
    this.#run = { ...role, stop };
  }

  #ended(role: Role, { isOk, reason }: CommandResult): void {
    this.#tried = { ...role, isOk };
    if (role.role === "standby" && this.#mayHoldRole) {
      this.#mayHoldRole = false;
      if (this.#fault !== null) this.#fault.untilMs = this.#nowMs + this.#fault.pauseMs; // (C4)
    }
    if (this.#service === "passed") this.#service = "restarting";
    this.#quietUntilMs = this.#isRepeating ? this.#nowMs + RESTART_MS : 0;
    this.#isRepeating = false;
    this.#isStarting = role.role === "active" && !this.isServing;
    if (!isOk) this.#fail(reason);
    this.#actions.recheck();
  }

  /** (C4) Starts a back-off. A running one keeps its reason: `demote` often fails just like the `promote` before it. */
  #fail(reason: string): void {
    this.isServing = this.#isStarting = false;
    if (this.#nowMs < (this.#fault?.untilMs ?? 0)) return;
    this.#fault = { reason, pauseMs: this.#pauseMs, untilMs: this.#nowMs + this.#pauseMs };
    this.#pauseMs = Math.min(PAUSE_MS.max, this.#pauseMs * 2);
  }
}

const nameFor = (role: MemberRole, { promote, demote }: GateCommands): string | undefined =>
  role === "active" ? promote : demote;
