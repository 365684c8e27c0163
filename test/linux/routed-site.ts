/**
 * The host of `host-site.ts` as a node of a cluster: pods behind a bridge and behind routed veths, whose outside calls
 * the node masquerades, and whose invalid packets it drops.
 *
 *     outside --- eth0, node 10.9.0.2 --+-- cni0 10.244.1.1/24 -- pods 10.244.1.N
 *                                       `-- veths 10.244.2.1/32 -- pods 10.244.2.N
 */
import { execFileSync } from "node:child_process";
import { createSocket, type Socket } from "node:dgram";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import type { DipConfig } from "../../agent/config.js";
import type { Roster } from "../../agent/discovery/roster.js";
import type { DipId, IpAddress, VipId } from "../../lib/core/brands.js";
import type { Destinations } from "../../lib/core/destinations.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { FAMILIES, type Family, FASTPATH_KEY, HostSite, PLACES, SERVICE } from "./host-site.js";
import { ip, Network } from "./namespace.js";

export type Addresses = Readonly<Record<Family, IpAddress>>;
const both = (ipv4: string, ipv6: string): Addresses => ({ ipv4: ipv4 as IpAddress, ipv6: ipv6 as IpAddress });

export const SERVER = PLACES.find(({ nic }) => nic === null)!;
export const NODE = SERVER.dips;
/** A second address outside, for which no VIP is used. */
export const EXCEPTED = both("198.51.100.3", "2001:db8:51::3");
/** The node translates it to the client's address, as kube-proxy does. */
export const CLUSTER_IP = both("10.96.0.1", "fd00:96::1");
export const SCOPE = { destinations: ["0.0.0.0/0", "::/0"], except: [`${EXCEPTED.ipv4}/32`, `${EXCEPTED.ipv6}/128`] };
const POD_NETWORKS = ["10.244.0.0/16", "fd00:244::/48"];

export interface Pod {
  readonly identity: string;
  readonly network: Network;
  readonly addresses: Addresses;
  readonly vips: Addresses;
  readonly dips: readonly DipConfig[];
  readonly number: number;
}

export const nft = (commands: string): string => execFileSync("nft", [commands], { encoding: "utf8" });
export const sysctl = (path: string, value: number): void => writeFileSync(`/proc/sys/net/${path}`, `${value}`);
const ipAll = (...lines: readonly string[]): void =>
  void execFileSync("ip", ["-batch", "-"], { input: lines.join("\n"), stdio: "pipe" });

export const MASQUERADE = `table inet masquerading {
  chain out { type nat hook postrouting priority srcnat;
    ip saddr ${POD_NETWORKS[0]} ip daddr != ${POD_NETWORKS[0]} masquerade;
    ip6 saddr ${POD_NETWORKS[1]} ip6 daddr != { ${POD_NETWORKS[1]}, ff00::/8 } masquerade; }; }`;
export const NODE_RULES = `${MASQUERADE}
table inet node {
  chain services { type nat hook prerouting priority dstnat;
    ip daddr ${CLUSTER_IP.ipv4} dnat ip to 198.51.100.2; ip6 daddr ${CLUSTER_IP.ipv6} dnat ip6 to 2001:db8:51::2; };
  chain firewall { };
  chain forward { type filter hook forward priority filter;
    ct state invalid meta l4proto { tcp, udp } counter drop; jump firewall; }; }`;

export class RoutedSite extends HostSite {
  readonly #pods = new Set<Pod>();
  readonly #sockets: Socket[] = [];
  #made = 0;

  constructor() {
    super();
    sysctl("ipv4/conf/all/rp_filter", 1);
    sysctl("ipv6/conf/default/accept_dad", 0);
    // Without a hardware address of its own, a bridge changes it with its ports.
    ipAll(
      "link add cni0 up address 02:00:00:00:01:01 type bridge",
      "addr add 10.244.1.1/24 dev cni0",
      "addr add fd00:244:0:1::1/64 dev cni0",
    );
    nft(NODE_RULES);
    this.outside.run(() => {
      ipAll(
        ...FAMILIES.map((family, at) => `route add ${POD_NETWORKS[at]} via ${NODE[family]}`),
        ...FAMILIES.map((family) => `addr add ${EXCEPTED[family]} dev lo nodad`),
      );
    });
  }

  /**
   * Each call makes another backend, also with an earlier one's `host` part of the address. The default locators are
   * those that discovery takes.
   */
  plug(kind: "bridge" | "veth", host: number, locators = both(NODE.ipv4, NODE.ipv4)): Pod {
    const number = ++this.#made;
    const subnet = kind === "bridge" ? 1 : 2;
    const [addresses, gateways] = [host, 1].map((last) =>
      both(`10.244.${subnet}.${last}`, `fd00:244:0:${subnet}::${last}`),
    ) as [Addresses, Addresses];
    const [name, mac, identity] = [`pod${number}`, `02:00:00:00:01:${10 + number}`, `uid-${number}`];
    const network = Network.create();
    ip("link", "add", name, "up", "type", "veth", "peer", "name", "far", "address", mac);
    network.take("far");
    const routes = FAMILIES.flatMap((family) => [
      `addr add ${gateways[family]} dev ${name}`,
      `route add ${addresses[family]} dev ${name}`,
    ]);
    ipAll(...(kind === "bridge" ? [`link set ${name} master cni0`] : routes));
    network.run(() => {
      sysctl("ipv6/conf/far/accept_dad", 0);
      ipAll(
        "link set far up",
        `addr add ${addresses.ipv4}/24 dev far`,
        `addr add ${addresses.ipv6}/64 dev far nodad`,
        ...FAMILIES.map((family) => `route add default via ${gateways[family]}`),
      );
    });
    const vips = both(`203.0.113.${100 + number}`, `2001:db8:113::${100 + number}`);
    const dips = FAMILIES.map((family) => {
      const locator = locators[family];
      this.lead(vips[family], locator);
      return { tenant: "default", address: addresses[family], locator, nic: null, routed: true, identity, mac };
    });
    const pod = { identity, network, addresses, vips, dips, number };
    this.#pods.add(pod);
    return pod;
  }

  unplug(pod: Pod): void {
    ip("link", "del", `pod${pod.number}`);
    pod.network.close();
    this.#pods.delete(pod);
  }

  /** Returns a UDP socket there that is bound to this port, by default of all addresses. */
  async udp(where: Network, family: Family, port = 0, address?: IpAddress): Promise<Socket> {
    const socket = createSocket(family === "ipv4" ? { type: "udp4" } : { type: "udp6", ipv6Only: true });
    this.#sockets.push(socket);
    await (
      await where.open(() => ({ ready: once(socket.bind(port, address), "listening") }))
    ).ready;
    return socket;
  }

  override close(): void {
    for (const socket of this.#sockets) socket.close();
    for (const { network } of this.#pods) network.close();
    super.close();
  }
}

/** Port of the pods for flows that the test answers itself; on their VIPs it is port 81. */
export const SECOND_SERVICE = 8_081;

export const podDipId = ({ number }: Pod, family: Family): DipId =>
  (100 + 2 * number + FAMILIES.indexOf(family)) as DipId;

/** `outbound`: destinations for which the pod leaves with its VIP; absent: none. */
export const podItems = (pod: Pod, outbound?: Destinations): readonly HostItem[] =>
  FAMILIES.flatMap((family, at): HostItem[] => {
    const { address, locator } = pod.dips[at]!;
    const dipId = podDipId(pod, family);
    const ids = { dipId, vipId: Number(dipId) as VipId, vip: pod.vips[family] };
    return [
      { kind: "dip", dipId, address, locator, tenant: "default", fastpathKey: FASTPATH_KEY },
      ...(outbound === undefined ? [] : [{ kind: "outbound", ...ids, ...outbound } as const]),
      ...([6, 17] as const).flatMap((protocol): HostItem[] => [
        { kind: "endpoint", ...ids, protocol, port: 80, dipPort: SERVICE },
        { kind: "endpoint", ...ids, protocol, port: 81, dipPort: SECOND_SERVICE },
        { kind: "range", ...ids, protocol, range: 200 },
      ]),
    ];
  });

export function rosterOf(held: readonly Pod[], released: readonly Pod[] = []): Roster {
  const entry = (pod: Pod) => [pod.identity, { name: pod.identity, hold: held.includes(pod) ? [SCOPE] : [] }] as const;
  return { hold: { sources: POD_NETWORKS, ...SCOPE }, machines: Object.fromEntries([...held, ...released].map(entry)) };
}
