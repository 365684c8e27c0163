/**
 * Lists rules that wait because their ports lie in SNAT ranges that a DIP still owns or that are quarantined. For
 * display.
 */
import { lastPortOf } from "../../../lib/core/rule-ports.js";
import { protocolNumber, protocolsOf, type VipSpec } from "../../../lib/objects/vip.js";
import { portsIn } from "../../../lib/core/ports.js";
import { PORTS_PER_RANGE, type SnatProtocol, rangeOfPort } from "./port-ranges.js";
import type { Dip } from "../objects.js";
import type { PortSpace } from "./port-space.js";
import type { State } from "../state.js";

export interface LentPort {
  /** Text such as `rule "dns"` or `inbound NAT "ssh"`. */
  readonly rule: string;
  readonly protocol: SnatProtocol;
  /** First port of the rule in the range. */
  readonly port: number;
  readonly range: number;
  /** Owner, or last owner during quarantine. */
  readonly dip: Dip;
  /** Host that runs the owner; null: none. */
  readonly host: string | null;
  /** Cluster time since which the owner is asked; null: it was not asked, or the range is quarantined. */
  readonly recalledSinceMs: number | null;
  /** Earliest cluster time at which the quarantine ends; null: the range is owned. */
  readonly freeAtMs: number | null;
}

/** Number of ports that rules wait for, with details of the first ones. */
export interface LentPorts {
  /** Number of pairs of rule and range. */
  readonly count: number;
  /** In order of the rules. */
  readonly first: readonly LentPort[];
}

/**
 * Counts the ports that the VIP's rules wait for, and describes the first `most` of them: there may be thousands.
 * O(ranges of the rules + quarantined ranges).
 */
export function lentPorts(state: State, spec: VipSpec, most: number): LentPorts {
  const first: LentPort[] = [];
  const restEnds = new Map<PortSpace, ReadonlyMap<number, number>>();
  let count = 0;
  for (const { rule, protocol, ...ports } of wants(spec)) {
    const space = state.snat.space(spec.address, protocol);
    if (space === null) continue;
    for (let range = rangeOfPort(ports.first); range <= rangeOfPort(ports.last); range++) {
      if (!space.isLent(range)) continue;
      count++;
      if (first.length >= most) continue;
      const ends = restEnds.getOrInsertComputed(space, () => restEndsOf(space));
      const port = Math.max(ports.first, range * PORTS_PER_RANGE);
      first.push(describe(state, space, range, { rule, protocol, port, freeAtMs: ends.get(range) ?? null }));
    }
  }
  return { count, first };
}

function wants(spec: VipSpec): readonly {
  readonly rule: string;
  readonly protocol: SnatProtocol;
  readonly first: number;
  readonly last: number;
}[] {
  const rules = spec.rules.flatMap((rule) =>
    protocolsOf(rule.protocol).flatMap((number) =>
      number === 0 ? [] : [{ rule: `rule "${rule.name}"`, protocol: number, first: rule.port, last: lastPortOf(rule) }],
    ),
  );
  const nats = spec.inboundNat.map(({ name, protocol, ports }) => {
    const { first, last } = portsIn(ports);
    return { rule: `inbound NAT "${name}"`, protocol: protocolNumber(protocol), first, last };
  });
  return [...rules, ...nats];
}

function describe(
  state: State,
  space: PortSpace,
  range: number,
  want: Pick<LentPort, "rule" | "protocol" | "port" | "freeAtMs">,
): LentPort {
  const { dipId, tenant, address, hostId } = state.dips.must(space.ownerOf(range));
  return {
    ...want,
    range,
    dip: { dipId, tenant, address },
    host: hostId === null ? null : state.hosts.must(hostId).name,
    recalledSinceMs: state.snat.recalls.get(space, range)?.sinceMs ?? null,
  };
}

/** Earliest cluster time at which the quarantine ends, by quarantined range. */
function restEndsOf(space: PortSpace): ReadonlyMap<number, number> {
  const ends = new Map<number, number>();
  for (let resting = space.firstQuarantine; resting !== null; resting = resting.nextInSpace)
    for (let range = resting.range; range < resting.range + resting.count; range++) ends.set(range, resting.endMs);
  return ends;
}
