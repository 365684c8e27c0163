/** Problems that a replica found in the objects of a request, as its clients read them. */
import { type AnantaError, orNull } from "../core/errors.js";
import type { Problem } from "./problems.js";
import { isMapping } from "./unchecked.js";

/**
 * Causes that clients distinguish, each with the text that identifies it in a replica's message. Refusals are stored in
 * the replicated state, so a released feature level can neither add a field for the cause nor change these texts.
 */
export const WORDS_OF_CAUSE = {
  "no-object": "it does not exist",
  "no-address-pool": "write spec.address, or apply an AddressPool",
  "address-contradicted": "leave out one of the two",
};

export type ProblemCause = keyof typeof WORDS_OF_CAUSE;

const CAUSES = Object.keys(WORDS_OF_CAUSE) as readonly ProblemCause[];

export interface ServerProblem extends Problem {
  /** Index of the object in the request. */
  readonly object: number;
  /** Stable code of the problem; "" when the server sent none. */
  readonly code: string;
  /** Null: the message matches none of `WORDS_OF_CAUSE`. */
  readonly cause: ProblemCause | null;
}

/** Returns the problems in the error's facts, or an empty list. Never throws: the facts are validated. */
export function serverProblems(error: AnantaError): readonly ServerProblem[] {
  const text = error.facts["problems"];
  if (typeof text !== "string") return [];
  const parsed = orNull((): unknown => JSON.parse(text));
  if (!Array.isArray(parsed)) return [];
  return parsed.flatMap((item: unknown): ServerProblem[] => {
    if (!isMapping(item)) return [];
    const { object, path, message, code } = item;
    if (typeof object !== "number" || typeof path !== "string" || typeof message !== "string") return [];
    const cause = CAUSES.find((one) => message.includes(WORDS_OF_CAUSE[one])) ?? null;
    return [{ object, path, message, code: typeof code === "string" ? code : "", cause }];
  });
}
