/** [pure] `loadBalancerSourceRanges` as rules of the security group of a Vip. */
import type { ApiObject } from "../../lib/client/index.js";
import type { AddressFamily } from "../../lib/core/address.js";
import { isEqual } from "../../lib/core/equal.js";
import { formatPrefix, parsePrefix } from "../../lib/core/prefix.js";
import type { Service } from "./resources.js";

type Rule = NonNullable<NonNullable<ApiObject["securityGroup"]>["rules"]>[number];

/** A port of the VIP, and the prefixes that may reach it. */
interface GuardedPort {
  readonly protocol: string;
  readonly port: number;
  readonly peers: readonly string[];
}

const EVERYONE = { ipv4: "0.0.0.0/0", ipv6: "::/0" } as const;
/**
 * The Managers refuse a security group with this many rules plus the final deny. Rules beyond it are not generated,
 * because ports times ranges could exhaust the controller's memory.
 */
const REFUSED_RULES = 256;

/** Returns the prefixes of one family that may reach a Service. Ranges of the other family alone admit no client. */
export function peersOf({ sourceRanges }: Service, family: AddressFamily): readonly string[] {
  if (sourceRanges.length === 0) return [EVERYONE[family]];
  const prefixes = sourceRanges.flatMap((range) => parsePrefix(range) ?? []).map(formatPrefix);
  return [...new Set(prefixes.filter((prefix) => prefix.includes(":") === (family === "ipv6")))].sort();
}

/** Returns null if all ports are open to everyone. */
export function securityRules(ports: readonly GuardedPort[], family: AddressFamily): Rule[] | null {
  if (ports.every(({ peers }) => peers.includes(EVERYONE[family]))) return null;
  const common = ports[0]?.peers ?? [];
  const allowed = ports.every(({ peers }) => isEqual(peers, common))
    ? common.map((peer) => ({ protocol: "all", peer }))
    : ports
        .filter(({ peers }) => peers.length > 0)
        .slice(0, REFUSED_RULES)
        .flatMap(({ protocol, port, peers }) =>
          peers
            .slice(0, REFUSED_RULES)
            .map((peer) => ({ protocol: protocol.toLowerCase(), ports: [String(port)], peer })),
        );
  // End with a rule that denies everything: a security group without any inbound rule would allow all clients.
  const rest = { protocol: "all", peer: EVERYONE[family], action: "deny" };
  const rules = [...allowed.slice(0, REFUSED_RULES).map((rule) => ({ ...rule, action: "allow" })), rest];
  return rules.map((rule, at) => ({ direction: "in", ...rule, priority: at + 1 }));
}
