/**
 * Checks the addresses of VIPs against the Managers' setting `vipPrefixes`. A VIP is announced to routers, and one with
 * a wrong address would attract traffic of other services. The check runs for each request and reports like all others.
 */
import { parsePrefix, prefixContains } from "../../../lib/core/prefix.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isVip } from "../../state/vip-map.js";
import { problemsError, type RequestProblem } from "../../../lib/documents/request-problems.js";

/** Throws INVALID_ARGUMENT. A stored VIP may keep its address. Without prefixes every address is allowed. */
export function checkVipPrefixes(
  objects: readonly ApplyObject[],
  allowed: readonly string[],
  state: Pick<StateMachine, "object">,
): void {
  if (allowed.length === 0) return;
  const prefixes = allowed.flatMap((text) => parsePrefix(text) ?? []);
  const problems = objects.flatMap(({ ref, object }, at): readonly RequestProblem[] => {
    if (object.kind !== "Vip") return [];
    const { address } = object.spec;
    if (prefixes.some((prefix) => prefixContains(prefix, address))) return [];
    const stored = state.object(ref);
    if (stored !== null && isVip(stored) && stored.spec.address === address) return [];
    const message = `${address} is in none of the prefixes that this site announces, ${allowed.join(", ")}; use an address of these, or add one to vipPrefixes of the Managers`;
    return [{ object: at, path: "spec.address", message, code: "INVALID_ARGUMENT" }];
  });
  if (problems.length > 0) throw problemsError("INVALID_ARGUMENT", problems);
}
