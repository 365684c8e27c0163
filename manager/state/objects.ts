/**
 * Objects that operators write. They are declarative, applied as a whole and checked against a generation. Names are
 * unique per kind and tenant. Every field has an effect in the state machine and in a projection. `api/objects/schema`
 * checks ranges of values, and `apply` checks everything that depends on other objects.
 */
import type { SecurityRuleItem } from "../../lib/dataplane/host-items.js";
import type { DipId, IpAddress, LogIndex, PoolId, Port, VipId } from "../../lib/core/brands.js";
import type { MirrorSessionSpec } from "./mirrors/mirror-session.js";
import type { GlobalEndpointSpec } from "./regions/global-endpoint.js";
import type { VipFields } from "./vip-fields.js";

export type ObjectKind = "Tenant" | "SecurityGroup" | "BackendPool" | "Vip" | "GlobalEndpoint" | "MirrorSession";

/** Kinds in the order in which objects are stored: referenced objects come first. */
export const OBJECT_KINDS: readonly ObjectKind[] = [
  "Tenant",
  "SecurityGroup",
  "BackendPool",
  "Vip",
  "GlobalEndpoint",
  "MirrorSession",
];

/** True if MUXes use objects of this kind. The others are in force with the entry that stores them. */
export const isForMuxes = (kind: ObjectKind): boolean => kind !== "GlobalEndpoint" && kind !== "MirrorSession";

export interface ObjectRef {
  readonly kind: ObjectKind;
  /** Tenant of the object, by default `default`. For a Tenant its own name. */
  readonly tenant: string;
  /** RFC 1123 label: 1..63 characters of a-z, 0-9 and "-", not at either end. */
  readonly name: string;
}

/** Key such as "Vip/default/web", unique in the cluster. */
export const objectKey = (ref: ObjectRef): string => `${ref.kind}/${ref.tenant}/${ref.name}`;

/** Settings of a tenant. A tenant without an object has `TENANT_DEFAULTS`. */
export interface TenantSpec {
  /** Weight for the capacity of MUXes and for scarce SNAT ports, 1..1000. */
  readonly weight: number;
  /**
   * Canonical CIDR prefixes. If there are any, all DIPs must lie inside. Flows between DIPs of these spaces are not
   * source-NATed. The spaces of tenants may overlap.
   */
  readonly addressSpaces: readonly string[];
  /** Maximum number of VIPs; 0: no limit. */
  readonly maxVips: number;
  /** Maximum number of rules in one VIP, 1..1500. */
  readonly maxRulesPerVip: number;
  /** Canonical prefixes whose clients may use VIPs with `reach` region. Absent: none. */
  readonly regionNetworks?: readonly string[];
}

export const TENANT_DEFAULTS: TenantSpec = { weight: 1, addressSpaces: [], maxVips: 0, maxRulesPerVip: 1_500 };

/**
 * Stateful packet filter: replies of allowed flows pass. The matching rule with the lowest priority number decides.
 * Without a match the flow is denied.
 */
export interface SecurityGroupSpec {
  readonly rules: readonly SecurityRule[];
}

export interface SecurityRule extends SecurityRuleItem {
  /**
   * The other end: a CIDR prefix, "sg:NAME" (flows through a VIP with that group), or "probe" (the host's own probes).
   */
  readonly peer: string;
}

export interface BackendPoolSpec {
  readonly members: readonly PoolMember[];
  /** Maximum number of members, 1..655. It fixes the size of the Maglev table at creation. */
  readonly maxMembers: number;
  /** Backups serve when less than this percentage of the primaries is up; 0: when none is up. */
  readonly failoverPercent: number;
  /** New flows when no member is up: sent to all members, or dropped. */
  readonly allDown: "failOpen" | "drop";
  /** Open TCP flows of a member that goes down. UDP flows always move to another member. */
  readonly tcpOnDown: "persist" | "reset";
  /**
   * Time in seconds, 1..3600, after which open flows of a member end once it gets no new ones (its weight is 0, or it
   * has left the pool). 0: no limit.
   */
  readonly drainTimeoutSeconds: number;
  /** Health probe of the hosts; null: a DIP is up while its host is. */
  readonly probe: HealthProbe | null;
  /** Names of SecurityGroups of the same tenant that protect the DIPs; at most 5. */
  readonly securityGroups: readonly string[];
}

export interface PoolMember {
  /** Address of the machine. (tenant, address) identifies the DIP. */
  readonly dip: IpAddress;
  /** Port on the DIP; 0: the rule's backend port. */
  readonly port: Port;
  /** Share of new flows, 0..1000; 0: none. */
  readonly weight: number;
  readonly role: "primary" | "backup";
  /** State set by an operator, which overrides the probe. "none": the probe decides. */
  readonly adminState: "none" | "up" | "down";
}

export interface HealthProbe {
  readonly protocol: "tcp" | "http" | "https" | "udp";
  /** Port to probe; 0: the port that the member serves on. */
  readonly port: Port;
  /** Interval in seconds, 1..300. */
  readonly intervalSeconds: number;
  /** Timeout in seconds, 1..120, at most the interval. */
  readonly timeoutSeconds: number;
  /** Number of consecutive successes or failures that change the state, 1..10. */
  readonly healthyThreshold: number;
  readonly unhealthyThreshold: number;
  /** Path of the request, for http and https. */
  readonly path: string;
  /** Host header; "": the DIP's address. */
  readonly host: string;
  /** Expected status codes, "200" or "200-299"; 1 to 8 items. */
  readonly expectedStatus: readonly string[];
  /** For udp: the payload and the expected beginning of the answer, as hex digits. "" for `expect`: any answer. */
  readonly send: string;
  readonly expect: string;
}

export interface VipSpec extends VipFields {
  readonly address: IpAddress;
  /** "region": only clients in the `regionNetworks` of the tenant may use it. Absent: all clients. */
  readonly reach?: "region";
  /** Names of SecurityGroups of the same tenant; at most 5. */
  readonly securityGroups: readonly string[];
  /** Action of the Managers when the VIP overloads the MUXes. */
  readonly overload: VipOverload;
  readonly rules: readonly VipRule[];
  readonly inboundNat: readonly InboundNatRule[];
  /** Source NAT for flows that members of these pools open; null: none. */
  readonly outbound: VipOutbound | null;
}

export interface VipOverload {
  /** `blackhole`: the VIP is withdrawn from all MUXes for some time. `none`: it is never withdrawn. */
  readonly action: "blackhole" | "none";
  /** Duration of the first withdrawal in seconds, 30..86400. */
  readonly restoreAfterSeconds: number;
}

export interface VipRule {
  readonly name: string;
  /** Protocol. "all": every protocol, with port 0. */
  readonly protocol: "tcp" | "udp" | "tcp_udp" | "all";
  /** Port 1..65535; (protocol, port) is unique within a VIP. 0 with protocol "all". */
  readonly port: Port;
  /** Name of a BackendPool of the same tenant. */
  readonly pool: string;
  /** Port on the DIPs, 1..65535. If the operator leaves it out, the API sets it to `port`. 0 with protocol "all". */
  readonly backendPort: Port;
  readonly distribution: "fiveTuple" | "clientIpProtocol" | "clientIp";
  /** True keeps the VIP as destination address: the machine itself has it. */
  readonly floatingIp: boolean;
  /** Idle time in seconds after which a flow ends, 10..86400; 0: the default of the data path. */
  readonly idleSeconds: number;
  /** True sends a reset to both ends when an idle TCP flow ends. */
  readonly idleReset: boolean;
  readonly fastpath: boolean;
}

/**
 * Inbound NAT: one port of the VIP for each member of a pool, whatever its health. The log assigns the ports, and
 * members keep them.
 */
export interface InboundNatRule {
  readonly name: string;
  readonly protocol: "tcp" | "udp";
  /** Port range such as "50000-50099". */
  readonly ports: string;
  readonly pool: string;
  readonly backendPort: Port;
}

export interface VipOutbound {
  /** Names of BackendPools of the same tenant. */
  readonly pools: readonly string[];
  /** Number of ports guaranteed to each member, per protocol: a multiple of 8 in 0..64512. */
  readonly minPorts: number;
  /** Maximum number of ports that one DIP may own on this VIP and protocol: a multiple of 8 in 8..64512. */
  readonly maxPorts: number;
  /** Choice among several VIPs. "spread": by destination; "paired": a DIP always uses the same VIP. */
  readonly selection: "spread" | "paired";
  /** Mapping behaviour of UDP (RFC 4787 §4.1). */
  readonly udpMapping: "addressPortDependent" | "endpointIndependent";
  /** Idle times in seconds, 60..86400 for TCP and 10..3600 for UDP; 0: the default of the data path. */
  readonly tcpIdleSeconds: number;
  readonly udpIdleSeconds: number;
  readonly idleReset: boolean;
  /** Treatment of a first packet that has no port after `queueSeconds` (0..10). */
  readonly onExhaustion: "reset" | "drop";
  readonly queueSeconds: number;
}

export type ObjectSpec =
  | { readonly kind: "Tenant"; readonly spec: TenantSpec }
  | { readonly kind: "SecurityGroup"; readonly spec: SecurityGroupSpec }
  | { readonly kind: "BackendPool"; readonly spec: BackendPoolSpec }
  | { readonly kind: "Vip"; readonly spec: VipSpec }
  | { readonly kind: "GlobalEndpoint"; readonly spec: GlobalEndpointSpec }
  | { readonly kind: "MirrorSession"; readonly spec: MirrorSessionSpec };

interface StoredObject<Kind extends ObjectKind, Spec> {
  readonly ref: ObjectRef & { readonly kind: Kind };
  readonly labels: Readonly<Record<string, string>>;
  /** Configuration that the operator has written. Host Agents get it as soon as it is committed. */
  readonly spec: Spec;
  /**
   * Configuration that MUXes use; null until the first activation. It differs from `spec` between the two log entries
   * of a change.
   */
  readonly active: Spec | null;
  /** Number of the change of spec or labels, from 1. */
  readonly generation: number;
  readonly createdIndex: LogIndex;
  /** Log entry that stored the current `spec`. */
  readonly updatedIndex: LogIndex;
  /** Log entry that activated `active`; 0: none. */
  readonly activeIndex: LogIndex;
}

export type StoredTenant = StoredObject<"Tenant", TenantSpec>;
export type StoredGroup = StoredObject<"SecurityGroup", SecurityGroupSpec>;
export type StoredPool = StoredObject<"BackendPool", BackendPoolSpec> & { readonly poolId: PoolId };
export type StoredVip = StoredObject<"Vip", VipSpec> & {
  readonly vipId: VipId;
  /** Ports of inbound NAT by rule name and member. A DIP keeps its port while it is a member in either version. */
  readonly natPorts: readonly NatPort[];
};
export type StoredGlobalEndpoint = StoredObject<"GlobalEndpoint", GlobalEndpointSpec>;
export type StoredMirrorSession = StoredObject<"MirrorSession", MirrorSessionSpec>;
/** Stored object. A deleted one stays with `deleting` true until MUXes have dropped it (its deletion is activated). */
export type AnyStoredObject = (
  | StoredTenant
  | StoredGroup
  | StoredPool
  | StoredVip
  | StoredGlobalEndpoint
  | StoredMirrorSession
) & { readonly deleting: boolean };

export interface NatPort {
  readonly rule: string;
  readonly dip: IpAddress;
  readonly port: Port;
}

/** A DIP that a pool names, a host runs, or both. */
export interface Dip {
  readonly dipId: DipId;
  readonly tenant: string;
  readonly address: IpAddress;
}
