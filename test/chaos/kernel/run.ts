/**
 * `npm run chaos -- --kernel`: stalls and kills the processes of a site on real interfaces, one fault after the other.
 * Each fault is a check of the lab's runner, and so is each promise about the whole run.
 */
import "./own-site.js";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createRandom, type Random } from "../../../lib/core/random.js";
import { withEvidence } from "../../kit/evidence.js";
import { until } from "../../kit/until.js";
import { type Check, expect, measured, times } from "../../lab/checks/check.js";
import type { Downloads } from "../../lab/checks/open-connections.js";
import { whyNot } from "../../lab/requirements.js";
import { runChecks } from "../../lab/runner.js";
import { ananta } from "../../lab/site/ananta.js";
import { on, sleep } from "../../lab/site/commands.js";
import { FOLDER, VIP } from "../../lab/site/plan.js";
import { fallen, lastLines, signal, stopProcess } from "../../lab/site/processes.js";
import { down } from "../../lab/site/site.js";
import { hold } from "../faults/fault.js";
import { isChosen, type Options, seedLine } from "../options.js";
import { faultTable } from "../report.js";
import { drawTimeline } from "../timeline.js";
import { startClients } from "./clients.js";
import { dealt, KERNEL_FAULTS, type KernelFault } from "./faults.js";
import { kernelShare } from "./kernel-share.js";
import { type Disturbance, isLate, judgeLosses, type Stream } from "./losses.js";
import { AGENTS, BACKENDS, makeSite, MUXES, untilServing, untilWhole } from "./site.js";

const PACKAGES = {
  bird2: ["bird"],
  curl: ["curl"],
  "dnsmasq-base": ["dnsmasq"],
  ethtool: ["ethtool"],
  iperf3: ["iperf3"],
  iproute2: ["ip"],
  "nginx-light": ["nginx"],
  openssl: ["openssl"],
  procps: ["sysctl"],
};
/** Least share of the packets that each kernel forwards by itself. Without its programs that is 0. */
const KERNEL_SHARE_MIN = 0.25;
/** Time in ms between two faults. No call may fail in it, but for its beginning, in which a router may still react. */
const CALM = { ms: 2_000, toleratedMs: 1_000 };

const print = (line: string): void => void process.stdout.write(`${line}\n`);

function refuse(code: number, problem: string): number {
  process.stderr.write(`ananta: ${problem}\n`);
  return code;
}

/** Returns the exit code. */
export async function runOnKernel(options: Options): Promise<number> {
  const faults = KERNEL_FAULTS.filter((fault) => isChosen(fault, options));
  if (faults.length === 0) return refuse(2, "--only names no fault; test/chaos/kernel/faults.ts has all");
  const problem = whyNot({}, PACKAGES);
  if (problem !== null) return refuse(3, problem);
  print(seedLine(options));
  return withEvidence({ name: "chaos-kernel", folder: FOLDER, down }, async () => {
    await down();
    await makeSite();
    return (await new KernelRun(options).run(faults)) ? 0 : 1;
  });
}

class KernelRun {
  readonly #options: Options;
  readonly #disturbances: Disturbance[] = [];
  readonly #failedTitles: string[] = [];
  #passed = 0;
  #leastShare = 1;

  constructor(options: Options) {
    this.#options = options;
  }

  /** Returns true if all checks have passed. */
  async run(faults: readonly KernelFault[]): Promise<boolean> {
    const { seed, minutes } = this.#options;
    const random = createRandom(seed);
    const clients = await startClients(random.fork(), minutes);
    const { downloads } = clients;
    await this.#check({ title: "before the faults, the kernel forwards", run: () => this.#forwards(downloads) });
    const fromMs = Date.now();
    for (const fault of dealt(random.fork(), faults, () => Date.now() < fromMs + minutes * 60_000)) {
      if (this.#failedTitles.length > 0) break; // the site may not be whole
      await this.#check({ title: fault.name, run: () => this.#disturb(fault, random, downloads) });
      await sleep(CALM.ms);
    }
    if (this.#failedTitles.length === 0)
      await this.#check({ title: "after the faults, the kernel forwards", run: () => this.#forwards(downloads) });
    const toMs = Date.now();
    const streams = await clients.finish();
    await this.#check({ title: "calls fail only where the manual allows it", run: async () => this.#losses(streams) });
    if (this.#failedTitles.length === 0) {
      await this.#check({ title: "no ended connection is listed", run: () => onlyListed(downloads.count) });
      await this.#check({ title: "the backends get even shares", run: evenShares });
    }
    await this.#check({ title: "no process ends by itself", run: async () => noneFallen() });
    this.#report(streams, fromMs, toMs);
    return this.#failedTitles.length === 0;
  }

  async #check(check: Check): Promise<void> {
    const { passed } = await runChecks([check]);
    this.#passed += passed;
    if (passed === 0) this.#failedTitles.push(check.title);
  }

  /** The processes stay away until the others serve without them, so a promise needs no time limit of its own. */
  async #disturb(fault: KernelFault, random: Random, downloads: Downloads): Promise<string> {
    const [processes, holdMs] = [await fault.choose(random), hold(random)];
    const names = processes.map(({ name }) => name);
    const isStall = fault.signal === "SIGSTOP";
    const seen = [names.join(", ")];
    const fromMs = Date.now();
    try {
      const held = sleep(holdMs);
      noneFallen(); // a new start would hide it
      await Promise.all(names.map(async (name) => (isStall ? signal : stopProcess)(name, fault.signal)));
      await Promise.all([untilServing([VIP]), allGoOn(downloads)]);
      seen.push(`downloads and new connections work without, seen after ${measured("servedMs", Date.now() - fromMs)}`);
      await held;
      const backMs = Date.now();
      for (const { name, start } of processes)
        if (isStall) signal(name, "SIGCONT");
        else start();
      await Promise.all([untilWhole(), allGoOn(downloads)]);
      return [...seen, `whole ${measured("wholeMs", Date.now() - backMs)} after the return`].join("; ");
    } finally {
      const [{ name }, toMs] = [fault, Date.now() + CALM.toleratedMs];
      this.#disturbances.push({ name, fault, target: names.join(", "), fromMs, toMs });
    }
  }

  async #forwards(downloads: Downloads): Promise<string> {
    await allGoOn(downloads);
    const shares = await Promise.all([...MUXES, ...AGENTS].map(kernelShare));
    this.#leastShare = Math.min(this.#leastShare, ...shares.map(({ share }) => share));
    const seen = shares.map(({ name, share }) => `${name} ${(100 * share).toFixed(0)} %`).join(", ");
    return expect(this.#leastShare >= KERNEL_SHARE_MIN, `of the packets at ${seen}`);
  }

  #losses(streams: readonly Stream[]): string {
    const { allowed, forbidden } = judgeLosses(streams, this.#disturbances);
    const lines = (counts: ReadonlyMap<string, number>) => [...counts].map(([text, count]) => `${count} x ${text}`);
    expect(forbidden.size === 0, lines(forbidden).join("\n"));
    return [`${streams.flatMap(({ calls }) => calls).length} calls`, ...lines(allowed)].join("; ");
  }

  #report(streams: readonly Stream[], fromMs: number, toMs: number): void {
    const { seed, out } = this.#options;
    const calls = streams.flatMap((stream) => stream.calls);
    const answered = calls.filter(({ outcome }) => outcome === "answered");
    const answeredMs = answered.map(({ atMs, totalMs }) => atMs + totalMs).sort((a, b) => a - b);
    const [injected, violations] = [this.#disturbances, this.#failedTitles];
    const events = streams
      .flatMap(({ name, calls: own }) =>
        own
          .filter((call) => call.outcome !== "answered" || isLate(call))
          .map((call) => ({ atMs: call.atMs, text: `${name}: ${isLate(call) ? "late" : call.outcome}` })),
      )
      .sort((a, b) => a.atMs - b.atMs);
    const summary = faultTable(injected, answeredMs);
    const file = join(out, `seed-${seed}-kernel-timeline.html`);
    mkdirSync(out, { recursive: true });
    const run = { seed, fromMs, toMs, injected, answeredMs, events, violations, summary };
    writeFileSync(file, drawTimeline(run, "answers"));
    for (const line of ["", ...summary, "", `written: ${file}`]) print(line);
    const result = {
      faults: injected.length,
      calls: calls.length,
      failedCalls: calls.length - answered.length,
      lateCalls: calls.filter(isLate).length,
      kernelShare: Math.round(100 * this.#leastShare) / 100,
    };
    print(`RESULT ${JSON.stringify({ ...result, ...times })}`);
    print(`${this.#passed} passed, ${violations.length} failed`);
  }
}

/** Throws unless each download is open, has the right content, and gets more. */
async function allGoOn(downloads: Downloads): Promise<void> {
  const alive = await downloads.alive();
  expect(alive === downloads.count, `${alive} of ${downloads.count} downloads go on`);
}

/** Waits until the hosts list no more TCP connections as open than the downloads. */
const onlyListed = (count: number): Promise<string> =>
  until("the hosts to list only the downloads", async () => {
    const { items } = JSON.parse(await ananta("flow list --open --protocol tcp --limit 1000 -o json")) as {
      readonly items: readonly { readonly flow: string }[];
    };
    return expect(items.length <= count, `${items.length} are open: ${items[0]?.flow ?? ""}, ...`);
  });

/** By chance, a backend gets less than two thirds of its share in one run of a hundred million. */
async function evenShares(): Promise<string> {
  const urls = `http://${VIP.ipv4}/who `.repeat(200 * BACKENDS.length);
  const answers = (await on("client", `curl -sS --fail-early -m 10 -H 'Connection: close' ${urls}`)).split("\n");
  const shares = BACKENDS.map(({ name }) => answers.filter((answer) => answer.includes(name)).length);
  return expect(Math.min(...shares) > 133, shares.join(", "));
}

function noneFallen(): string {
  const ended = fallen().map((name) => `${name} has ended:\n${lastLines(name)}`);
  expect(ended.length === 0, ended.join("\n"));
  return "all run";
}
