/** Combines the routed backends, their outbound VIPs and the roster into the input of `egress-rules.ts`. */
import { familyOf } from "../../lib/core/address.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { groupBy } from "../../lib/core/group-by.js";
import { hostPrefix, parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import { portsText } from "../../lib/core/rule-ports.js";
import { dipPortsOf, type HostItem, type HostOutboundItem } from "../../lib/dataplane/host-items.js";
import { networkOf, NEVER_OUTSIDE } from "../kernel/network/local-destinations.js";
import type { LinkAddress } from "../../lib/linux/network/netlink-messages.js";
import type { DipConfig } from "../config.js";
import type { Roster } from "../discovery/roster.js";
import type { DefaultHop, Egress, EgressBackend, Scope } from "./egress-rules.js";
import { LOCAL_ADDRESSES } from "./routed-packets.js";

const EVERYWHERE = ["0.0.0.0/0", "::/0"];

export interface EgressServer {
  readonly dips: readonly DipConfig[];
  /** Indexes of the NICs that have the programs, and that of the uplink. */
  readonly nics: readonly number[];
  readonly uplink: number;
}

export interface EgressInput extends EgressServer {
  readonly roster: Roster;
  readonly dipIds: ReadonlyMap<DipConfig, DipId>;
  readonly items: readonly HostItem[];
  /** Addresses of the server. */
  readonly addresses: readonly LinkAddress[];
  /** Next hops of the server's default routes. */
  readonly defaults?: readonly DefaultHop[];
}

/** True for the items that `wantedEgress` reads. */
export function concernsEgress(item: HostItem): boolean {
  if (item.kind === "dip") return item.backendId !== undefined;
  return item.kind === "endpoint" ? item.sendFirst === true : item.kind === "outbound" || item.kind === "internal";
}

export function wantedEgress(input: EgressInput): Egress {
  const { dips, nics, uplink, roster, dipIds, items } = input;
  const outbound = new Map<DipId | undefined, readonly HostOutboundItem[]>();
  for (const item of items)
    if (item.kind === "outbound") outbound.set(item.dipId, [...(outbound.get(item.dipId) ?? []), item]);
  const internal = items.filter((item) => item.kind === "internal");
  const backendIds = new Map(items.flatMap((item) => (item.kind === "dip" ? [[item.dipId, item.backendId]] : [])));
  const sending = groupBy(
    items.flatMap((item) => (item.kind === "endpoint" && item.sendFirst ? item : [])),
    ({ dipId }): DipId | undefined => backendIds.get(dipId) ?? dipId,
  );
  const routed = dips.filter(isRouted);
  const backends = routed.map((dip): EgressBackend => {
    const { address, mac, identity = "" } = dip;
    const vips = (outbound.get(dipIds.get(dip)) ?? []).filter(({ vip }) => familyOf(vip) === familyOf(address));
    const inside = internal.filter(({ tenant = dip.tenant }) => tenant === dip.tenant).map(({ prefix }) => prefix);
    const held = Object.hasOwn(roster.machines, identity) ? roster.machines[identity]!.hold : null;
    const scopes = vips.sort((a, b) => a.vipId - b.vipId).map(scopeOf);
    const ports = (sending.get(dipIds.get(dip)) ?? []).map((item) => portsText(dipPortsOf(item)));
    const policy = { inside, translated: withoutAwaited(scopes, held ?? []), held };
    return { address, mac, policy: ports.length === 0 ? policy : { ...policy, sendingPorts: ports.sort() } };
  });
  // Backends reach their own subnets without a VIP: with br_netfilter the rules also see frames within a bridge.
  const subnets = new Set(
    input.addresses
      .filter(({ link }) => link !== uplink)
      .flatMap(({ address, prefixLength }) => networkOf(`${address}/${prefixLength}`) ?? []),
  );
  const ofBackends = [...subnets].filter((subnet) => {
    const prefix = parsePrefix(subnet)!; // `networkOf` returns prefixes
    return routed.some(({ address }) => prefixContains(prefix, address));
  });
  const addresses = [...LOCAL_ADDRESSES, ...routed.map(({ address }) => address)];
  const inside = [...NEVER_OUTSIDE, ...roster.hold.sources, ...ofBackends, ...addresses.map(hostPrefix)];
  const { nodes, hold } = roster;
  if (nodes === undefined || areInSources(routed, roster)) return { backends, unknown: hold, inside, nics };
  const listed = routed.filter((dip) => isListed(dip, roster));
  const ofBridges = ofBackends.filter((subnet) => listed.some(({ address }) => isWithin(hostPrefix(address), subnet)));
  const unknown = { ...hold, sources: [...hold.sources, ...ofBridges] };
  return { backends, unknown, inside, nics, routing: { nodes, defaults: input.defaults ?? [] } };
}

const isListed = ({ identity = "" }: DipConfig, { machines: backends }: Roster): boolean =>
  Object.hasOwn(backends, identity);

/** True if `hold.sources` are the real pod networks: each backend in the roster has at least one address there. */
function areInSources(dips: readonly DipConfig[], roster: Roster): boolean {
  const sources = roster.hold.sources.flatMap((text) => parsePrefix(text) ?? []);
  const within = dips.filter(({ address }) => sources.some((prefix) => prefixContains(prefix, address)));
  const identities = new Set(within.map(({ identity }) => identity));
  return within.length > 0 && dips.every((dip) => !isListed(dip, roster) || identities.has(dip.identity));
}

/** Excludes each held prefix that has no VIP of its own yet, so that a wider prefix's VIP does not get its flows. */
function withoutAwaited(translated: readonly Scope[], held: readonly Scope[]): readonly Scope[] {
  const served = new Set(translated.flatMap(({ destinations }) => destinations));
  const awaited = held.flatMap(({ destinations }) => destinations.filter((prefix) => !served.has(prefix)));
  if (awaited.length === 0) return translated;
  return translated.map(({ destinations, except }) => {
    const within = awaited.filter((prefix) => destinations.some((wider) => isWithin(prefix, wider)));
    return { destinations, except: [...except, ...within] };
  });
}

function isWithin(prefix: string, other: string): boolean {
  const [address, length] = prefix.split("/");
  const wider = parsePrefix(other)!; // the Managers checked it
  return Number(length) > wider.length && prefixContains(wider, address as IpAddress);
}

export const isRouted = ({ routed }: DipConfig): boolean => routed === true;

const scopeOf = ({ destinations = EVERYWHERE, except = [] }: HostOutboundItem): Scope => ({ destinations, except });
