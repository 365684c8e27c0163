/**
 * The network around a guest. In the guest, each layout has a namespace for a MUX and one for a host, each with NICs
 * of its own. Everything else is on this machine.
 *
 *     client --- router, Manager --- 10.N.1.0/24 --- namespace muxN
 *                       \----------- 10.N.2.0/24 --- namespace hostN --- container (some layouts)
 */
import { programFile } from "../../../lib/linux/bpf/bpf.js";
import { on, shell } from "../site/commands.js";
import { CLIENT, CLIENT_ROUTER, GATEWAY, SITE } from "../site/plan.js";
import type { Nic, Guest } from "./guest.js";

export interface Layout {
  readonly title: string;
  /** Number in names and addresses. */
  readonly n: number;
  /** Pairs of queues that each NIC offers. A guest uses one for each of its two processors, and XDP takes more. */
  readonly queues: number;
  /** True: the interface is a VLAN over a bond of two NICs. */
  readonly isBonded: boolean;
  /** True: a container serves. False: the host itself does. */
  readonly hasContainer: boolean;
}

export const LAYOUTS: readonly Layout[] = [
  { title: "virtio-net", n: 1, queues: 1, isBonded: false, hasContainer: false },
  { title: "virtio-net with several queues", n: 2, queues: 4, isBonded: false, hasContainer: true },
  { title: "VLAN over a bond", n: 3, queues: 1, isBonded: true, hasContainer: false },
];

const SUBNETS = { mux: 1, host: 2 } as const;
export type Server = keyof typeof SUBNETS;
export const SERVERS: readonly Server[] = ["mux", "host"];
/** As in test/lab/kernels/trunk.bpf.c. */
export const VLAN = 7;
/** Name of the interface that MUX and agent use. */
export const UPLINK = "uplink";
/** Name of the host's end of the container's veth. */
export const VETH = "cable";

export const namespaceOf = ({ n }: Layout, server: Server): string => `${server}${n}`;
export const vipOf = ({ n }: Layout): string => `203.0.113.${n}`;
const routerOf = ({ n }: Layout, server: Server): string => `10.${n}.${SUBNETS[server]}.1`;
const addressOf = ({ n }: Layout, server: Server): string => `10.${n}.${SUBNETS[server]}.2`;

/** Returns the namespace and the address of the backend behind the VIP. */
export const backendOf = (layout: Layout): { readonly namespace: string; readonly dip: string } =>
  layout.hasContainer
    ? { namespace: `container${layout.n}`, dip: `10.${layout.n}.3.2` }
    : { namespace: namespaceOf(layout, "host"), dip: addressOf(layout, "host") };

export const nicsOf = (layout: Layout, server: Server): readonly Nic[] =>
  (layout.isBonded ? ["a", "b"] : ["a"]).map((letter) => ({
    name: namespaceOf(layout, server) + letter,
    queues: layout.queues,
  }));

export async function makeRouterAndClient(): Promise<void> {
  await shell(
    `for name in router client; do ip netns add ${SITE}-$name; ip -n ${SITE}-$name link set lo up; done
     ip link add client netns ${SITE}-router type veth peer name eth0 netns ${SITE}-client`,
  );
  await on(
    "router",
    `sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=2
     ip addr add ${CLIENT_ROUTER.ipv4}/24 dev client; ip link set client up`,
  );
  await on(
    "client",
    `ip addr add ${CLIENT.ipv4}/24 dev eth0; ip link set eth0 up; ip route add default via ${CLIENT_ROUTER.ipv4}`,
  );
}

/** Connects the servers of a layout. All NICs keep their default offloads. */
export async function connect(guest: Guest, layout: Layout): Promise<void> {
  for (const server of SERVERS) {
    await makeSwitch(layout, server);
    await makeServer(guest, layout, server);
  }
  if (layout.hasContainer) await makeContainer(guest, layout);
  await on("router", `ip route add ${vipOf(layout)} via ${addressOf(layout, "mux")}`);
}

async function makeSwitch(layout: Layout, server: Server): Promise<void> {
  const bridge = namespaceOf(layout, server);
  await on("router", `ip link add ${bridge} up type bridge; ip addr add ${routerOf(layout, server)}/24 dev ${bridge}`);
  for (const { name } of nicsOf(layout, server)) {
    await on("router", `ip link set ${name} master ${bridge} up`);
    if (layout.isBonded) await useTags("router", name);
  }
}

/** Makes an interface on this machine send and accept only frames of `VLAN`. */
export async function useTags(server: string, nic: string): Promise<void> {
  const trunk = `bpf direct-action object-file ${programFile("trunk.bpf.o", import.meta.url)} section tc program`;
  await on(
    server,
    `tc qdisc add dev ${nic} clsact
     tc filter add dev ${nic} egress ${trunk} add_tag
     tc filter add dev ${nic} ingress ${trunk} remove_tag`,
  );
}

async function makeServer(guest: Guest, layout: Layout, server: Server): Promise<void> {
  const namespace = namespaceOf(layout, server);
  const nics = nicsOf(layout, server).map(({ name }) => name);
  const uplink = layout.isBonded
    ? `link add bond0 type bond mode active-backup miimon 100
       ${nics.map((nic) => `link set ${nic} master bond0`).join("\n")}
       link set bond0 up
       link add link bond0 name ${UPLINK} type vlan id ${VLAN}`
    : `link set ${nics.join()} name ${UPLINK}`;
  await guest.run(
    `ip netns add ${namespace}
     ${nics.map((nic) => `ip link set ${nic} netns ${namespace}`).join("\n")}
     ip -n ${namespace} -batch - <<< "${uplink}
       link set lo up
       link set ${UPLINK} up
       addr add ${addressOf(layout, server)}/24 dev ${UPLINK}
       route add default via ${routerOf(layout, server)}"`,
  );
}

async function makeContainer(guest: Guest, layout: Layout): Promise<void> {
  const { namespace, dip } = backendOf(layout);
  await guest.run(
    `ip netns add ${namespace}
     ip -n ${namespaceOf(layout, "host")} -batch - <<< "link add ${VETH} up type veth peer name eth0 netns ${namespace}
       addr add ${GATEWAY.ipv4}/32 dev ${VETH}
       route add ${dip} dev ${VETH}"
     ip -n ${namespace} -batch - <<< "link set eth0 up
       addr add ${dip}/32 dev eth0
       route add default via ${GATEWAY.ipv4} dev eth0 onlink"`,
  );
  await on("router", `ip route add ${dip} via ${addressOf(layout, "host")}`);
}
