/**
 * Runs the command `onMove` when this MUX acquires or releases an address. Per address, one command runs at a time, and
 * only the latest move is queued. A failed "acquired" is retried until it succeeds, or the address is released.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { RunCommand } from "../../lib/runtime/node/child-command.js";
import type { MoveCommandConfig } from "../config.js";
import type { Move } from "./layer2-announcer.js";

/** Maximum number of concurrent commands. A MUX may take over thousands of addresses at once. */
const RUNNING_MAX = 4;
const RETRY = { minMs: 1_000, maxMs: 60_000 };
const WARNINGS_MAX = 5;

export interface MoveCommandOptions extends MoveCommandConfig {
  readonly clock: Clock;
  readonly log: Log;
  readonly name: string;
  readonly run: RunCommand;
}

export class MoveCommand {
  readonly #options: MoveCommandOptions;
  readonly #waiting = new Map<IpAddress, Move>();
  /** For each running command, the function that kills it. */
  readonly #running = new Map<IpAddress, () => void>();
  readonly #failed = new Map<IpAddress, { readonly reason: string; readonly pauseMs: number; readonly retry: Timer }>();

  constructor(options: MoveCommandOptions) {
    this.#options = options;
  }

  get warnings(): readonly string[] {
    return [...this.#failed]
      .slice(0, WARNINGS_MAX)
      .map(([address, { reason }]) => `onMove fails for ${address}: ${reason}`);
  }

  moved(move: Move): void {
    this.#failed.get(move.address)?.retry.cancel();
    if (move.event === "released") this.#failed.delete(move.address);
    this.#waiting.set(move.address, move);
    this.#startWaiting();
  }

  /** Kills the commands that still run. */
  stop(): void {
    for (const { retry } of this.#failed.values()) retry.cancel();
    for (const cancel of this.#running.values()) cancel();
    for (const each of [this.#waiting, this.#running, this.#failed]) each.clear();
  }

  #startWaiting(): void {
    for (const move of this.#waiting.values()) {
      if (this.#running.size >= RUNNING_MAX) return;
      if (!this.#running.has(move.address)) this.#start(move);
    }
  }

  #start(move: Move): void {
    const { clock, name, argv, timeoutSeconds, run } = this.#options;
    const { address } = move;
    this.#waiting.delete(address);
    const { cancel, expire } = run({
      title: "the command",
      command: () => ({ argv }),
      variables: {
        ANANTA_MOVE_EVENT: move.event,
        ANANTA_MOVE_ADDRESS: address,
        ANANTA_MOVE_INTERFACE: move.interface,
        ANANTA_MOVE_REASON: move.reason,
        ANANTA_MOVE_MUX: name,
      },
      ended: ({ code, reason }) => {
        timeout.cancel();
        this.#running.delete(address);
        if (code === 0) this.#failed.delete(address);
        else this.#fail(move, reason);
        this.#startWaiting();
      },
    });
    const timeout = clock.setTimer(timeoutSeconds * 1_000, expire);
    this.#running.set(address, () => {
      timeout.cancel();
      cancel();
    });
  }

  #fail(move: Move, reason: string): void {
    const { clock, log } = this.#options;
    const { address, event } = move;
    log.warn("onMove has failed", { address, move: event, reason });
    if (event === "released" || this.#waiting.has(address)) return;
    const before = this.#failed.get(address);
    const pauseMs = before === undefined ? RETRY.minMs : Math.min(RETRY.maxMs, 2 * before.pauseMs);
    this.#failed.set(address, { reason, pauseMs, retry: clock.setTimer(pauseMs, () => this.moved(move)) });
  }
}
