/** Reports the results of this MUX's host probes to the Managers, over the active stream. */
import { ananta } from "../../proto/gen/wire.js";
import { AGENT_STATES } from "../../lib/dataplane/host-probe.js";
import type { Clock, Timer } from "../../lib/runtime/env.js";
import type { HostProbes } from "../hosts/host-probes.js";
import type { HostVerdict } from "../hosts/probed-host.js";
import type { ActiveStream } from "./counters-reporter.js";

/** Interval of reports in ms while a host that has answered before is silent or lossy. */
const BAD_REPORT_MS = 250;
/** Delay in ms of a repeated report. The leader accepts reports only after a lease renewal, which goes out first. */
const REPEAT_MS = 5;

const VERDICTS: Readonly<Record<HostVerdict, ananta.v1.HostVerdict>> = {
  good: ananta.v1.HostVerdict.HOST_VERDICT_GOOD,
  silent: ananta.v1.HostVerdict.HOST_VERDICT_SILENT,
  lossy: ananta.v1.HostVerdict.HOST_VERDICT_LOSSY,
};

export class HostsReporter {
  readonly #clock: Clock;
  readonly #probes: Pick<HostProbes, "onChange" | "report">;
  readonly #active: ActiveStream;
  readonly #untilReportMs: () => number;
  #timer: Timer | null = null;

  /** `untilReportMs` returns the time until the next report while all hosts are good. */
  constructor(
    clock: Clock,
    probes: Pick<HostProbes, "onChange" | "report">,
    active: ActiveStream,
    untilReportMs: () => number,
  ) {
    this.#untilReportMs = untilReportMs;
    this.#clock = clock;
    this.#probes = probes;
    this.#active = active;
  }

  start(): void {
    this.#probes.onChange = () => this.#report();
    this.#report();
  }

  /** Sends the report again. Call it when the last one may not have reached the current leader. */
  repeat(): void {
    if (this.#timer === null) return;
    this.#timer.cancel();
    this.#timer = this.#clock.setTimer(REPEAT_MS, () => this.#report());
  }

  stop(): void {
    this.#probes.onChange = () => undefined;
    this.#timer?.cancel();
    this.#timer = null;
  }

  #report(): void {
    const { hearsOthers, hosts } = this.#probes.report(this.#clock.nowMs());
    const isAllGood = hosts.every(({ verdict, marks }) => verdict === "good" || marks.length === 0);
    this.#timer?.cancel();
    this.#timer = this.#clock.setTimer(isAllGood ? this.#untilReportMs() : BAD_REPORT_MS, () => this.#report());
    const stream = this.#active();
    if (stream === null || hosts.length === 0) return;
    stream.send({
      hosts: {
        hearsOthers,
        hosts: hosts.map(({ verdict, marks, agent, ...host }) => ({
          ...host,
          verdict: VERDICTS[verdict],
          marks: [...marks],
          ...(agent === undefined ? {} : { agent: AGENT_STATES.indexOf(agent) }),
        })),
      },
    });
  }
}
