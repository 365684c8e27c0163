/**
 * Checks the end of mirror sessions against the clock of this replica. The replicated state reads no clock, so the
 * check runs for each request.
 */
import { parseUtcTime } from "../../../lib/core/utc-time.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import type { RequestProblem } from "../../../lib/objects/problems.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isOfKind } from "../../state/vip-map.js";
import { problemsError } from "../../../lib/documents/request-problems.js";

const DAYS_MAX = 7;
const DAY_MS = 86_400_000;

/** Throws INVALID_ARGUMENT. A stored session may keep its end, so that a file can be applied again. */
export function checkMirrorTimes(
  objects: readonly ApplyObject[],
  state: Pick<StateMachine, "object">,
  wallMs: number,
): void {
  const problems = objects.flatMap(({ ref, object }, at): readonly RequestProblem[] => {
    if (object.kind !== "MirrorSession") return [];
    const { until } = object.spec;
    const stored = state.object(ref);
    if (isOfKind("MirrorSession", stored) && stored.spec.until === until) return [];
    const leftMs = (parseUtcTime(until) ?? 0) - wallMs;
    if (leftMs > 0 && leftMs <= DAYS_MAX * DAY_MS) return [];
    const why = leftMs <= 0 ? "is over" : `is more than ${DAYS_MAX} days ahead`;
    const message = `${until} ${why}; use a time within the next ${DAYS_MAX} days`;
    return [{ object: at, path: "spec.until", message, code: "INVALID_ARGUMENT" }];
  });
  if (problems.length > 0) throw problemsError("INVALID_ARGUMENT", problems);
}
