/**
 * The servers of the site, their connections and addresses. Each server is a network namespace of this machine, named
 * `lab-NAME`.
 *
 *                         +- router1 -+          +- mux1, mux2, ...    the NIC of mux2 has four queues
 *     client -- upstream -+           +- switch -+- managers           five Manager replicas
 *                  |      +- router2 -+          +- neighbour          a client on the servers' own network
 *                  |                             +- host1              container1, container2 behind veth pairs
 *                  |                             +- host2              vm behind a tap device
 *                  |                             +- host3              the server itself is the backend
 *                  |                             +- host4              app and db, containers on one bridge
 *                  +------- second NIC ----------+- host5              its default route leaves by the second NIC
 *
 * The switch has 10.20.0.0/16 and fd00:20::/64. The server at cable N has 10.20.N.2 and fd00:20::N:2.
 */
import { join, resolve } from "node:path";

export interface Addresses {
  readonly ipv4: string;
  readonly ipv6: string;
}

export type Family = "IPv4" | "IPv6";
export const FAMILIES: readonly Family[] = ["IPv4", "IPv6"];

/** A backend behind VIPs (DIP). `link` is the kind of its connection to the host; null if it is the host itself. */
export interface Backend extends Addresses {
  readonly name: string;
  readonly host: number;
  readonly link: "veth" | "tap" | "bridge" | null;
  /** Default: "default". */
  readonly tenant?: string;
  /** Address that leads to the backend through the site. Needed if another tenant uses the same IPv4 address. */
  readonly locator?: string;
}

/** Prefix of all namespaces, so that several labs can run on one machine. */
export const SITE = process.env["LAB_SITE"] ?? "lab";
/** Folder with settings, logs, data and files of the site. */
export const FOLDER = resolve(".ananta", SITE);
export const inFolder = (...path: readonly string[]): string => join(FOLDER, ...path);

export const CLUSTER_ID = "0123456789abcdef0123456789abcdef";
export const CLIENT: Addresses = { ipv4: "198.51.100.2", ipv6: "2001:db8:51::2" };
export const CLIENT_ROUTER: Addresses = { ipv4: "198.51.100.1", ipv6: "2001:db8:51::1" };
/** Returns the numbers of the hosts that have these backends. */
export const hostsOf = (backends: readonly Backend[]): readonly number[] => [
  ...new Set(backends.map(({ host }) => host)),
];
export const MUXES_MAX = 8;
export const MANAGERS_MAX = 5;
/** Number of receive queues of each MUX's interface. */
export const muxQueues = (n: number): number => (n === 2 ? 4 : 1);

export const muxCable = (n: number): number => n;
export const hostCable = (n: number): number => 10 + n;
export const NEIGHBOUR_CABLE = 80;
export const MANAGERS_CABLE = 90;

/** Managers have addresses of their own, behind one cable. */
export const MANAGERS_PREFIX = "10.20.91.0/24";
export const managerAddress = (n: number): string => `10.20.91.${n}`;

export const serverSide = (cable: number): Addresses => ({ ipv4: `10.20.${cable}.2`, ipv6: `fd00:20::${cable}:2` });
export const NEIGHBOUR: Addresses = serverSide(NEIGHBOUR_CABLE);

/** Networks that VIPs come from. */
export const VIP_PREFIXES: Addresses = { ipv4: "203.0.113.0/24", ipv6: "2001:db8:113::/64" };

/** Link-local addresses of every host towards its backends, so that no backend needs its own subnet. */
export const GATEWAY: Addresses = { ipv4: "169.254.1.1", ipv6: "fe80::1" };

export const CONTAINER: Backend = { name: "container1", host: 1, link: "veth", ipv4: "10.1.1.1", ipv6: "fd00:1:1::1" };
export const SECOND_CONTAINER: Backend = {
  name: "container2",
  host: 1,
  link: "veth",
  ipv4: "10.1.1.2",
  ipv6: "fd00:1:1::2",
};
export const VIRTUAL_MACHINE: Backend = { name: "vm", host: 2, link: "tap", ipv4: "10.1.2.1", ipv6: "fd00:1:2::1" };
export const SERVER: Backend = { name: "host3", host: 3, link: null, ...serverSide(hostCable(3)) };
/** Members of the common VIP. */
export const BACKENDS: readonly Backend[] = [CONTAINER, SECOND_CONTAINER, VIRTUAL_MACHINE, SERVER];
/** One backend of each kind. */
export const KINDS: readonly { readonly kind: string; readonly backend: Backend }[] = [
  { kind: "a container", backend: CONTAINER },
  { kind: "a virtual machine", backend: VIRTUAL_MACHINE },
  { kind: "the server itself", backend: SERVER },
];

/** The bridge of a host, and its addresses: the gateway of its containers. */
export const BRIDGE = { name: "br0", ipv4: "10.1.4.254", ipv6: "fd00:1:4::254" } as const;
export const APP: Backend = { name: "app", host: 4, link: "bridge", ipv4: "10.1.4.1", ipv6: "fd00:1:4::1" };
export const DATABASE: Backend = { name: "db", host: 4, link: "bridge", ipv4: "10.1.4.2", ipv6: "fd00:1:4::2" };
export const TWO_NICS: Backend = { name: "host5", host: 5, link: null, ...serverSide(hostCable(5)) };
export const ALL_BACKENDS: readonly Backend[] = [...BACKENDS, APP, DATABASE, TWO_NICS];

/** VIP of all `BACKENDS`. */
export const VIP: Addresses = { ipv4: "203.0.113.10", ipv6: "2001:db8:113::10" };
/** Returns the VIP of one backend. */
export const vipOf = (backend: Backend): Addresses => {
  const last = 11 + ALL_BACKENDS.indexOf(backend);
  return { ipv4: `203.0.113.${last}`, ipv6: `2001:db8:113::${last}` };
};

export const addressOf = ({ ipv4, ipv6 }: Addresses, family: Family): string => (family === "IPv4" ? ipv4 : ipv6);
/** Returns the address as part of a URL. */
export const urlHost = (addresses: Addresses, family: Family): string =>
  family === "IPv4" ? addresses.ipv4 : `[${addresses.ipv6}]`;
