/**
 * A third-party client of SnatService, written as if only the `.proto` files were known. It registers as a host with
 * its own DIPs, requests ports continuously, and releases old ones. A ledger records what the answers granted.
 *
 * Each DIP has its own session and one open request. Each starts at another replica, so that all five serve. A request
 * is repeated with the same origin until it is answered. The longest time without an answered grant is therefore the
 * effect of a dead leader on a client. The DIPs send requests at fixed times, evenly spread over the period. With a
 * pause after each answer instead, all DIPs that waited for the same new leader would then send together, and their
 * pause would look like a gap.
 */
import { AnantaError } from "../lib/core/errors.js";
import { type Env, sleep } from "../lib/runtime/env.js";
import { hex } from "../lib/core/hex.js";
import type { ManagerApi, PortBlock, TransportProtocol } from "./control/manager-api.js";
import { GrantLedger } from "./ownership.js";
import { FixedSchedule } from "./fixed-schedule.js";

export interface GrantPlan {
  readonly host: string;
  readonly dips: readonly string[];
  /** Interval in ms between a DIP's requests. Times missed while waiting for an answer are skipped. 0: no pause. */
  readonly periodMs: number;
  /** Number of blocks that a requester keeps. It releases older ones. */
  readonly blocksKept: number;
}

const PORTS_PER_GRANT = 8;
/** Quarantine in ms of a released range, before another DIP may get it (RFC 6888). */
const QUARANTINE_MS = 120_000;
/** Minimum time in ms without an answer after which a second replica is asked; longer than an election. */
const HEDGE_MIN_MS = 150;
/**
 * Time until a second replica is asked, as a multiple of the smoothed response time. With a fixed time, a busy machine
 * would send all requests twice, which adds more load.
 */
const HEDGE_FACTOR = 4;
const DEADLINE_MS = 20_000;

export class GrantWorkload {
  readonly ledger = new GrantLedger(QUARANTINE_MS);
  /** Times in ms of all grants, ascending. */
  readonly answeredMs: number[] = [];
  /** Number of refused requests by code. */
  readonly refusals = new Map<string, number>();
  readonly #env: Env;
  readonly #api: ManagerApi;
  readonly #plan: GrantPlan;
  #incarnation = 0;
  #running: readonly Promise<void>[] = [];
  #stopping = false;
  /** Smoothed time in ms for an answer. */
  #usualMs = 0;

  constructor(env: Env, api: ManagerApi, plan: GrantPlan) {
    this.#env = env;
    this.#api = api;
    this.#plan = plan;
  }

  async start(): Promise<void> {
    this.#incarnation = await this.#api.registerHost(this.#api.newSession(), {
      name: this.#plan.host,
      bootId: hex(this.#env.entropy(16)),
      dips: this.#plan.dips,
    });
    this.#running = this.#plan.dips.map((dip, index) => this.#request(dip, index));
  }

  /** Resolves when no request is open. */
  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#running);
  }

  async #request(dip: string, index: number): Promise<void> {
    const session = this.#api.newSession();
    const { clock } = this.#env;
    const held: PortBlock[] = [];
    const first = index % this.#api.endpoints.length;
    const owner = { host: this.#plan.host, incarnation: this.#incarnation, dip };
    const turns = new FixedSchedule(
      clock.nowMs() + (this.#plan.periodMs * index) / this.#plan.dips.length,
      this.#plan.periodMs,
    );
    await sleep(clock, turns.untilNextMs(clock.nowMs()));
    for (let round = index; !this.#stopping; round++) {
      const protocol: TransportProtocol = round % 2 === 0 ? "tcp" : "udp";
      const limits = { deadlineMs: DEADLINE_MS, hedgeMs: Math.max(HEDGE_MIN_MS, HEDGE_FACTOR * this.#usualMs), first };
      const askedMs = clock.nowMs();
      try {
        const blocks = await this.#api.allocate(session, { ...owner, protocol, ports: PORTS_PER_GRANT }, limits);
        this.answeredMs.push(clock.nowMs());
        this.#usualMs += (clock.nowMs() - askedMs - this.#usualMs) / 16;
        this.ledger.granted(dip, blocks, clock.nowMs());
        held.push(...blocks);
        if (held.length > this.#plan.blocksKept) {
          const returned = held.splice(0, 1);
          const sentMs = clock.nowMs();
          this.ledger.releasing(returned);
          await this.#api.release(session, { ...owner, blocks: returned }, limits);
          this.ledger.released(dip, returned, sentMs);
        }
      } catch (caught) {
        const { code, message } = AnantaError.from(caught);
        this.refusals.set(code, (this.refusals.get(code) ?? 0) + 1);
        this.#env.log.warn("grant refused", { dip, code, message });
      }
      await sleep(clock, turns.untilNextMs(clock.nowMs()));
    }
  }
}
