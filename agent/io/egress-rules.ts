/**
 * nftables rules for the outbound connections of routed backends. They run after the server's firewall, and before
 * its source NAT. A *hold* lists destinations that a backend may reach only through a VIP (`roster.ts`).
 *
 *     reply, DNAT (a ClusterIP), or internal destination                 -> accepted unchanged
 *     a VIP of the backend covers the destination, or its UDP port       -> marked; `ananta_leaving` translates it
 *     the backend's hold covers it, or the hold for unknown backends     -> dropped
 *     anything else                                                      -> accepted unchanged
 *
 * (E1) These rules alone decide that a packet needs a VIP, and the programs never pass a marked packet untranslated. No
 *      order of changes to the rules, the programs' maps and the pipeline's tables can therefore leak a packet.
 * (E2) A backend is identified by its MAC and IP address together. A new backend that reuses an IP address is
 *      unknown from its first packet on.
 * (E3) A marked packet leaves only by a NIC that has the programs.
 * (E4) If the pod CIDRs are unknown, as with Calico and Cilium, interfaces and routes identify pods. A packet from a
 *      veth comes from a pod, and a packet routed to a veth, an overlay or a node goes to a pod.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import type { Chain } from "../kernel/netfilter/nft-table.js";

export const EGRESS_TABLE = "ananta";
/** Packet mark that requests outbound NAT, as in local.bpf.c. */
const NEEDS_VIP = "0xa17a0043";
/** Hook priority just before source NAT (100). The first NAT chain to bind a connection wins, also over iptables. */
const PRIORITY = 99;
const FAMILIES = ["ip", "ip6"] as const;

type Family = (typeof FAMILIES)[number];

/** The addresses in a prefix of `destinations` that are in none of `except`. */
export interface Scope {
  readonly destinations: readonly string[];
  readonly except: readonly string[];
}

export interface EgressPolicy {
  /** Prefixes that the backend reaches without a VIP. They override the other fields. */
  readonly inside: readonly string[];
  /** Destinations of each outbound VIP. */
  readonly translated: readonly Scope[];
  /** UDP ports of rules with `sendFirst`, such as "10000-10100". Absent: none. */
  readonly sendingPorts?: readonly string[];
  /** Destinations that are dropped unless a VIP covers them. Null: the roster does not list the backend. */
  readonly held: readonly Scope[] | null;
}

export interface EgressBackend {
  readonly address: IpAddress;
  readonly mac: string | undefined;
  readonly policy: EgressPolicy;
}

export interface Egress {
  readonly backends: readonly EgressBackend[];
  /** Destinations that are dropped for addresses in `sources` that belong to no backend in the roster. */
  readonly unknown: Scope & { readonly sources: readonly string[] };
  /** Prefixes that all backends reach without a VIP. */
  readonly inside: readonly string[];
  /** Indexes of the NICs that have the programs. */
  readonly nics: readonly number[];
  /** Only for (E4): prefixes of the nodes, and the next hops of default routes, which always count as external. */
  readonly routing?: { readonly nodes: readonly string[]; readonly defaults: readonly DefaultHop[] };
}

export interface DefaultHop {
  readonly link: number;
  readonly gateway: IpAddress | null;
}

const VETH_KINDS = '"veth", "netkit"';
const OVERLAYS = '"vxlan", "geneve"';
/** Further interfaces that lead to pods. Other NICs and WireGuard devices may lead out of the cluster. */
const POD_DEVICES = '"cilium_host", "wireguard.cali", "wg-v6.cali", "cilium_wg0"';

/** Expression for interfaces of these kinds, except those with these indexes. */
const ofKinds = (side: "iif" | "oif", kinds: string, except: readonly number[]): string =>
  `meta ${side}kind { ${kinds} }${except.length === 0 ? "" : ` meta ${side} != { ${except.join(", ")} }`}`;

function toPods({ routing, nics }: Egress): readonly string[] {
  if (routing === undefined) return [];
  const viaNodes = FAMILIES.flatMap((family) => {
    const [nodes, routers] = [
      setOf(family, routing.nodes),
      setOf(
        family,
        routing.defaults.flatMap(({ gateway }) => gateway ?? []),
      ),
    ];
    const exception = routers === null ? "" : ` rt ${family} nexthop != ${routers}`;
    return nodes === null ? [] : `rt ${family} nexthop ${nodes}${exception}`;
  });
  // An overlay has gateway routes, so it is in `nics`. Exempt only the interfaces of default routes.
  const outward = [...new Set(routing.defaults.map(({ link }) => link))];
  const matches = [
    ofKinds("oif", VETH_KINDS, nics),
    ofKinds("oif", OVERLAYS, outward),
    `oifname { ${POD_DEVICES} }`,
    ...viaNodes,
  ];
  return matches.map((match) => `${match} accept`);
}

/** Returns the chains of the table; null: no table is needed. */
export function egressChains(egress: Egress): readonly Chain[] | null {
  const { backends, unknown, inside, nics, routing } = egress;
  const decisions = FAMILIES.flatMap((family) => {
    const sources = setOf(family, unknown.sources);
    const senders = [
      ...(sources === null ? [] : [`${family} saddr ${sources}`]),
      ...(routing === undefined ? [] : [ofKinds("iif", VETH_KINDS, nics)]), // (E4)
    ];
    const held = senders.flatMap((match) => rulesOf(family, match, [unknown], "counter drop"));
    const own = backends.filter(({ address }) => familyOf(address) === family);
    return [...groupsOf(family, own).flatMap((group) => groupRules(family, group, held.length > 0)), ...held];
  });
  if (decisions.length === 0) return null;
  const leaving = [
    "meta iif 0 accept", // the server's own packets
    "ct direction reply accept",
    "ct status dnat accept",
    ...FAMILIES.flatMap((family) => rulesOf(family, "", [{ destinations: inside, except: [] }], "accept")),
    ...toPods(egress), // (E4)
    ...decisions,
  ];
  const byVip = [
    "ct state invalid counter drop", // may be a stray reply, for which the pipeline would reset the connection
    ...(nics.length === 0 ? [] : [`meta oif { ${nics.join(", ")} } meta mark set ${NEEDS_VIP} accept`]), // (E3)
    "counter drop",
  ];
  const unmasqueraded = FAMILIES.map((family) => `meta mark ${NEEDS_VIP} snat ${family} to ${family} saddr`);
  return [
    { name: "by_vip", rules: byVip },
    { name: "leaving", hook: `type filter hook postrouting priority ${PRIORITY}`, rules: leaving },
    { name: "unmasqueraded", hook: `type nat hook postrouting priority ${PRIORITY}`, rules: unmasqueraded },
  ];
}

/** True if the rules send the backend's connections to this destination through a VIP. */
export function isTranslated({ inside, translated }: EgressPolicy, destination: IpAddress): boolean {
  const isIn = (prefixes: readonly string[]): boolean =>
    prefixes.some((prefix) => prefixContains(parsePrefix(prefix)!, destination)); // the Managers checked it
  return !isIn(inside) && translated.some(({ destinations, except }) => isIn(destinations) && !isIn(except));
}

/** Returns the backends that have no outbound VIP although the roster requires one for some destinations. */
export function stranded({ backends, unknown }: Egress): readonly EgressBackend[] {
  const sources = unknown.sources.flatMap((text) => parsePrefix(text) ?? []);
  return backends.filter(({ address, policy: { translated, held } }) => {
    if (translated.length > 0) return false;
    const holds = held ?? (sources.some((prefix) => prefixContains(prefix, address)) ? [unknown] : []);
    return holds.some(({ destinations }) => destinations.some((prefix) => familyOf(prefix) === familyOf(address)));
  });
}

/** Backends with the same policy share their rules. */
interface Group {
  /** nftables expression that matches the packets of the group's backends. */
  readonly match: string;
  readonly policy: EgressPolicy;
}

function groupsOf(family: Family, backends: readonly EgressBackend[]): readonly Group[] {
  const groups = new Map<string, { readonly key: string; readonly policy: EgressPolicy; readonly members: string[] }>();
  for (const { address, mac, policy } of backends) {
    const key = mac === undefined ? `${family} saddr` : `ether saddr . ${family} saddr`; // (E2)
    const name = JSON.stringify([key, policy]);
    const group = groups.getOrInsertComputed(name, () => ({ key, policy, members: [] }));
    group.members.push(mac === undefined ? address : `${mac} . ${address}`);
  }
  return [...groups.values()]
    .map(({ key, policy, members }) => ({ match: `${key} { ${members.sort().join(", ")} }`, policy }))
    .sort((a, b) => (a.match < b.match ? -1 : 1));
}

function groupRules(family: Family, { match, policy }: Group, holdsUnknown: boolean): readonly string[] {
  const { inside, translated, sendingPorts, held } = policy;
  const taken = [
    ...(sendingPorts ? [`${match} udp sport { ${sendingPorts.join(", ")} } goto by_vip`] : []),
    ...rulesOf(family, match, translated, "goto by_vip"),
    ...rulesOf(family, match, held ?? [], "counter drop"),
  ];
  return [
    ...(taken.length === 0 ? [] : rulesOf(family, match, [{ destinations: inside, except: [] }], "accept")),
    ...taken,
    ...(held !== null && holdsUnknown ? [`${match} accept`] : []),
  ];
}

function rulesOf(family: Family, match: string, scopes: readonly Scope[], verdict: string): readonly string[] {
  return scopes.flatMap((scope) => {
    const [destinations, except] = [setOf(family, scope.destinations), setOf(family, scope.except)];
    if (destinations === null) return [];
    const exception = except === null ? "" : ` ${family} daddr != ${except}`;
    return [`${match} ${family} daddr ${destinations}${exception} ${verdict}`.trim()];
  });
}

/** Returns an anonymous set of the family's prefixes, which `nft` merges if they overlap; null: there are none. */
function setOf(family: Family, prefixes: readonly string[]): string | null {
  const own = [...new Set(prefixes.filter((prefix) => familyOf(prefix) === family))];
  return own.length === 0 ? null : `{ ${own.sort().join(", ")} }`;
}

const familyOf = (addressOrPrefix: string): Family => (addressOrPrefix.includes(":") ? "ip6" : "ip");
