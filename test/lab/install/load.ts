/** Requests of the client to a VIP, which go on during a check. */
import { resolve } from "node:path";
import { until } from "../../kit/until.js";
import { expect } from "../checks/check.js";
import type { LoadReport } from "../programs/web-load.js";
import { Program } from "../site/commands.js";
import { VIP } from "./readme.js";

const PROGRAM = resolve("dist", "test", "lab", "programs", "web-load.js");

export class Load {
  readonly #program: Program;

  private constructor(vip: string) {
    this.#program = new Program("client", `'${process.execPath}' '${PROGRAM}' ${vip}`);
  }

  /** Resolves when requests are answered. */
  static async begin(vip = VIP): Promise<Load> {
    const load = new Load(vip);
    await load.until("the first answers", ({ answered }) => answered > 200);
    return load;
  }

  async report(line = ""): Promise<LoadReport> {
    const before = this.#program.output.length;
    this.#program.write(`${line}\n`);
    const answer = (): string | undefined => /^.*\n/.exec(this.#program.output.slice(before))?.[0];
    return JSON.parse(await until("a report of the client", answer)) as LoadReport;
  }

  /** Returns the first report that passes the test. */
  until(what: string, test: (report: LoadReport) => boolean): Promise<LoadReport> {
    return until(what, async () => {
      const report = await this.report();
      if (!test(report)) throw new Error(JSON.stringify(report));
      return report;
    });
  }

  /** Waits for the last answers, and throws if a request has failed. */
  async endWithoutFailure(): Promise<LoadReport & { readonly summary: string }> {
    await this.report("end");
    const report = await this.until("the last answers", ({ unanswered }) => unanswered === 0);
    await this.stop();
    const failures = Object.entries(report.failures).map(([reason, count]) => `${count} x ${reason}`);
    const summary = `${report.answered} requests, ${failures.length === 0 ? "0 failed" : failures.join(", ")}`;
    expect(failures.length === 0, `${summary}; the first at ${report.firstFailure}`);
    return { ...report, summary };
  }

  stop = (): Promise<string> => this.#program.stop("SIGKILL");
}
