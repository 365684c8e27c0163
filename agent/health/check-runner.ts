/**
 * [pure] Runs attempts of health checks. An attempt runs the configured check and then, with `allPorts`, a check of
 * each other port. It ends with one result, at the latest at the health check's timeout.
 *
 *     attempt --> step --> a `PathRace` for each check --> an exchange of the `HealthChecker` for each path
 *                     `--> a command
 *
 * Linux sends one "port unreachable" per second to an address, and `udpPort` would treat a suppressed one as success.
 * Steps that may cause this error therefore run one at a time per backend, with a pause after each refusal. A step that
 * cannot start before the timeout reuses its last result.
 */
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { HEALTH_CHECK_PROTOCOLS } from "../../lib/core/health-check-protocols.js";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";
import type { CarrierPath, HealthCheckHost } from "../dataplane/health-check-host.js";
import type { HealthCheckOutcome } from "./monitor.js";
import { type PathMemory, PathRace } from "./path-race.js";
import { pathsOf, portChecksOf, sourcesOf } from "./check-paths.js";
import type { HealthChecker, RunningExchange } from "./health-checker.js";

/** Starts the command of a health check. Never calls `finished` synchronously. */
export type StartCommand = (
  check: HealthCheckItem,
  address: IpAddress,
  finished: (outcome: HealthCheckOutcome) => void,
) => Pick<RunningExchange, "expire" | "cancel">;

export interface HealthCheckRunnerOptions {
  readonly host: Pick<HealthCheckHost, "addressOf" | "neighbourSourceOf" | "carrierPathOf">;
  readonly checker: HealthChecker;
  readonly startCommand: StartCommand;
}

/** Pause in ms after a "port unreachable": a little more than the default of `net.ipv4.icmp_ratelimit`. */
const REFUSAL_PAUSE_MS = 1_050;
/** Maximum number of commands that run at a time, so that tenants cannot fill the server with processes. */
const COMMANDS_MAX = 32;
/** Interval in ms between sweeps that delete the `Memory` of checks that have not run for three check intervals. */
const FORGET_MS = 5_000;

interface Memory extends PathMemory {
  /** Time in ms of the check's last result, and time in ms at which this entry expires. */
  finishedMs: number;
  keptUntilMs: number;
  /** Number of successful attempts. For an agentless backend, each success selects the next source address. */
  successes: number;
}

interface Step {
  readonly check: HealthCheckItem;
  readonly memory: Memory;
  /** True if the step is rate-limited: only `#giveTurns` may start it. */
  readonly needsTurn: boolean;
  running: (ReturnType<StartCommand> & { tick?(nowMs: number): void }) | null;
  outcome: HealthCheckOutcome | null;
}

interface Attempt {
  readonly check: HealthCheckItem;
  readonly address: IpAddress;
  readonly carried: CarrierPath | null;
  readonly isSynOnly: boolean;
  deadlineMs: number;
  readonly finished: (outcome: HealthCheckOutcome) => void;
  /** The configured check, followed by the port checks, which are appended once it has a result. */
  readonly steps: [Step, ...Step[]];
}

const isRefusal = (outcome: HealthCheckOutcome | null): boolean => outcome?.ok === false && outcome.port === "closed";
const isRunning = ({ running, outcome }: Step): boolean => running !== null && outcome === null;
const isWaiting = ({ running, outcome }: Step): boolean => running === null && outcome === null;
const sourceOf = ({ sources }: CarrierPath, { successes }: Memory): IpAddress => sources[successes % sources.length]!;
const isCommand = ({ check }: Step): boolean => check.protocol === "command";

export class HealthCheckRunner {
  /** Current time in ms. Set it before each tick and before `HealthChecker.receive`: both may end a check. */
  nowMs = 0;
  /** True if more than one command was waiting to start at the last tick. */
  hasWaitingCommands = false;
  readonly #options: HealthCheckRunnerOptions;
  readonly #attempts = new Set<Attempt>();
  readonly #memories = new Map<string, Memory>();
  /** Per backend, the time in ms at which its `REFUSAL_PAUSE_MS` ends. */
  readonly #pauses = new Map<DipId, number>();
  #forgottenMs = 0;

  constructor(options: HealthCheckRunnerOptions) {
    this.#options = options;
  }

  /** Starts an attempt. Calls `finished` exactly once, unless the runner stops. `isSynOnly`: see `ExchangeOptions`. */
  start(check: HealthCheckItem, nowMs: number, finished: Attempt["finished"], isSynOnly = false): void {
    this.nowMs = nowMs;
    const address = this.#options.host.addressOf(check.dipId);
    const carried = this.#options.host.carrierPathOf?.(check.dipId);
    if (address === null || typeof carried === "string") {
      finished({ ok: false, reason: typeof carried === "string" ? carried : "the backend is not here" });
      return;
    }
    const deadlineMs = nowMs + check.timeoutSeconds * 1_000;
    const attempt: Attempt = {
      check,
      address,
      carried: carried ?? null,
      isSynOnly,
      deadlineMs,
      finished,
      steps: [this.#stepOf(check)],
    };
    this.#attempts.add(attempt);
    this.#startSteps(attempt, false);
  }

  /** Ends the attempts that have timed out. Call it before starting new attempts. */
  expire(): void {
    const { nowMs } = this;
    for (const attempt of this.#attempts) if (nowMs >= attempt.deadlineMs) this.#expire(attempt);
    if (nowMs - this.#forgottenMs < FORGET_MS) return;
    this.#forgottenMs = nowMs;
    for (const [key, { keptUntilMs }] of this.#memories) if (nowMs > keptUntilMs) this.#memories.delete(key);
  }

  /** Extends the deadlines of running attempts by `ms`. */
  skip(ms: number): void {
    for (const attempt of this.#attempts) attempt.deadlineMs += ms;
  }

  /** Starts waiting steps and ticks running ones. Call it every tick, after starting the attempts that are due. */
  advance(): void {
    this.#giveTurns();
    for (const { steps } of this.#attempts) for (const { running } of steps) running?.tick?.(this.nowMs);
  }

  stop(): void {
    for (const { steps } of this.#attempts) for (const { running } of steps) running?.cancel();
    this.#attempts.clear();
  }

  #stepOf(check: HealthCheckItem): Step {
    const key = JSON.stringify(check);
    const memory = this.#memories.get(key) ?? {
      proven: null,
      last: null,
      finishedMs: -1,
      keptUntilMs: 0,
      successes: 0,
    };
    this.#memories.set(key, memory);
    memory.keptUntilMs = this.nowMs + 3_000 * check.intervalSeconds;
    const { protocol } = check;
    const wasRefused = HEALTH_CHECK_PROTOCOLS[protocol].transport === "udp" && isRefusal(memory.last);
    const needsTurn = protocol === "command" || protocol === "udpPort" || wasRefused;
    return { check, memory, needsTurn, running: null, outcome: null };
  }

  /** Starts the rate-limited steps that may run now. Steps with the oldest result come first. */
  #giveTurns(): void {
    for (const [dipId, endMs] of this.#pauses) if (this.nowMs >= endMs) this.#pauses.delete(dipId);
    const waiting: { readonly attempt: Attempt; readonly step: Step }[] = [];
    const busy = new Set(this.#pauses.keys());
    let commands = 0;
    for (const attempt of this.#attempts) {
      const step = attempt.steps.find(isWaiting);
      const running = attempt.steps.find((one) => one.needsTurn && isRunning(one));
      if (step !== undefined) waiting.push({ attempt, step });
      else if (running !== undefined && isCommand(running)) commands++;
      else if (running !== undefined) busy.add(attempt.check.dipId);
    }
    this.hasWaitingCommands = waiting.filter(({ step }) => isCommand(step)).length > 1;
    waiting.sort((a, b) => a.step.memory.finishedMs - b.step.memory.finishedMs);
    for (const { attempt, step } of waiting) {
      const { dipId } = attempt.check;
      if (isCommand(step) ? commands >= COMMANDS_MAX : busy.has(dipId)) continue;
      if (isCommand(step)) {
        commands = COMMANDS_MAX; // spawning blocks this process for up to 30 ms: at most one per tick
        attempt.deadlineMs = this.nowMs + attempt.check.timeoutSeconds * 1_000; // queueing time does not count
      } else busy.add(dipId);
      this.#startSteps(attempt, true);
    }
  }

  #startSteps(attempt: Attempt, hasTurn: boolean): void {
    const { host, checker, startCommand } = this.#options;
    const { address, carried, steps } = attempt;
    const [first] = steps;
    const all = carried ? [sourceOf(carried, first.memory)] : sourcesOf(address, host.neighbourSourceOf(address));
    // Port checks prefer the source address from which the configured check has succeeded.
    const admitted = all.find((source) => source === first.memory.proven?.source);
    const sources = [...new Set([admitted ?? [], all].flat())];
    for (const step of steps.filter((one) => isWaiting(one) && (hasTurn || !one.needsTurn))) {
      const { check, memory } = step;
      const finished = (outcome: HealthCheckOutcome): void => this.#stepFinished(attempt, step, outcome);
      const isSynOnly = attempt.isSynOnly || step !== first;
      step.running = isCommand(step)
        ? startCommand(check, address, finished)
        : new PathRace(
            pathsOf(check, address, sources),
            memory,
            (path, done) => checker.start({ check, address, path, isSynOnly, ports: carried?.ports }, this.nowMs, done),
            finished,
          );
    }
  }

  #stepFinished(attempt: Attempt, step: Step, outcome: HealthCheckOutcome): void {
    const { check, address, steps } = attempt;
    step.outcome = step.memory.last = outcome;
    step.memory.finishedMs = this.nowMs;
    if (isRefusal(outcome) && HEALTH_CHECK_PROTOCOLS[step.check.protocol].transport === "udp")
      this.#pauses.set(check.dipId, this.nowMs + REFUSAL_PAUSE_MS);
    // A closed port is worse than a wrong response, so the port checks also run after a wrong response.
    if (step === steps[0] && (outcome.ok || outcome.port !== "closed")) {
      const ports = portChecksOf(check, address, outcome.ok ? step.memory.proven : null);
      steps.push(...ports.map((one) => this.#stepOf(one)));
      if (this.nowMs < attempt.deadlineMs) this.#startSteps(attempt, false);
    }
    const hasFailed = steps[0].outcome?.ok === false;
    // Once the configured check has failed, do not wait for the slow `udpPort` checks.
    const isPending = (one: Step): boolean => one.outcome === null && !(hasFailed && one.needsTurn);
    if (isRefusal(outcome) || !steps.some(isPending)) this.#end(attempt);
  }

  #expire(attempt: Attempt): void {
    for (const step of attempt.steps) {
      if (!this.#attempts.has(attempt)) return;
      if (isRunning(step) && step.check.protocol !== "udpPort") step.running?.expire();
      else if (step.outcome === null) {
        step.running?.cancel();
        step.outcome = step.memory.last;
      }
    }
    this.#end(attempt);
  }

  #end(attempt: Attempt): void {
    if (!this.#attempts.delete(attempt)) return;
    for (const step of attempt.steps) if (isRunning(step)) step.running?.cancel();
    const { carried, steps, finished } = attempt;
    const outcome = outcomeOf(steps);
    if (outcome.ok) steps[0].memory.successes++;
    if (outcome.ok || carried === null || carried.sources.length === 1) finished(outcome);
    else finished({ ...outcome, reason: `from ${sourceOf(carried, steps[0].memory)}: ${outcome.reason}` });
  }
}

/** The result of an attempt: a closed port, else the first failure. */
function outcomeOf(steps: Attempt["steps"]): HealthCheckOutcome {
  const [first] = steps;
  if (first.outcome === null) {
    const what = isCommand(first) ? "commands" : "health checks of UDP";
    return { ok: false, reason: `timed out: waited for other ${what} on this host` };
  }
  const worst = steps.find(({ outcome }) => isRefusal(outcome)) ?? steps.find(({ outcome }) => outcome?.ok === false);
  if (worst === undefined || worst === first || worst.outcome?.ok !== false) return first.outcome;
  const { protocol, port } = worst.check;
  return { ...worst.outcome, reason: `port ${port}/${protocol === "tcp" ? "tcp" : "udp"}: ${worst.outcome.reason}` };
}
