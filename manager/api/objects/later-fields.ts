/**
 * [pure] Keeps the fields that a client does not know. Objects are written whole, and a client of an older build drops
 * such a field when it reads an object. To apply that object again must not remove the field: it may be a restriction.
 *
 * A client knows the fields up to the feature level that it names in its request, and those of the level of any field
 * that it sends.
 */
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX, LEVEL_OF } from "../../../lib/core/feature-level.js";
import { given as present } from "../../../lib/core/present.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import type { ApplyObject, ObjectSpec } from "../../../lib/objects/kinds.js";
import type { VipRule, VipSpec } from "../../../lib/objects/vip.js";
import { readSpec } from "../../state/spec-readers.js";
import { isMapping } from "../../../lib/objects/unchecked.js";
import { namerOf } from "../../../lib/objects/member-names.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isPool, isVip } from "../../state/vip-map.js";
import { displayName } from "../../state/apply/object-request.js";
import { levelProblems } from "../../../lib/documents/request-problems.js";
import { documentFromWire, type WireObject } from "../../../lib/documents/wire.js";

/** Maximum number of warnings about kept fields. */
const WARNINGS_MAX = 5;

/** Feature level whose fields the client knows. `named` is the one in its request; 0: none. */
export function levelOfClient(named: number, objects: readonly ApplyObject[]): number {
  // An older client copies a health check's protocol without knowing it, so that field does not prove its level.
  const most = named === 0 ? FEATURE_LEVEL_MAX : LEVEL_OF.serviceProbes - 1;
  let level = Math.max(FEATURE_LEVEL_FIRST, named);
  while (level < most && levelProblems(objects, level).length > 0) level++;
  return level;
}

/** Adds the stored fields above `level` that the messages leave out. `objects` were made from `messages`. */
export function withLaterFields(
  objects: readonly ApplyObject[],
  messages: readonly WireObject[],
  level: number,
  state: Pick<StateMachine, "object">,
): { readonly objects: readonly ApplyObject[]; readonly warnings: readonly string[] } {
  const warnings: string[] = [];
  const completed = objects.map((wanted, at): ApplyObject => {
    const { ref, object } = wanted;
    const stored = state.object(ref);
    if (stored === null) return wanted;
    const given = documentFromWire(messages[at] ?? {})["spec"] as Mapping; // the message was validated before
    const withFields = (fields: readonly LeftOut[]): ObjectSpec =>
      readSpec(ref.kind, fields.reduce(withField, { ...object.spec }), FEATURE_LEVEL_MAX);
    // Keep each omitted field with which the object needs a higher feature level than the client's.
    const later = leftOut({ ...stored.spec }, { ...object.spec }, given).filter(
      (field) => levelProblems([{ ...wanted, object: withFields([field]) }], level).length > 0,
    );
    if (level < LEVEL_OF.agentlessMembers && isPool(stored) && object.kind === "BackendPool")
      later.push(...leftOutOfMembers(stored.spec, object.spec, level));
    if (level < LEVEL_OF.sendFirst && isVip(stored) && object.kind === "Vip")
      later.push(...leftOutOfRules(stored.spec, object.spec, level));
    if (later.length === 0) return wanted;
    const names = later.map(({ path, name }) => name ?? path.join(".")).join(" and ");
    warnings.push(
      `${displayName(ref)} keeps its ${names}, which this client may not know; a newer ananta, or feature_level in the request, removes what is left out`,
    );
    return { ...wanted, object: withFields(later) };
  });
  return { objects: completed, warnings: warnings.slice(0, WARNINGS_MAX) };
}

type Mapping = Readonly<Record<string, unknown>>;

interface LeftOut {
  readonly path: readonly string[];
  readonly value: unknown;
  /** Name in the warning, if it is not the path. */
  readonly name?: string;
}

/** Returns the requested members with their stored fields above `level` restored; empty if no member lost any. */
function leftOutOfMembers(stored: BackendPoolSpec, { members }: BackendPoolSpec, level: number): readonly LeftOut[] {
  const nameOf = namerOf(stored.members, members);
  const before = new Map(stored.members.map((member) => [nameOf(member), member]));
  const names = new Set<string>();
  const value = members.map((member) => {
    const { maxConnections, agentless } = before.get(nameOf(member)) ?? {};
    const kept = present({
      maxConnections: level < LEVEL_OF.dispatch && member.maxConnections === undefined ? maxConnections : undefined,
      agentless,
    });
    for (const name of Object.keys(kept)) names.add(`members.${name}`);
    return { ...member, ...kept };
  });
  return names.size === 0 ? [] : [{ path: ["members"], value, name: [...names].join(" and ") }];
}

/** Returns the requested rules with their stored fields above `level` restored; empty if no rule lost any. */
function leftOutOfRules(stored: VipSpec, { rules }: VipSpec, level: number): readonly LeftOut[] {
  const nameOf = ({ name, port, backendPort }: VipRule): string => `${name} ${port} ${backendPort}`;
  const before = new Map(stored.rules.map((rule) => [nameOf(rule), rule]));
  const names = new Set<string>();
  const value = rules.map((rule) => {
    const { endPort, sendFirst } = before.get(nameOf(rule)) ?? {};
    const kept = present({
      endPort: level < LEVEL_OF.portRanges && rule.endPort === undefined ? endPort : undefined,
      sendFirst: rule.protocol === "tcp" ? undefined : sendFirst,
    });
    for (const name of Object.keys(kept)) names.add(`rules.${name}`);
    return { ...rule, ...kept };
  });
  return names.size === 0 ? [] : [{ path: ["rules"], value, name: [...names].join(" and ") }];
}

/** Stored fields that neither the message nor a default replaces. A health check with a new protocol keeps none. */
function leftOut(stored: Mapping, wanted: Mapping, given: Mapping): readonly LeftOut[] {
  return Object.entries(stored).flatMap(([name, value]): readonly LeftOut[] => {
    if (!(name in given || name in wanted)) return [{ path: [name], value }];
    const [inner, innerGiven] = [wanted[name], given[name]];
    if (!isMapping(value) || !isMapping(inner) || !isMapping(innerGiven)) return [];
    if (value["protocol"] !== inner["protocol"]) return [];
    return leftOut(value, inner, innerGiven).map((field) => ({ ...field, path: [name, ...field.path] }));
  });
}

function withField(to: Mapping, { path: [name = "", ...rest], value }: LeftOut): Mapping {
  return { ...to, [name]: rest.length === 0 ? value : withField(to[name] as Mapping, { path: rest, value }) };
}
