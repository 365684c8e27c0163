/** All clients whose answers a chaos run judges: the workload, watchers, and on joined servers a fenced pool. */
import { assert } from "../../lib/core/assert.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { FencedPool, type SiteParts } from "./fenced-pool.js";
import type { JoinedServers } from "./joined-servers.js";
import { watchViolation } from "./promises/watch-rules.js";
import { Watcher } from "./watcher.js";
import { Workload, workloadObjects } from "./workload.js";

const GRANT_INTERVAL_MS = 180;
/** With TLS on all links, two cores would otherwise spend their time on small entries and on copies of requests. */
const THRIFTY = { isInStep: true, hedgeMs: 1_000 };
/** Index of the endpoint at which each watcher begins. */
const FIRST_ENDPOINTS = [0, 2, 4];
/** Working time in ms in which a watcher's view is that of the site, once nobody writes. */
const AGREE_MS = 30_000;

export interface ClientJudgement {
  readonly violations: readonly string[];
  readonly summary: readonly string[];
  /** Values for the line RESULT. */
  readonly measures: Readonly<Record<string, number>>;
}

export class Clients {
  readonly workload: Workload;
  readonly watchers: readonly Watcher[];
  readonly #fenced: FencedPool | null;
  readonly #chaos: SiteParts;

  constructor(chaos: SiteParts, servers: JoinedServers | null) {
    const { site } = chaos;
    const { env } = site;
    const { endpoints } = site.api;
    const options = {
      grantIntervalMs: GRANT_INTERVAL_MS,
      keepsHistory: true,
      ...(servers === null ? {} : { ...THRIFTY, hostApi: servers.hostApi }),
    };
    this.#chaos = chaos;
    this.workload = new Workload(env, site.api, options);
    this.watchers = FIRST_ENDPOINTS.map((at) => new Watcher(env, [...endpoints.slice(at), ...endpoints.slice(0, at)]));
    this.#fenced = servers === null ? null : new FencedPool(chaos, this.workload.numbers);
  }

  get fenced(): FencedPool {
    assert(this.#fenced !== null, "a site of joined servers has a fenced pool");
    return this.#fenced;
  }

  /** Objects that must exist before the start. */
  get objects(): readonly ApiObject[] {
    return [...workloadObjects(), ...(this.#fenced?.objects ?? [])];
  }

  async start(): Promise<void> {
    await this.workload.start();
    for (const watcher of this.watchers) void watcher.run();
    this.#fenced?.start();
  }

  /** Resolves when no request is open any more. The watchers go on until `judge`. */
  async stop(): Promise<void> {
    await Promise.all([this.workload.stop(), this.#fenced?.stop()]);
  }

  async judge(): Promise<ClientJudgement> {
    const { workload, watchers } = this;
    const violations = [...workload.numbers.violations];
    for (const [at, watcher] of watchers.entries()) {
      let difference: string | null = null;
      await this.#chaos.work.within(
        AGREE_MS,
        async () => (difference = await watcher.difference().catch(String)) === null,
      );
      watcher.stop();
      for (const problem of [watchViolation(watcher.records, workload.changes), difference])
        if (problem !== null) violations.push(`watcher ${at + 1}: ${problem}`);
    }
    const records = watchers.flatMap((watcher) => watcher.records);
    const events = records.filter((record) => "index" in record).length;
    const resumes = records.filter(
      (one, at) => one.kind === "stream" && one.fromIndex > 0 && "index" in (records[at + 1] ?? {}),
    );
    const errors = watchers.reduce((sum, watcher) => sum + watcher.errors, 0);
    const summary = [`${events} events of watches, which resumed ${resumes.length} times and got ${errors} errors`];
    const measures: Record<string, number> = { checkedWatchEvents: events };
    if (this.#fenced !== null) {
      const { deliveries, handovers } = this.#fenced;
      const problem = this.#fenced.violation();
      if (problem !== null) violations.push(`the fenced pool: ${problem}`);
      measures["fencedHandovers"] = Math.max(0, handovers.length - 1);
      summary.push(`${deliveries} deliveries to the fenced pool, with ${measures["fencedHandovers"]} handovers`);
    }
    return { violations, summary, measures };
  }
}
