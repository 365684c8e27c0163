/**
 * Warnings about open connections that a change or deletion of objects ends, and about clients that it moves. All other
 * edits leave connections alone (docs/reference/configuration.md).
 */
import type { ApplyObject, ObjectRef } from "../../../lib/objects/kinds.js";
import { maglevSize } from "../../../lib/dataplane/maglev.js";
import { type BackendPoolSpec, FIXED_MEMBERS_MAX } from "../../../lib/objects/backend-pool.js";
import { isRange, portsText, portsWithout } from "../../../lib/core/rule-ports.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import { namerOf } from "../../../lib/objects/member-names.js";
import type { PoolObject } from "../../state/objects.js";
import { capacityWith } from "../../state/pool-capacity.js";
import type { StateMachine } from "../../state/state-machine.js";
import { portsIn } from "../../../lib/core/ports.js";
import { isPool, isVip } from "../../state/vip-map.js";
import { listed } from "../../../lib/core/listed.js";

type NatRule = VipSpec["inboundNat"][number];

/** Returns one warning for each object and reason. `state` is the state before the change. */
export function endedConnections(objects: readonly ApplyObject[], state: StateMachine): readonly string[] {
  return objects.flatMap(({ ref, object }) => {
    const stored = state.object(ref);
    const name = `${ref.tenant}/${ref.name}`;
    if (stored === null) return object.kind === "BackendPool" ? ofTable(name, null, object.spec) : [];
    if (object.kind === "Vip" && isVip(stored)) return ofVip(name, stored.spec, object.spec);
    if (object.kind !== "BackendPool" || !isPool(stored)) return [];
    return [...ofPool(name, stored.spec, object.spec), ...ofTable(name, stored, object.spec)];
  });
}

/** Warns of connections that deletions end. Only a VIP has connections: objects in use cannot be deleted. */
export function endedByDeletion(
  objects: readonly { readonly ref: ObjectRef }[],
  state: Pick<StateMachine, "object">,
): readonly string[] {
  return objects.flatMap(({ ref }) => {
    const stored = state.object(ref);
    if (stored === null || !isVip(stored) || stored.spec.adminState === "down") return [];
    const { spec } = stored;
    const ports = portsOf(spec).map((port) => (port === "all" ? "all ports" : port));
    const pools = spec.outbound?.pools ?? [];
    const ended = [
      ...(ports.length > 0 ? [`to ${listed(ports)}`] : []),
      ...(pools.length > 0 ? [`from BackendPool ${listed(pools)} to the outside`] : []),
    ];
    return ended.length === 0
      ? []
      : [`VIP ${ref.tenant}/${ref.name}: open connections ${ended.join(" and ")} are cut off`];
  });
}

function ofVip(name: string, before: VipSpec, after: VipSpec): readonly string[] {
  if (before.adminState === "down") return [];
  if (after.adminState === "down") return [`VIP ${name}: adminState down cuts off all its open connections`];
  const served = new Set(portsOf(after));
  if (served.has("all")) return [];
  const inboundNat = before.inboundNat.filter((nat) => !after.inboundNat.some((next) => keepsPorts(nat, next)));
  const removed = portsOf({ ...before, inboundNat }, after.rules).filter((port) => !served.has(port));
  const all = removed.length + served.size > 1 ? "all other ports" : "all ports";
  const ports = removed.map((port) => (port === "all" ? all : port));
  return removed.length === 0 ? [] : [`VIP ${name}: open connections to ${listed(ports)} are reset`];
}

/** True if backends keep their inbound NAT ports: the rule keeps its name and protocol, and still covers the ports. */
function keepsPorts(before: NatRule, after: NatRule): boolean {
  const [had, has] = [portsIn(before.ports), portsIn(after.ports)];
  return (
    before.name === after.name && before.protocol === after.protocol && has.first <= had.first && has.last >= had.last
  );
}

/** Ports that rules and inbound NAT serve, and the rules in `except` do not: "tcp port 80", "tcp ports 2000-2003". */
const portsOf = ({ rules, inboundNat }: VipSpec, except: VipSpec["rules"] = []): readonly string[] => [
  ...rules.flatMap((rule) => {
    if (rule.protocol === "all") return ["all"];
    return (rule.protocol === "tcp_udp" ? ["tcp", "udp"] : [rule.protocol]).flatMap((one) => {
      const others = except.filter(({ protocol }) => protocol === one || protocol === "tcp_udp");
      return portsWithout(rule, others).map((part) => `${one} ${isRange(part) ? "ports" : "port"} ${portsText(part)}`);
    });
  }),
  ...inboundNat.map(({ protocol, ports }) => `${protocol} ports ${ports}`),
];

function ofPool(name: string, before: BackendPoolSpec, after: BackendPoolSpec): readonly string[] {
  const { drainTimeoutSeconds: seconds, tcpOnDown } = after;
  const nameOf = namerOf(before.members, after.members);
  const next = new Map(after.members.map((member) => [nameOf(member), member]));
  const serving = before.members.filter(({ weight, adminState }) => weight > 0 && adminState !== "down");
  const downs = serving.filter((one) => next.get(nameOf(one))?.adminState === "down");
  const drains = serving.filter((one) => (next.get(nameOf(one))?.weight ?? 0) === 0 && !downs.includes(one));
  const dips = (members: typeof serving): string => listed(members.map(nameOf));
  return [
    ...(tcpOnDown === "reset" && downs.length > 0
      ? [
          `BackendPool ${name}: TCP connections of ${dips(downs)} are reset with their next segment, because tcpOnDown is reset`,
        ]
      : []),
    ...(seconds > 0 && drains.length > 0
      ? [`BackendPool ${name}: connections of ${dips(drains)} that are still open in ${seconds} s are reset`]
      : []),
  ];
}

/** Warns if the Maglev table grows, or is too large for old builds. Managers do not know which builds are running. */
function ofTable(name: string, stored: PoolObject | null, spec: BackendPoolSpec): readonly string[] {
  const before = stored === null ? 0 : capacityWith(stored, stored.spec);
  const after = capacityWith(stored, spec);
  return [
    ...(stored !== null && maglevSize(after) > maglevSize(before) && !stored.spec.affinitySeconds
      ? [`BackendPool ${name}: its hash table grows, so rules with clientIp give most clients another member`]
      : []),
    ...(before <= FIXED_MEMBERS_MAX && after > FIXED_MEMBERS_MAX
      ? [
          `BackendPool ${name}: with more than ${FIXED_MEMBERS_MAX} members, MUXes and Host Agents of 0.2.0 or older choose other members than newer ones; upgrade all of them`,
        ]
      : []),
  ];
}
