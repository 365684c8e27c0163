/**
 * Finds the parts of valid objects that have no effect, because of a limit or of the other objects. They are not
 * refused: the rest works, and a change of any of these objects may cause them. Each such change gets a warning, and
 * the object has the condition `WhollyUsed` for as long as it lasts.
 */
import { familyOf } from "../../../lib/core/address.js";
import { listed } from "../../../lib/core/listed.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import type { ApplyObject, ObjectKind, ObjectRef } from "../../../lib/objects/kinds.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import { displayName } from "../../state/apply/object-request.js";
import type { Stored } from "../../state/objects.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isPool, isVip } from "../../state/vip-map.js";
import { ANSWER_RULES_MAX } from "../../state/views/answer-items.js";
import { healthCheckPortOf, rulesTo, SERVED_MAX, servedPorts } from "../../state/views/health-check-items.js";

/** Objects of a request by `displayName`. They override the stored objects, which a dry run needs. */
type Wanted = ReadonlyMap<string, ApplyObject>;

function specOf<Kind extends ObjectKind>(
  ref: ObjectRef & { readonly kind: Kind },
  state: StateMachine,
  wanted: Wanted,
) {
  return (wanted.get(displayName(ref))?.object ?? state.object(ref))?.spec as Stored<Kind>["spec"] | undefined;
}

/** Says which part of the object has no effect, or null. O(a Vip's security rules, or the rules that use a pool). */
export function limitProblem(ref: ObjectRef, state: StateMachine, wanted: Wanted = new Map()): string | null {
  if (ref.kind === "Vip") {
    const spec = specOf({ ...ref, kind: "Vip" }, state, wanted);
    const groups = spec?.securityGroups.map((name) => specOf({ ...ref, kind: "SecurityGroup", name }, state, wanted));
    const rules = (groups ?? []).flatMap((group) => group?.rules ?? []).filter(({ direction }) => direction === "in");
    return spec && rules.length > ANSWER_RULES_MAX ? ofAnswers(spec, rules.length) : null;
  }
  const spec = ref.kind === "BackendPool" ? specOf({ ...ref, kind: "BackendPool" }, state, wanted) : undefined;
  if (!spec?.probe || (spec.probe.port > 0 && spec.probe.allPorts !== true)) return null;
  const pool = state.object(ref);
  const stored = pool !== null && isPool(pool) ? state.usersOf(pool.poolId) : [];
  const vips = new Map(stored.map((vip) => [displayName(vip.ref), vip.spec]));
  for (const [name, { ref: other, object }] of wanted)
    if (object.kind === "Vip" && other.tenant === ref.tenant) vips.set(name, object.spec);
  return ofHealthCheck(spec, rulesTo(ref.name, [...vips.values()]));
}

function ofAnswers({ ping, closedPorts, rules, inboundNat }: VipSpec, count: number): string | null {
  const answers = closedPorts === "reject" || (ping !== false && rules.length + inboundNat.length > 0);
  return answers
    ? `only the first ${ANSWER_RULES_MAX} of its ${count} inbound security rules count for ping and closed ports, so clients that a later one allows get no such answer; join rules, or set ping: false and closedPorts: drop`
    : null;
}

function ofHealthCheck({ probe, members }: BackendPoolSpec, rules: ReturnType<typeof rulesTo>): string | null {
  if (probe === null || rules.length === 0) return null;
  const unchecked = healthCheckPortOf(probe, 0, rules) === null ? members.filter(({ port }) => port === 0) : [];
  if (unchecked.length > 0)
    return `the health check of ${listed(unchecked.map(({ dip }) => dip))} never runs, because no rule leads to a single port; set probe.port`;
  if (probe.allPorts !== true) return null;
  // The number of ports depends only on a member's family and on whether it sets `port`, so test one of each.
  for (const { dip, port } of new Map(members.map((one) => [`${familyOf(one.dip)} ${one.port > 0}`, one])).values()) {
    const first = servedPorts(rules, familyOf(dip), port, SERVED_MAX + 1)[SERVED_MAX];
    if (first !== undefined)
      return `probe.allPorts checks only ${SERVED_MAX} ports, and not port ${first.port} and later ones; lead those to a second pool`;
  }
  return null;
}

/** Warnings about these objects, the pools of their Vips, and the Vips of their security groups. */
export function limitWarnings(objects: readonly ApplyObject[], state: StateMachine): readonly string[] {
  const wanted = new Map(objects.map((one) => [displayName(one.ref), one]));
  const pools = objects.flatMap(({ ref, object }) =>
    object.kind === "Vip"
      ? object.spec.rules.map(({ pool }): ObjectRef => ({ ...ref, kind: "BackendPool", name: pool }))
      : [],
  );
  const tenants = new Set(objects.flatMap(({ ref }) => (ref.kind === "SecurityGroup" ? ref.tenant : [])));
  const guarded = [...tenants]
    .flatMap((tenant) => state.objects("Vip", tenant).filter(isVip))
    .filter(({ ref, spec }) =>
      spec.securityGroups.some((name) => wanted.has(displayName({ ...ref, kind: "SecurityGroup", name }))),
    );
  const refs = [...[...objects, ...guarded].map(({ ref }) => ref), ...pools];
  return [...new Map(refs.map((ref) => [displayName(ref), ref]))].flatMap(([name, ref]) => {
    const problem = limitProblem(ref, state, wanted);
    return problem === null ? [] : `${name}: ${problem}`;
  });
}
