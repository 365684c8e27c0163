/**
 * The items that the control plane sends to a MUX. The MUX's tables are a projection of the replicated state at one log
 * index: a set of items, each with its own key. A change either replaces the item with the same key, or removes a key.
 * All MUXes of a site have the same items.
 *
 * Items are plain readonly objects with dense ids. Addresses are text here, and numbers in the tables. Each kind is
 * defined by a row of `item-fields.ts`, which gives its type, key and encoding. An absent field has its default.
 */
import type { DipId, VipId } from "../core/brands.js";
import type { ValueOf } from "../core/field-values.js";
import type { Distribution } from "./flow-hash.js";
import * as field from "./item-fields.js";
import { MEMBER_FACTS } from "./member-facts.js";
import { PLACEMENT } from "./placement.js";
import { SECURITY_RULE } from "./security-rule.js";

/** Transport protocols with ports, as IANA numbers: 6 TCP, 17 UDP. */
export type PortProtocol = 6 | 17;

/** Protocol of a rule. 0 means every protocol, and is allowed only with port 0. */
export type RuleProtocol = 0 | PortProtocol;

export type MuxItem = ValueOf<typeof MUX_ROWS> | MuxSnatItem;

/** Which packets to a VIP the MUX answers itself. */
export type VipAnswers = ValueOf<typeof ANSWERS>;
const ANSWERS = field.record({
  ping: field.flag,
  /** Pings are answered only while one of these pools has a member that is up. Empty: always. */
  poolIds: field.list(field.poolId),
  /** True: packets to closed ports are rejected, not silently dropped. */
  rejects: field.flag,
  /** Ordered inbound rules of the security groups and of the region. A client must pass each non-empty list. */
  security: field.list(SECURITY_RULE),
  region: field.list(SECURITY_RULE),
});

export type MuxVipItem = ValueOf<typeof VIP>;
const VIP = field.item("vip", ["vipId"], {
  vipId: field.vipId,
  address: field.address,
  /**
   * True if the MUXes announce routes to the VIP. They process its packets in any case, because routers may still have
   * the routes.
   */
  announced: field.flag,
  /** Weight of the VIP's tenant when a MUX is overloaded (Ananta §3.6.2), 2 or more. Absent: 1. */
  weight: field.unlessEmpty(field.number),
  /** Hash of the VIP's tenant, see `tenantTag` in `digest.ts`. Absent: unknown. */
  tenantTag: field.unlessEmpty(field.number),
  /** Absent below feature level 9: the MUX then answers no pings and rejects no closed ports. */
  answers: field.optional(ANSWERS),
  /** Which MUXes announce the VIP, and how. Absent: every MUX, as its settings say. */
  placement: field.optional(PLACEMENT),
});

export const DISTRIBUTION = field.unlessEmpty(field.oneOf<Exclude<Distribution, 0>>([1, 2], "distribution"));

const RULE_PROTOCOL: field.Field<RuleProtocol, number> = {
  read: (number, source) => (number === 0 ? 0 : field.protocol.read(number, source)),
};

const NO_FASTPATH: field.Field<false | undefined, boolean> = {
  wireName: "noFastpath",
  read: (isSet) => (isSet ? false : undefined),
  write: (fastpath: boolean) => !fastpath,
};

/**
 * Packets to VIP:port go to a member of the pool. Port 0 means all ports of the protocol, and with protocol 0 all
 * packets to the VIP. Such a rule applies only if no exact rule, inbound NAT or SNAT range has the port.
 */
export type MuxRuleItem = ValueOf<typeof RULE>;
const RULE = field.item(
  "rule",
  ["vipId", "protocol", "port"],
  {
    vipId: field.vipId,
    protocol: RULE_PROTOCOL,
    port: field.port,
    poolId: field.poolId,
    /** Absent: five-tuple. */
    distribution: DISTRIBUTION,
    /** Idle time in ms after which a trusted flow is removed. Absent: the MUX's default. */
    idleTimeoutMs: field.unlessEmpty(field.number),
    /** False: flows between VIPs do not use FastPath. */
    fastpath: NO_FASTPATH,
    /** The hash alone chooses the member of a TCP connection, whatever the pool says. */
    byHash: field.only(true),
  },
  ({ protocol, port }) => (protocol === 0 && port !== 0 ? "protocol 0 has no ports" : null),
);

/** Inbound NAT: VIP:port always leads to one DIP, whatever its health checks report. */
export type MuxNatItem = ValueOf<typeof NAT>;
const NAT = field.item("nat", ["vipId", "protocol", "port"], {
  vipId: field.vipId,
  protocol: field.protocol,
  port: field.port,
  dipId: field.dipId,
});

/**
 * How a member is chosen for TCP connections to a pool's single-port rules (docs/concepts/choosing-a-backend.md). An
 * empty object means that connections bypass the owner of their slot only if it has reached its `maxConnections`.
 */
export type Dispatch = ValueOf<typeof DISPATCH>;
export const DISPATCH = field.record({
  /** A SYN that its member refuses or does not answer goes to another one. */
  redispatch: field.only(true),
  /** Rules without client affinity prefer the member with the fewest open connections for its weight. */
  leastConnections: field.only(true),
  /** Time in which the share of a member that has come up rises to its full size. */
  slowStartSeconds: field.unlessEmpty(field.number),
});

/** The `ActiveTerm` of a pool with one active member. */
export type ActiveMember = ValueOf<typeof ACTIVE_MEMBER>;
export const ACTIVE_MEMBER = field.record({
  epoch: field.number,
  /** 0: no member has been active yet. */
  dipId: field.unchecked<DipId>(),
  /** The member does not serve yet, because its predecessor may still have flows. */
  waiting: field.only(true),
  /** Only the Managers choose the member, and it gets packets only while its host has their lease. */
  fenced: field.only(true),
});

/** The member accepts new flows. */
export const MEMBER_UP = 0;
/** The member's health checks fail: it gets no new flows, and its UDP flows move at once. */
export const MEMBER_DOWN = 1;
/** The member gets no new flows, and keeps those that it has. */
export const MEMBER_DRAINING = 2;
/** The member's remaining flows end: its drain is over, or another member is the active one. */
export const MEMBER_ENDED = 3;
export type MemberState = 0 | 1 | 2 | 3;

export type MuxPoolMember = ValueOf<typeof POOL_MEMBER>;
const POOL_MEMBER = field.record({
  dipId: field.dipId,
  /** Integer 0..1000. A member with 0 gets no new flows. */
  weight: field.number,
  /** Derived from the `MemberFacts` by `withStates`. Absent: up. */
  state: field.unlessEmpty(field.oneOf<Exclude<MemberState, 0>>([1, 2, 3], "member state")),
  backup: field.only(true),
  ...MEMBER_FACTS,
  /** Present for a carrier DIP: the DIP of its agentless member. All its carriers together have `weight`. */
  memberId: field.unlessEmpty(field.dipId),
});

/** Returns the DIP id that identifies the member in weights, ranks and terms: `memberId` for a carrier DIP. */
export const memberIdOf = ({ dipId, memberId }: Pick<MuxPoolMember, "dipId" | "memberId">): DipId => memberId ?? dipId;

export type MuxPoolItem = ValueOf<typeof POOL>;
const POOL = field.item("pool", ["poolId"], {
  poolId: field.poolId,
  /** Determines the size of the pool's Maglev table, see `maglev.ts`. */
  maxMembers: field.number,
  /** A set: the order has no meaning. */
  members: field.list(POOL_MEMBER),
  /** Backups serve if fewer than this many in 1,000 of the primaries are up. Absent: if no primary is up. */
  failoverPermille: field.unlessEmpty(field.number),
  /** If no member is up, new flows go to the least bad ones (fail open). Absent: new flows are dropped. */
  failOpen: field.only(true),
  /** TCP flows of a member that goes down are reset. Absent: they stay. UDP flows always move. */
  resetOnProbeDown: field.only(true),
  /** If no member accepts new flows, these get a TCP reset or "port unreachable". Absent: no answer. */
  rejects: field.only(true),
  /** Absent: all members that are up share the flows. */
  active: field.optional(ACTIVE_MEMBER),
  /** Absent: each connection goes to the owner of its Maglev slot, and stays there. */
  dispatch: field.optional(DISPATCH),
  /** Time for which rules with client affinity keep a client at its member (`sticky-clients.ts`). */
  affinitySeconds: field.unlessEmpty(field.number),
});

const DIP = field.item("dip", ["dipId"], {
  dipId: field.dipId,
  /** Outer destination of the DIP's packets, which leads to its host. */
  locator: field.address,
  /** Host of the DIP, whose key signs FastPath messages. Absent: the host gets none. */
  hostId: field.unlessEmpty(field.hostId),
  /** Hash of the DIP's tenant, as in `MuxVipItem`. */
  tenantTag: field.unlessEmpty(field.number),
});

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
export type MuxPeerItem = ValueOf<typeof PEER>;
const PEER = field.item("mux", ["muxId"], {
  muxId: field.muxId,
  name: field.text,
  incarnation: field.number,
  /** Outer source of its tunnel packets. */
  address: field.address,
  bootId: field.text,
  /** The MUX may announce VIPs once this log index is in force there. */
  joinedIndex: field.logIndex,
  /** An operator has withdrawn the routes of this MUX: it announces nothing. */
  drained: field.only(true),
});

const SITE = field.item("site", [], {
  /** Key of the flow hash: 8 bytes, one for the site. */
  hashKey: field.bytes,
  /** Key for messages between MUXes, 16 bytes. Absent: MUXes send each other none. */
  muxKey: field.unlessEmpty(field.bytes),
});

/** Definitions of all kinds of MUX items, except port ranges, which `mux-item-codec.ts` converts. */
export const MUX_ROWS = field.itemTable({ list: "mux_items", receiver: "MUX" }, [
  VIP,
  RULE,
  NAT,
  POOL,
  DIP,
  PEER,
  SITE,
]);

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

/** Packs a SNAT range's identity into one number, its `muxStoreKey`. `protocol` is 6 or 17. */
const rangeNumber = (vipId: number, protocol: number, range: number): number =>
  (vipId * 2 + (protocol >> 4)) * RANGES + range;

/** Returns the SNAT range whose `muxStoreKey` is this number. */
export function rangeOfStoreKey(key: number, dipId: DipId): MuxSnatItem {
  const space = Math.floor(key / RANGES);
  const vipId = Math.floor(space / 2) as VipId;
  return { kind: "snat", vipId, protocol: space % 2 === 0 ? 6 : 17, range: key % RANGES, dipId };
}

/** Returns the item's key, such as "vip/3", "rule/3/6/80", "snat/3/6/1290" or "site". */
export const muxItemKey = (item: MuxItem): string =>
  item.kind === "snat" ? `snat/${item.vipId}/${item.protocol}/${item.range}` : MUX_ROWS.key(item);
