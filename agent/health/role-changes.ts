/**
 * [pure] Gives one member of a pool with `commands` the role that the pool's term asks for.
 *
 *     standby --the term names it--> promote --> first good check --> serves
 *        ^                              | fails         | none           | another term, or its check fails
 *        '---------- demote <-----------'---------------'----------------'
 *
 * (C1) Each term has one command for each member, so that standbys learn who is active. One command runs at a time.
 * (C2) The gate is open only from the first good check after `promote` until the member loses its role.
 * (C3) The member of the term is "pending" while it takes its role or gives it up. Neither Managers nor MUXes replace a
 *      pending member, so its `demote` ends before the successor's `promote` begins.
 * (C4) A failed command takes the member out for a pause. So does a failed check of a cold standby's service, because
 *      no check can tell when it works again.
 * (C5) A service that has failed its check has probably restarted, and gets its command again.
 */
import type { DipId } from "../../lib/core/brands.js";
import type { GateCommands } from "../../lib/dataplane/host-items.js";
import type { MemberRole, HealthVerdict } from "../../lib/dataplane/member-facts.js";
import type { CheckResult, ShownVerdict } from "./monitor.js";

/** (C4) Time in ms of the first pause, which doubles up to the maximum. So long a time of service resets it. */
const PAUSE_MS = { first: 5_000, max: 60_000 };
/** Interval in ms of the checks of a service that has just been promoted. */
const RECHECK_MS = 200;
/** (C5) Time in ms after its end in which a command may still restart the service, as through a unit. */
const RESTART_MS = 10_000;

/** Both sides of a divided network may begin one epoch, so its active member is a part of the term. */
interface Term {
  readonly epoch: number;
  readonly activeId: DipId;
}

export interface Role extends Term {
  readonly role: MemberRole;
}

export interface RoleFacts extends Term {
  readonly commands: GateCommands;
  /** True if the term names this member. */
  readonly isNamed: boolean;
  /** False while the predecessor may hold its role, or a fenced member has no lease. */
  readonly mayPromote: boolean;
  readonly check: CheckResult;
}

export interface CommandResult {
  readonly isOk: boolean;
  /** Why it has failed; else empty. */
  readonly reason: string;
}

export interface RoleActions {
  /** `ended` is called once: in a later turn, or by `stop`. */
  start(name: string, role: Role, ended: (result: CommandResult) => void): { stop(why: "timeout" | "switch"): void };
  /** Checks the member at once, and lets the first success decide. */
  recheck(): void;
}

interface Run extends Role {
  readonly stop: (why: "timeout" | "switch") => void;
}

const isFailure = (verdict: HealthVerdict | null): boolean =>
  verdict !== null && verdict !== "passing" && verdict !== "pending";

const hasPassed = ({ verdict, last }: CheckResult): boolean => verdict === "passing" && last === "success";

export class RoleChanges {
  /** (C2) */
  isServing: boolean;
  readonly #actions: RoleActions;
  /** Role of the last command that has ended; null: the member's role is unknown. */
  #tried: (Role & { readonly isOk: boolean }) | null;
  /** True from the start of `promote` until the end of the next `demote`, and while the role is unknown. */
  #mayHoldRole: boolean;
  #run: Run | null = null;
  /** True while it waits for the first good check after `promote`. */
  #isStarting = false;
  /** Time in ms at which the running command, or the wait for the check after `promote`, times out. */
  #deadlineMs = 0;
  #recheckMs = 0;
  #fault: { readonly reason: string; readonly untilMs: number } | null = null;
  #pauseMs = PAUSE_MS.first;
  #servingSinceMs = 0;
  /** (C5) State of the service by its check. A failure right after a command is a restart by that command. */
  #service: "unknown" | "passed" | "restarting" | "failed" = "unknown";
  /** True until the end of a command that (C5) has caused. Failures before the time in ms do not cause another one. */
  #isRepeating = false;
  #quietUntilMs = 0;
  #nowMs = 0;

  /** `known`: the role that a former process of the agent has given the member. */
  constructor(actions: RoleActions, known: Role | null, isServing: boolean) {
    this.#actions = actions;
    this.#tried = known && { ...known, isOk: true };
    this.#mayHoldRole = known?.role !== "standby";
    this.isServing = isServing || known?.role === "active";
  }

  get mayHoldRole(): boolean {
    return this.#mayHoldRole;
  }

  /** True while it waits for a command, or for the check after one. */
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

  /** Gives a running command this much more time. */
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

  /** Health that the Managers and MUXes are told in place of the check's verdict, or null. */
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

  /** (C2) */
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
    if (role.role === "standby") this.#mayHoldRole = false;
    if (this.#service === "passed") this.#service = "restarting";
    this.#quietUntilMs = this.#isRepeating ? this.#nowMs + RESTART_MS : 0;
    this.#isRepeating = false;
    this.#isStarting = role.role === "active" && !this.isServing;
    if (!isOk) this.#fail(reason);
    this.#actions.recheck();
  }

  /** (C4) A pause that runs keeps its reason: the `demote` after a failed `promote` often fails for the same one. */
  #fail(reason: string): void {
    this.isServing = this.#isStarting = false;
    if (this.#nowMs < (this.#fault?.untilMs ?? 0)) return;
    this.#fault = { reason, untilMs: this.#nowMs + this.#pauseMs };
    this.#pauseMs = Math.min(PAUSE_MS.max, this.#pauseMs * 2);
  }
}

const nameFor = (role: MemberRole, { promote, demote }: GateCommands): string | undefined =>
  role === "active" ? promote : demote;
