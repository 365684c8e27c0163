/** Derives what MUXes need to answer ping and closed ports of a VIP. */
import type { VipAnswers } from "../../../lib/dataplane/mux-items.js";
import type { SecurityRuleItem } from "../../../lib/dataplane/security-rule.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import type { VipMap } from "../vip-map.js";

/**
 * Maximum number of ACL rules in a list of `VipAnswers`, of which every MUX has a copy per VIP. A truncated list allows
 * no extra client: one that no rule matches gets no answer. See `api/objects/limit-problems`.
 */
export const ANSWER_RULES_MAX = 64;

export function answersOf(objects: VipMap, tenant: string, spec: VipSpec): VipAnswers {
  const [isInbound, rejects] = [spec.rules.length + spec.inboundNat.length > 0, spec.closedPorts === "reject"];
  if (!isInbound && !rejects) return { ping: false, poolIds: [], rejects, security: [], region: [] };
  const pools = new Set(spec.rules.map(({ pool }) => pool));
  const security = spec.securityGroups
    .flatMap((name) => objects.group(tenant, name)?.spec.rules ?? [])
    .filter(({ direction }) => direction === "in")
    .sort((a, b) => a.priority - b.priority || Number(a.action === "allow") - Number(b.action === "allow"));
  return {
    ping: spec.ping !== false && isInbound,
    poolIds: [...pools].flatMap((name) => objects.pool(tenant, name)?.poolId ?? []),
    rejects,
    security: security.slice(0, ANSWER_RULES_MAX),
    region: spec.reach === "region" ? regionRules(objects, tenant).slice(0, ANSWER_RULES_MAX) : [],
  };
}

/** Rules that allow the networks of the region. The last one denies all others, also if there are none. */
export function regionRules(objects: VipMap, tenant: string): readonly SecurityRuleItem[] {
  const rule = { direction: "in", protocol: "all", ports: [] } as const;
  const networks = objects.tenantSpec(tenant).regionNetworks ?? [];
  const rules = networks.map((peer, at) => ({ ...rule, peer, action: "allow" as const, priority: at + 1 }));
  return [...rules, { ...rule, peer: "0.0.0.0/0", action: "deny", priority: networks.length + 1 }];
}
