/** Problems that a replica found in the objects of a request: index in the request, path and message. */
import type { AnantaError } from "../../lib/core/errors.js";
import type { Problem } from "../../lib/objects/problems.js";
import { isRecord } from "./manifests.js";

export interface ServerProblem extends Problem {
  readonly object: number;
  /** Stable code of the problem; "" when the server sent none. */
  readonly code: string;
}

/** Returns the problems in the error's facts, or an empty list. Never throws: the facts are validated. */
export function serverProblems(error: AnantaError): readonly ServerProblem[] {
  const text = error.facts["problems"];
  if (typeof text !== "string") return [];
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch {
    return [];
  }
  if (!Array.isArray(parsed)) return [];
  return parsed.flatMap((item: unknown): ServerProblem[] => {
    if (!isRecord(item)) return [];
    const { object, path, message, code } = item;
    if (typeof object !== "number" || typeof path !== "string" || typeof message !== "string") return [];
    return [{ object, path, message, code: typeof code === "string" ? code : "" }];
  });
}
