/** Refuses fenced pools with fewer than three voters: such a pool needs a majority, so one loss would stop it. */
import { problemsError } from "../../../lib/documents/request-problems.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import type { ReplicaView } from "../../replica-view.js";
import { isPool } from "../../state/vip-map.js";

const VOTERS_MIN = 3;

/** Throws FAILED_PRECONDITION. A pool that is fenced already may still be changed. */
export function checkFencedPools(objects: readonly ApplyObject[], replica: ReplicaView): void {
  for (const [at, { ref, object }] of objects.entries()) {
    if (object.kind !== "BackendPool" || object.spec.singleActive !== "fenced") continue;
    const stored = replica.state.object(ref);
    const voters = replica.raft().status().voters.length;
    if (voters >= VOTERS_MIN || (stored !== null && isPool(stored) && stored.spec.singleActive === "fenced")) continue;
    const message = `fenced needs ${VOTERS_MIN} voting Managers, and this site has ${voters}; use available`;
    const code = "FAILED_PRECONDITION";
    throw problemsError(code, [{ code, object: at, path: "spec.singleActive", message }]);
  }
}
