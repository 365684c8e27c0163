/**
 * Runs the `commands` of pools for this host's members (`role-changes.ts`), and collects the state to report to the
 * Managers and to persist. It needs only each pool's term (epoch and active member), so it also works without Managers.
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import type { GateCommands, HostGateItem } from "../../lib/dataplane/host-items.js";
import { type CommandRunFacts, type PoolTerm, REPORTED_RUNS_MAX } from "../../lib/dataplane/member-facts.js";
import type { Log } from "../../lib/runtime/env.js";
import type { MemberGates } from "../dataplane/tables/member-gates.js";
import type { StartHostCommand } from "./commands.js";
import { type HealthMonitor, keyOf, type MemberName } from "./monitor.js";
import { type CommandResult, type Role, RoleChanges, type RoleFacts } from "./role-changes.js";

/**
 * Time in ms from the first contact with a MUX or Manager until a promotion in a persisted term. If that term is
 * outdated, they report the later one in this time.
 */
const STORED_TERM_WAIT_MS = 5_000;
/** Time in ms beyond the timeout of `demote` after which a host ends a handover itself: the Managers must be down. */
const HANDOVER_MARGIN_MS = 10_000;
/** Number of command runs per member that each report repeats. A long Manager outage loses older ones. */
const RUNS_KEPT = 8;

export interface KeptRole extends MemberName, Role {}

export interface EndedRun extends MemberName, CommandRunFacts {}

export interface MemberRolesOptions {
  readonly log: Log;
  readonly gates: MemberGates;
  readonly monitor: Pick<HealthMonitor, "resultOf" | "recheck" | "show">;
  readonly startCommand: StartHostCommand;
}

type CommandGate = HostGateItem & { readonly commands: GateCommands };

interface Member {
  gate: CommandGate;
  readonly changes: RoleChanges;
  readonly runs: EndedRun[];
  /** Epoch of the term that was read from disk; -1: the member's gate came from the Managers. */
  readonly storedEpoch: number;
  /** Epoch of the handover that is under way, and the time in ms at which this host learnt of it. */
  handover: { readonly epoch: number; sinceMs: number } | null;
  cancel?: () => void;
}

export class MemberRoles {
  /** Number of command runs that have ended. */
  runCount = 0;
  readonly #options: MemberRolesOptions;
  readonly #members = new Map<string, Member>();
  /** Roles from `inherit`. Null except while the persisted rules are being applied. */
  #inherited: ReadonlyMap<string, Role> | null = null;
  /** Time in ms of the first contact with a MUX or Manager. */
  #contactMs = Infinity;
  #gatesVersion = 0;
  #nowMs = 0;

  constructor(options: MemberRolesOptions) {
    this.#options = options;
  }

  get isBusy(): boolean {
    return this.#all.some(({ changes }) => changes.isBusy);
  }

  /** Roles to persist for the next agent process. */
  get settled(): readonly KeptRole[] {
    return this.#all.flatMap(({ gate: { poolId, dipId }, changes: { settled } }) =>
      settled === null ? [] : { poolId, dipId, ...settled },
    );
  }

  /** The members' latest command runs, in the order in which they ended, limited to what fits into a report. */
  get runs(): readonly EndedRun[] {
    return this.#all
      .flatMap(({ runs }) => runs)
      .sort((a, b) => a.number - b.number)
      .slice(-REPORTED_RUNS_MAX);
  }

  /** Terms whose handover need not wait for this host: no local member but the new active one may hold the role. */
  get released(): readonly PoolTerm[] {
    const waiting = this.#all.filter(({ gate }) => gate.active.waiting);
    const isHeld = (poolId: PoolId): boolean =>
      waiting.some(({ gate, changes }) => gate.poolId === poolId && changes.mayHoldRole && !this.#isNamed(gate));
    const byPool = new Map(waiting.map(({ gate }) => [gate.poolId, gate.active]));
    return [...byPool].flatMap(([poolId, { epoch, dipId }]) => (isHeld(poolId) ? [] : { poolId, epoch, dipId }));
  }

  get #all(): readonly Member[] {
    return [...this.#members.values()];
  }

  /** Adopts the roles of a previous agent process since the same boot. Call it before applying the persisted rules. */
  inherit(roles: readonly KeptRole[]): void {
    this.#inherited = new Map(roles.map(({ poolId, dipId, ...role }) => [keyOf({ poolId, dipId }), role]));
    for (const { poolId, dipId, role } of roles) this.#options.gates.setPromoted(poolId, dipId, role === "active");
  }

  skip(ms: number): void {
    this.#contactMs += ms;
    for (const { changes, handover } of this.#members.values()) {
      changes.skip(ms);
      if (handover !== null) handover.sinceMs += ms;
    }
  }

  /** Advances the role changes of all members. `hasContact`: a MUX or Manager has reached this process. */
  follow(nowMs: number, hasContact: boolean): void {
    const { gates, monitor } = this.#options;
    this.#nowMs = nowMs;
    if (hasContact) this.#contactMs = Math.min(this.#contactMs, nowMs);
    if (gates.version !== this.#gatesVersion) this.#followGates();
    this.#inherited = null;
    for (const member of this.#members.values()) {
      const { gate, changes } = member;
      this.#followHandover(member);
      changes.follow(this.#factsOf(member), nowMs);
      gates.setPromoted(gate.poolId, gate.dipId, changes.isServing);
      monitor.show(gate, changes.shown(this.#factsOf(member)));
    }
  }

  /** Kills the running commands. The next agent process runs them again. */
  stop(): void {
    for (const { cancel } of this.#members.values()) cancel?.();
  }

  #followGates(): void {
    const { gates, monitor } = this.#options;
    this.#gatesVersion = gates.version;
    const wanted = new Map(gates.all.flatMap((gate) => (hasCommands(gate) ? [[keyOf(gate), gate] as const] : [])));
    for (const [key, { gate, cancel }] of this.#members) {
      if (wanted.has(key)) continue;
      cancel?.();
      monitor.show(gate, null);
      this.#members.delete(key);
    }
    for (const [key, gate] of wanted) this.#members.getOrInsertComputed(key, () => this.#newMember(gate)).gate = gate;
  }

  #newMember(gate: CommandGate): Member {
    const { gates, monitor } = this.#options;
    const changes = new RoleChanges(
      {
        start: (name, role, ended) => this.#start(member, name, role, ended),
        recheck: () => monitor.recheck(gate, this.#nowMs),
      },
      this.#inherited?.get(keyOf(gate)) ?? null,
      gates.isPromoted(gate.poolId, gate.dipId),
    );
    const storedEpoch = this.#inherited === null ? -1 : gates.termOf(gate).epoch;
    const member: Member = { gate, changes, runs: [], storedEpoch, handover: null };
    return member;
  }

  #followHandover(member: Member): void {
    const { gates } = this.#options;
    const { active, commands } = member.gate;
    const { epoch, waiting } = gates.termOf(member.gate);
    if (waiting !== true) member.handover = null;
    else if (member.handover?.epoch !== epoch) member.handover = { epoch, sinceMs: this.#nowMs };
    else if (
      this.#nowMs - member.handover.sinceMs >= commands.timeoutSeconds * 1_000 + HANDOVER_MARGIN_MS &&
      !active.fenced
    )
      gates.endWait(member.gate);
  }

  #isNamed(gate: CommandGate): boolean {
    return this.#options.gates.termOf(gate).dipId === gate.dipId && gate.commands.members.some(isOf(gate.dipId));
  }

  #factsOf({ gate, storedEpoch }: Member): RoleFacts {
    const { gates, monitor } = this.#options;
    const { epoch, dipId: activeId, waiting } = gates.termOf(gate);
    const isCurrent = gate.active.fenced
      ? this.#nowMs < gates.leaseEndMs(gate.poolId)
      : epoch !== storedEpoch || this.#nowMs - this.#contactMs >= STORED_TERM_WAIT_MS;
    const [isNamed, mayPromote] = [this.#isNamed(gate), isCurrent && waiting !== true];
    return { commands: gate.commands, epoch, activeId, isNamed, mayPromote, check: monitor.resultOf(gate) };
  }

  #start(member: Member, command: string, { role, epoch, activeId }: Role, ended: (result: CommandResult) => void) {
    const { log, startCommand } = this.#options;
    const { poolId, dipId, commands } = member.gate;
    // A member that is demoted because it has failed has no successor yet.
    const active = role === "standby" && activeId === dipId ? undefined : commands.members.find(isOf(activeId));
    const variables = {
      ANANTA_MEMBER_PORT: `${commands.port}`,
      ANANTA_ROLE: role,
      ANANTA_EPOCH: `${epoch}`,
      ANANTA_ACTIVE_ADDRESS: active?.address ?? "",
      ANANTA_ACTIVE_PORT: `${active?.port ?? ""}`,
    };
    const startedMs = this.#nowMs;
    const finish = (isOk: boolean, said: string): void => {
      const reason = isOk ? "" : said.startsWith(`command ${command}`) ? said : `command ${command} failed: ${said}`;
      const run = {
        number: ++this.runCount,
        role,
        epoch,
        command,
        reason,
        durationMs: Math.round(this.#nowMs - startedMs),
      };
      if (member.runs.push({ poolId, dipId, ...run, reason: reason.slice(0, 128) }) > RUNS_KEPT) member.runs.shift();
      log[isOk ? "info" : "warn"]("command of a member has ended", { poolId, dipId, ...run });
      ended({ isOk, reason });
    };
    const running = startCommand({ name: command, dipId, variables }, ({ code, reason }) => finish(code === 0, reason));
    member.cancel = running.cancel;
    return {
      stop(why: "timeout" | "switch"): void {
        if (why === "timeout") running.expire();
        else {
          running.cancel();
          finish(false, `command ${command} was killed, because another member has become active`);
        }
      },
    };
  }
}

const hasCommands = (gate: HostGateItem): gate is CommandGate => gate.commands !== undefined;

const isOf =
  (dipId: DipId) =>
  (member: { readonly dipId: DipId }): boolean =>
    member.dipId === dipId;
