/**
 * Judges the events of one stream of a watch by the history of the log. The rules are those of manager/api/watch.ts. An
 * event has its object's current state, and a change of the status is "modified", too. A stream that resumes may
 * therefore repeat what an earlier one has shown.
 *
 * (V1) A listing is a state that the log has had.
 * (V2) Each change up to an event's index has had its event, in the order of the log. Only changes of an object that
 *      was deleted later may lack one.
 * (V3) No object is added or deleted more often than in the log, and no generation goes back.
 * (V4) No stream goes on into a new epoch.
 */
import { isEqual } from "../../lib/core/equal.js";
import type { Generations, Step, VipHistory } from "./vip-history.js";
import { mustHold } from "./violation.js";

export interface VipEvent {
  readonly type: string;
  readonly name: string;
  readonly generation: number;
  readonly index: number;
}

const isSame = (a: Generations, b: Generations): boolean => isEqual([...a].sort(), [...b].sort());

export class WatchStream {
  readonly #history: VipHistory;
  /** Position of the step after which the stream begins at the earliest. */
  readonly #first: number;
  /** Position of the last step that has had its event. */
  #seen: number;
  /** Numbers of events by type and name. */
  readonly #counts = new Map<string, number>();
  readonly #generations = new Map<string, number>();

  private constructor(history: VipHistory, first: number, seen: number) {
    this.#history = history;
    this.#first = first;
    this.#seen = seen;
  }

  static resumed(history: VipHistory, fromIndex: number): WatchStream {
    const position = history.positionAt(fromIndex);
    return new WatchStream(history, position, position);
  }

  /** (V1) `index` is that of the event that ends the listing. Several steps may have the listed state. */
  static listed(history: VipHistory, view: Generations, index: number): WatchStream {
    const first = history.positionAt(index);
    const seen = history.steps.findLastIndex(({ generations }) => isSame(generations, view));
    mustHold(seen >= first, "a listing is a state of the log", () => `${JSON.stringify([...view])} at ${index}`);
    return new WatchStream(history, first, seen);
  }

  event(event: VipEvent): void {
    const { steps } = this.#history;
    if (event.type !== "progress") {
      this.#mustBeNew(event);
      let next = this.#seen + 1;
      while (next < steps.length && !shows(event, steps[next]!) && this.#mayLack(next)) next++;
      if (next < steps.length && shows(event, steps[next]!)) this.#seen = next;
    }
    const due = steps.slice(this.#seen + 1, this.#history.positionAt(event.index) + 1);
    const what = (step?: Step): string =>
      `${JSON.stringify(event)} passes ${step?.type} ${step?.name} at ${step?.index}`;
    const epoch = due.find(({ type }) => type === "epoch");
    mustHold(epoch === undefined, "a watch ends with a restore", () => what(epoch)); // (V4)
    if (due.some(({ type }) => type === "rollback")) return; // the next entry ends the stream
    const missed = due.find((_, at) => !this.#mayLack(this.#seen + 1 + at));
    mustHold(missed === undefined, "a watcher sees every change in order", () => what(missed)); // (V2)
  }

  /** (V3) */
  #mustBeNew(event: VipEvent): void {
    const { type, name, generation } = event;
    if (type !== "modified") {
      const count = (this.#counts.get(`${type} ${name}`) ?? 0) + 1;
      this.#counts.set(`${type} ${name}`, count);
      const logged = this.#history.steps.slice(this.#first + 1).filter((one) => one.type === type && one.name === name);
      mustHold(count <= logged.length, "a watcher sees a change once", () => JSON.stringify(event));
    }
    const before = this.#generations.get(name) ?? 0;
    const isInOrder = type === "deleted" || generation >= before;
    mustHold(isInOrder, "a watcher sees every change in order", () => `${JSON.stringify(event)} after ${before}`);
    // Below the feature level of rising numbers, an object that is created again begins with generation 1.
    this.#generations.set(name, type === "deleted" || this.#isDeletedAfter(this.#first, name) ? 0 : generation);
  }

  #mayLack(position: number): boolean {
    const { type, name } = this.#history.steps[position]!; // callers stay below the length
    return (type === "added" || type === "modified") && this.#isDeletedAfter(position, name);
  }

  #isDeletedAfter(position: number, name: string): boolean {
    return this.#history.steps.some((step, at) => at > position && step.type === "deleted" && step.name === name);
  }
}

const shows = (event: VipEvent, step: Step): boolean => event.type === step.type && event.name === step.name;
