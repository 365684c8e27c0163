/**
 * The network of the cluster, in both families:
 *
 *     client 198.51.100.2 --- router 10.20.0.1, with a switch --+-- ctl    10.20.0.2   control plane, DNS
 *                                                               +-- lb     10.20.0.3   a site outside the cluster
 *                                                               +-- node1  10.20.0.11  pods 10.244.1.0/24 on a bridge
 *                                                               +-- node2  10.20.0.12  pods 10.244.2.0/24, routed
 *                                                               +-- node3  10.20.0.13  like node2; it comes later
 */
import { on, shell } from "../site/commands.js";
import { SITE } from "../site/plan.js";
import { NODE_NUMBERS, nodeAddresses, podNetwork } from "./pod-networks.js";

export { NODE_NUMBERS, nodeAddresses, POD_NETWORKS, podNetworksOf } from "./pod-networks.js";

export const CLIENT = "198.51.100.2";
export const CLIENT_IPV6 = "2001:db8:51::2";
/** A second address of the client. */
export const OTHER_CLIENT = "198.51.100.3";
const CLIENT_ROUTER = "198.51.100.1";
export const ROUTER = "10.20.0.1";
export const CONTROL = "10.20.0.2";
export const OUTSIDE_SITE = "10.20.0.3";

const SETTINGS = ["all", "default"].map((at) => `net.ipv4.conf.${at}.rp_filter=0 net.ipv6.conf.${at}.accept_dad=0`);
const BOOT = `ip link set lo up; sysctl -qw ${SETTINGS.join(" ")}`;

async function addServer(server: string): Promise<void> {
  await shell(`ip netns add ${SITE}-${server}`);
  await on(server, BOOT);
}

/** `network` is the beginning of the router's addresses, which end in 1. */
const uplink = ([ipv4, ipv6]: readonly string[], network: readonly string[]): string =>
  `ip address add ${ipv4}/24 dev eth0; ip address add ${ipv6}/64 dev eth0; ip link set eth0 up
  ip route add default via ${network[0]}1; ip route add default via ${network[1]}1`;

async function plug(server: string, addresses: readonly string[], network: readonly string[]): Promise<void> {
  await addServer(server);
  await shell(`ip link add ${server} netns ${SITE}-router type veth peer name eth0 netns ${SITE}-${server}`);
  await on("router", `ip link set ${server} up ${server === "client" ? "" : "master switch"}`);
  await on(server, uplink(addresses, network));
}

const FORWARDING = "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1";
const LAN = ["10.20.0.", "fd00:20::"];

/** Commands for a node whose eth0 is plugged in by other means. */
export const nodeNetwork = (n: number): readonly string[] => [BOOT, uplink(nodeAddresses(n), LAN), FORWARDING];

export async function createNetwork(): Promise<void> {
  await addServer("router");
  await on(
    "router",
    `${FORWARDING} net.ipv4.fib_multipath_hash_policy=1
    ip link add switch address 02:00:00:00:00:01 up type bridge mcast_snooping 0
    ip address add ${ROUTER}/24 dev switch; ip address add fd00:20::1/64 dev switch`,
  );
  await plug("client", [CLIENT, CLIENT_IPV6], ["198.51.100.", "2001:db8:51::"]);
  await on("client", `ip address add ${OTHER_CLIENT}/24 dev eth0`);
  await on("router", `ip address add ${CLIENT_ROUTER}/24 dev client; ip address add 2001:db8:51::1/64 dev client`);
  await plug("ctl", [CONTROL, "fd00:20::2"], LAN);
  await plug("lb", [OUTSIDE_SITE, "fd00:20::3"], LAN);
  for (const n of NODE_NUMBERS) await plugNode(n);
}

/** Gives a node the network of a fresh boot, with the NIC that it had. Its link stays down. */
export async function resetNetwork(n: number): Promise<void> {
  const mac = (await on(`node${n}`, "cat /sys/class/net/eth0/address")).trim();
  await on("router", `ip link delete node${n}`);
  await shell(`ip netns delete ${SITE}-node${n}`);
  await plugNode(n);
  await on("router", `ip link set node${n} down`);
  await on(`node${n}`, `ip link set eth0 address ${mac}`);
}

async function plugNode(n: number): Promise<void> {
  await plug(`node${n}`, nodeAddresses(n), LAN);
  await on(`node${n}`, [FORWARDING, ...podNetwork().commands(n)].join("\n"));
}
