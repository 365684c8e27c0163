/**
 * Gathers the hosts' reports of lost routes on the leader, and commits them as one command. A failed switch affects
 * many hosts. Committed alone, the first report would move flows or an active member to hosts with the same fault.
 */
import type { Clock, Timer } from "../../lib/runtime/env.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { CommandResult } from "../state/commands/results.js";
import { COMMAND_BYTES_MAX } from "./readable-command.js";

/** Time in ms from the first report to the command. Hosts compare their routes once a second. */
const GATHER_MS = 2_000;
/** Size of the reports as JSON at which they are committed early: half a command, so that the last one still fits. */
const GATHER_BYTES = COMMAND_BYTES_MAX / 2;

type Reply = (result: CommandResult) => void;
type Propose = (command: CommandOf<"report-routes">, reply: Reply) => void;

export class RouteReports {
  readonly #clock: Clock;
  readonly #propose: Propose;
  #waiting: { readonly report: CommandOf<"report-unrouted">; readonly reply: Reply }[] = [];
  #waitingBytes = 0;
  #timer: Timer | null = null;

  /** `propose` refuses the command if this replica does not lead. */
  constructor(clock: Clock, propose: Propose) {
    this.#clock = clock;
    this.#propose = propose;
  }

  receive(report: CommandOf<"report-unrouted">, reply: Reply): void {
    this.#waiting.push({ report, reply });
    this.#waitingBytes += JSON.stringify(report).length;
    if (this.#waitingBytes >= GATHER_BYTES) this.flush();
    else this.#timer ??= this.#clock.setTimer(GATHER_MS, () => this.flush());
  }

  flush(): void {
    const waiting = this.#waiting;
    this.#timer?.cancel();
    [this.#waiting, this.#waitingBytes, this.#timer] = [[], 0, null];
    if (waiting.length === 0) return;
    const hosts = waiting.map(({ report: { name, incarnation, subnets } }) => ({ name, incarnation, subnets }));
    this.#propose({ kind: "report-routes", hosts }, (result) => {
      for (const { reply } of waiting) reply(result);
    });
  }
}
