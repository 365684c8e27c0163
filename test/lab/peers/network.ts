/** One Ethernet with a MUX and third-party BGP routers, separate from the rest of the site. */
import { on, shell } from "../site/commands.js";
import { removeNamespaces } from "../site/namespaces.js";
import { SITE } from "../site/plan.js";

export const PEERS = ["mux", "bird", "frr", "gobgp"] as const;
export type Peer = (typeof PEERS)[number];

export const ADDRESSES: Readonly<Record<Peer, { readonly ipv4: string; readonly ipv6: string }>> = {
  mux: { ipv4: "10.30.0.2", ipv6: "fd00:30::2" },
  bird: { ipv4: "10.30.0.11", ipv6: "fd00:30::11" },
  frr: { ipv4: "10.30.0.12", ipv6: "fd00:30::12" },
  gobgp: { ipv4: "10.30.0.13", ipv6: "fd00:30::13" },
};

/** Returns the peer's name among the servers of the site. */
export const server = (peer: Peer | "switch"): string => `peers-${peer}`;

export async function makeEthernet(): Promise<void> {
  await removeEthernet();
  await shell(`ip netns add ${SITE}-${server("switch")}`);
  await on(server("switch"), "ip link add br0 type bridge; ip link set br0 up");
  for (const peer of PEERS) {
    const { ipv4, ipv6 } = ADDRESSES[peer];
    await shell(`
      ip netns add ${SITE}-${server(peer)}
      ip link add ${peer} netns ${SITE}-${server("switch")} type veth peer name eth0 netns ${SITE}-${server(peer)}
      ip -n ${SITE}-${server("switch")} link set ${peer} master br0 up`);
    await on(
      server(peer),
      `ip link set lo up; ip addr add ${ipv4}/24 dev eth0; ip addr add ${ipv6}/64 dev eth0 nodad; ip link set eth0 up`,
    );
  }
}

/** Removes the Ethernet, and ends all processes on its servers. */
export const removeEthernet = (): Promise<void> =>
  removeNamespaces([...PEERS, "switch" as const].map((peer) => `${SITE}-${server(peer)}`));

/** Runs a command with the id of each process on this server. */
export const onProcesses = (peer: Peer, command: string): Promise<string> =>
  shell(`ip netns pids ${SITE}-${server(peer)} | xargs -n 1 ${command}`);

export const signal = (peer: Peer, name: "STOP" | "CONT"): Promise<string> => onProcesses(peer, `kill -${name}`);
