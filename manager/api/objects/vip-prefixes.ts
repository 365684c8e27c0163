/**
 * Checks the addresses of VIPs and AddressPools against the Managers' setting `vipPrefixes`. A VIP is announced to
 * routers, and one with a wrong address would attract traffic of other services. The check runs for each request, and
 * reports problems in the same format as validation.
 */
import { addressAt, parseRange } from "../../../lib/core/address-range.js";
import { parsePrefix, prefixContains } from "../../../lib/core/prefix.js";
import type { ApplyObject, ObjectSpec } from "../../../lib/objects/kinds.js";
import type { RequestProblem } from "../../../lib/objects/problems.js";
import type { StateMachine } from "../../state/state-machine.js";
import { problemsError } from "../../../lib/documents/request-problems.js";

/**
 * Throws INVALID_ARGUMENT. A stored object may keep its addresses. Without prefixes every address is allowed. Addresses
 * allocated from an AddressPool are checked too, because the pool may be older than the setting.
 */
export function checkVipPrefixes(
  objects: readonly ApplyObject[],
  allowed: readonly string[],
  state: Pick<StateMachine, "object" | "withAddresses">,
): void {
  if (allowed.length === 0) return;
  const prefixes = allowed.flatMap((text) => parsePrefix(text) ?? []);
  const isAllowed = (text: string): boolean => {
    const range = parseRange(text);
    const ends = range === null ? [] : [addressAt(range.first), addressAt(range.last)];
    return prefixes.some((prefix) => ends.every((address) => prefixContains(prefix, address)));
  };
  const problems = state.withAddresses(objects).flatMap(({ ref, object }, at): readonly RequestProblem[] => {
    const stored = state.object(ref);
    const kept = stored === null ? [] : addressesIn({ kind: ref.kind, spec: stored.spec } as ObjectSpec);
    return addressesIn(object).flatMap((text, position) => {
      if (kept.includes(text) || isAllowed(text)) return [];
      const path = object.kind === "Vip" ? "spec.address" : `spec.addresses[${position}]`;
      const message = `${text} is in none of the prefixes that this site announces, ${allowed.join(", ")}; use an address of these, or add one to vipPrefixes of the Managers`;
      return { object: at, path, message, code: "INVALID_ARGUMENT" };
    });
  });
  if (problems.length > 0) throw problemsError("INVALID_ARGUMENT", problems);
}

const addressesIn = ({ kind, spec }: ObjectSpec): readonly string[] =>
  kind === "Vip" ? [spec.address] : kind === "AddressPool" ? spec.addresses : [];
