/**
 * [pure] Plan of the embedded site: ports, addresses of the backends, and the configuration file of every child
 * process. All ports are offsets from one base. All addresses are from the ranges for documentation and private use
 * (RFC 5737, RFC 1918, RFC 3849).
 *
 *     base + 1..5    managers, API        base + 11..15  managers, Raft      base + 21..25  managers, metrics, health
 *     base + 31..32  MUXes, packets       base + 41..42  MUXes, metrics
 *     base + 51..53  hosts, packets       base + 61..63  hosts, to backends  base + 71..73  hosts, metrics
 *     base + 80      router               base + 91..96  backends            base + 97..99  backends, IPv6
 *     base + 81..85  managers, DNS        base + 86..90  visitors (visitor.ts)
 */
import { type AddressFamily, familyOf } from "../lib/core/address.js";
import type { IpAddress, Port } from "../lib/core/brands.js";
import { given } from "../lib/core/present.js";
import type { ApiObject } from "./control/manager-api.js";

export const PORT_BASE_DEFAULT = 7_400;
/** Highest offset from the base port in use. */
export const PORT_SPAN = 100;

export interface SitePlan {
  readonly portBase: number;
  readonly managers: readonly {
    readonly nodeId: number;
    readonly name: string;
    readonly api: string;
    readonly raft: string;
    readonly ops: string;
    readonly dns: string;
  }[];
  readonly muxes: readonly {
    readonly name: string;
    /** Outer source address of encapsulated packets. */
    readonly address: IpAddress;
    /** Outer source address towards IPv6 locators; absent: none. */
    readonly addressIpv6?: IpAddress;
    readonly wire: string;
    readonly ops: string;
  }[];
  readonly hosts: readonly {
    readonly name: string;
    readonly wire: string;
    readonly vmListen: string;
    readonly ops: string;
    readonly backends: readonly BackendPlan[];
  }[];
  readonly router: string;
  /** Addresses of the external clients and servers. */
  readonly clients: readonly IpAddress[];
  readonly servers: readonly IpAddress[];
  /** IPv6 addresses of further clients and servers. */
  readonly clientsIpv6: readonly IpAddress[];
  readonly serversIpv6: readonly IpAddress[];
  /** Slots for test clients in other processes (visitor.ts), each with one address per family. */
  readonly visitors: readonly { readonly addresses: readonly IpAddress[]; readonly wire: string }[];
}

export interface BackendPlan {
  readonly dip: IpAddress;
  /** Address of the DIP's host in the fabric, of either family; default: the DIP. */
  readonly locator?: IpAddress;
  /** Datagram address of the backend's NIC. */
  readonly nic: string;
}

export interface ChildPlan {
  readonly name: string;
  readonly role: "manager" | "mux" | "agent";
  /** Main file of the program, relative to the root of the build. */
  readonly program: string;
  readonly config: Readonly<Record<string, unknown>>;
}

/** Port of the backends' identity service. */
export const BACKEND_PORT = 8_080 as Port;
export const BACKEND_UDP_PORT = 5_353 as Port;
export const SERVER_PORT = 443 as Port;
/** Port of the backends' hash service. */
export const BULK_PORT = 9_000 as Port;

export const DEMO_POOL = "demo-pool";
const IPV6_POOL = "demo-ipv6-pool";
export const DEMO_VIP = address("203.0.113.10");
/** VIP of the IPv6 backends. */
export const IPV6_VIP = address("2001:db8:113::10");
/** VIP of the demo's hash service. */
export const BULK_VIP = address("203.0.113.12");
export const BULK_IPV6_VIP = address("2001:db8:113::12");

/** Address from text in canonical form. */
function address(text: string): IpAddress {
  return text as IpAddress;
}

/** Family of the outer headers between MUXes and hosts. */
export type LocatorFamily = "ipv4" | "ipv6";

export interface PlanOptions {
  /** Address family of the outer headers; default "ipv4". */
  readonly locators?: LocatorFamily;
  /** True: each host also has an IPv6 backend. Default: false. */
  readonly ipv6Backends?: boolean;
  /** Number of Managers, at most 5, which is the default. */
  readonly managers?: number;
}

export function planSite(portBase: number, { locators = "ipv4", ipv6Backends, managers }: PlanOptions = {}): SitePlan {
  const at = (offset: number): string => `127.0.0.1:${portBase + offset}`;
  const upTo = (count: number): readonly number[] => Array.from({ length: count }, (_, index) => index + 1);
  return {
    portBase,
    managers: upTo(managers ?? 5).map((n) => ({
      nodeId: n,
      name: `manager-${n}`,
      api: at(n),
      raft: at(10 + n),
      ops: at(20 + n),
      dns: at(80 + n),
    })),
    muxes: upTo(2).map((n) => ({
      name: `mux-${n}`,
      address: address(`10.255.0.${n}`),
      addressIpv6: address(`2001:db8:255::${n}`),
      wire: at(30 + n),
      ops: at(40 + n),
    })),
    hosts: upTo(3).map((n) => ({
      name: `host-${n}`,
      wire: at(50 + n),
      vmListen: at(60 + n),
      ops: at(70 + n),
      backends: upTo(ipv6Backends ? 3 : 2).map((backend) => ({
        dip: address(backend === 3 ? `fd00:1:${n}::1` : `10.1.${n}.${backend}`),
        locator: address(locators === "ipv6" ? `2001:db8:1:${n}::${backend}` : `10.1.${n}.${backend}`),
        nic: at(backend === 3 ? 96 + n : 90 + (n - 1) * 2 + backend),
      })),
    })),
    router: at(80),
    clients: upTo(20).map((n) => address(`198.51.100.${9 + n}`)),
    servers: upTo(2).map((n) => address(`192.0.2.${n}`)),
    clientsIpv6: upTo(6).map((n) => address(`2001:db8:51::${n}`)),
    serversIpv6: upTo(2).map((n) => address(`2001:db8:2::${n}`)),
    visitors: upTo(5).map((n) => ({
      addresses: [address(`198.51.100.${100 + n}`), address(`2001:db8:51::${100 + n}`)],
      wire: at(85 + n),
    })),
  };
}

export interface SiteSettings {
  readonly clusterId: string;
  readonly dataFolder: string;
  readonly bootstrap: boolean;
  /** Zone of the Managers' DNS servers; absent: they have none. */
  readonly dnsZone?: string;
  /** Election timeout of the Managers; absent: their default. */
  readonly electionTimeoutMs?: number;
  /** Folder with a folder of certificates for each process. Absent: plain text. */
  readonly tls?: { readonly mode: "both" | "required"; readonly folder: string };
}

/**
 * Returns the child processes with their settings. Set `bootstrap` only for the first start of an empty site: later,
 * an empty replica folder means lost data.
 */
export function childPlans(plan: SitePlan, site: SiteSettings): readonly ChildPlan[] {
  const { clusterId } = site;
  const tlsOf = (name: string) =>
    site.tls === undefined ? {} : { tls: site.tls.mode, certificates: `${site.tls.folder}/${name}` };
  const managers = plan.managers.map((manager) => manager.api);
  const folder = (name: string): string => `${site.dataFolder}/${name}`;
  return [
    ...plan.managers.map(({ nodeId, name, ops, dns }) => ({
      name,
      role: "manager" as const,
      program: "manager/main.js",
      config: {
        nodeId,
        clusterId,
        clusterEpoch: 1,
        dataFolder: folder(name),
        bootstrap: site.bootstrap,
        replicas: plan.managers.map((replica) => ({
          nodeId: replica.nodeId,
          raftAddress: replica.raft,
          apiAddress: replica.api,
        })),
        opsAddress: ops,
        builtInNetwork: plan.portBase,
        ...given({ electionTimeoutMs: site.electionTimeoutMs }),
        ...(site.dnsZone === undefined ? {} : { dns: dnsSettingsOf(plan, site.dnsZone, dns) }),
        ...tlsOf(name),
      },
    })),
    ...plan.muxes.map((mux) => ({
      name: mux.name,
      role: "mux" as const,
      program: "mux/main.js",
      config: {
        name: mux.name,
        clusterId,
        managers,
        dataFolder: folder(mux.name),
        address: mux.address,
        addressIpv6: mux.addressIpv6,
        io: { kind: "fabric", listen: mux.wire, router: plan.router },
        opsAddress: mux.ops,
        ...tlsOf(mux.name),
      },
    })),
    ...plan.hosts.map((host) => ({
      name: host.name,
      role: "agent" as const,
      program: "agent/main.js",
      config: {
        name: host.name,
        clusterId,
        managers,
        dataFolder: folder(host.name),
        dips: host.backends.map(({ dip, locator, nic }) => ({ tenant: "default", address: dip, locator, nic })),
        io: { kind: "fabric", listen: host.wire, router: plan.router, vmListen: host.vmListen },
        opsAddress: host.ops,
        ...tlsOf(host.name),
      },
    })),
  ];
}

/** All Managers are name servers at one address, with different ports. Only tools that are given a port reach them. */
const dnsSettingsOf = ({ managers }: SitePlan, zone: string, listen: string) => ({
  listen: [listen],
  zone,
  nameServers: managers.map(({ nodeId }) => ({ name: `ns${nodeId}.${zone}`, addresses: ["127.0.0.1"] })),
});

/** Returns every port of the plan, so that they can be checked before the start. */
export function portsOf(
  plan: SitePlan,
): readonly { readonly transport: "tcp" | "udp"; readonly address: string; readonly usedBy: string }[] {
  const tcp = (address: string, usedBy: string) => ({ transport: "tcp" as const, address, usedBy });
  const udp = (address: string, usedBy: string) => ({ transport: "udp" as const, address, usedBy });
  return [
    ...plan.managers.flatMap(({ name, api, raft, ops, dns }) => [
      tcp(api, `${name}, API`),
      tcp(raft, `${name}, Raft`),
      tcp(ops, `${name}, metrics`),
      tcp(dns, `${name}, DNS`),
      udp(dns, `${name}, DNS`),
    ]),
    ...plan.muxes.flatMap(({ name, wire, ops }) => [udp(wire, `${name}, packets`), tcp(ops, `${name}, metrics`)]),
    ...plan.hosts.flatMap(({ name, wire, vmListen, ops, backends }) => [
      udp(wire, `${name}, packets`),
      udp(vmListen, `${name}, its backends`),
      tcp(ops, `${name}, metrics`),
      ...backends.map((backend) => udp(backend.nic, `backend ${backend.dip}`)),
    ]),
    udp(plan.router, "the router"),
  ];
}

/** VIPs of the hash service, in front of the backends of `exampleObjects`. */
export function bulkObjects(): readonly ApiObject[] {
  const bulk = (name: string, vip: IpAddress, pool: string): ApiObject => ({
    metadata: { tenant: "default", name },
    vip: { address: vip, rules: [{ name: "bulk", protocol: 6, port: BULK_PORT, pool, backendPort: BULK_PORT }] },
  });
  return [bulk("bulk", BULK_VIP, DEMO_POOL), bulk("bulk-ipv6", BULK_IPV6_VIP, IPV6_POOL)];
}

/**
 * Objects of a first start: one VIP per address family in front of all backends of that family, for connections in both
 * directions.
 */
export function exampleObjects(plan: SitePlan): readonly ApiObject[] {
  const dips = plan.hosts.flatMap((host) => host.backends.map((backend) => backend.dip));
  const of = (family: AddressFamily): readonly IpAddress[] => dips.filter((dip) => familyOf(dip) === family);
  return [
    ...service("demo", DEMO_VIP, DEMO_POOL, of("ipv4")),
    ...(of("ipv6").length === 0 ? [] : service("demo-ipv6", IPV6_VIP, IPV6_POOL, of("ipv6"))),
  ];
}

function service(name: string, vip: IpAddress, pool: string, dips: readonly IpAddress[]): readonly ApiObject[] {
  return [
    { metadata: { tenant: "default", name: pool }, backendPool: { members: dips.map((dip) => ({ dip })) } },
    {
      metadata: { tenant: "default", name },
      vip: {
        address: vip,
        rules: [
          { name: "http", protocol: 6, port: 80, pool, backendPort: BACKEND_PORT },
          { name: "dns", protocol: 17, port: 53, pool, backendPort: BACKEND_UDP_PORT },
        ],
        outbound: { pools: [pool] },
      },
    },
  ];
}
