/**
 * Clients of the site under faults: requesters that get and release ports, operators that write and read pools, and a
 * reader that lists the owners. All use the public API, and all requests are recorded.
 */
import { snat } from "../../lib/client/methods.js";
import { firstNumberOf } from "../../lib/core/cluster-epoch.js";
import { AnantaError } from "../../lib/core/errors.js";
import { hex } from "../../lib/core/hex.js";
import { type ApiObject, type CallLimits, type ManagerApi, type PortBlock } from "../../sandbox/control/manager-api.js";
import { GrantLedger, rangeKey, rangesOf } from "../../sandbox/ownership.js";
import * as methods from "../../manager/api/methods.js";
import type { Env } from "../../lib/runtime/env.js";
import type { Outcome, RangeName, RangeOwner } from "../linearizability/history.js";
import { OwnerWatch } from "./owner-watch.js";
import { RisingNumbers } from "./promises/rising-numbers.js";
import type { Change } from "./promises/watch-rules.js";
import { Recorder } from "./recorder.js";

export const QUARANTINE_MS = 120_000;
/** Name of the host that the requesters are. */
export const HOST = "chaos-client";
const POOLS = 4;
const DIPS_PER_POOL = 4;
const BLOCKS_KEPT = 10;
const OBJECTS = ["written-1", "written-2", "written-3"] as const;
const OPERATORS = 3;
const OPERATOR_PAUSE_MS = 250;
const LIST_PAUSE_MS = 8_000;
/** Time in ms that the last requests get. Those without an answer then stay unknown. */
const ANSWERS_WITHIN_MS = 30_000;
const DEADLINE_MS = 5_000;
const REGISTER_LIMITS = { deadlineMs: 60_000, hedgeMs: 1_000 };
const PROTOCOLS = { tcp: 6, udp: 17 } as const;

interface Requester {
  readonly dip: string;
  readonly held: PortBlock[];
  /** Its place among the requesters. */
  readonly at: number;
  readonly incarnation: number;
}

const dipsOf = (pool: number): readonly string[] =>
  Array.from({ length: DIPS_PER_POOL }, (_, dip) => `10.9.${pool}.${dip + 1}`);
const DIPS = Array.from({ length: POOLS }, (_, pool) => dipsOf(pool)).flat();
const VIPS: readonly string[] = Array.from({ length: POOLS }, (_, pool) => `203.0.113.${pool + 11}`);

export function workloadObjects(): readonly ApiObject[] {
  return VIPS.flatMap((address, pool): readonly ApiObject[] => {
    const metadata = { tenant: "default", name: `grants-${pool + 1}` };
    return [
      { metadata, backendPool: { members: dipsOf(pool).map((dip) => ({ dip })) } },
      { metadata, vip: { address, outbound: { pools: [metadata.name], maxPorts: 1_024 } } },
    ];
  });
}

export interface WorkloadOptions {
  /** Time in ms from one request of a DIP for ports to the next, unless the answers take longer. */
  readonly grantIntervalMs: number;
  /** True: all clients send at the same moments. Their requests share log entries, which saves processor time. */
  readonly isInStep?: boolean;
  /** Time in ms after which a request also goes to the next replica; default 200. A busy site gets more copies then. */
  readonly hedgeMs?: number;
  /** False only counts the operations: those of an hour would take gigabytes. */
  readonly keepsHistory: boolean;
  /** Client with the identity of `HOST`, for a site that requires one. */
  readonly hostApi?: ManagerApi | undefined;
}

export class Workload {
  readonly recorder: Recorder;
  readonly ledger = new GrantLedger(QUARANTINE_MS);
  readonly owners = new OwnerWatch();
  readonly numbers = new RisingNumbers();
  /** Acknowledged changes of objects. Empty if the history is not kept. */
  readonly changes: Change[] = [];
  /** Times of the grants in ms, ascending. */
  readonly answeredMs: number[] = [];
  readonly #env: Env;
  readonly #api: ManagerApi;
  readonly #hostApi: ManagerApi;
  readonly #limits: CallLimits;
  readonly #keepsHistory: boolean;
  /** Blocks that each DIP was granted, and has not begun to release. */
  readonly #held = new Map<string, PortBlock[]>(DIPS.map((dip) => [dip, []]));
  #clusterEpoch = 1;
  readonly #grantIntervalMs: number;
  readonly #isInStep: boolean;
  #running: readonly Promise<void>[] = [];
  #stopping = false;

  constructor(env: Env, api: ManagerApi, options: WorkloadOptions) {
    const { grantIntervalMs, keepsHistory, isInStep = false, hedgeMs = 200, hostApi = api } = options;
    this.#limits = { deadlineMs: DEADLINE_MS, hedgeMs };
    this.#hostApi = hostApi;
    this.#keepsHistory = keepsHistory;
    this.#env = env;
    this.#api = api;
    this.#grantIntervalMs = grantIntervalMs;
    this.#isInStep = isInStep;
    this.recorder = new Recorder(() => env.clock.nowMs(), keepsHistory);
  }

  async start(): Promise<void> {
    this.#run(await this.#register());
  }

  /** Ends all clients at once, because the Managers are lost. Open requests stay unknown. */
  async interrupt(): Promise<void> {
    this.#stopping = true;
    this.recorder.giveUpAt(this.#env.clock.nowMs());
    await Promise.all(this.#running);
  }

  /** Declares the held ranges to the restored Managers, and goes on. `lostMs`: when the former ones were lost. */
  async resume(clusterEpoch: number, lostMs: number): Promise<void> {
    const incarnation = await this.#register();
    const ranges = namesOf([...this.#held.values()].flat());
    this.recorder.done("restorer", { kind: "restore", firstGeneration: firstNumberOf(clusterEpoch), ranges }, lostMs);
    this.#clusterEpoch = clusterEpoch;
    this.owners.restored();
    this.recorder.giveUpAt(Number.POSITIVE_INFINITY);
    this.#stopping = false;
    this.#run(incarnation);
  }

  /** Returns the host's incarnation. A range that is refused counts as lost at the end. */
  async #register(): Promise<number> {
    const request = {
      origin: { session: this.#hostApi.newSession().id, sequence: 1 },
      host: HOST,
      bootId: hex(this.#env.entropy(16)),
      dips: DIPS.map((address) => ({ tenant: "default", address })),
      heldRanges: [...this.#held].flatMap(([dip, blocks]) =>
        blocks.map((block) => ({ tenant: "default", dip, block: { ...block, protocol: PROTOCOLS[block.protocol] } })),
      ),
    };
    return (await this.#hostApi.any(snat.register, request, REGISTER_LIMITS)).incarnation;
  }

  #run(incarnation: number): void {
    this.#running = [
      ...[...this.#held].map(([dip, held], at) => this.#request({ dip, held, at, incarnation })),
      ...Array.from({ length: OPERATORS }, (_, at) => this.#operate(at)),
      this.#list(),
    ];
  }

  /** Resolves when no request is open any more. */
  async stop(): Promise<void> {
    this.#stopping = true;
    this.recorder.giveUpAt(this.#env.clock.nowMs() + ANSWERS_WITHIN_MS);
    await Promise.all(this.#running);
    await this.#listOnce();
    for (const name of OBJECTS) await this.#get("judge", name);
  }

  async #request({ dip, held, at, incarnation }: Requester): Promise<void> {
    const { clock } = this.#env;
    const session = this.#api.newSession();
    // After a restore the Managers refuse all requests for two minutes, and one client is enough to show that.
    const grants = this.ledger.grants;
    while (this.#clusterEpoch > 1 && at > 0 && this.ledger.grants === grants && !this.#stopping) await this.#pause(500);
    const owner = { host: HOST, incarnation, dip };
    const limits = { ...this.#limits, first: at % this.#api.endpoints.length };
    await this.#pauseOrStep((this.#grantIntervalMs * at) / (POOLS * DIPS_PER_POOL));
    for (let round = at; !this.#stopping; round++) {
      const nextMs = clock.nowMs() + this.#grantIntervalMs;
      const protocol = round % 2 === 0 ? "tcp" : "udp";
      const blocks = await this.recorder.change(
        dip,
        session,
        { kind: "snat-allocate", dip },
        () => this.#hostApi.allocate(session, { ...owner, protocol, ports: 8 }, limits),
        (answer): Outcome => ({ kind: "granted", ranges: namesOf(answer) }),
      );
      if (blocks !== null) {
        this.answeredMs.push(clock.nowMs());
        this.ledger.granted(dip, blocks, clock.nowMs());
        held.push(...blocks);
      }
      if (held.length > BLOCKS_KEPT && !this.#stopping) {
        const returned = held.splice(0, 1);
        const sentMs = clock.nowMs();
        this.ledger.releasing(returned);
        const released = await this.recorder.change(
          dip,
          session,
          { kind: "snat-release", dip, ranges: namesOf(returned) },
          async () => {
            await this.#hostApi.release(session, { ...owner, blocks: returned }, limits);
            return true;
          },
          (): Outcome => ({ kind: "released" }),
        );
        if (released !== null) this.ledger.released(dip, returned, sentMs);
      }
      await this.#pauseOrStep(Math.max(0, nextMs - clock.nowMs()));
    }
  }

  /** Reads an object and writes it, mostly only if it has not changed since. */
  async #operate(at: number): Promise<void> {
    const random = this.#env.random.fork();
    const session = this.#api.newSession();
    const client = `operator-${at + 1}`;
    for (let round = 0; !this.#stopping; round++) {
      const name = OBJECTS[random.below(OBJECTS.length)]!; // below its length
      const read = await this.#get(client, name);
      if (read?.kind === "read" && !this.#stopping) {
        const seen = read.found?.generation ?? 0;
        const generation = random.below(4) === 0 ? 0 : seen;
        const weight = random.below(1_000);
        const object: ApiObject = {
          metadata: { tenant: "default", name, generation },
          backendPool: { members: [{ dip: `10.8.0.${OBJECTS.indexOf(name) + 1}`, weight }] },
        };
        const [seeIndex, seeGeneration] = [this.numbers.ask(LOG_INDEX), this.numbers.ask(generationOf(name))];
        const answer = await this.recorder.change(
          client,
          session,
          { kind: "object-apply", object: nameOf(name), value: `weight ${weight}`, generation },
          () =>
            this.#api.any(
              methods.OPERATOR_APPLY,
              { origin: { session: session.id, sequence: session.nextSequence++ }, objects: [object] },
              { ...this.#limits, first: at },
            ),
          ({ outcomes }): Outcome => ({
            kind: "changed",
            change: outcomes?.[0]?.change as "created" | "configured" | "unchanged",
            generation: outcomes?.[0]?.generation ?? 0,
          }),
        );
        const outcome = answer?.outcomes?.[0];
        if (outcome !== undefined && outcome.change !== "unchanged") {
          const [index, written] = [answer?.index ?? 0, outcome.generation ?? 0];
          seeIndex(index, { isNew: true });
          seeGeneration(written, { isNew: true });
          const change = { clusterEpoch: this.#clusterEpoch, index, name, generation: written, weight };
          if (this.#keepsHistory) this.changes.push(change);
        }
      }
      await this.#pauseOrStep(OPERATOR_PAUSE_MS);
    }
  }

  #get(client: string, name: string): Promise<Outcome | null> {
    return this.recorder.read(client, { kind: "object-get", object: nameOf(name) }, async () => {
      const ref = { kind: "BackendPool", tenant: "default", name };
      try {
        const seeGeneration = this.numbers.ask(generationOf(name));
        const { object } = await this.#api.any(methods.OPERATOR_GET, { ref }, this.#limits);
        seeGeneration(object?.metadata?.generation ?? 0);
        const weight = object?.backendPool?.members?.[0]?.weight ?? 100;
        return { kind: "read", found: { value: `weight ${weight}`, generation: object?.metadata?.generation ?? 0 } };
      } catch (caught) {
        if (AnantaError.from(caught).code === "NOT_FOUND") return { kind: "read", found: null };
        throw caught;
      }
    });
  }

  async #list(): Promise<void> {
    while (!this.#stopping) {
      await this.#listOnce();
      for (let waited = 0; waited < LIST_PAUSE_MS && !this.#stopping; waited += 500) await this.#pause(500);
    }
  }

  async #listOnce(): Promise<void> {
    await this.recorder.read("reader", { kind: "snat-list", vips: VIPS }, async () => {
      const { clock } = this.#env;
      const askedMs = clock.nowMs();
      const seeIndex = this.numbers.ask(LOG_INDEX);
      const { blocks, index } = await this.#api.snatList({ endpoint: null, stale: false });
      seeIndex(index);
      this.owners.seen(blocks, askedMs, clock.nowMs());
      const owners = new Map<RangeName, RangeOwner>();
      for (const block of blocks) {
        if (!VIPS.includes(block.vip)) continue;
        for (const range of rangesOf(block)) owners.set(rangeKey(block, range), { dip: block.dip, state: block.state });
      }
      return { kind: "listed", owners };
    });
  }

  #pauseOrStep(delayMs: number): Promise<void> {
    const untilStepMs = this.#grantIntervalMs - (this.#env.clock.nowMs() % this.#grantIntervalMs);
    return this.#pause(this.#isInStep ? untilStepMs : delayMs);
  }

  #pause(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.#env.clock.setTimer(delayMs, resolve);
    });
  }
}

const LOG_INDEX = "the log index";
const generationOf = (name: string): string => `the generation of ${name}`;
const nameOf = (name: string): string => `BackendPool/default/${name}`;
const namesOf = (blocks: readonly PortBlock[]): readonly RangeName[] =>
  blocks.flatMap((block) => rangesOf(block).map((range) => rangeKey(block, range)));
