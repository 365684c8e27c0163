/** Vip: a virtual address with its rules, its inbound NAT, and the pools that use it for outbound flows. */
import type { IpAddress } from "../core/brands.js";
import { DESTINATIONS_MAX, EXCEPTIONS_MAX, PRIORITY_MAX } from "../core/destinations.js";
import { LEVEL_OF } from "../core/feature-level.js";
import { PORTS_PER_RANGE, PORTS_PER_SPACE, type SnatProtocol, UDP_IDLE_SECONDS_MIN } from "../core/ports.js";
import type { Definition } from "./definition.js";
import {
  address,
  choice,
  type Field,
  flag,
  integer,
  list,
  name,
  nullable,
  port,
  ports,
  prefix,
  record,
  seconds,
  since,
  text,
  type ValueOf,
} from "./fields.js";
import { type Complain, show } from "./problems.js";
import { isRange, portsText } from "../core/rule-ports.js";
import { groupNames } from "./security-group.js";
import { fieldOf, findTwins, isMapping, isNamed } from "./unchecked.js";

const RULES_MAX = 1_500;
/** Maximum number of ports of one rule. Each port costs a table row in every MUX, and one per member on its host. */
const RANGE_PORTS_MAX = 16_385; // FreeSWITCH uses 16384 to 32768

/** Value of `address` in a request that leaves it to the Managers; see `chosen-address.ts`. */
export const NO_ADDRESS = "" as IpAddress;

/** Default of `outbound.maxPorts` below `LEVEL_OF.portReserve`; see `port-limit.ts`. */
export const MAX_PORTS_DEFAULT = 1_024;

/** Values of the enum `RuleProtocol` (operator.proto). */
export const RULE_PROTOCOLS = { tcp: 6, udp: 17, tcp_udp: 256, all: 257 };

const idleSeconds = (min: number, max: number, what: string) =>
  seconds(0, max, {
    advice: `use ${min} to ${max}, or 0 for the data path's own`,
    check: (given, complain) => {
      if (typeof given === "number" && given !== 0 && given < min)
        complain([], `${given} seconds is too short; use ${min} to ${max}`);
    },
    default: 0,
    description: `Seconds without a packet after which ${what}, ${min} to ${max}; 0: the data path's own.`,
  });

const idleReset = flag("false ends idle flows in silence", {
  default: true,
  description: "An idle TCP flow ends with a reset to both ends.",
});

const rule = record(
  "a rule with name, protocol, port and pool",
  {
    name: name("give the rule a name that is unique in this Vip", {
      description: "Name of the rule, unique in the Vip.",
    }),
    protocol: choice("a protocol", ["tcp", "udp", "tcp_udp", "all"], {
      numbers: RULE_PROTOCOLS,
      message: (input) =>
        typeof input === "string" && Object.hasOwn(RULE_PROTOCOLS, input.toLowerCase())
          ? `${show(input)} is not a protocol; write ${input.toLowerCase()} in lower case`
          : `${show(input)} is not a protocol; use tcp, udp, tcp_udp or all`,
      description:
        "Transport protocol of the flows; tcp_udp serves both, all serves every protocol and port that nothing else in the Vip takes.",
    }),
    port: port({
      min: 0,
      absent: 0,
      description:
        "Port of the Vip that clients connect to, 1 to 65535; (protocol, port) belongs to one rule. Left out or 0 with protocol all.",
    }),
    endPort: since(
      LEVEL_OF.portRanges,
      port({
        description: `Last port of a range that begins at port, with at most ${RANGE_PORTS_MAX} ports. Each keeps its number on the DIPs. Left out: one port. Needs feature level ${LEVEL_OF.portRanges} of the cluster.`,
      }),
    ),
    pool: name("name the BackendPool that serves this rule", {
      description: "BackendPool of the same tenant that serves the flows.",
    }),
    backendPort: port({
      sameAs: "port",
      description: "Port on the DIPs, 1 to 65535. Left out: the same as port; not with protocol all.",
    }),
    distribution: choice("a distribution", ["fiveTuple", "clientIpProtocol", "clientIp"], {
      default: "fiveTuple",
      description:
        "Fields that are hashed to choose a DIP. clientIp and clientIpProtocol keep the flows of one client on one DIP while the pool does not change, or for its affinitySeconds.",
    }),
    floatingIp: flag("true leaves the Vip as destination", {
      default: false,
      description: "Packets keep the Vip as destination: the backend must have it on its loopback. No backendPort.",
    }),
    idleSeconds: idleSeconds(10, 86_400, "a flow is over"),
    idleReset,
    fastpath: flag("false keeps flows on the MUXes", {
      default: true,
      description: "Flows between VIPs of the site may leave the MUX after the handshake.",
    }),
    sendFirst: since(
      LEVEL_OF.sendFirst,
      flag("true lets the backends send first from the rule's ports", {
        default: false,
        description: `UDP that a backend sends first from the rule's ports leaves from the same port of the Vip, and the answers return to that backend, as SIP and RTP need. Only with protocol udp or tcp_udp. Needs feature level ${LEVEL_OF.sendFirst} of the cluster.`,
      }),
    ),
  },
  {
    check: checkPorts,
    needs: (["idleReset", "fastpath"] as const).map((field) => ({
      field,
      what: "a protocol other than udp",
      isMet: ({ protocol }) => protocol !== "udp",
    })),
  },
);

const inboundNat = record("a mapping with name, protocol, ports, pool and backendPort", {
  name: name("give it a name that is unique in this Vip", {
    description: "Name, unique among rules and inbound NAT of the Vip.",
  }),
  protocol: choice("a protocol of inbound NAT", ["tcp", "udp"], { description: "Transport protocol of the flows." }),
  ports: ports({
    description:
      'Ports of the Vip, one for each member, as in "50000-50099". A member keeps its port while it is in the pool.',
  }),
  pool: name("name a BackendPool", { description: "BackendPool of the same tenant that gets the flows." }),
  backendPort: port({ description: "Port on the DIPs, 1 to 65535." }),
});

const remotes = (max: number, description: string) =>
  since(
    LEVEL_OF.destinations,
    list("prefixes", prefix("198.51.100.0/24"), {
      max,
      default: [],
      description: `${description} At most ${max}. Needs feature level ${LEVEL_OF.destinations} of the cluster.`,
    }),
  );

const outbound = record(
  "a mapping with pools and maxPorts",
  {
    pools: list("pool names", name("name a BackendPool"), {
      shortNoun: "pools",
      ifEmpty: "empty; name at least one BackendPool, or leave outbound out",
      max: 64,
      check: checkPools,
      isAlwaysShown: true,
      description: "BackendPools of the same tenant whose members use this Vip for outbound flows; 1 to 64.",
    }),
    maxPorts: integer("a number of SNAT ports", PORTS_PER_RANGE, PORTS_PER_SPACE, {
      multipleOf: PORTS_PER_RANGE,
      advice: `use a multiple of 8 from 8 to ${PORTS_PER_SPACE}`,
      default: MAX_PORTS_DEFAULT,
      description: `Maximum number of SNAT ports that one DIP may own here, per protocol: a multiple of 8 from 8 to ${PORTS_PER_SPACE}, which is no limit. Left out: no limit; ${MAX_PORTS_DEFAULT} is the default only below feature level ${LEVEL_OF.portReserve}.`,
    }),
    minPorts: integer("a number of SNAT ports", 0, PORTS_PER_SPACE, {
      multipleOf: PORTS_PER_RANGE,
      advice: `use 0 or a multiple of 8 up to ${PORTS_PER_SPACE}`,
      default: 0,
      description:
        "SNAT ports guaranteed to each possible member of the pools, per protocol; a multiple of 8. Refused when all minima together are more than 75 % of the Vip's ports.",
    }),
    selection: choice("a selection", ["spread", "paired"], {
      default: "spread",
      description: "With several Vips: spread flows over them by destination, or let a DIP always use the same one.",
    }),
    udpMapping: choice("a mapping", ["addressPortDependent", "endpointIndependent"], {
      default: "addressPortDependent",
      description: "Mapping of UDP ports to destinations (RFC 4787, section 4.1).",
    }),
    tcpIdleSeconds: idleSeconds(60, 86_400, "a TCP flow is over"),
    udpIdleSeconds: idleSeconds(10, 3_600, "a UDP flow is over"),
    idleReset,
    onExhaustion: choice("an action", ["reset", "drop"], {
      default: "reset",
      description: "Answer to a first packet that gets no port within queueSeconds: a reset or ICMP error, or none.",
    }),
    queueSeconds: seconds(0, 10, {
      default: 3,
      description: "Time that a first packet waits for a port, 0 to 10 seconds.",
    }),
    destinations: remotes(
      DESTINATIONS_MAX,
      "Prefixes that are reached through this Vip. A flow takes the Vip of its backend with the longest matching prefix. Left out: all addresses, as a prefix of length 0.",
    ),
    except: remotes(EXCEPTIONS_MAX, "Prefixes that are not reached through this Vip, whatever destinations says."),
    priority: since(
      LEVEL_OF.destinations,
      integer("a priority", 0, PRIORITY_MAX, {
        default: 0,
        description: `If several Vips of a backend match with equally long prefixes, the highest priority wins; 0 to ${PRIORITY_MAX}. Needs feature level ${LEVEL_OF.destinations} of the cluster.`,
      }),
    ),
  },
  {
    storedFirst: ["pools", "minPorts"],
    needs: [
      {
        field: "udpIdleSeconds",
        what: `at least ${UDP_IDLE_SECONDS_MIN}, the data path's own time (RFC 4787)`,
        isMet: ({ udpIdleSeconds }) => udpIdleSeconds >= UDP_IDLE_SECONDS_MIN,
      },
    ],
    description: "Source NAT for flows that members of these pools open. Left out: none.",
  },
);

const overload = record(
  "a mapping with action and restoreAfterSeconds",
  {
    action: choice("an action", ["blackhole", "none"], {
      default: "blackhole",
      description: "blackhole: the Managers withdraw the Vip from all MUXes; none: never.",
    }),
    restoreAfterSeconds: seconds(30, 86_400, {
      default: 300,
      description: "Time after which a withdrawn Vip is announced again, 30 to 86400 seconds.",
    }),
  },
  { default: {}, description: "Action of the Managers when the Vip uses more than its share of the MUXes." },
);

/** Fields that `ananta describe` shows when they differ from their defaults. */
export const VIP_FIELDS = {
  addressPool: since(
    LEVEL_OF.addressPools,
    name("name an AddressPool", {
      description: "AddressPool that the address comes from. Left out: any automatic one that the tenant may use.",
    }),
  ),
  family: since(
    LEVEL_OF.addressPools,
    choice("an address family", ["ipv4", "ipv6"], {
      description:
        "Family of the address that is chosen. Left out: that of the DIPs; without any, IPv4 if a pool has it.",
    }),
  ),
  scope: choice("a scope", ["public", "internal"], {
    default: "public",
    description: "internal: DIPs reach the Vip with their own address, without source NAT.",
  }),
  adminState: choice("a state", ["up", "down"], { default: "up", description: "down: the MUXes withdraw the route." }),
  hairpin: choice("an action", ["snat", "drop"], {
    default: "snat",
    description: "Flow of a DIP through the Vip to itself: it gets another source address, or is dropped.",
  }),
  ping: since(
    LEVEL_OF.vipAnswers,
    flag("false leaves ping and traceroute without an answer", {
      default: true,
      description: `The Vip answers ping and traceroute while one of its backends is up. Needs feature level ${LEVEL_OF.vipAnswers} of the cluster.`,
    }),
  ),
  closedPorts: since(
    LEVEL_OF.vipAnswers,
    choice("an action", ["drop", "reject"], {
      default: "drop",
      description: `Packets to a port without a rule get no answer, or a TCP reset or "port unreachable". Needs feature level ${LEVEL_OF.vipAnswers} of the cluster.`,
    }),
  ),
  description: since(
    LEVEL_OF.vipDescription,
    text("a description", {
      lengthMax: 256,
      pattern: /^\P{Cc}*$/u, // no control characters, because terminals show it
      advice: "write at most 256 characters on one line",
      description: "Free text for people, at most 256 characters on one line. Needs feature level 2 of the cluster.",
    }),
  ),
};

const reach = choice("a reach", ["global", "region"], {
  default: "global",
  description:
    "region: only clients in regionNetworks of the Tenant may use the Vip. Needs feature level 4 of the cluster.",
});

const spec = record(
  "a mapping with address, rules and outbound",
  {
    address: address("203.0.113.10", {
      absent: "",
      absentSince: LEVEL_OF.addressPools,
      description: `IPv4 or IPv6 address, unique in the site. Fixed at creation. Left out: one of an AddressPool, which needs feature level ${LEVEL_OF.addressPools} of the cluster.`,
    }),
    ...VIP_FIELDS,
    reach: since(LEVEL_OF.regions, reach) as Field<"region" | undefined>, // the default is not stored
    securityGroups: groupNames("judge flows through the Vip"),
    overload,
    rules: list("rules", rule, {
      max: RULES_MAX,
      check: checkRules,
      default: [],
      isAlwaysShown: true,
      description: `Services of the address; at most ${RULES_MAX} rules.`,
    }),
    inboundNat: list("inbound NAT rules", inboundNat, {
      shortNoun: "rules",
      max: RULES_MAX,
      default: [],
      description: "Ports of the Vip that lead to one member each, whatever its health.",
    }),
    outbound: nullable(outbound),
  },
  {
    needs: (["hairpin", "ping", "reach", "securityGroups"] as const).map((field) => ({
      field,
      what: "rules or inboundNat, because it concerns only flows to the Vip",
      isMet: (vip: Record<"rules" | "inboundNat", readonly unknown[]>) => vip.rules.length + vip.inboundNat.length > 0,
    })),
  },
);

export type VipRule = ValueOf<typeof rule>;
export type InboundNatRule = ValueOf<typeof inboundNat>;
export type VipOutbound = ValueOf<typeof outbound>;
export type VipSpec = ValueOf<typeof spec>;

export const VIP: Definition<VipSpec> = {
  description: "A virtual address: its services, and the pools that use it for outbound flows.",
  level: 1,
  aliases: [],
  spec,
  columns: {
    ADDRESS: ({ address }) => address,
    PORTS: ({ rules }) => rules.map((rule) => `${portsText(rule)}/${rule.protocol}`),
    SNAT: ({ outbound }, { snat }) => {
      const owned = snat.map(({ protocol, ownedRanges }) => `${ownedRanges * PORTS_PER_RANGE}/${protocol}`);
      return outbound === null ? "" : owned.join(",") || "on";
    },
  },
  wideColumns: {
    POOLS: ({ rules, outbound }) => [...new Set([...rules.map(({ pool }) => pool), ...(outbound?.pools ?? [])])],
  },
};

/** IANA protocol numbers; 0 means every protocol. */
export function protocolsOf(protocol: VipRule["protocol"]): readonly (0 | SnatProtocol)[] {
  switch (protocol) {
    case "tcp":
      return [6];
    case "udp":
      return [17];
    case "tcp_udp":
      return [6, 17];
    case "all":
      return [0];
  }
}

/**
 * Returns the rules whose TCP connections follow the hash alone, without redispatch or slow start: port-range rules,
 * and affinity rules whose clients must reach the same member as through a hash-only rule of the same pool.
 */
export function rulesByHash(rules: readonly VipRule[]): ReadonlySet<VipRule> {
  const affine = rules.filter(({ distribution }) => distribution !== "fiveTuple");
  const binds = (rule: VipRule): boolean =>
    isRange(rule) || rule.protocol === "all" || (rule.protocol !== "tcp" && rule.distribution === "clientIp");
  const bound = new Set(affine.filter(binds).map(({ pool }) => pool));
  return new Set([...rules.filter(isRange), ...affine.filter(({ pool, port }) => port !== 0 && bound.has(pool))]);
}

export const protocolNumber = (protocol: "tcp" | "udp"): SnatProtocol => (protocol === "tcp" ? 6 : 17);

function checkPorts(rule: unknown, complain: Complain): void {
  if (!isMapping(rule)) return;
  const { protocol, port, backendPort, floatingIp } = rule;
  const wanted = port ?? 0;
  if (protocol === "all") {
    if (wanted !== 0) complain(["port"], `${show(wanted)} with protocol all; leave it out: all means every port`);
    if (backendPort !== undefined) complain(["backendPort"], "every port keeps its number; leave it out");
  } else if (wanted === 0) {
    const message = port === undefined ? "missing; use 1 to 65535" : "0 is not a port; use 1 to 65535, or protocol all";
    complain(["port"], message);
  }
  if (floatingIp === true && backendPort !== undefined && backendPort !== wanted)
    complain(["backendPort"], "a floating Vip keeps the port; leave it out");
  if (rule["sendFirst"] === true && (protocol === "tcp" || protocol === "all"))
    complain(["sendFirst"], "only UDP ports can send first; use protocol udp or tcp_udp, or outbound for TCP");
  checkRange(rule, complain);
}

function checkRange({ protocol, port, endPort, backendPort }: Record<string, unknown>, complain: Complain): void {
  if (typeof endPort !== "number") return;
  if (protocol === "all") complain(["endPort"], "protocol all means every port; leave it out");
  if (protocol === "all" || typeof port !== "number") return;
  const count = endPort - port + 1;
  if (count < 2) complain(["endPort"], `${endPort} is not above port ${port}; for one port, leave it out`);
  if (count > RANGE_PORTS_MAX)
    complain(["endPort"], `${count} ports are too many; use at most ${RANGE_PORTS_MAX}, or protocol all`);
  if (backendPort !== undefined && backendPort !== port)
    complain(["backendPort"], "the ports of a range keep their numbers; leave it out");
}

function checkRules(rules: unknown, complain: Complain): void {
  const nameOf = (rule: unknown) => fieldOf(rule, "name");
  findTwins(rules, nameOf, ({ at, first, identity }) => {
    complain([at, "name"], `"${identity}" is the name of spec.rules[${first}] already; names are unique in a Vip`);
  });
  const portOf = (rule: unknown): string | null => {
    const [protocol, port] = [fieldOf(rule, "protocol"), fieldOf(rule, "port")];
    return port === null || protocol === null ? null : `${protocol} port ${port}`;
  };
  findTwins(rules, portOf, ({ at, first, identity }) => {
    const message = `${identity} is taken by spec.rules[${first}] already; a protocol and port belong to one rule`;
    complain([at, "port"], message);
  });
}

function checkPools(pools: unknown, complain: Complain): void {
  const nameOf = (pool: unknown) => (isNamed(pool) ? pool : null);
  findTwins(pools, nameOf, ({ at, first, identity }) => {
    complain([at], `pool "${identity}" is spec.outbound.pools[${first}] already; name each pool once`);
  });
}
