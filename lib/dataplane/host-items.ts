/**
 * The items that the control plane sends to a Host Agent: the part of the replicated state at one log index that
 * concerns this host's own DIPs. As in `mux-items.ts`, an absent field has its default.
 */
import type { DipId, IpAddress, MuxId, PoolId, VipId } from "../core/brands.js";
import type { Destinations } from "../core/destinations.js";
import type { RulePorts } from "../core/rule-ports.js";
import { assertNever } from "../core/assert.js";
import type { Distribution } from "./flow-hash.js";
import type { ActiveMember, Dispatch, PortProtocol } from "./mux-items.js";
import type { HealthCheckProtocol, HealthCheckSettings } from "../core/health-check-protocols.js";
import type { SecurityRuleItem } from "./security-rule.js";

export type { SecurityRuleItem };

export type HostItem =
  | HostDipItem
  | HostEndpointItem
  | HostOutboundItem
  | HostRangeItem
  | HostRecallItem
  | HealthCheckItem
  | HostGateItem
  | HostGroupItem
  | HostMuxItem
  | HostInternalItem
  | HostRuleItem
  | HostTableItem
  | HostOwnerItem
  | HostMirrorItem
  | HostMirrorSourceItem
  | HostSiteItem;

/** A DIP on this host. */
export interface HostDipItem {
  readonly kind: "dip";
  readonly dipId: DipId;
  readonly address: IpAddress;
  readonly locator: IpAddress;
  readonly tenant: string;
  /** Identity that the host has declared for the backend. Absent: none. */
  readonly identity?: string;
  /**
   * Present for a *port DIP*, one of a pool's several members on one backend. Its packets use the interface of that
   * backend's DIP, which has the same address and locator.
   */
  readonly backendId?: DipId;
  /**
   * Present for a *carrier DIP*: the DIP of the agentless member that it represents on this host. `address` is the
   * backend's, and `locator` the host's. The host reaches the backend by ordinary routing, from its own address.
   */
  readonly memberId?: DipId;
  /** Keys of the security groups of its pools, "tenant/name". Absent: all packets are allowed. */
  readonly groups?: readonly string[];
  /**
   * Key of the DIP's host, 16 bytes, that signs FastPath messages about its flows. Absent: no such message is accepted.
   */
  readonly fastpathKey?: Uint8Array;
}

/**
 * Packets to VIP:port are translated to DIP:dipPort. Key: vip, protocol, port, dipId, since a host may run several
 * members of a pool. Port 0 with dipPort 0: every port without its own endpoint, unchanged.
 */
export interface HostEndpointItem {
  readonly kind: "endpoint";
  readonly vipId: VipId;
  readonly vip: IpAddress;
  readonly protocol: PortProtocol;
  readonly port: number;
  readonly dipId: DipId;
  readonly dipPort: number;
  /** The backend has the VIP itself, so packets reach it with the VIP as destination (no DNAT). */
  readonly floating?: true;
  /**
   * Flows of a member to itself through the VIP are dropped. Absent: the agent translates their source to an address of
   * its own.
   */
  readonly hairpin?: "drop";
  /** Seconds without a packet after which a flow ends. Absent: the agent's default for the protocol. */
  readonly idleSeconds?: number;
  /** False: an idle TCP flow expires silently. Absent: both ends get a reset. */
  readonly idleReset?: false;
  readonly fastpath?: false;
  /** The DIP has been drained: flows through this endpoint end, and no new ones begin. */
  readonly ended?: true;
  /** Keys of the security groups of the VIP, "tenant/name". Absent: all packets are allowed. */
  readonly groups?: readonly string[];
  /** Only clients that the tenant's `regionGroup` allows may use the endpoint. Absent: all clients. */
  readonly regionOnly?: true;
  /** Present in a pool with one active member: the endpoint accepts packets only while its `HostGateItem` is open. */
  readonly poolId?: PoolId;
  /** Last port of a port range; ports are not translated. An endpoint whose `port` matches exactly has precedence. */
  readonly endPort?: number;
  /** UDP only: a flow that the backend begins from `dipPort` leaves from the VIP's port (`claimed-flows.ts`). */
  readonly sendFirst?: true;
}

/** Lets packets reach a DIP only while it is the active member of its `singleActive` pool. Key: poolId, dipId. */
export interface HostGateItem {
  readonly kind: "gate";
  readonly poolId: PoolId;
  readonly dipId: DipId;
  readonly active: ActiveMember;
  /** The member gets no packets while its health checks fail. */
  readonly onlyUp?: true;
  readonly commands?: GateCommands;
  /** Present for a carrier DIP: the DIP of its agentless member, to compare with `active.dipId`. */
  readonly memberId?: DipId;
}

/** The `commands` of a pool, and the values passed to them. A port is 0 if the member specifies none. */
export interface GateCommands {
  readonly promote?: string;
  readonly demote?: string;
  readonly timeoutSeconds: number;
  readonly coldStandby?: true;
  /** Port of the gate's own member. */
  readonly port: number;
  /** All current members of the pool. */
  readonly members: readonly { readonly dipId: DipId; readonly address: IpAddress; readonly port: number }[];
}

/** The DIP's own connections may use this VIP as source. */
export interface HostOutboundItem extends Destinations {
  readonly kind: "outbound";
  readonly dipId: DipId;
  readonly vipId: VipId;
  readonly vip: IpAddress;
  /**
   * All flows of a DIP use the same VIP. Absent: they are spread by destination over the VIPs that the DIP has ports
   * of.
   */
  readonly selection?: "paired";
  /** Mapping behaviour of RFC 4787 §4.1. Absent: address-and-port-dependent. */
  readonly udpMapping?: "endpointIndependent";
  readonly tcpIdleSeconds?: number;
  readonly udpIdleSeconds?: number;
  /** False: an idle TCP flow expires silently. */
  readonly idleReset?: false;
  /**
   * Treatment of a first packet that has no port after `queueSeconds`. Absent: its sender gets a reset or an ICMP
   * error.
   */
  readonly onExhaustion?: "drop";
  /** Time in s for which a flow's first packet waits for a free SNAT port, 0..10. Absent: 3. */
  readonly queueSeconds?: number;
}

/** A health check from the host to its DIP, for one pool. Key: poolId, dipId. */
export interface HealthCheckItem extends HealthCheckSettings {
  readonly kind: "probe";
  readonly poolId: PoolId;
  readonly dipId: DipId;
  readonly protocol: HealthCheckProtocol;
  /** 0 only for a command, if the member serves on no single port. */
  readonly port: number;
  readonly intervalSeconds: number;
  readonly timeoutSeconds: number;
  /** Consecutive successes after which a backend is healthy, and failures after which it is unhealthy; 1..10. */
  readonly healthyThreshold: number;
  readonly unhealthyThreshold: number;
  /** Every port of `served` must be open, too. */
  readonly allPorts?: true;
  /** Backend ports of the pool's rules. Absent: there are none, or neither `allPorts` nor floating IP needs them. */
  readonly served?: readonly ServedPort[];
}

export interface ServedPort {
  readonly protocol: PortProtocol;
  /** 0: all ports. */
  readonly port: number;
  /** With floating IP, the address at which the member serves. Absent: its own. */
  readonly vip?: IpAddress;
}

/**
 * Key of the group that allows the networks of a tenant's region. No SecurityGroup has it, because a name has no dot.
 */
export const regionGroup = (tenant: string): string => `${tenant}/.region`;

/** A security group that one of the host's DIPs or endpoints refers to. */
export interface HostGroupItem {
  readonly kind: "group";
  /** "tenant/name". */
  readonly group: string;
  readonly rules: readonly SecurityRuleItem[];
}

/** The DIP owns ports [range * 8, range * 8 + 8) of the VIP. */
export interface HostRangeItem {
  readonly kind: "range";
  readonly vipId: VipId;
  readonly vip: IpAddress;
  readonly protocol: PortProtocol;
  /** port >> 3, integer 128..8191. */
  readonly range: number;
  readonly dipId: DipId;
}

/** Ranges that the Managers recall: no new flow uses them, and the agent releases them when their flows have ended. */
export interface HostRecallItem {
  readonly kind: "recall";
  readonly dipId: DipId;
  readonly vipId: VipId;
  readonly vip: IpAddress;
  readonly protocol: PortProtocol;
  /** As in `HostRangeItem`, ascending. */
  readonly ranges: readonly number[];
  /** Number of further ranges to release, of the host's choice. Absent: none. */
  readonly surplus?: number;
}

/** The agent accepts encapsulated packets from these outer sources. */
export interface HostMuxItem {
  readonly kind: "mux";
  readonly muxId: MuxId;
  readonly address: IpAddress;
  /** Absent: this MUX does not reach IPv6 locators. */
  readonly addressIpv6?: IpAddress;
  /** Subnets of the MUX's additional interfaces that have VIPs. Hosts reply to clients there. Absent: none. */
  readonly subnets?: readonly string[];
  /** True after a clean shutdown. The item stays, because the MUX may be back before this host gets an update. */
  readonly stopped?: boolean;
}

/** Flows to destinations in this prefix are not source-NATed: other DIPs of the tenant's address spaces. */
export interface HostInternalItem {
  readonly kind: "internal";
  /** CIDR text, "10.0.0.0/8". */
  readonly prefix: string;
  /** Tenant whose flows this concerns. Absent: all tenants. */
  readonly tenant?: string;
}

/**
 * Assigns TCP flows to VIP:port to the Maglev tables of a pool. Sent for pools in which a DIP of the host owns slots,
 * or has owned some. Port 0: all ports without a rule of their own. Key: poolId, vipId, port, udp; a VIP's port has one
 * pool at a time.
 */
export interface HostRuleItem {
  readonly kind: "rule";
  readonly poolId: PoolId;
  readonly vipId: VipId;
  readonly vip: IpAddress;
  readonly port: number;
  /** Last port of a range. */
  readonly endPort?: number;
  /** Absent: five-tuple. */
  readonly distribution?: Exclude<Distribution, 0>;
  /** True: the rule is for UDP, not TCP. Only with sticky clients or a shared locator, and never with port 0. */
  readonly udp?: true;
  /** The pool's `dispatch`. Never with `udp`, or with port 0. */
  readonly dispatch?: Dispatch;
  /** The pool's `affinitySeconds`. Only with `distribution`. */
  readonly affinitySeconds?: number;
}

/**
 * The members that get the new flows of a pool in one revision, current or older; the highest revision is the newest.
 * The host computes the Maglev table from them.
 */
export interface HostTableItem {
  readonly kind: "table";
  readonly poolId: PoolId;
  readonly revision: number;
  /** Determines the size of the table, see `maglev.ts`. */
  readonly maxMembers: number;
  /** Members of weight above 0. */
  readonly members: readonly TableMember[];
}

export interface TableMember {
  readonly dipId: DipId;
  readonly weight: number;
  /** As in `MuxPoolMember`. */
  readonly memberId?: DipId;
}

/**
 * Locator of a member that owns or has owned Maglev slots. For second chance, the host forwards segments to this
 * locator if the member may have their connection, and accepts segments from it.
 */
export interface HostOwnerItem {
  readonly kind: "owner";
  readonly poolId: PoolId;
  readonly dipId: DipId;
  readonly locator: IpAddress;
  /** The member is down, so its UDP flows move to other members. Only in pools whose members share a locator. */
  readonly down?: true;
  /** Maximum number of the member's open connections, through all rules with `dispatch`. Absent: no limit. */
  readonly maxConnections?: number;
}

/** The host copies all packets of this DIP's backend, and sends the copies to another backend of the tenant. */
export interface HostMirrorItem {
  readonly kind: "mirror";
  readonly dipId: DipId;
  /** The backend that gets the copies. It may be on the same host. */
  readonly target: DipId;
  readonly targetAddress: IpAddress;
  readonly targetLocator: IpAddress;
  /** Time at which the host stops copying, as `parseUtcTime` reads it. */
  readonly until: string;
  /** VXLAN network identifier of the copies. */
  readonly vni: number;
  /** Maximum number of bytes copied of a packet. */
  readonly packetBytes: number;
  readonly packetsPerSecond: number;
}

/** The backend of this DIP accepts mirrored packets that arrive with this outer source. */
export interface HostMirrorSourceItem {
  readonly kind: "mirror-source";
  readonly dipId: DipId;
  readonly locator: IpAddress;
}

export interface HostSiteItem {
  readonly kind: "site";
  /** Key of the flow hash: 8 bytes, one for the site. */
  readonly hashKey: Uint8Array;
}

/** Returns a function that maps a port DIP among these items to its backend, and other DIPs to themselves. */
export function backendsIn(items: readonly HostItem[]): (dipId: DipId) => DipId {
  const ids = new Map(
    items.flatMap((item) => (item.kind === "dip" && item.backendId ? [[item.dipId, item.backendId]] : [])),
  );
  return (dipId) => ids.get(dipId) ?? dipId;
}

export const hasManyPorts = ({ port, endPort }: HostEndpointItem): boolean => port === 0 || endPort !== undefined;

/** Returns the backend ports of an endpoint for one port or a port range. */
export const dipPortsOf = ({ port, endPort, dipPort }: HostEndpointItem): RulePorts =>
  endPort === undefined ? { port: dipPort } : { port, endPort };

export type HostChange =
  | { readonly op: "upsert"; readonly item: HostItem }
  | { readonly op: "remove"; readonly key: string };

/**
 * Returns the item's key: "dip/7", "endpoint/3/6/80/7", "outbound/7/3", "range/3/6/1290", "recall/7/3/6", "probe/2/7",
 * "group/default/web", "mux/1", "internal/10.0.0.0/8", "rule/2/3/80", "table/2/5", "owner/2/7", "mirror/7",
 * "mirror-source/8/10.0.0.4", "site".
 */
export function hostItemKey(item: HostItem): string {
  switch (item.kind) {
    case "dip":
      return `dip/${item.dipId}`;
    case "endpoint":
      return `endpoint/${item.vipId}/${item.protocol}/${item.port}/${item.dipId}`;
    case "outbound":
      return `outbound/${item.dipId}/${item.vipId}`;
    case "range":
      return `range/${item.vipId}/${item.protocol}/${item.range}`;
    case "recall":
      return `recall/${item.dipId}/${item.vipId}/${item.protocol}`;
    case "probe":
      return `probe/${item.poolId}/${item.dipId}`;
    case "gate":
      return `gate/${item.poolId}/${item.dipId}`;
    case "group":
      return `group/${item.group}`;
    case "mux":
      return `mux/${item.muxId}`;
    case "internal":
      return item.tenant === undefined ? `internal/${item.prefix}` : `internal/${item.prefix}/${item.tenant}`;
    case "rule":
      return `rule/${item.poolId}/${item.vipId}/${item.port}${item.udp === true ? "/udp" : ""}`;
    case "table":
      return `table/${item.poolId}/${item.revision}`;
    case "owner":
      return `owner/${item.poolId}/${item.dipId}`;
    case "mirror":
      return `mirror/${item.dipId}`;
    case "mirror-source":
      return `mirror-source/${item.dipId}/${item.locator}`;
    case "site":
      return "site";
    default:
      return assertNever(item);
  }
}
