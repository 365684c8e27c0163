/** Objects for whole sites, in the notation of operators. */
import type { ApiObject } from "../../sandbox/control/manager-api.js";

type PoolSpec = NonNullable<ApiObject["backendPool"]>;
type VipSpec = NonNullable<ApiObject["vip"]>;
type Rule = NonNullable<VipSpec["rules"]>[number];

export const poolObject = (
  name: string,
  dips: readonly string[],
  spec: PoolSpec = {},
  tenant = "default",
): ApiObject => ({
  metadata: { name, tenant },
  backendPool: { members: dips.map((dip) => ({ dip })), maxMembers: 20, ...spec },
});

export const vipObject = (name: string, vip: string, spec: VipSpec, tenant = "default"): ApiObject => ({
  metadata: { name, tenant },
  vip: { address: vip, ...spec },
});

/** Parses "tcp/80 -> web:8080", "udp/53 -> web:5353" or "tcp_udp/53 -> web:53". */
export function ruleObject(text: string, more: Partial<Rule> = {}): Rule {
  const [, protocol = "", port, pool = "", backendPort] = /^(\w+)\/(\d+) -> ([a-z0-9-]+):(\d+)$/.exec(text) ?? [];
  const number = { tcp: 6, udp: 17, tcp_udp: 256 }[protocol];
  if (number === undefined) throw new Error(`not a rule: ${text}`);
  const ports = { port: Number(port), backendPort: Number(backendPort) };
  return { name: `${protocol.replace("_", "-")}-${port ?? ""}`, protocol: number, pool, ...ports, ...more };
}
