/**
 * [pure] Opens long-lived flows with a small request now and then, and checks whether the network carried each of them.
 *
 * A flow is one TCP connection. It sends requests with pauses in between, waits for each answer, and is closed at the
 * end. It counts as broken, permanently, in these cases:
 *   reset                       the connection was reset, also by this side because it had no state;
 *   answered by another DIP     two answers of one connection came from different backends;
 *   seen as another source      the server saw another address or port than before, or, if inbound, than the client's;
 *   without progress            30 s passed with an answer outstanding;
 *   closed by its peer          the server closed first, which the servers here never do.
 * A broken flow is recorded with the demo's step in which it broke.
 */
import { endpointText, familyOf } from "../lib/core/address.js";
import { assert } from "../lib/core/assert.js";
import type { IpAddress, Port } from "../lib/core/brands.js";
import type { Random } from "../lib/core/random.js";
import type { Endpoint, TcpHandle } from "./endpoints/endpoint.js";
import { line, LineReader, parseAnswer } from "./endpoints/identity-server.js";
import { GIVE_UP_MS } from "./endpoints/mini-tcp.js";

export interface FlowPlan {
  /** Inbound: the server must see the client's own address. Outbound: it must always see the same VIP and port. */
  readonly direction: "inbound" | "outbound";
  /** Number of flows open at a time. */
  readonly flows: number;
  /** Number of flows opened in all; null: each ended flow is replaced. */
  readonly opensMax: number | null;
  readonly opensPerSecond: number;
  /** Maximum number of flows that wait for their first answer. More would only slow a busy machine further. */
  readonly openingMax?: number;
  readonly requestIntervalMs: number;
  /** Age in ms at which a flow is closed and another one opened; null: flows stay until `finish`. */
  readonly lifetimeMs: number | null;
  readonly sources: readonly Endpoint[];
  /** Destinations; a source uses those of its own family, of which there must be one. */
  readonly destinations: readonly { readonly address: IpAddress; readonly port: Port }[];
}

export type BrokenBecause =
  | "reset"
  | "answered by another DIP"
  | "seen as another source"
  | "without progress"
  | "closed by its peer";

export interface BrokenFlow {
  readonly flow: string;
  readonly because: BrokenBecause;
  readonly step: string;
  readonly openedMs: number;
  readonly atMs: number;
  /** Address and port of this side as the server saw them. Null: the server has not answered. */
  readonly saw: string | null;
  /** Address of the backend behind the VIP. Null: an inbound flow without an answer. */
  readonly dip: string | null;
}

export interface FlowStatistics {
  readonly opened: number;
  /** Number of flows that were connected and answered at least once. */
  readonly answeredOnce: number;
  /** Number of open flows. */
  readonly open: number;
  /** Number of flows that ended in order after an answer. */
  readonly completed: number;
  /** Numbers of IPv6 flows among `opened` and `completed`. */
  readonly openedIpv6: number;
  readonly completedIpv6: number;
  readonly requests: number;
  readonly answers: number;
  readonly brokenCount: number;
  /** The first 1,000 broken flows. */
  readonly broken: readonly BrokenFlow[];
  /** Longest time in ms that a flow waited for a connection or an answer, including flows that still wait. */
  readonly longestStallMs: number;
  /** Number of answers by DIP or, for outbound flows, by VIP. */
  readonly spread: ReadonlyMap<string, number>;
}

interface Flow {
  readonly id: number;
  readonly isIpv6: boolean;
  readonly openedMs: number;
  readonly reader: LineReader;
  handle: TcpHandle | null;
  /** Time in ms since which an answer is outstanding; null: none is. */
  waitingSinceMs: number | null;
  /** Time in ms of the last answer; null: there was none. */
  answeredMs: number | null;
  sequence: number;
  nextRequestMs: number;
  by: string | null;
  saw: string | null;
  ending: boolean;
}

/** Default of `openingMax`. */
const OPENING_MAX = 100;
/** Maximum number of broken flows kept: enough to see a pattern, and bounded in memory. */
const BROKEN_KEPT = 1_000;

export class FlowGenerator {
  /** Name of the demo's present step. Broken flows are attributed to it. */
  step = "";
  readonly #plan: FlowPlan;
  readonly #random: Random;
  readonly #flows = new Set<Flow>();
  readonly #broken: BrokenFlow[] = [];
  readonly #spread = new Map<string, number>();
  readonly #counts = {
    opened: 0,
    answeredOnce: 0,
    completed: 0,
    openedIpv6: 0,
    completedIpv6: 0,
    requests: 0,
    answers: 0,
    brokenCount: 0,
  };
  #longestStallMs = 0;
  #budget = 0;
  #lastTickMs: number | null = null;
  #nowMs = 0;
  #finishing = false;

  constructor(plan: FlowPlan, random: Random) {
    this.#plan = plan;
    this.#random = random;
  }

  /**
   * Opens flows and sends requests that are due. The owner calls it every few tens of milliseconds, after the
   * endpoints' `tick`.
   */
  tick(nowMs: number): void {
    this.#nowMs = nowMs;
    const elapsedMs = this.#lastTickMs === null ? 0 : nowMs - this.#lastTickMs;
    this.#lastTickMs = nowMs;
    // Credit at most 200 ms, so that a stall of this process does not cause a burst of new flows.
    this.#budget += (Math.min(elapsedMs, 200) * this.#plan.opensPerSecond) / 1_000;
    const opensMax = this.#plan.opensMax ?? Number.POSITIVE_INFINITY;
    const openingMax = this.#plan.openingMax ?? OPENING_MAX;
    while (
      this.#budget >= 1 &&
      !this.#finishing &&
      this.#flows.size < this.#plan.flows &&
      this.#counts.opened < opensMax
    ) {
      if (this.#counts.opened - this.#counts.answeredOnce - this.#counts.brokenCount >= openingMax) break;
      this.#budget--;
      this.#open();
    }
    this.#budget = Math.min(this.#budget, 1);
    for (const flow of this.#flows) this.#advance(flow);
  }

  /**
   * Opens no more flows. Each open one sends a last request within `spreadMs`, and closes after the answer. Done when
   * `open` is 0.
   */
  finish(spreadMs = 1_000): void {
    this.#finishing = true;
    for (const flow of this.#flows) {
      flow.ending = true;
      flow.nextRequestMs = this.#nowMs + this.#random.below(spreadMs);
    }
  }

  statistics(): FlowStatistics {
    let longestStallMs = this.#longestStallMs;
    for (const flow of this.#flows) {
      if (flow.waitingSinceMs !== null) longestStallMs = Math.max(longestStallMs, this.#nowMs - flow.waitingSinceMs);
    }
    return { ...this.#counts, open: this.#flows.size, broken: this.#broken, longestStallMs, spread: this.#spread };
  }

  /** Returns the number of open flows without an answer after `sinceMs`. */
  unansweredSince(sinceMs: number): number {
    return [...this.#flows].filter(({ answeredMs }) => answeredMs === null || answeredMs <= sinceMs).length;
  }

  /** Returns the source address of each open flow, keyed by the "address:port" that its server sees. */
  seenSources(): ReadonlyMap<string, string> {
    const sources = new Map<string, string>();
    for (const { saw, handle } of this.#flows)
      if (saw !== null && handle !== null) sources.set(saw, handle.tuple.source);
    return sources;
  }

  /** Returns the longest stall in ms since the last call. The demo reports it for each step. */
  takeLongestStallMs(): number {
    const { longestStallMs } = this.statistics();
    this.#longestStallMs = 0;
    return longestStallMs;
  }

  #open(): void {
    const id = ++this.#counts.opened;
    const source = this.#plan.sources[id % this.#plan.sources.length]!; // in range by the modulus
    const isIpv6 = familyOf(source.address) === "ipv6";
    const destinations = this.#plan.destinations.filter(({ address }) => (familyOf(address) === "ipv6") === isIpv6);
    const destination = destinations[id % destinations.length];
    assert(destination !== undefined, `there is a destination for ${source.address}`);
    if (isIpv6) this.#counts.openedIpv6++;
    const flow: Flow = {
      id,
      isIpv6,
      openedMs: this.#nowMs,
      reader: new LineReader(),
      handle: null,
      waitingSinceMs: this.#nowMs,
      answeredMs: null,
      sequence: 0,
      nextRequestMs: this.#nowMs,
      by: null,
      saw: null,
      ending: false,
    };
    this.#flows.add(flow);
    flow.handle = source.connect(
      destination.address,
      destination.port,
      {
        connected: () => this.#ask(flow),
        received: (_, payload) => this.#receive(flow, payload),
        peerClosed: () => {
          if (!flow.ending) this.#breakOff(flow, "closed by its peer");
        },
        ended: (_, how) => {
          if (how === "closed") this.#end(flow);
          else this.#breakOff(flow, how === "reset" ? "reset" : "without progress");
        },
      },
      this.#nowMs,
    );
  }

  #advance(flow: Flow): void {
    if (flow.waitingSinceMs !== null) {
      if (this.#nowMs - flow.waitingSinceMs >= GIVE_UP_MS) this.#breakOff(flow, "without progress");
      return;
    }
    if (this.#nowMs < flow.nextRequestMs) return;
    const { lifetimeMs } = this.#plan;
    if (lifetimeMs !== null && this.#nowMs - flow.openedMs >= lifetimeMs) flow.ending = true;
    this.#ask(flow);
  }

  #ask(flow: Flow): void {
    if (flow.handle === null) return;
    flow.sequence++;
    flow.waitingSinceMs = this.#nowMs;
    flow.nextRequestMs = Number.POSITIVE_INFINITY;
    this.#counts.requests++;
    flow.handle.send(line(`${this.#plan.direction}-${flow.id} ${flow.sequence}`));
  }

  #receive(flow: Flow, payload: Uint8Array): void {
    if (!this.#flows.has(flow) || flow.handle === null) return;
    for (const text of flow.reader.push(payload) ?? []) {
      const answer = parseAnswer(text);
      if (answer?.request !== `${this.#plan.direction}-${flow.id} ${flow.sequence}`) {
        this.#breakOff(flow, "answered by another DIP");
        return;
      }
      flow.by ??= answer.by;
      flow.saw ??= answer.saw;
      const { source, sourcePort } = flow.handle.tuple;
      const ownName = endpointText(source, sourcePort);
      if (answer.by !== flow.by) this.#breakOff(flow, "answered by another DIP");
      else if (answer.saw !== flow.saw || (answer.saw === ownName) !== (this.#plan.direction === "inbound")) {
        this.#breakOff(flow, "seen as another source");
      } else this.#count(flow, answer.by, answer.saw);
    }
  }

  #count(flow: Flow, by: string, saw: string): void {
    this.#counts.answers++;
    flow.answeredMs = this.#nowMs;
    if (flow.sequence === 1) this.#counts.answeredOnce++;
    const key = this.#plan.direction === "inbound" ? by : saw.slice(0, saw.lastIndexOf(":"));
    this.#spread.set(key, (this.#spread.get(key) ?? 0) + 1);
    this.#longestStallMs = Math.max(this.#longestStallMs, this.#nowMs - (flow.waitingSinceMs ?? this.#nowMs));
    flow.waitingSinceMs = null;
    if (flow.ending) {
      flow.waitingSinceMs = this.#nowMs; // the FIN is outstanding
      flow.handle?.close();
      return;
    }
    // The interval varies by a quarter, so that flows do not send in step.
    flow.nextRequestMs = this.#nowMs + this.#plan.requestIntervalMs * (0.75 + this.#random.nextFloat() / 2);
  }

  #end(flow: Flow): void {
    if (!this.#flows.delete(flow)) return;
    if (flow.by === null) return;
    this.#counts.completed++;
    if (flow.isIpv6) this.#counts.completedIpv6++;
  }

  #breakOff(flow: Flow, because: BrokenBecause): void {
    if (!this.#flows.delete(flow)) return;
    if (flow.waitingSinceMs !== null)
      this.#longestStallMs = Math.max(this.#longestStallMs, this.#nowMs - flow.waitingSinceMs);
    const tuple = flow.handle?.tuple;
    const name =
      tuple === undefined
        ? `${this.#plan.direction}-${flow.id}`
        : `tcp ${endpointText(tuple.source, tuple.sourcePort)} ${endpointText(tuple.destination, tuple.destinationPort)}`;
    this.#counts.brokenCount++;
    if (this.#broken.length < BROKEN_KEPT) {
      this.#broken.push({
        flow: name,
        because,
        step: this.step,
        openedMs: flow.openedMs,
        atMs: this.#nowMs,
        saw: flow.saw,
        dip: this.#plan.direction === "inbound" ? flow.by : (tuple?.source ?? null),
      });
    }
    flow.handle?.abort();
  }
}
