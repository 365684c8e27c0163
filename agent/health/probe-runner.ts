/**
 * [pure] Runs the attempts of probes. An attempt has the probe itself and then, with `allPorts`, a check of each other
 * port. It ends with one result, at the latest at the probe's timeout.
 *
 *     attempt --> step --> a `PathRace` for each check --> an exchange of the `Prober` for each path
 *                     `--> a command
 *
 * Linux sends one "port unreachable" per second to an address, and `udpPort` would take a suppressed one for a success.
 * Steps that may cause such errors therefore take turns at their machine, with a pause after each refusal. A step that
 * gets no turn before the timeout repeats its last result.
 */
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { PROBE_PROTOCOLS } from "../../lib/core/probe-protocols.js";
import type { HostProbeItem } from "../../lib/dataplane/host-items.js";
import type { CarrierPath, ProbedHost } from "../dataplane/probed-host.js";
import type { ProbeOutcome } from "./monitor.js";
import { type PathMemory, PathRace } from "./path-race.js";
import { pathsOf, portChecksOf, sourcesOf } from "./probe-paths.js";
import type { Prober, RunningExchange } from "./prober.js";

/** Starts the command of a probe. It does not call `finished` before it has returned. */
export type StartCommand = (
  probe: HostProbeItem,
  address: IpAddress,
  finished: (outcome: ProbeOutcome) => void,
) => Pick<RunningExchange, "expire" | "cancel">;

export interface ProbeRunnerOptions {
  readonly host: Pick<ProbedHost, "addressOf" | "neighbourSourceOf" | "carrierPathOf">;
  readonly prober: Prober;
  readonly startCommand: StartCommand;
}

/** Pause in ms after a refusal: a little more than the default of `net.ipv4.icmp_ratelimit`. */
const REFUSAL_PAUSE_MS = 1_050;
/** Maximum number of commands that run at a time, so that tenants cannot fill the server with processes. */
const COMMANDS_MAX = 32;
/** Interval in ms of dropping the memories of checks that have missed three of their own intervals. */
const FORGET_MS = 5_000;

interface Memory extends PathMemory {
  /** Time in ms at which the check last had a result, and until which this memory is kept. */
  finishedMs: number;
  keptUntilMs: number;
  /** Number of attempts that have succeeded. A carrier goes on to its next source address after each. */
  successes: number;
}

interface Check {
  readonly probe: HostProbeItem;
  readonly memory: Memory;
  /** True if it waits for the turn of its attempt. */
  readonly needsTurn: boolean;
  running: (ReturnType<StartCommand> & { tick?(nowMs: number): void }) | null;
  outcome: ProbeOutcome | null;
}

interface Attempt {
  readonly probe: HostProbeItem;
  readonly address: IpAddress;
  readonly carried: CarrierPath | null;
  deadlineMs: number;
  readonly finished: (outcome: ProbeOutcome) => void;
  /** The probe itself, and after its result the checks of ports. */
  readonly checks: [Check, ...Check[]];
}

const isRefusal = (outcome: ProbeOutcome | null): boolean => outcome?.ok === false && outcome.port === "closed";
const isRunning = ({ running, outcome }: Check): boolean => running !== null && outcome === null;
const isWaiting = ({ running, outcome }: Check): boolean => running === null && outcome === null;
const sourceOf = ({ sources }: CarrierPath, { successes }: Memory): IpAddress => sources[successes % sources.length]!;
const isCommand = ({ probe }: Check): boolean => probe.protocol === "command";

export class ProbeRunner {
  /** Current time in ms. Set it before each tick, and before the prober gets a packet: both may end a check. */
  nowMs = 0;
  /** True if the last tick has found more commands to start than one. */
  hasWaitingCommands = false;
  readonly #options: ProbeRunnerOptions;
  readonly #attempts = new Set<Attempt>();
  readonly #memories = new Map<string, Memory>();
  /** Time in ms at which the pause of a machine ends. */
  readonly #pauses = new Map<DipId, number>();
  #forgottenMs = 0;

  constructor(options: ProbeRunnerOptions) {
    this.#options = options;
  }

  /** Calls `finished` once, unless the runner stops before. */
  start(probe: HostProbeItem, nowMs: number, finished: (outcome: ProbeOutcome) => void): void {
    this.nowMs = nowMs;
    const address = this.#options.host.addressOf(probe.dipId);
    const carried = this.#options.host.carrierPathOf?.(probe.dipId);
    if (address === null || typeof carried === "string") {
      finished({ ok: false, reason: typeof carried === "string" ? carried : "the backend is not here" });
      return;
    }
    const deadlineMs = nowMs + probe.timeoutSeconds * 1_000;
    const attempt: Attempt = {
      probe,
      address,
      carried: carried ?? null,
      deadlineMs,
      finished,
      checks: [this.#checkOf(probe)],
    };
    this.#attempts.add(attempt);
    this.#startChecks(attempt, false);
  }

  /** Ends attempts at their timeout. Call it before the next ones start. */
  expire(): void {
    const { nowMs } = this;
    for (const attempt of this.#attempts) if (nowMs >= attempt.deadlineMs) this.#expire(attempt);
    if (nowMs - this.#forgottenMs < FORGET_MS) return;
    this.#forgottenMs = nowMs;
    for (const [key, { keptUntilMs }] of this.#memories) if (nowMs > keptUntilMs) this.#memories.delete(key);
  }

  /** Gives the attempts this much more time. */
  skip(ms: number): void {
    for (const attempt of this.#attempts) attempt.deadlineMs += ms;
  }

  /** Goes on with the attempts. Call it with every tick, after the due ones have started. */
  advance(): void {
    this.#giveTurns();
    for (const { checks } of this.#attempts) for (const { running } of checks) running?.tick?.(this.nowMs);
  }

  stop(): void {
    for (const { checks } of this.#attempts) for (const { running } of checks) running?.cancel();
    this.#attempts.clear();
  }

  #checkOf(probe: HostProbeItem): Check {
    const key = JSON.stringify(probe);
    const memory = this.#memories.get(key) ?? {
      proven: null,
      last: null,
      finishedMs: -1,
      keptUntilMs: 0,
      successes: 0,
    };
    this.#memories.set(key, memory);
    memory.keptUntilMs = this.nowMs + 3_000 * probe.intervalSeconds;
    const { protocol } = probe;
    const wasRefused = PROBE_PROTOCOLS[protocol].transport === "udp" && isRefusal(memory.last);
    const needsTurn = protocol === "command" || protocol === "udpPort" || wasRefused;
    return { probe, memory, needsTurn, running: null, outcome: null };
  }

  /** Starts the checks that may run now. Those with the oldest result come first. */
  #giveTurns(): void {
    for (const [dipId, endMs] of this.#pauses) if (this.nowMs >= endMs) this.#pauses.delete(dipId);
    const waiting: { readonly attempt: Attempt; readonly check: Check }[] = [];
    const busy = new Set(this.#pauses.keys());
    let commands = 0;
    for (const attempt of this.#attempts) {
      const check = attempt.checks.find(isWaiting);
      const running = attempt.checks.find((one) => one.needsTurn && isRunning(one));
      if (check !== undefined) waiting.push({ attempt, check });
      else if (running !== undefined && isCommand(running)) commands++;
      else if (running !== undefined) busy.add(attempt.probe.dipId);
    }
    this.hasWaitingCommands = waiting.filter(({ check }) => isCommand(check)).length > 1;
    waiting.sort((a, b) => a.check.memory.finishedMs - b.check.memory.finishedMs);
    for (const { attempt, check } of waiting) {
      const { dipId } = attempt.probe;
      if (isCommand(check) ? commands >= COMMANDS_MAX : busy.has(dipId)) continue;
      if (isCommand(check)) {
        commands = COMMANDS_MAX; // a start blocks this process for up to 30 ms, so each tick has only one
        attempt.deadlineMs = this.nowMs + attempt.probe.timeoutSeconds * 1_000; // the wait is not the command's fault
      } else busy.add(dipId);
      this.#startChecks(attempt, true);
    }
  }

  #startChecks(attempt: Attempt, hasTurn: boolean): void {
    const { host, prober, startCommand } = this.#options;
    const { address, carried, checks } = attempt;
    const [first] = checks;
    const all = carried ? [sourceOf(carried, first.memory)] : sourcesOf(address, host.neighbourSourceOf(address));
    // The ports are checked from the source that the machine has admitted for the probe itself.
    const admitted = all.find((source) => source === first.memory.proven?.source);
    const sources = [...new Set([admitted ?? [], all].flat())];
    for (const check of checks.filter((one) => isWaiting(one) && (hasTurn || !one.needsTurn))) {
      const { probe, memory } = check;
      const finished = (outcome: ProbeOutcome): void => this.#checkFinished(attempt, check, outcome);
      check.running = isCommand(check)
        ? startCommand(probe, address, finished)
        : new PathRace(
            pathsOf(probe, address, sources),
            memory,
            (path, done) =>
              prober.start(
                { probe, address, path, isSynOnly: check !== first, ports: carried?.ports },
                this.nowMs,
                done,
              ),
            finished,
          );
    }
  }

  #checkFinished(attempt: Attempt, check: Check, outcome: ProbeOutcome): void {
    const { probe, address, checks } = attempt;
    check.outcome = check.memory.last = outcome;
    check.memory.finishedMs = this.nowMs;
    if (isRefusal(outcome) && PROBE_PROTOCOLS[check.probe.protocol].transport === "udp")
      this.#pauses.set(probe.dipId, this.nowMs + REFUSAL_PAUSE_MS);
    // A closed port is worse than a wrong answer, so the ports are also checked after one.
    if (check === checks[0] && (outcome.ok || outcome.port !== "closed")) {
      const ports = portChecksOf(probe, address, outcome.ok ? check.memory.proven : null);
      checks.push(...ports.map((one) => this.#checkOf(one)));
      if (this.nowMs < attempt.deadlineMs) this.#startChecks(attempt, false);
    }
    const hasFailed = checks[0].outcome?.ok === false;
    // A failure is reported without the wait for the silence of UDP ports.
    const isPending = (one: Check): boolean => one.outcome === null && !(hasFailed && one.needsTurn);
    if (isRefusal(outcome) || !checks.some(isPending)) this.#end(attempt);
  }

  #expire(attempt: Attempt): void {
    for (const check of attempt.checks) {
      if (!this.#attempts.has(attempt)) return;
      if (isRunning(check) && check.probe.protocol !== "udpPort") check.running?.expire();
      else if (check.outcome === null) {
        check.running?.cancel();
        check.outcome = check.memory.last;
      }
    }
    this.#end(attempt);
  }

  #end(attempt: Attempt): void {
    if (!this.#attempts.delete(attempt)) return;
    for (const check of attempt.checks) if (isRunning(check)) check.running?.cancel();
    const { carried, checks, finished } = attempt;
    const outcome = outcomeOf(checks);
    if (outcome.ok) checks[0].memory.successes++;
    if (outcome.ok || carried === null || carried.sources.length === 1) finished(outcome);
    else finished({ ...outcome, reason: `from ${sourceOf(carried, checks[0].memory)}: ${outcome.reason}` });
  }
}

/** The result of an attempt: a closed port, else the first failure. */
function outcomeOf(checks: Attempt["checks"]): ProbeOutcome {
  const [first] = checks;
  if (first.outcome === null) {
    const what = isCommand(first) ? "commands" : "health checks of UDP";
    return { ok: false, reason: `timed out: waited for other ${what} on this host` };
  }
  const worst = checks.find(({ outcome }) => isRefusal(outcome)) ?? checks.find(({ outcome }) => outcome?.ok === false);
  if (worst === undefined || worst === first || worst.outcome?.ok !== false) return first.outcome;
  const { protocol, port } = worst.probe;
  return { ...worst.outcome, reason: `port ${port}/${protocol === "tcp" ? "tcp" : "udp"}: ${worst.outcome.reason}` };
}
