/** Up to 1,000 DIPs on at most 16 agent streams that request ports in a closed loop, and a record of their grants. */
import { assert } from "../../../lib/core/assert.js";
import { hex } from "../../../lib/core/hex.js";
import { type ApiObject } from "../../../sandbox/control/manager-api.js";
import type { Channel } from "../../../lib/runtime/env.js";
import { closedLoop, type LoopResult } from "../measure/closed-loop.js";
import { cpuMicros } from "../measure/cpu.js";
import { AgentStream, type Block } from "./agent-stream.js";
import { type ManagerSite, pause } from "../measure/manager-site.js";
import { percentile } from "../measure/statistics.js";

export const STREAMS = 16;
/** Names of the agents, one per stream. */
export const AGENTS: readonly string[] = Array.from({ length: STREAMS }, (_, stream) => `bench-${stream}`);
export const DIPS_PER_STREAM = 64;
/** Number of DIPs that share VIPs, because a real site has many small pools. */
export const DIPS_PER_POOL = 16;
const VIPS_PER_POOL = 2;
export const POOLS = (STREAMS * DIPS_PER_STREAM) / DIPS_PER_POOL;
const RANGES_PER_SPACE = 8_064;
/** Maximum number of ranges that one run may be granted. */
export const STOCK = POOLS * VIPS_PER_POOL * 2 * RANGES_PER_SPACE;
export const PORTS = 8;
/** Time in ms after which all replicas have applied what was granted. Any of them answers `vips`. */
const APPLIED_MS = 200;
const TCP = 6;
const UDP = 17;

export const dipAddress = (stream: number, dip: number): string => `10.${100 + stream}.0.${dip + 1}`;

/** Pools and VIPs for all requesters. */
export function snatObjects(): readonly ApiObject[] {
  const dips = Array.from({ length: STREAMS * DIPS_PER_STREAM }, (_, at) =>
    dipAddress(Math.floor(at / DIPS_PER_STREAM), at % DIPS_PER_STREAM),
  );
  return Array.from({ length: POOLS }, (_, pool) => {
    const name = `pool-${pool}`;
    const members = dips.slice(pool * DIPS_PER_POOL, (pool + 1) * DIPS_PER_POOL).map((dip) => ({ dip }));
    const vips = Array.from({ length: VIPS_PER_POOL }, (__, at) => ({
      metadata: { tenant: "default", name: `vip-${pool}-${at}` },
      vip: { address: `203.0.${pool}.${at + 1}`, outbound: { pools: [name], maxPorts: 64_512 } },
    }));
    return [{ metadata: { tenant: "default", name }, backendPool: { members, maxMembers: DIPS_PER_POOL } }, ...vips];
  }).flat();
}

/** Index of a requester's DIP on its stream. Requesters are in different pools as long as there are enough pools. */
export const requesterDip = (id: number): number => {
  const turn = Math.floor(id / STREAMS);
  return ((turn * DIPS_PER_POOL) % DIPS_PER_STREAM) + Math.floor((turn * DIPS_PER_POOL) / DIPS_PER_STREAM);
};

export interface GrantResult extends LoopResult {
  /** CPU time in microseconds per grant of the measured time, of all processes including this one. */
  readonly cpuMicros: number;
}

export class Agents {
  readonly #site: ManagerSite;
  #streams: readonly AgentStream[] = [];
  #channels: readonly Channel[] = [];
  /** (VIP, protocol, range) of every grant. */
  readonly #owned = new Map<string, Uint8Array>();
  granted = 0;
  readonly hosts: readonly { readonly name: string; readonly bootId: string }[];

  static async start(site: ManagerSite): Promise<Agents> {
    const agents = new Agents(site);
    await agents.connect();
    return agents;
  }

  private constructor(site: ManagerSite) {
    this.#site = site;
    this.hosts = AGENTS.map((name) => ({ name, bootId: hex(site.env.entropy(16)) }));
  }

  /** Opens one stream per host to the leader, as Host Agents do. Call it again after a change of leader. */
  async connect(): Promise<void> {
    this.stop();
    const { leader } = await this.#site.leadership();
    const address = this.#site.api.endpoints[leader]!; // in range
    this.#channels = this.hosts.map(({ name }) => this.#site.networkOf(name).connect(address, { reconnectMaxMs: 100 }));
    this.#streams = await Promise.all(
      this.hosts.map(({ name, bootId }, stream) =>
        AgentStream.start({
          channel: this.#channels[stream]!, // as many channels as streams
          clusterId: this.#site.clusterId,
          host: name,
          bootId,
          newSession: () => hex(this.#site.env.entropy(16)),
          dips: Array.from({ length: DIPS_PER_STREAM }, (__, dip) => dipAddress(stream, dip)),
        }),
      ),
    );
  }

  /** Runs `requesters` DIPs, distributed over the streams, each with one open request. */
  async run(loop: {
    readonly requesters: number;
    readonly warmUpMs: number;
    readonly measureMs: number;
  }): Promise<GrantResult> {
    const pids = [process.pid, ...this.#site.processes().map(({ pid }) => pid)];
    const before = pids.map(cpuMicros);
    const grantedBefore = this.granted;
    const result = await closedLoop({
      ...loop,
      request: async (id, round) => {
        const stream = this.#streams[id % STREAMS]!; // in range
        this.note(await stream.allocate(requesterDip(id), round % 2 === 0 ? TCP : UDP, PORTS));
      },
    });
    const used = pids.reduce((sum, pid, at) => sum + cpuMicros(pid) - before[at]!, 0); // same length
    return { ...result, cpuMicros: used / (this.granted - grantedBefore) };
  }

  /**
   * Sends requests at random times (a Poisson process), each for another DIP, whether earlier ones are answered or not.
   */
  async runAtRandom(load: { readonly perSecond: number; readonly measureMs: number }): Promise<GrantResult> {
    const pids = [process.pid, ...this.#site.processes().map(({ pid }) => pid)];
    const before = pids.map(cpuMicros);
    const latenciesMs: number[] = [];
    const open: Promise<void>[] = [];
    const request = async (count: number): Promise<void> => {
      const stream = this.#streams[count % STREAMS]!; // in range
      const sentMs = performance.now();
      this.note(await stream.allocate(requesterDip(count % (STREAMS * DIPS_PER_STREAM)), TCP, PORTS));
      latenciesMs.push(performance.now() - sentMs);
    };
    const endMs = performance.now() + load.measureMs;
    while (performance.now() < endMs) {
      open.push(request(open.length));
      await pause((-Math.log(1 - Math.random()) * 1_000) / load.perSecond);
    }
    await Promise.all(open);
    const used = pids.reduce((sum, pid, at) => sum + cpuMicros(pid) - before[at]!, 0); // same length
    return {
      answers: open.length,
      total: open.length,
      perSecond: (open.length * 1_000) / load.measureMs,
      p50Ms: percentile(latenciesMs, 0.5),
      p99Ms: percentile(latenciesMs, 0.99),
      maxMs: latenciesMs.at(-1) ?? Number.NaN, // sorted by `percentile`
      cpuMicros: used / open.length,
    };
  }

  /** Checks that each answer is one range without another owner, and records it. */
  note(blocks: readonly Block[]): void {
    const [block] = blocks;
    assert(block !== undefined && blocks.length === 1 && block.count === 1, "a request for 8 ports gets one range");
    const space = `${block.vip ?? ""}/${block.protocol ?? 0}`;
    let marks = this.#owned.get(space);
    if (marks === undefined) this.#owned.set(space, (marks = new Uint8Array(8_192)));
    const range = block.range ?? 0;
    assert(marks[range] === 0, `${space} range ${range} was granted once`);
    marks[range] = 1;
    this.granted++;
  }

  /** Checks that the owned ranges in the Managers' state equal the grants in the answers. */
  async verify(): Promise<void> {
    await pause(APPLIED_MS);
    const vips = await this.#site.api.vips();
    const owned = vips.reduce((sum, vip) => sum + vip.ownedRanges, 0);
    assert(owned === this.granted, `the Managers count ${owned} owned ranges, the agents were granted ${this.granted}`);
  }

  stop(): void {
    for (const stream of this.#streams) stream.close();
    for (const channel of this.#channels) channel.close();
  }
}
