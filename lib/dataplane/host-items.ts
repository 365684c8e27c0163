/**
 * The items that the control plane sends to a Host Agent: the part of the replicated state at one log index that
 * concerns this host's own DIPs. As in `mux-items.ts`, each kind is a row, and an absent field has its default.
 */
import type { DipId, IpAddress, VipId } from "../core/brands.js";
import type { Destinations } from "../core/destinations.js";
import type { RulePorts } from "../core/rule-ports.js";
import type { ValueOf } from "../core/field-values.js";
import { HEALTH_CHECK_PROTOCOL_NAMES, type HealthCheckSettings } from "../core/health-check-protocols.js";
import * as field from "./item-fields.js";
import { MAGLEV_SIZE_MAX } from "./maglev.js";
import { ACTIVE_MEMBER, DISPATCH, DISTRIBUTION, memberIdOf, type PortProtocol } from "./mux-items.js";
import { SECURITY_RULE, type SecurityRuleItem } from "./security-rule.js";

export type { SecurityRuleItem };

export type HostItem = ValueOf<typeof HOST_ROWS> | HostRangeItem;

/** A DIP on this host. */
export type HostDipItem = ValueOf<typeof DIP>;
const DIP = field.item("dip", ["dipId"], {
  dipId: field.dipId,
  address: field.address,
  locator: field.address,
  tenant: field.text,
  /** Identity that the host has declared for the backend. Absent: none. */
  identity: field.unlessEmpty(field.text),
  /**
   * Present for a *port DIP*, one of a pool's several members on one backend. Its packets use the interface of that
   * backend's DIP, which has the same address and locator.
   */
  backendId: field.unlessEmpty(field.dipId),
  /**
   * Present for a *carrier DIP*: the DIP of the agentless member that it represents on this host. `address` is the
   * backend's, and `locator` the host's. The host reaches the backend by ordinary routing, from its own address.
   */
  memberId: field.unlessEmpty(field.dipId),
  /** Keys of the security groups of its pools, "tenant/name". Absent: all packets are allowed. */
  groups: field.unlessEmpty(field.texts),
  /**
   * Key of the DIP's host, 16 bytes, that signs FastPath messages about its flows. Absent: no such message is accepted.
   */
  fastpathKey: field.unlessEmpty(field.bytes),
});

/**
 * Packets to VIP:port are translated to DIP:dipPort. The key includes the DIP, since a host may run several
 * members of a pool. Port 0 with dipPort 0: every port without its own endpoint, unchanged.
 */
export type HostEndpointItem = ValueOf<typeof ENDPOINT>;
const ENDPOINT = field.item("endpoint", ["vipId", "protocol", "port", "dipId"], {
  vipId: field.vipId,
  vip: field.address,
  protocol: field.protocol,
  port: field.number,
  dipId: field.dipId,
  dipPort: field.number,
  /** The backend has the VIP itself, so packets reach it with the VIP as destination (no DNAT). */
  floating: field.only(true),
  /**
   * Flows of a member to itself through the VIP are dropped. Absent: the agent translates their source to an address of
   * its own.
   */
  hairpin: field.optional(field.oneOf(["drop"])),
  /** Seconds without a packet after which a flow ends. Absent: the agent's default for the protocol. */
  idleSeconds: field.optional(field.number),
  /** False: an idle TCP flow expires silently. Absent: both ends get a reset. */
  idleReset: field.only(false),
  fastpath: field.only(false),
  /** The DIP has been drained: flows through this endpoint end, and no new ones begin. */
  ended: field.only(true),
  /** Keys of the security groups of the VIP, "tenant/name". Absent: all packets are allowed. */
  groups: field.unlessEmpty(field.texts),
  /** Only clients that the tenant's `regionGroup` allows may use the endpoint. Absent: all clients. */
  regionOnly: field.only(true),
  /** UDP only: a flow that the backend begins from `dipPort` leaves from the VIP's port (`claimed-flows.ts`). */
  sendFirst: field.only(true),
  /** Last port of a port range; ports are not translated. An endpoint whose `port` matches exactly has precedence. */
  endPort: field.unlessEmpty(field.port),
  /** Present in a pool with one active member: the endpoint accepts packets only while its `HostGateItem` is open. */
  poolId: field.unlessEmpty(field.poolId),
});

/** The `commands` of a pool, and the values passed to them. A port is 0 if the member specifies none. */
export type GateCommands = ValueOf<typeof GATE_COMMANDS>;
const GATE_COMMANDS = field.record({
  promote: field.unlessEmpty(field.text),
  demote: field.unlessEmpty(field.text),
  coldStandby: field.only(true),
  timeoutSeconds: field.number,
  /** Port of the gate's own member. */
  port: field.number,
  /** All current members of the pool. */
  members: field.list(field.record({ dipId: field.dipId, address: field.address, port: field.number })),
});

/** Lets packets reach a DIP only while it is the active member of its `singleActive` pool. */
export type HostGateItem = ValueOf<typeof GATE>;
const GATE = field.item("gate", ["poolId", "dipId"], {
  poolId: field.poolId,
  dipId: field.dipId,
  /** Present for a carrier DIP: the DIP of its agentless member, to compare with `active.dipId`. */
  memberId: field.unlessEmpty(field.dipId),
  active: ACTIVE_MEMBER,
  /** The member gets no packets while its health checks fail. */
  onlyUp: field.only(true),
  commands: field.optional(GATE_COMMANDS),
});

const DESTINATIONS = {
  destinations: field.unlessEmpty(field.texts),
  except: field.unlessEmpty(field.texts),
  priority: field.optional(field.number),
} satisfies field.FieldsFor<Destinations>;

/** The DIP's own connections may use this VIP as source. */
export type HostOutboundItem = ValueOf<typeof OUTBOUND>;
const OUTBOUND = field.item("outbound", ["dipId", "vipId"], {
  dipId: field.dipId,
  vipId: field.vipId,
  vip: field.address,
  /**
   * All flows of a DIP use the same VIP. Absent: they are spread by destination over the VIPs that the DIP has ports
   * of.
   */
  selection: field.optional(field.oneOf(["paired"])),
  /** Mapping behaviour of RFC 4787 §4.1. Absent: address-and-port-dependent. */
  udpMapping: field.optional(field.oneOf(["endpointIndependent"])),
  tcpIdleSeconds: field.optional(field.number),
  udpIdleSeconds: field.optional(field.number),
  /** False: an idle TCP flow expires silently. */
  idleReset: field.only(false),
  /**
   * Treatment of a first packet that has no port after `queueSeconds`. Absent: its sender gets a reset or an ICMP
   * error.
   */
  onExhaustion: field.optional(field.oneOf(["drop"])),
  /** Time in s for which a flow's first packet waits for a free SNAT port, 0..10. Absent: 3. */
  queueSeconds: field.optional(field.number),
  ...DESTINATIONS,
});

export type ServedPort = ValueOf<typeof SERVED_PORT>;
const SERVED_PORT = field.record({
  protocol: field.protocol,
  /** 0: all ports. */
  port: field.number,
  /** With floating IP, the address at which the member serves. Absent: its own. */
  vip: field.unlessEmpty(field.address),
});

const HEALTH_CHECK_SETTINGS = {
  path: field.optional(field.text),
  host: field.optional(field.text),
  expectedStatus: field.unlessEmpty(field.texts),
  send: field.optional(field.text),
  expect: field.optional(field.text),
  sendText: field.optional(field.text),
  expectText: field.optional(field.text),
  service: field.optional(field.text),
  query: field.optional(field.text),
  queryType: field.optional(field.text),
  command: field.optional(field.text),
  login: field.optional(field.text),
} satisfies field.FieldsFor<HealthCheckSettings>;

/** A health check from the host to its DIP, for one pool. */
export type HealthCheckItem = ValueOf<typeof HEALTH_CHECK>;
const HEALTH_CHECK = field.item("probe", ["poolId", "dipId"], {
  poolId: field.poolId,
  dipId: field.dipId,
  protocol: field.oneOf(HEALTH_CHECK_PROTOCOL_NAMES),
  /** 0 only for a command, if the member serves on no single port. */
  port: field.number,
  intervalSeconds: field.number,
  timeoutSeconds: field.number,
  /** Consecutive successes after which a backend is healthy, and failures after which it is unhealthy; 1..10. */
  healthyThreshold: field.number,
  unhealthyThreshold: field.number,
  ...HEALTH_CHECK_SETTINGS,
  /** Every port of `served` must be open, too. */
  allPorts: field.only(true),
  /** Backend ports of the pool's rules. Absent: there are none, or neither `allPorts` nor floating IP needs them. */
  served: field.unlessEmpty(field.list(SERVED_PORT)),
});

/**
 * Key of the group that allows the networks of a tenant's region. No SecurityGroup has it, because a name has no dot.
 */
export const regionGroup = (tenant: string): string => `${tenant}/.region`;

/** A security group that one of the host's DIPs or endpoints refers to. */
export type HostGroupItem = ValueOf<typeof GROUP>;
const GROUP = field.item("group", ["group"], {
  /** "tenant/name". */
  group: field.text,
  rules: field.list(SECURITY_RULE),
});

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
export type HostRecallItem = ValueOf<typeof RECALL>;
const RECALL = field.item("recall", ["dipId", "vipId", "protocol"], {
  dipId: field.dipId,
  vipId: field.vipId,
  vip: field.address,
  protocol: field.protocol,
  /** As in `HostRangeItem`, ascending. */
  ranges: field.list(field.number),
  /** Number of further ranges to release, of the host's choice. Absent: none. */
  surplus: field.unlessEmpty(field.number),
});

/** The agent accepts encapsulated packets from these outer sources. */
export type HostMuxItem = ValueOf<typeof MUX>;
const MUX = field.item("mux", ["muxId"], {
  muxId: field.muxId,
  address: field.address,
  /** Absent: this MUX does not reach IPv6 locators. */
  addressIpv6: field.unlessEmpty(field.address),
  /** Subnets of the MUX's additional interfaces that have VIPs. Hosts reply to clients there. Absent: none. */
  subnets: field.unlessEmpty(field.texts),
  /** True after a clean shutdown. The item stays, because the MUX may be back before this host gets an update. */
  stopped: field.only(true),
});

/** Flows to destinations in this prefix are not source-NATed: other DIPs of the tenant's address spaces. */
const INTERNAL = field.item("internal", ["prefix", "tenant"], {
  /** CIDR text, "10.0.0.0/8". */
  prefix: field.text,
  /** Tenant whose flows this concerns. Absent: all tenants. */
  tenant: field.optional(field.text),
});

/**
 * Assigns TCP flows to VIP:port to the Maglev tables of a pool. Sent for pools in which a DIP of the host owns slots,
 * or has owned some. Port 0: all ports without a rule of their own. A VIP's port has one pool at a time.
 */
export type HostRuleItem = ValueOf<typeof RULE>;
const RULE = field.item("rule", ["poolId", "vipId", "port", "udp"], {
  poolId: field.poolId,
  vipId: field.vipId,
  vip: field.address,
  port: field.port,
  /** Absent: five-tuple. */
  distribution: DISTRIBUTION,
  /** Last port of a range. */
  endPort: field.unlessEmpty(field.port),
  /** True: the rule is for UDP, not TCP. Only with sticky clients or a shared locator, and never with port 0. */
  udp: field.only(true),
  /** The pool's `dispatch`. Never with `udp`, or with port 0. */
  dispatch: field.optional(DISPATCH),
  /** The pool's `affinitySeconds`. Only with `distribution`. */
  affinitySeconds: field.unlessEmpty(field.number),
});

export type TableMember = ValueOf<typeof TABLE_MEMBER>;
const TABLE_MEMBER = field.record({
  dipId: field.dipId,
  weight: field.number,
  /** As in `MuxPoolMember`. */
  memberId: field.unlessEmpty(field.dipId),
});

/**
 * The members that get the new flows of a pool in one revision, current or older; the highest revision is the newest.
 * The host computes the Maglev table from them.
 */
export type HostTableItem = ValueOf<typeof TABLE>;
const TABLE = field.item(
  "table",
  ["poolId", "revision"],
  {
    poolId: field.poolId,
    revision: field.number,
    /** Determines the size of the table, see `maglev.ts`. */
    maxMembers: field.number,
    /** Members of weight above 0. */
    members: field.list(TABLE_MEMBER),
  },
  ({ maxMembers, members }) => tableProblem(maxMembers, members),
);

function tableProblem(maxMembers: number, members: readonly TableMember[]): string | null {
  const fits = maxMembers >= 1 && maxMembers <= MAGLEV_SIZE_MAX && new Set(members.map(memberIdOf)).size <= maxMembers;
  const haveWeights = members.every(({ weight }) => weight >= 1);
  return fits && haveWeights ? null : "a table has 1 to max_members members of weight above 0";
}

/**
 * Locator of a member that owns or has owned Maglev slots. For second chance, the host forwards segments to this
 * locator if the member may have their connection, and accepts segments from it.
 */
export type HostOwnerItem = ValueOf<typeof OWNER>;
const OWNER = field.item("owner", ["poolId", "dipId"], {
  poolId: field.poolId,
  dipId: field.dipId,
  locator: field.address,
  /** The member is down, so its UDP flows move to other members. Only in pools whose members share a locator. */
  down: field.only(true),
  /** Maximum number of the member's open connections, through all rules with `dispatch`. Absent: no limit. */
  maxConnections: field.unlessEmpty(field.number),
});

/** The host copies all packets of this DIP's backend, and sends the copies to another backend of the tenant. */
export type HostMirrorItem = ValueOf<typeof MIRROR>;
const MIRROR = field.item("mirror", ["dipId"], {
  dipId: field.dipId,
  /** The backend that gets the copies. It may be on the same host. */
  target: field.dipId,
  targetAddress: field.address,
  targetLocator: field.address,
  /** Time at which the host stops copying, as `parseUtcTime` reads it. */
  until: field.text,
  /** VXLAN network identifier of the copies. */
  vni: field.number,
  /** Maximum number of bytes copied of a packet. */
  packetBytes: field.number,
  packetsPerSecond: field.number,
});

/** The backend of this DIP accepts mirrored packets that arrive with this outer source. */
export type HostMirrorSourceItem = ValueOf<typeof MIRROR_SOURCE>;
const MIRROR_SOURCE = field.item("mirror-source", ["dipId", "locator"], { dipId: field.dipId, locator: field.address });

const SITE = field.item("site", [], {
  /** Key of the flow hash: 8 bytes, one for the site. */
  hashKey: field.bytes,
});

/** Definitions of all kinds of host items, except port ranges, which `host-item-codec.ts` converts. */
export const HOST_ROWS = field.itemTable({ list: "host_items", receiver: "agent" }, [
  DIP,
  ENDPOINT,
  GATE,
  OUTBOUND,
  HEALTH_CHECK,
  GROUP,
  RECALL,
  MUX,
  INTERNAL,
  RULE,
  TABLE,
  OWNER,
  MIRROR,
  MIRROR_SOURCE,
  SITE,
]);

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

/** Returns the item's key, such as "endpoint/3/6/80/7", "range/3/6/1290", "rule/2/3/53/udp" or "site". */
export const hostItemKey = (item: HostItem): string =>
  item.kind === "range" ? `range/${item.vipId}/${item.protocol}/${item.range}` : HOST_ROWS.key(item);
