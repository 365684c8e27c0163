/**
 * Injects one fault after the other until the time is over: a kill of the leader and one of the other faults in turn.
 * After each fault everything must serve again before the next one begins.
 */
import type { Random } from "../../lib/core/random.js";
import type { ChaosSite } from "./chaos-site.js";
import { type Fault, shuffled } from "./faults/fault.js";
import { KILL_LEADER } from "./faults/managers.js";

export interface Injected {
  readonly name: string;
  readonly target: string;
  readonly fromMs: number;
  readonly toMs: number;
}

/** Maximum duration in ms of a process's pause, if the run is long enough. */
const LONG_PAUSE_MS = 120_000;
const SETTLE_MS = 400;
/** Maximum time in ms from the begin of another fault until the leader dies. */
const LEADER_DIES_MS = 3_000;

export class Nemesis {
  readonly injected: Injected[] = [];
  /** Name of the fault, for each time that it found no target or had no effect. */
  readonly missed: string[] = [];
  readonly #chaos: ChaosSite;
  readonly #random: Random;
  readonly #faults: readonly Fault[];
  readonly #say: (text: string) => void;
  /** True while a Manager is paused for long. Then no wide fault begins. */
  #longPaused = false;
  /** The current wide fault. The long pause waits for its end, because a paused Manager cannot restart. */
  #wideFault: Promise<void> | null = null;

  /** `faults`: all except killing the leader. */
  constructor(chaos: ChaosSite, random: Random, faults: readonly Fault[], say: (text: string) => void) {
    this.#chaos = chaos;
    this.#random = random;
    this.#faults = faults;
    this.#say = say;
  }

  get leaderKills(): number {
    return this.injected.filter(({ name }) => name === KILL_LEADER.name).length;
  }

  /** With `triesAll`, it goes on after `untilMs` until each fault has had its turn. */
  async run(untilMs: number, { hasLongPause = true, triesAll = false } = {}): Promise<void> {
    const { clock } = this.#chaos.env;
    const pause = hasLongPause ? this.#longPause(untilMs) : null;
    let deck: readonly Fault[] = [];
    const untried = new Set(triesAll ? this.#faults : []);
    for (let round = 0; clock.nowMs() < untilMs || untried.size > 0; round++) {
      if (round % 2 === 0) await this.#round(KILL_LEADER);
      else {
        if (deck.length === 0) deck = shuffled(this.#random, this.#faults);
        // Chosen and begun without an await in between, during which the long pause could begin.
        const next = deck.find(({ wide }) => wide !== true || !this.#longPaused);
        deck = deck.filter((fault) => fault !== next);
        if (next !== undefined) untried.delete(next);
        if (next?.wide === true) await this.#wideRound(next);
        else if (next !== undefined) await this.#round(next);
      }
      await this.#chaos.sleep(SETTLE_MS);
    }
    await pause;
  }

  /** Injects a fault, in half of those outside the Managers together with the leader's death, and waits for repair. */
  async #round(fault: Fault): Promise<void> {
    const chaos = this.#chaos;
    const leaderDies = fault.sparesManagers === true && this.#random.below(2) === 0;
    const afterMs = this.#random.below(LEADER_DIES_MS);
    chaos.during(leaderDies ? `${fault.name}, and the leader dies` : fault.name);
    await Promise.all([
      this.#inject(fault),
      leaderDies ? chaos.sleep(afterMs).then(() => this.#inject(KILL_LEADER)) : null,
    ]);
    await chaos.repaired();
    chaos.during("");
  }

  async #wideRound(fault: Fault): Promise<void> {
    this.#wideFault = this.#round(fault);
    try {
      await this.#wideFault;
    } finally {
      this.#wideFault = null;
    }
  }

  async #inject(fault: Fault): Promise<void> {
    const { clock } = this.#chaos.env;
    const fromMs = clock.nowMs();
    const target = await fault.run(this.#chaos, this.#random);
    if (target === null) {
      this.missed.push(fault.name);
      this.#say(`${fault.name}: no effect`);
      return;
    }
    const toMs = clock.nowMs();
    this.injected.push({ name: fault.name, target, fromMs, toMs });
    this.#say(`${fault.name}: ${target}, ${((toMs - fromMs) / 1_000).toFixed(1)} s`);
  }

  /**
   * Pauses the leader while other faults continue, except wide ones: for a third of the run, but at most two minutes.
   */
  async #longPause(untilMs: number): Promise<void> {
    const { clock } = this.#chaos.env;
    const lastsMs = Math.min(LONG_PAUSE_MS, (untilMs - clock.nowMs()) / 3);
    await this.#chaos.sleep(lastsMs);
    while (this.#wideFault !== null) await this.#wideFault.catch(() => undefined); // `run` reports a failure
    this.#longPaused = true;
    await this.#inject({
      name: "SIGSTOP for long",
      run: async (chaos) => {
        const leader = await chaos.leader();
        if (leader === null) return null;
        chaos.processes.pause(leader.name);
        await chaos.sleep(lastsMs);
        chaos.processes.resume(leader.name);
        return leader.name;
      },
    });
    this.#longPaused = false;
  }
}
