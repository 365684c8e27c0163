/** The network of the lab: all servers on one switch, behind two routers. `plan.ts` has the figure. */
import { on } from "./commands.js";
import {
  addAddresses,
  connect,
  hashHeaders,
  makeRouter,
  makeServer,
  makeSwitch,
  plugIn,
  REVERSE_PATH_FILTER,
  useGateways,
  type End,
} from "./network.js";
import {
  CLIENT,
  CLIENT_ROUTER,
  hostCable,
  managerAddress,
  MANAGERS_CABLE,
  muxCable,
  muxQueues,
  NEIGHBOUR_CABLE,
  serverSide,
  TWO_NICS,
  VIP_PREFIXES,
  type Addresses,
} from "./plan.js";
import { managerNumbers, muxNumbers } from "./size.js";

/** Ports that checks choose for the client. No other connection may leave one of them in TIME-WAIT. */
const FIXED_PORTS = "40000-40009,45000-45199";
const LENGTHS = { ipv4: 16, ipv6: 64 };
/** Networks behind the routers: the switch, the backends, and the VIPs. */
const BEHIND_ROUTERS: readonly Addresses[] = [
  { ipv4: "10.20.0.0/16", ipv6: "fd00:20::/64" },
  { ipv4: "10.1.0.0/16", ipv6: "fd00:1::/32" },
  VIP_PREFIXES,
];

/** Returns the address `last` of a cable from the upstream router, which has 1. */
const atUpstream = (cable: number, last: 1 | 2): Addresses => ({
  ipv4: `10.22.${cable}.${last}`,
  ipv6: `fd00:22:${cable}::${last}`,
});
/** Cable from the upstream router to the second NIC of a server. Router N has cable N. */
const SECOND_NIC_CABLE = 9;

export interface Router extends Addresses {
  readonly n: number;
  readonly name: string;
}

export const ROUTERS: readonly Router[] = [1, 2].map((n) => ({
  n,
  name: `router${n}`,
  ipv4: `10.20.0.${n}`,
  ipv6: `fd00:20::${n}`,
}));

/** Returns the port of the switch that leads to a server. It has the server's name. */
export const portOf = (server: string): End => ({ server: "switch", nic: server });

async function plugInServer(server: string, addresses: Addresses, queues = 1): Promise<void> {
  await plugIn(portOf(server), { server, nic: "eth0" }, queues);
  await addAddresses({ server, nic: "eth0", ...addresses }, LENGTHS);
}

async function addServer(server: string, cable: number, queues = 1): Promise<void> {
  await makeServer(server);
  await plugInServer(server, serverSide(cable), queues);
}

/** Connects `eth1` of a router or server to the upstream router, which becomes its gateway. */
async function connectUpstream(server: string, cable: number): Promise<void> {
  await connect(
    { server: "upstream", nic: server, ...atUpstream(cable, 1) },
    { server, nic: "eth1", ...atUpstream(cable, 2) },
  );
  await useGateways(server, [atUpstream(cable, 1)]);
}

async function addRouter({ n, name, ipv4, ipv6 }: Router): Promise<void> {
  await makeRouter(name);
  await plugInServer(name, { ipv4, ipv6 });
  await connectUpstream(name, n);
  // Packets to a VIP that no MUX announces would otherwise go back to the upstream router.
  await on(
    name,
    Object.values(VIP_PREFIXES)
      .map((prefix) => `ip route add unreachable ${prefix} metric 9999`)
      .join("\n"),
  );
}

/** Sends all packets into and out of the site through these routers, as the routing daemons of a real site would. */
export async function useRouters(routers: readonly Router[], hosts: readonly number[]): Promise<void> {
  const servers = [
    "managers",
    "neighbour",
    ...muxNumbers().map((n) => `mux${n}`),
    ...hosts.filter((n) => n !== TWO_NICS.host).map((n) => `host${n}`),
  ];
  const outerSides = routers.map(({ n }) => atUpstream(n, 2));
  await Promise.all([
    ...servers.map((server) => useGateways(server, routers)),
    ...BEHIND_ROUTERS.map((prefixes) => useGateways("upstream", outerSides, prefixes)),
  ]);
}

/** Brings the link of a host up, with the IPv6 address and the routes that the kernel removes when a link goes down. */
export async function restoreLink(host: number): Promise<void> {
  const server = `host${host}`;
  await on(server, "ip link set eth0 up");
  await addAddresses({ server, nic: "eth0", ...serverSide(hostCable(host)) }, LENGTHS);
  await useGateways(server, ROUTERS);
}

async function make(hosts: readonly number[]): Promise<void> {
  await makeSwitch("switch");
  await makeRouter("upstream");
  await hashHeaders("upstream"); // with the hash of the routers behind it, each of them would use half of the MUXes
  await makeServer("client");
  await connect({ server: "upstream", nic: "client", ...CLIENT_ROUTER }, { server: "client", nic: "eth0", ...CLIENT });
  await useGateways("client", [CLIENT_ROUTER]);
  await on("client", `sysctl -qw net.ipv4.ip_local_reserved_ports=${FIXED_PORTS}`);
  for (const router of ROUTERS) await addRouter(router);
  await addServer("neighbour", NEIGHBOUR_CABLE);
  await addServer("managers", MANAGERS_CABLE);
  for (const n of managerNumbers()) await on("managers", `ip addr add ${managerAddress(n)}/32 dev eth0`);
  for (const n of muxNumbers()) await addServer(`mux${n}`, muxCable(n), muxQueues(n));
  for (const n of hosts) await addServer(`host${n}`, hostCable(n));
  await connectUpstream(TWO_NICS.name, SECOND_NIC_CABLE);
  await useRouters(ROUTERS, hosts);
}

export const switched = {
  routers: ROUTERS.map(({ name }) => name),
  reversePathFilter: REVERSE_PATH_FILTER.loose,
  gateways: () => ROUTERS,
  make,
};
