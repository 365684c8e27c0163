/**
 * The items that the control plane sends to a MUX. The MUX's tables are a projection of the replicated state at one log
 * index: a set of items, each with its own key. A change either replaces the item with the same key, or removes a key.
 * All MUXes of a site have the same items.
 *
 * Items are plain readonly objects with dense ids. Addresses are text here, and numbers in the tables.
 *
 * An optional field is absent if it has its default. The default is never written, since two forms of one item would
 * have different digests.
 */
import type { DipId, HostId, IpAddress, LogIndex, MuxId, PoolId, VipId } from "../core/brands.js";
import { assertNever } from "../core/assert.js";
import type { Distribution } from "./flow-hash.js";
import type { ActiveTerm, MemberFacts } from "./member-facts.js";
import type { Placement } from "./placement.js";
import type { SecurityRuleItem } from "./security-rule.js";

/** Transport protocols with ports, as IANA numbers: 6 TCP, 17 UDP. */
export type PortProtocol = 6 | 17;

/** Protocol of a rule. 0 means every protocol, and is allowed only with port 0. */
export type RuleProtocol = 0 | PortProtocol;

export type MuxItem =
  | MuxVipItem
  | MuxRuleItem
  | MuxNatItem
  | MuxPoolItem
  | MuxDipItem
  | MuxSnatItem
  | MuxPeerItem
  | MuxSiteItem;

export interface MuxVipItem {
  readonly kind: "vip";
  readonly vipId: VipId;
  readonly address: IpAddress;
  /**
   * True if the MUXes announce routes to the VIP. They process its packets in any case, because routers may still have
   * the routes.
   */
  readonly announced: boolean;
  /** Which MUXes announce the VIP, and how. Absent: every MUX, as its settings say. */
  readonly placement?: Placement;
  /** Weight of the VIP's tenant when a MUX is overloaded (Ananta §3.6.2), 2 or more. Absent: 1. */
  readonly weight?: number;
  /** Hash of the VIP's tenant, see `tenantTag` in `digest.ts`. Absent: unknown. */
  readonly tenantTag?: number;
  /** Absent below feature level 9: the MUX then answers no pings and rejects no closed ports. */
  readonly answers?: VipAnswers;
}

/** Which packets to a VIP the MUX answers itself. */
export interface VipAnswers {
  readonly ping: boolean;
  /** Pings are answered only while one of these pools has a member that is up. Empty: always. */
  readonly poolIds: readonly PoolId[];
  /** True: packets to closed ports are rejected, not silently dropped. */
  readonly rejects: boolean;
  /** Ordered inbound rules of the security groups and of the region. A client must pass each non-empty list. */
  readonly security: readonly SecurityRuleItem[];
  readonly region: readonly SecurityRuleItem[];
}

/**
 * Packets to VIP:port go to a member of the pool. Key: vipId, protocol, port. Port 0 means all ports of the
 * protocol, and with protocol 0 for all packets to the VIP. Such a rule applies only if no exact rule, inbound NAT or
 * SNAT range has the port.
 */
export interface MuxRuleItem {
  readonly kind: "rule";
  readonly vipId: VipId;
  readonly protocol: RuleProtocol;
  readonly port: number;
  readonly poolId: PoolId;
  /** Absent: five-tuple. */
  readonly distribution?: Exclude<Distribution, 0>;
  /** Idle time in ms after which a trusted flow is removed. Absent: the MUX's default. */
  readonly idleTimeoutMs?: number;
  /** False: flows between VIPs do not use FastPath. */
  readonly fastpath?: false;
  /** The hash alone chooses the member of a TCP connection, whatever the pool says. */
  readonly byHash?: true;
}

/** Inbound NAT: VIP:port always leads to one DIP, whatever its health checks report. */
export interface MuxNatItem {
  readonly kind: "nat";
  readonly vipId: VipId;
  readonly protocol: PortProtocol;
  readonly port: number;
  readonly dipId: DipId;
}

export interface MuxPoolItem {
  readonly kind: "pool";
  readonly poolId: PoolId;
  /** Determines the size of the pool's Maglev table, see `maglev.ts`. */
  readonly maxMembers: number;
  /** A set: the order has no meaning. */
  readonly members: readonly MuxPoolMember[];
  /** Backups serve if fewer than this many in 1,000 of the primaries are up. Absent: if no primary is up. */
  readonly failoverPermille?: number;
  /** If no member is up, new flows go to the least bad ones (fail open). Absent: new flows are dropped. */
  readonly failOpen?: true;
  /** TCP flows of a member that goes down are reset. Absent: they stay. UDP flows always move. */
  readonly resetOnProbeDown?: true;
  /** If no member accepts new flows, these get a TCP reset or "port unreachable". Absent: no answer. */
  readonly rejects?: true;
  /** Absent: all members that are up share the flows. */
  readonly active?: ActiveMember;
  /** Absent: each connection goes to the owner of its Maglev slot, and stays there. */
  readonly dispatch?: Dispatch;
  /** Time for which rules with client affinity keep a client at its member (`sticky-clients.ts`). */
  readonly affinitySeconds?: number;
}

/**
 * How a member is chosen for TCP connections to a pool's single-port rules (docs/concepts/choosing-a-backend.md). An
 * empty object means that connections bypass the owner of their slot only if it has reached its `maxConnections`.
 */
export interface Dispatch {
  /** A SYN that its member refuses or does not answer goes to another one. */
  readonly redispatch?: true;
  /** Rules without client affinity prefer the member with the fewest open connections for its weight. */
  readonly leastConnections?: true;
  /** Time in which the share of a member that has come up rises to its full size. */
  readonly slowStartSeconds?: number;
}

export interface ActiveMember extends ActiveTerm {
  /** The member does not serve yet, because its predecessor may still have flows. */
  readonly waiting?: true;
  /** Only the Managers choose the member, and it gets packets only while its host has their lease. */
  readonly fenced?: true;
}

/** The member accepts new flows. */
export const MEMBER_UP = 0;
/** The member's health checks fail: it gets no new flows, and its UDP flows move at once. */
export const MEMBER_DOWN = 1;
/** The member gets no new flows, and keeps those that it has. */
export const MEMBER_DRAINING = 2;
/** The member's remaining flows end: its drain is over, or another member is the active one. */
export const MEMBER_ENDED = 3;
export type MemberState = 0 | 1 | 2 | 3;

export interface MuxPoolMember extends MemberFacts {
  readonly dipId: DipId;
  /** Integer 0..1000. A member with 0 gets no new flows. */
  readonly weight: number;
  /** Derived from the `MemberFacts` by `withStates`. Absent: up. */
  readonly state?: Exclude<MemberState, 0>;
  readonly backup?: true;
  /** Present for a carrier DIP: the DIP of its agentless member. All its carriers together have `weight`. */
  readonly memberId?: DipId;
}

/** Returns the DIP id that identifies the member in weights, ranks and terms: `memberId` for a carrier DIP. */
export const memberIdOf = ({ dipId, memberId }: Pick<MuxPoolMember, "dipId" | "memberId">): DipId => memberId ?? dipId;

export interface MuxDipItem {
  readonly kind: "dip";
  readonly dipId: DipId;
  /** Outer destination of the DIP's packets, which leads to its host. */
  readonly locator: IpAddress;
  /** Host of the DIP, whose key signs FastPath messages. Absent: the host gets none. */
  readonly hostId?: HostId;
  /** Hash of the DIP's tenant, as in `MuxVipItem`. */
  readonly tenantTag?: number;
}

/** Return traffic of SNAT: ports [range * 8, range * 8 + 8) of the VIP belong to the DIP. */
export interface MuxSnatItem {
  readonly kind: "snat";
  readonly vipId: VipId;
  readonly protocol: PortProtocol;
  /** port >> 3, integer 128..8191. */
  readonly range: number;
  readonly dipId: DipId;
}

/** A live MUX of the pool. The receiver is one of them. */
export interface MuxPeerItem {
  readonly kind: "mux";
  readonly muxId: MuxId;
  readonly name: string;
  readonly incarnation: number;
  /** Outer source of its tunnel packets. */
  readonly address: IpAddress;
  readonly bootId: string;
  /** The MUX may announce VIPs once this log index is in force there. */
  readonly joinedIndex: LogIndex;
  /** An operator has withdrawn the routes of this MUX: it announces nothing. */
  readonly drained?: true;
}

export interface MuxSiteItem {
  readonly kind: "site";
  /** Key of the flow hash: 8 bytes, one for the site. */
  readonly hashKey: Uint8Array;
  /** Key for messages between MUXes, 16 bytes. Absent: MUXes send each other none. */
  readonly muxKey?: Uint8Array;
}

export type MuxChange =
  | { readonly op: "upsert"; readonly item: MuxItem }
  | { readonly op: "remove"; readonly key: string };

/** Number of SNAT port ranges of a VIP and protocol. */
const RANGES = 8_192;

/**
 * Returns the key under which a MUX stores an item. For a SNAT range it is a number: a MUX has hundreds of thousands of
 * them, and their keys as texts would take most of its time and memory.
 */
export const muxStoreKey = (item: MuxItem): string | number =>
  item.kind === "snat" && item.range < RANGES ? rangeNumber(item.vipId, item.protocol, item.range) : muxItemKey(item);

/** Like `muxStoreKey`, for the item with this `muxItemKey`. */
export function muxStoreKeyOf(key: string): string | number {
  if (!key.startsWith("snat/")) return key;
  const [, vipId, protocol, range] = key.split("/").map(Number) as [number, number, number, number];
  return range < RANGES ? rangeNumber(vipId, protocol, range) : key;
}

/** `protocol` is 6 or 17. */
const rangeNumber = (vipId: number, protocol: number, range: number): number =>
  (vipId * 2 + (protocol >> 4)) * RANGES + range;

/** Returns the SNAT range whose `muxStoreKey` is this number. */
export function rangeOfStoreKey(key: number, dipId: DipId): MuxSnatItem {
  const space = Math.floor(key / RANGES);
  const vipId = Math.floor(space / 2) as VipId;
  return { kind: "snat", vipId, protocol: space % 2 === 0 ? 6 : 17, range: key % RANGES, dipId };
}

/**
 * Returns the item's key: "vip/3", "rule/3/6/80", "pool/2", "dip/7", "snat/3/6/1290", "nat/3/6/50001", "mux/1", "site".
 */
export function muxItemKey(item: MuxItem): string {
  switch (item.kind) {
    case "vip":
      return `vip/${item.vipId}`;
    case "rule":
      return `rule/${item.vipId}/${item.protocol}/${item.port}`;
    case "nat":
      return `nat/${item.vipId}/${item.protocol}/${item.port}`;
    case "pool":
      return `pool/${item.poolId}`;
    case "dip":
      return `dip/${item.dipId}`;
    case "snat":
      return `snat/${item.vipId}/${item.protocol}/${item.range}`;
    case "mux":
      return `mux/${item.muxId}`;
    case "site":
      return "site";
    default:
      return assertNever(item);
  }
}
