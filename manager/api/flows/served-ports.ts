/** [pure] Ports of backends that rules and inbound NAT lead to, from the newest configuration. */
import type { IpAddress } from "../../../lib/core/brands.js";
import { isRange } from "../../../lib/core/rule-ports.js";
import type { PoolMember } from "../../../lib/objects/backend-pool.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isPool, isVip } from "../../state/vip-map.js";
import type { PoolObject, VipObject } from "../../state/objects.js";
import { protocolNumber, protocolsOf } from "../../../lib/objects/vip.js";

type Rule = VipObject["spec"]["rules"][number];

export interface PoolPort {
  readonly dip: IpAddress;
  /** Port of the backend. */
  readonly port: number;
  /** Absent for inbound NAT. */
  readonly member?: PoolMember;
}

/** Members of the rule's pool with their ports. Range, all-port and floating-IP rules keep `destinationPort`. */
export function portsOfRule(rule: Rule, pool: PoolObject, destinationPort: number): readonly PoolPort[] {
  const keepsPort = rule.port === 0 || rule.floatingIp || isRange(rule);
  return pool.spec.members.map((member) => ({
    dip: member.dip,
    port: keepsPort ? destinationPort : member.port || rule.backendPort,
    member,
  }));
}

/**
 * Returns the inbound NAT rule that matches the VIP's port, and the backend that owns the port; null: none. A rule for
 * TCP and one for UDP may have the same ports.
 */
export function natTarget(
  { natPorts }: VipObject,
  rules: VipObject["spec"]["inboundNat"],
  { protocol, destinationPort }: { readonly protocol: 6 | 17; readonly destinationPort: number },
): { readonly rule: VipObject["spec"]["inboundNat"][number]; readonly dip: IpAddress } | null {
  for (const rule of rules) {
    if (protocolNumber(rule.protocol) !== protocol) continue;
    const assigned = natPorts.find((one) => one.rule === rule.name && one.port === destinationPort);
    if (assigned !== undefined) return { rule, dip: assigned.dip };
  }
  return null;
}

export function poolOf(state: Pick<StateMachine, "object">, { ref }: VipObject, name: string): PoolObject | null {
  const pool = state.object({ kind: "BackendPool", tenant: ref.tenant, name });
  return pool !== null && isPool(pool) ? pool : null;
}

export interface ServedPort {
  readonly vip: string;
  readonly rule: string;
  readonly protocol: 6 | 17;
  readonly port: number;
}

/** Ports of one backend that clients reach. Range and all-port rules are left out: they have no fixed port. */
export function servedPorts(
  state: Pick<StateMachine, "object" | "objects">,
  tenant: string,
  dip: IpAddress,
): readonly ServedPort[] {
  return state
    .objects("Vip", tenant)
    .filter(isVip)
    .flatMap((vip) => {
      const [name, { rules, inboundNat }] = [vip.ref.name, vip.spec];
      const byRule = rules.flatMap((rule) => {
        const pool = rule.port === 0 || isRange(rule) ? null : poolOf(state, vip, rule.pool);
        const members = pool === null ? [] : portsOfRule(rule, pool, rule.port).filter((one) => one.dip === dip);
        const protocols = protocolsOf(rule.protocol).filter((protocol) => protocol !== 0);
        return members.flatMap(({ port }) =>
          protocols.map((protocol) => ({ vip: name, rule: rule.name, protocol, port })),
        );
      });
      const byNat = inboundNat
        .filter(({ name: rule }) => vip.natPorts.some((one) => one.rule === rule && one.dip === dip))
        .map((nat) => ({ vip: name, rule: nat.name, protocol: protocolNumber(nat.protocol), port: nat.backendPort }));
      return [...byRule, ...byNat];
    });
}
