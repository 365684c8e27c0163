/**
 * Flow control of the SNAT requests on one stream, with a window for each tenant: the number of its requests that may
 * be unanswered. Excess requests wait at their sender, where they cost the Managers nothing.
 *
 *     initial (2) --the sender wants more--> waits for a turn (tenant-turns.ts) --> open (up to 64)
 *          ^                                        ^                                  | an answer while congested
 *          `------------------- unused ------------ closed (0) <-----------------------'
 *
 * (W1) A request within its window is submitted at once. A host that seldom asks therefore waits for no turn.
 * (W2) A request beyond its window is held until the window's turn, or refused at the next review (a 200 ms timer).
 *      Agents without support for windows thus get an answer before they ask a second replica.
 * (W3) The stream is not read while it has more held requests than any agent has open. So an agent's acknowledgements
 *      and reports never wait. Those of another sender wait until its earlier requests are submitted or refused.
 * (W4) A window whose requests the leader keeps refusing closes until the next review. Such answers come at once, so
 *      the number of open requests would not limit their rate.
 * (W5) A window at its initial size without requests has no state.
 */
import type { Clock, Timer } from "../../lib/runtime/env.js";
import type { TenantLoad, TenantTurns, TurnTaker } from "./tenant-turns.js";

/** Initial window: one TCP and one UDP request of a new backend. Small, because all hosts may use it at once. */
export const INITIAL_WINDOW = 2;
/** Maximum number of open requests of an agent. */
const WINDOW_MAX = 64;
/** Maximum window while other windows wait. It leaves half of an agent's open requests to its other tenants. */
const CONTENDED_WINDOW_MAX = WINDOW_MAX / 2;
/**
 * (W3) Number of held requests above which a stream is paused: an agent's open requests, and three retries of each. It
 * is also the maximum number of refusals in one review, which limits the rate at which a paused stream is read.
 */
const HELD_MAX = 4 * WINDOW_MAX;
/** (W2) Time in ms until held requests are refused. It must be below the 300 ms after which an agent repeats them. */
const REVIEW_MS = 200;

/** The stream whose requests are limited. */
export interface WindowedStream<Request> {
  /** `answered` must be called once, and not from inside this call. `isExecuted`: the answer is from the log. */
  submit(request: Request, answered: (isExecuted: boolean) => void): void;
  refuse(request: Request, tenant: string, retryAfterMs: number): void;
  /** Tells the sender the new size of a window. */
  resize(tenant: string, size: number): void;
  setPaused(isPaused: boolean): void;
}

export class StreamWindows<Request> {
  readonly #context: WindowContext<Request>;
  readonly #windows = new Map<string, TenantWindow<Request>>();
  #heldCount = 0;

  constructor(clock: Clock, turns: TenantTurns, stream: WindowedStream<Request>) {
    this.#context = {
      clock,
      turns,
      stream,
      addHeld: (count) => {
        const wasPaused = this.#heldCount > HELD_MAX;
        this.#heldCount += count;
        if (this.#heldCount > HELD_MAX !== wasPaused) stream.setPaused(!wasPaused); // (W3)
      },
      remove: (tenant) => this.#windows.delete(tenant),
    };
  }

  receive(tenant: string, request: Request): void {
    this.#windowOf(tenant).receive(request);
  }

  /** Notes that the sender needs a window of this size. */
  want(tenant: string, size: number): void {
    this.#windowOf(tenant).want(Math.min(size, WINDOW_MAX));
  }

  /** Drops the held requests. Submitted ones count for their tenant until they are answered. */
  close(): void {
    for (const window of this.#windows.values()) window.close();
  }

  #windowOf(tenant: string): TenantWindow<Request> {
    return this.#windows.getOrInsertComputed(tenant, () => new TenantWindow(this.#context, tenant));
  }
}

interface WindowContext<Request> {
  readonly clock: Clock;
  readonly turns: TenantTurns;
  readonly stream: WindowedStream<Request>;
  /** Changes the stream's number of held requests. */
  addHeld(count: number): void;
  remove(tenant: string): void;
}

class TenantWindow<Request> implements TurnTaker {
  readonly #context: WindowContext<Request>;
  readonly #tenant: TenantLoad;
  /** (W2) Requests beyond the window, the oldest first. */
  readonly #held: Request[] = [];
  #size = INITIAL_WINDOW;
  /** Larger size that the sender waits for; 0: none. */
  #wantedSize = 0;
  #openCount = 0;
  /** Number of requests for which the last turn made room; 0 once the first has arrived. */
  #expectedCount = 0;
  /** (W4) Number of refusals by the leader since the last review. */
  #refusalCount = 0;
  /** True if there was a request or a turn since the last review. */
  #isUsed = false;
  #isStreamOver = false;
  #review: Timer | null = null;

  constructor(context: WindowContext<Request>, tenant: string) {
    this.#context = context;
    this.#tenant = context.turns.join(tenant);
  }

  receive(request: Request): void {
    this.#isUsed = true;
    this.#expect(0); // the sender uses its turn in one message, which may have fewer requests than it asked for
    if (this.#held.length === 0 && this.#openCount < this.#size) {
      this.#submit(request); // (W1)
      return;
    }
    this.#held.push(request);
    this.#context.addHeld(1);
    this.#update();
  }

  want(size: number): void {
    this.#wantedSize = size > this.#size ? size : 0;
    this.#update();
  }

  takeTurn(isContended: boolean): void {
    const sizeMax = isContended ? CONTENDED_WINDOW_MAX : WINDOW_MAX;
    for (const request of this.#takeHeld(sizeMax - this.#openCount)) this.#submit(request);
    const size = Math.min(this.#wantedSize, sizeMax);
    this.#wantedSize = 0;
    this.#isUsed = true;
    if (size > this.#size) {
      this.#resize(size);
      this.#expect(Math.max(0, size - this.#openCount));
    }
    this.#reviewOrRemove();
  }

  close(): void {
    this.#isStreamOver = true;
    this.#takeHeld(this.#held.length);
    this.#expect(0);
    [this.#size, this.#wantedSize, this.#refusalCount] = [INITIAL_WINDOW, 0, 0];
    this.#update();
  }

  #submit(request: Request): void {
    this.#openCount++;
    this.#tenant.requestCount++;
    this.#context.stream.submit(request, this.#answered);
  }

  readonly #answered = (isExecuted: boolean): void => {
    const { turns } = this.#context;
    this.#openCount--;
    this.#tenant.requestCount--;
    if (isExecuted) turns.executed(this.#tenant);
    if (!this.#isStreamOver) {
      if (!isExecuted) this.#refusalCount++;
      // While the requests of a new turn are still expected, this answer is for an older one and must not end the turn.
      const isTurnOver = this.#expectedCount === 0 && turns.isCongested(this.#tenant);
      if (isTurnOver || this.#refusalCount >= WINDOW_MAX) this.#resize(0);
    }
    this.#update();
  };

  /** Adds this window to the tenant's queue or removes it, then grants turns while the tenant is below its limit. */
  #update(): void {
    const canSubmit = this.#held.length > 0 && this.#openCount < WINDOW_MAX;
    const needsTurn = (canSubmit || this.#wantedSize > 0) && this.#refusalCount < WINDOW_MAX; // (W4)
    if (needsTurn) this.#tenant.queue.add(this);
    else this.#tenant.queue.delete(this);
    this.#reviewOrRemove();
    this.#context.turns.serve(this.#tenant);
  }

  /** Removes an idle window. Starts the review timer only if something can expire: thousands of windows may wait. */
  #reviewOrRemove(): void {
    const { clock, turns } = this.#context;
    const isIdle = this.#openCount === 0 && this.#wantedSize === 0;
    const expires = this.#held.length + this.#expectedCount + this.#refusalCount > 0;
    if (expires || (isIdle && this.#size !== INITIAL_WINDOW))
      this.#review ??= clock.setTimer(REVIEW_MS, () => this.#reviewNow());
    else if (isIdle || this.#isStreamOver) {
      this.#review?.cancel();
      this.#review = null;
      if (!isIdle) return;
      this.#context.remove(this.#tenant.name); // (W5)
      turns.leave(this.#tenant);
    }
  }

  #reviewNow(): void {
    const { stream, turns } = this.#context;
    this.#review = null;
    this.#refusalCount = 0;
    this.#expect(0);
    for (const request of this.#takeHeld(HELD_MAX))
      stream.refuse(request, this.#tenant.name, turns.refuse(this.#tenant)); // (W2)
    if (!this.#isUsed && this.#openCount === 0 && this.#wantedSize === 0) this.#resize(INITIAL_WINDOW);
    this.#isUsed = false;
    this.#update();
  }

  #takeHeld(countMax: number): readonly Request[] {
    const taken = this.#held.splice(0, Math.max(0, countMax));
    this.#context.addHeld(-taken.length);
    return taken;
  }

  #expect(count: number): void {
    this.#tenant.requestCount += count - this.#expectedCount;
    this.#expectedCount = count;
  }

  #resize(size: number): void {
    if (size === this.#size) return;
    this.#size = size;
    this.#context.stream.resize(this.#tenant.name, size);
  }
}
