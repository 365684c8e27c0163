/**
 * The pod networks of the lab. The last two imitate the devices, routes and main rules of those programs with VXLAN.
 *
 *     routed    routes between the nodes; a bridge on node1, and routed veths on the others
 *     flannel   a bridge on each node, and masquerade by iptables with random ports
 *     calico    routed veths with addresses outside the podCIDRs. iptables uses marks, and drops IP-in-IP from
 *               strangers, invalid packets and forged sources
 */
export const POD_NETWORKS = ["10.244.0.0/16", "fd00:244::/48"] as const;
export const NODE_NUMBERS = [1, 2, 3] as const;

export const nodeAddresses = (n: number): readonly [string, string] => [`10.20.0.1${n}`, `fd00:20::1${n}`];
export const podNetworksOf = (n: number): readonly [string, string] => [`10.244.${n}.0/24`, `fd00:244:${n}::/64`];

/** Each function gets the number of a node. */
export interface PodNetwork {
  subnets(n: number): readonly string[];
  /** Settings of its CNI plugin, without `ipam`. */
  plugin(n: number): object;
  /** Commands that prepare its network. */
  commands(n: number): readonly string[];
}

const BRIDGE = { type: "bridge", bridge: "cni0", isGateway: true, hairpinMode: true };
const OVERLAY_MTU = 1_450;
const othersOf = (n: number): readonly number[] => NODE_NUMBERS.filter((other) => other !== n);

/** A node's device has an address of each of its subnets that no pod gets. */
function overlay(n: number, device: string, port: number, subnets: PodNetwork["subnets"]): readonly string[] {
  const macOf = (node: number): string => `02:00:00:00:f0:0${node}`;
  const firstOf = (subnet: string): string => subnet.replace(/\/\d+$/, "").replace(/::$/, "::ffff");
  const tunnel = `type vxlan id 1 local ${nodeAddresses(n)[0]} dstport ${port} nolearning`;
  return [
    `ip link add ${device} address ${macOf(n)} mtu ${OVERLAY_MTU} up ${tunnel}`,
    ...subnets(n).map((subnet) => `ip address add ${firstOf(subnet)} dev ${device}`),
    ...othersOf(n).flatMap((other) => [
      `bridge fdb add ${macOf(other)} dev ${device} dst ${nodeAddresses(other)[0]}`,
      ...subnets(other).flatMap((subnet) => [
        `ip neighbour add ${firstOf(subnet)} lladdr ${macOf(other)} dev ${device}`,
        `ip route add ${subnet} via ${firstOf(subnet)} dev ${device} onlink`,
      ]),
    ]),
  ];
}

/** Adds the masquerade and these rules in both families. */
const iptables = (...rules: readonly string[]): readonly string[] =>
  POD_NETWORKS.flatMap((all, family) => {
    const masquerade = `-t nat -A POSTROUTING -s ${all} ! -d ${all} -m addrtype ! --dst-type MULTICAST -j MASQUERADE`;
    return [`${masquerade} --random-fully`, ...rules].map((rule) => `${family === 0 ? "ip" : "ip6"}tables ${rule}`);
  });

const ownBlocks = (n: number): readonly string[] => podNetworksOf(100 + n);

const CALICO_RULES = [
  ...iptables(
    "-t raw -A PREROUTING -i veth+ -m addrtype ! --dst-type MULTICAST -m rpfilter --invert -j DROP",
    "-A FORWARD -m conntrack --ctstate INVALID -j DROP",
    "-A FORWARD -j MARK --set-xmark 0x10000/0x1b0000",
  ),
  "iptables -A INPUT -p 4 -m iprange ! --src-range 10.20.0.11-10.20.0.13 -j DROP",
];

/** Calico with IP-in-IP, for node2 in a guest. The other end of its tunnel has the address of node3. */
export const IP_IN_IP: PodNetwork = {
  subnets: podNetworksOf,
  plugin: () => ({ type: "ptp", mtu: 1_480 }),
  commands: (n) => [
    `ip address add 10.244.${n}.0 dev tunl0; ip link set tunl0 up`,
    `ip route add ${podNetworksOf(1)[0]} via ${nodeAddresses(3)[0]} dev tunl0 onlink`,
    `ip route add ${podNetworksOf(1)[1]} via ${nodeAddresses(1)[1]}`,
    ...CALICO_RULES,
  ],
};

const LAYOUTS: Readonly<Record<string, PodNetwork>> = {
  routed: {
    subnets: podNetworksOf,
    plugin: (n) => (n === 1 ? BRIDGE : { type: "ptp" }),
    commands: (n) => [
      ...othersOf(n).flatMap((other) =>
        podNetworksOf(other).map((subnet, family) => `ip route add ${subnet} via ${nodeAddresses(other)[family]}`),
      ),
      "nft 'add table inet pods; add chain inet pods out { type nat hook postrouting priority 110; }'",
      ...POD_NETWORKS.map((all, family) => {
        const ip = family === 0 ? "ip" : "ip6";
        return `nft add rule inet pods out ${ip} saddr ${all} ${ip} daddr != ${all} masquerade`;
      }),
    ],
  },
  flannel: {
    subnets: podNetworksOf,
    plugin: () => ({ ...BRIDGE, mtu: OVERLAY_MTU }),
    commands: (n) => [...overlay(n, "flannel.1", 8_472, podNetworksOf), ...iptables()],
  },
  calico: {
    subnets: ownBlocks,
    plugin: () => ({ type: "ptp", mtu: OVERLAY_MTU }),
    commands: (n) => [
      ...overlay(n, "vxlan.calico", 4_789, ownBlocks),
      ...ownBlocks(n).map((block) => `ip route add blackhole ${block}`),
      ...CALICO_RULES,
    ],
  },
};

function chosen(variable: string, values: readonly string[]): string {
  const value = process.env[variable] || (values[0] ?? "");
  if (values.includes(value)) return value;
  throw new Error(`${variable} is one of ${values.join(", ")}, not "${value}"`);
}

export const podNetwork = (): PodNetwork => LAYOUTS[chosen("LAB_POD_NETWORK", Object.keys(LAYOUTS))]!;
export const proxyMode = (): string => chosen("LAB_PROXY_MODE", ["iptables", "nftables"]);

/** Lists the tables of nftables on a node, without those that kube-proxy makes when it needs them. */
export const LIST_TABLES = "nft list tables | sed -E '/kube-proxy|ip6? (nat|filter|mangle|raw)$/d'";
