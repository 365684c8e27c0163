/**
 * Security groups decide which new flows a backend may have. They are checked once per flow. Packets with a NAT entry
 * are not checked again. Replies therefore always pass, and changed rules apply to new flows only, as in stateful
 * firewalls.
 *
 * The rules of all named groups are sorted by priority. The first one that matches decides. Without a match the flow is
 * denied.
 *
 * (G1) A direction is open if no named group has a rule for it. Thus a group with only inbound rules does not block
 *      flows that the backend starts.
 * (G2) A named group that is not known (yet) denies all flows, so that nothing passes because rules arrive late.
 */
import type { HostGroupItem, SecurityRuleItem } from "../../../lib/dataplane/host-items.js";
import type { Addresses } from "./addresses.js";
import { isInPrefix, parsePrefix, type Prefix } from "./prefix-list.js";

export type SecurityDirection = SecurityRuleItem["direction"];

/** New flow as the backend sees it. */
export interface NewFlow {
  readonly direction: SecurityDirection;
  /** IANA protocol number. */
  readonly protocol: number;
  /** Port of the receiver: the backend's for inbound flows, the remote's for outbound ones; 0 for ICMP. */
  readonly port: number;
  /** Address of the remote, see `addresses.ts`. */
  readonly peer: number;
  /** Groups of the VIP that the flow came through. */
  readonly through: readonly string[];
  readonly isHealthCheck: boolean;
}

export interface Rule {
  readonly direction: SecurityDirection;
  /** IANA protocol number; 0: all protocols. */
  readonly protocol: number;
  readonly ports: readonly (readonly [number, number])[];
  /** Addresses of the peers; null: the rule does not depend on them. */
  readonly prefix: Prefix | null;
  readonly matchesPeer: (flow: NewFlow) => boolean;
  readonly allows: boolean;
  readonly priority: number;
}

const PROTOCOLS = { tcp: 6, udp: 17, icmp: 1, all: 0 } as const;
const ICMPV6 = 58;

export class SecurityGroups {
  /** Increases whenever a group changes. */
  version = 0;
  readonly #addresses: Addresses;
  readonly #groups = new Map<string, readonly Rule[]>();
  /** Merged rules by group names. It is emptied when a group changes. */
  readonly #merged = new Map<string, readonly Rule[] | null>();

  constructor(addresses: Addresses) {
    this.#addresses = addresses;
  }

  put(item: HostGroupItem): void {
    this.#groups.set(
      item.group,
      item.rules.map((rule) => compile(rule, this.#addresses)),
    );
    this.#merged.clear();
    this.version++;
  }

  remove(item: HostGroupItem): void {
    this.#groups.delete(item.group);
    this.#merged.clear();
    this.version++;
  }

  knows(group: string): boolean {
    return this.#groups.has(group);
  }

  /** True if the groups in `named` allow the flow. Without groups every flow is allowed. */
  allows(named: readonly string[], flow: NewFlow): boolean {
    if (named.length === 0) return true;
    const rules = this.rulesOf(named);
    if (rules === null) return false; // (G2)
    let guarded = false;
    for (const rule of rules) {
      if (rule.direction !== flow.direction) continue;
      guarded = true;
      if (matchesService(rule, flow) && rule.matchesPeer(flow)) return rule.allows;
    }
    return !guarded; // (G1)
  }

  /** Rules of the groups in the order in which they are tried. Null: a group is not known. */
  rulesOf(named: readonly string[]): readonly Rule[] | null {
    return this.#merged.getOrInsertComputed(named.join(" "), () => {
      const known = named.map((name) => this.#groups.get(name)).filter((group) => group !== undefined);
      if (known.length < named.length) return null;
      // at equal priority, deny comes first
      return known.flat().sort((a, b) => a.priority - b.priority || Number(a.allows) - Number(b.allows));
    });
  }
}

/** True if the rule applies to the protocol and port of the flow. */
export function matchesService(rule: Rule, flow: NewFlow): boolean {
  const protocol = flow.protocol === ICMPV6 ? PROTOCOLS.icmp : flow.protocol;
  if (rule.protocol !== 0 && rule.protocol !== protocol) return false;
  return rule.ports.length === 0 || rule.ports.some(([low, high]) => flow.port >= low && flow.port <= high);
}

function compile(rule: SecurityRuleItem, addresses: Addresses): Rule {
  const prefix = parsePrefix(rule.peer);
  return {
    direction: rule.direction,
    protocol: PROTOCOLS[rule.protocol],
    ports: rule.ports.map((text) => {
      const [low = "", high = low] = text.split("-");
      return [Number(low), Number(high)] as const;
    }),
    prefix,
    matchesPeer: peerMatcher(rule.peer, prefix, addresses),
    allows: rule.action === "allow",
    priority: rule.priority,
  };
}

function peerMatcher(peer: string, prefix: Prefix | null, addresses: Addresses): (flow: NewFlow) => boolean {
  if (peer === "probe") return ({ isHealthCheck }) => isHealthCheck;
  if (peer.startsWith("sg:")) {
    const group = peer.slice("sg:".length);
    return ({ through }) => through.includes(group);
  }
  // Health checks come from the host, which matches no prefix.
  return ({ peer: address, isHealthCheck }) =>
    prefix !== null && !isHealthCheck && isInPrefix(prefix, addresses, address);
}
