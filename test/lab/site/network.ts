/** Creates servers, cables, switches and bridges, with the commands that a person would use. */
import { on, shell } from "./commands.js";
import { SITE, type Addresses } from "./plan.js";

/** Values of `rp_filter`. Debian, Ubuntu and systemd make it loose. */
export const REVERSE_PATH_FILTER = { off: 0, loose: 2 } as const;

/** A new namespace takes its IPv4 settings from this machine, so those that matter are set to Linux's defaults. */
export async function makeServer(name: string, reversePathFilter: number = REVERSE_PATH_FILTER.loose): Promise<void> {
  await shell(`ip netns add ${SITE}-${name}; ip -n ${SITE}-${name} link set lo up`);
  await on(
    name,
    `sysctl -qw net.ipv4.ip_forward=0 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=${reversePathFilter}
     sysctl -qw net.ipv4.conf.{all,default}.{accept,send}_redirects=1`,
  );
}

/**
 * Answers have VIPs as their source, but routes to VIPs lead to the MUXes, so a strict reverse-path filter would drop
 * them. Ports are part of the hash that selects a next hop, so that the connections of one client are spread.
 */
export async function makeRouter(name: string, reversePathFilter: number = REVERSE_PATH_FILTER.loose): Promise<void> {
  await makeServer(name, reversePathFilter);
  await on(
    name,
    "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv{4,6}.fib_multipath_hash_policy=1",
  );
}

/** Flags of `fib_multipath_hash_fields`: addresses, protocol and ports of the outer header. */
const FIVE_TUPLE = 0x37;

/** Makes a router hash the header that it routes by, and not reuse the hash of the sender's socket. */
export const hashHeaders = (router: string): Promise<string> =>
  on(
    router,
    `sysctl -qw net.ipv{4,6}.fib_multipath_hash_fields=${FIVE_TUPLE} net.ipv{4,6}.fib_multipath_hash_policy=3`,
  );

/** One end of a cable. */
export interface End {
  readonly server: string;
  readonly nic: string;
}

/**
 * Virtual cables behave like physical ones: the receiver joins segments and accepts packets sent by XDP (gro), and
 * checksums from the `near` end, a router or switch, are complete (tx off).
 */
async function cable(near: End, far: End, queues = 1): Promise<void> {
  const end = ({ server, nic }: End): string =>
    `name ${nic} ${queues === 1 ? "" : `numrxqueues ${queues} numtxqueues ${queues}`} netns ${SITE}-${server}`;
  await shell(`ip link add ${end(near)} type veth peer ${end(far)}`);
  await on(near.server, `ip link set dev ${near.nic} up; ethtool -K ${near.nic} gro on tx off`);
  await on(far.server, `ip link set dev ${far.nic} up; ethtool -K ${far.nic} gro on`);
}

/** Lengths of the prefixes of a network. */
export interface Lengths {
  readonly ipv4: number;
  readonly ipv6: number;
}

const USUAL_LENGTHS: Lengths = { ipv4: 24, ipv6: 64 };

export const addAddresses = ({ server, nic, ipv4, ipv6 }: End & Addresses, lengths = USUAL_LENGTHS): Promise<string> =>
  on(
    server,
    `ip addr replace ${ipv4}/${lengths.ipv4} dev ${nic}
     ip addr replace ${ipv6}/${lengths.ipv6} dev ${nic} nodad`,
  );

/** Connects a router (`near`) and a server with a cable of their own. */
export async function connect(
  near: End & Addresses,
  far: End & Addresses,
  { lengths = USUAL_LENGTHS, queues = 1 }: { readonly lengths?: Lengths; readonly queues?: number } = {},
): Promise<void> {
  await cable(near, far, queues);
  for (const end of [near, far]) await addAddresses(end, lengths);
}

const DEFAULT_ROUTES: Addresses = { ipv4: "0.0.0.0/0", ipv6: "::/0" };

/** Replaces the default routes of a server, or its routes to `prefixes`. Several gateways share the packets (ECMP). */
export function useGateways(
  server: string,
  gateways: readonly Addresses[],
  prefixes = DEFAULT_ROUTES,
): Promise<string> {
  const route = (family: keyof Addresses): string =>
    `route replace ${prefixes[family]} ${gateways.map((gateway) => `nexthop via ${gateway[family]}`).join(" ")}`;
  return on(server, `ip -4 ${route("ipv4")}; ip -6 ${route("ipv6")}`);
}

/** Creates a switch. Like one of hardware, it does not pass frames through the IP firewall. */
export async function makeSwitch(name: string): Promise<void> {
  await makeServer(name);
  await on(
    name,
    `ip link add lan type bridge; ip link set lan up
     sysctl -qew net.bridge.bridge-nf-call-{ip,ip6,arp}tables=0`,
  );
}

/** Connects a NIC of a server to a port of a switch. */
export async function plugIn(port: End, nic: End, queues = 1): Promise<void> {
  await cable(port, nic, queues);
  await on(port.server, `ip link set dev ${port.nic} master lan`);
}

export interface Bridge extends Addresses {
  readonly name: string;
}

/** Creates the bridge of a host as Docker, Podman and libvirt do, or restores its addresses. */
export async function makeBridge(host: string, bridge: Bridge): Promise<void> {
  const { name } = bridge;
  await on(
    host,
    `[ -e /sys/class/net/${name} ] || ip link add ${name} address 02:00:00:00:00:fe type bridge
     ip link set ${name} up`,
  );
  await addAddresses({ server: host, nic: name, ...bridge });
}

/** Connects a container to the bridge of its host, which becomes its gateway. */
export async function joinBridge(
  host: string,
  bridge: Bridge,
  container: Addresses & { readonly server: string; readonly port: string },
): Promise<void> {
  const { server, port } = container;
  await makeBridge(host, bridge);
  await on(
    host,
    `ip link add name ${port} type veth peer name eth0 netns ${SITE}-${server}
     ip link set dev ${port} master ${bridge.name} up`,
  );
  await on(server, "ip link set eth0 up");
  await addAddresses({ nic: "eth0", ...container });
  await useGateways(server, [bridge]);
}

export const hardwareAddress = async ({ server, nic }: End): Promise<string> =>
  (await on(server, `cat /sys/class/net/${nic}/address`)).trim();
