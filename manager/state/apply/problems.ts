/**
 * Collects all problems of a request for objects, so that an operator can correct them in one step. The error code is
 * that of the first problem.
 */
import type { RequestProblem } from "../../../lib/objects/problems.js";
import { type ApplyContext, type Refusal, refuse } from "./outcome.js";

/**
 * Maximum number of problems in an answer. Answers are stored and replicated, so they must be small. The count includes
 * all.
 */
const PROBLEMS_LISTED_MAX = 50;

export class Problems {
  readonly #all: RequestProblem[] = [];

  /** The message must name the object. */
  add(problem: RequestProblem): void {
    this.#all.push(problem);
  }

  get any(): boolean {
    return this.#all.length > 0;
  }

  refusal(context: ApplyContext): Refusal {
    // the sort is stable, so problems of one object keep their order
    const sorted = [...this.#all].sort((a, b) => a.object - b.object);
    const listed = sorted.slice(0, PROBLEMS_LISTED_MAX);
    const code = sorted[0]?.code ?? "INTERNAL";
    const more = sorted.length - listed.length;
    const message = listed.map((problem) => problem.message).join("; ") + (more > 0 ? `; and ${more} more` : "");
    return refuse(context, code, message, { problems: JSON.stringify(listed), problemCount: sorted.length });
  }
}
