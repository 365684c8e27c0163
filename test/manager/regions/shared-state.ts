/**
 * Replicas that check endpoints, with one state machine for all of them. It stands for the replicated log: a result
 * takes effect up to 300 ms after it was reported. Much faster than whole Managers.
 */
import type { LogIndex, NodeId } from "../../../lib/core/brands.js";
import { createRandom, type Random } from "../../../lib/core/random.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import { GlobalNames } from "../../../manager/regions/global-names.js";
import { RegionChecks } from "../../../manager/regions/region-checks.js";
import { type Command, commandFormatOf } from "../../../manager/state/commands/commands.js";
import { createStateMachine } from "../../../manager/state/index.js";
import type { EndpointHealth } from "../../../manager/state/regions/endpoint-health.js";
import { respond } from "../../kit/fake-services.js";
import { VirtualWorld } from "../../kit/virtual-world.js";
import { DNS_NAME, EAST, shop, WEST } from "./regions-site.js";

const COMMIT_MAX_MS = 300;
const HOUR_MS = 3_600_000;

export class CheckingReplicas {
  readonly world: VirtualWorld;
  readonly random: Random;
  /** Times in ms at which a service failed to answer, in order. */
  readonly #failedMs: number[] = [];
  readonly #state = createStateMachine();
  readonly #checks: readonly RegionChecks[];
  readonly #names = new GlobalNames(this.#state);

  /** The wall clocks of the replicas are an hour apart. Both regions work at first. */
  constructor(seed: number, count: number, spec: object) {
    this.random = createRandom(seed);
    this.world = new VirtualWorld({ seed });
    this.#checks = Array.from({ length: count }, (_, at) => this.#replica(at));
    for (const address of [WEST, EAST]) {
      this.serve(address, true);
      this.world.services.roundTrips.set(address, 1 + this.random.below(200));
    }
    this.share(this.#checks.map((_, at) => at + 1));
    this.#apply({ kind: "raise-level", level: 4 }, 0);
    const checked = validateDocument({ apiVersion: "ananta/v1", ...shop(spec) });
    if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
    this.#apply({ kind: "apply-objects", objects: [checked.ok] }, 0);
  }

  /** Address that clients get, or several; "": none. */
  get answer(): string {
    const { records = [] } = this.#names.find(DNS_NAME) ?? {};
    return records.map((record) => ("address" in record ? record.address : record.hostName)).join();
  }

  get west(): EndpointHealth | null {
    return this.#state.endpointHealth("default", "shop", "west");
  }

  /** Time in ms for which all checks had passed when a change was proposed that is in force since `changedMs`. */
  steadyMs(changedMs: number): number {
    return changedMs - (this.#failedMs.findLast((atMs) => atMs < changedMs - COMMIT_MAX_MS) ?? 0);
  }

  serve(address: string, works: boolean): void {
    this.world.services.at.set(`${address}:80`, () => {
      if (!works) this.#failedMs.push(this.world.nowMs);
      return respond(works ? 200 : 503);
    });
  }

  /** Shares out the checks among these replicas, as a leader does when others fall silent. */
  share(replicas: readonly number[]): void {
    for (const checks of this.#checks) checks.shares.follow(replicas as readonly NodeId[]);
  }

  stop(): void {
    for (const checks of this.#checks) checks.stop();
  }

  #replica(at: number): RegionChecks {
    const env = this.world.env(`manager-${at + 1}`, { wallOffsetMs: at * HOUR_MS });
    return new RegionChecks({
      env,
      allowedPrefixes: [],
      nodeId: (at + 1) as NodeId,
      state: this.#state,
      clusterTimeMs: () => Math.floor(this.world.nowMs),
      report: async (results) => {
        await new Promise<void>((resolve) => env.clock.setTimer(this.random.below(COMMIT_MAX_MS), resolve));
        this.#apply({ kind: "report-endpoints", results }, env.clock.wallMs());
        return true;
      },
    });
  }

  #apply(command: Command, wallMs: number): void {
    const state = this.#state;
    const level = command.kind === "raise-level" ? command.level : state.featureLevel;
    const batch = {
      formatVersion: commandFormatOf(level),
      clusterTimeMs: Math.max(state.clusterTimeMs, Math.floor(this.world.nowMs)),
      wallMs,
      muxSafeIndex: 0 as LogIndex,
      commands: [{ origin: null, command }],
    };
    state.apply(batch, (state.appliedIndex + 1) as LogIndex);
    for (const checks of this.#checks) checks.applied();
  }
}
