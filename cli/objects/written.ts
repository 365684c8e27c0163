/** [pure] Builds objects from command-line arguments, with the same validation and defaults as for files. */
import { AnantaError } from "../../lib/core/errors.js";
import { validateDocument } from "../../lib/documents/schema.js";
import { documentFromWire, wireSpec } from "../../lib/documents/wire.js";
import type { BackendPoolSpec } from "../../lib/objects/backend-pool.js";
import type { ApplyObject, ObjectRef, ObjectSpec } from "../../lib/objects/kinds.js";
import { asStated } from "../../lib/objects/port-limit.js";
import { formatProblem } from "../../lib/objects/problems.js";
import type { VipSpec } from "../../lib/objects/vip.js";
import { shortName } from "./changing.js";

export const vipSpecIn = (vip: ApplyObject | null): VipSpec | null =>
  vip?.object.kind === "Vip" ? vip.object.spec : null;
export const poolSpecIn = (pool: ApplyObject | null): BackendPoolSpec | null =>
  pool?.object.kind === "BackendPool" ? pool.object.spec : null;

/** Builds an object from `spec`, which may lack fields, and the labels of `stored`. Throws INVALID_ARGUMENT. */
export function objectOf(ref: ObjectRef, stored: ApplyObject | null, spec: object): ApplyObject {
  const { kind, name, tenant } = ref;
  const document = {
    ...documentFromWire(wireSpec({ kind, spec } as ObjectSpec)),
    metadata: { name, tenant, labels: stored?.labels ?? {} },
  };
  const result = validateDocument(document);
  if ("ok" in result) return asStated(result.ok, document);
  throw new AnantaError("INVALID_ARGUMENT", `${shortName(ref)}: ${result.problems.map(formatProblem).join("; ")}`);
}
