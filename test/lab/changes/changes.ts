/** Changes of a network, chosen at random. The seed alone decides their order. */
import type { Random } from "../../../lib/core/random.js";
import { until } from "../site/commands.js";
import { addAddresses, hardwareAddress, makeBridge } from "../site/network.js";
import { VIP, type Addresses } from "../site/plan.js";
import { nextHopsAt } from "../site/router.js";
import { onSwitch } from "../site/small-site.js";
import { BRIDGE, MTUS, otherNumber, secondAddresses, type Network, type Router, type Server } from "./network.js";

export interface Change {
  /** What happens, as in "lb1 is unplugged". */
  readonly text: string;
  /** Resolves when the network is in its new state. */
  make(): Promise<unknown>;
}

/** Returns the changes of one kind that are possible at present. */
type Kind = (network: Network, random: Random) => readonly Change[];

const BGP_SECONDS = 30;

const linked = ({ servers }: Network): readonly Server[] => servers.filter(({ link }) => link === "up");
const removing = ({ ipv4, ipv6 }: Addresses): string =>
  `ip addr del ${ipv4}/24 dev eth0; ip addr del ${ipv6}/64 dev eth0`;

/** Servers and the client then use the routers that are on, as with routing daemons or VRRP. */
const switchRouter = (network: Network, router: Router, isOn: boolean): Change => ({
  text: `${router.name} is switched ${isOn ? "on" : "off"}`,
  async make() {
    const { site } = network;
    const isSecond = isOn && network.routersOn.length > 0;
    router.isOn = isOn;
    for (const name of ["switch", "outside"]) await site.on(name, `ip link set ${router.name} ${isOn ? "up" : "down"}`);
    // A router attracts packets only for routes that it has learned.
    if (isSecond && network.muxesUp.length > 0)
      for (const vip of Object.values(VIP) as readonly string[])
        await until(
          `a route to ${vip} at ${router.name}`,
          BGP_SECONDS,
          async () => (await nextHopsAt(site.server(router.name), vip)).length > 0,
        );
    await Promise.all([network.configureServers(), network.configureClient()]);
  },
});

const router: Kind = (network) => network.routersOn.map((one) => switchRouter(network, one, false));

const gateway: Kind = (network, random) => {
  const { site, routers } = network;
  const chosen = oneOf(random, [routers, ...routers.map((one) => [one])]);
  return [
    ...linked(network)
      .filter((server) => server.routers.map(({ n }) => n).join() !== chosen.map(({ n }) => n).join())
      .map((server) => ({
        text: `${server.name} gets a default route by ${chosen.map(({ name }) => name).join(" and ")}`,
        make() {
          server.routers = chosen;
          return network.configure(server);
        },
      })),
    ...network.routersOn.map((one) => ({
      text: `${one.name} gets another gateway address`,
      async make() {
        const former = onSwitch(one.gateway);
        one.gateway = otherNumber(one.gateway);
        await addAddresses({ ...site.nic(one.name), ...onSwitch(one.gateway) });
        await network.configureServers();
        await site.on(one.name, removing(former));
      },
    })),
  ];
};

/** The first address of "web" stays: it is a member of a pool. */
const address: Kind = (network) => [
  ...linked(network)
    .filter((server) => server !== network.web)
    .map((server) => ({
      text: `${server.name} moves to ${onSwitch(otherNumber(server.n)).ipv4}`,
      async make() {
        server.n = otherNumber(server.n);
        await network.site.on(server.name, "ip addr flush dev eth0 scope global");
        await network.configure(server);
        if (server === network.dock) await network.routeToBridge();
      },
    })),
  ...linked(network).map((server) => ({
    text: `${server.name} ${server.hasSecondAddress ? "loses its" : "gets a"} second address`,
    make() {
      server.hasSecondAddress = !server.hasSecondAddress;
      return server.hasSecondAddress
        ? network.configure(server)
        : network.site.on(server.name, removing(secondAddresses(server)));
    },
  })),
];

const hardware: Kind = (network, random) => {
  const bytes = Array.from({ length: 5 }, () => random.below(256).toString(16).padStart(2, "0"));
  const nics = [...network.routersOn, ...linked(network)].map(({ name }) => ({ name, nic: "eth0" }));
  if (network.isBridgeUp) nics.push({ name: "dock", nic: BRIDGE.name }, { name: "box", nic: "eth0" });
  return nics.map(({ name, nic }) => ({
    text: `${nic} of ${name} gets another hardware address`,
    make: () => network.site.on(name, `ip link set ${nic} address 02:${bytes.join(":")}`),
  }));
};

const mtu: Kind = (network) =>
  MTUS.filter((bytes) => bytes !== network.mtu).map((bytes) => ({
    text: `the network gets an MTU of ${bytes} bytes`,
    make() {
      network.mtu = bytes;
      const names = ["ctl", ...[...network.routers, ...network.servers].map(({ name }) => name)];
      return Promise.all(names.map((name) => network.site.on(name, `ip link set eth0 mtu ${bytes}`)));
    },
  }));

/** An unplugged interface keeps its routes and its IPv6 addresses. One that is down loses them. */
const setLink = (network: Network, server: Server, state: Server["link"]): Change => ({
  text: `the link of ${server.name} is ${state}`,
  async make() {
    server.link = state;
    await network.site.on("switch", `ip link set dev ${server.name} ${state === "unplugged" ? "down" : "up"}`);
    await network.site.on(server.name, `ip link set eth0 ${state === "down" ? "down" : "up"}`);
    await network.configure(server);
  },
});

const link: Kind = (network) =>
  linked(network).flatMap((server) => [setLink(network, server, "down"), setLink(network, server, "unplugged")]);

const setBridge = (network: Network, isUp: boolean): Change => ({
  text: `the bridge is ${isUp ? "up" : "down"}`,
  make() {
    network.isBridgeUp = isUp;
    return isUp
      ? makeBridge(network.site.server("dock"), BRIDGE)
      : network.site.on("dock", `ip link set ${BRIDGE.name} down`);
  },
});

const remakeBridge = ({ site }: Network): Change => ({
  text: "the bridge is made again",
  async make() {
    await site.on("dock", `ip link del ${BRIDGE.name}`);
    await makeBridge(site.server("dock"), BRIDGE);
    await site.on("dock", `ip link set box master ${BRIDGE.name}`);
    await site.on("box", "ip neigh flush dev eth0"); // the former bridge may have had another hardware address
  },
});

const bridge: Kind = (network) => (network.isBridgeUp ? [setBridge(network, false), remakeBridge(network)] : []);

/** The new interface has the hardware address of the former one, as a VLAN or a bond has. */
const remakeInterface = ({ site }: Network, name: string, connect: () => Promise<void>): Change => ({
  text: `the interface of ${name} is made again`,
  async make() {
    const address = await hardwareAddress(site.nic(name));
    await site.on(name, "ip link del eth0");
    await connect();
    await site.on(name, `ip link set eth0 address ${address}`);
  },
});

const networkInterface: Kind = (network) => [
  ...linked(network).map((server) =>
    remakeInterface(network, server.name, async () => {
      await network.plugIn(server.name, onSwitch(server.n));
      await network.configure(server);
    }),
  ),
  ...(network.isBridgeUp ? [remakeInterface(network, "box", () => network.connectBox())] : []),
];

const KINDS: readonly Kind[] = [router, gateway, address, hardware, mtu, link, bridge, networkInterface];

/** Returns one change for each part that is off or down, which brings it back. */
export const repairs = (network: Network): readonly Change[] => [
  ...network.routers.filter(({ isOn }) => !isOn).map((one) => switchRouter(network, one, true)),
  ...network.servers.filter((server) => server.link !== "up").map((server) => setLink(network, server, "up")),
  ...(network.isBridgeUp ? [] : [setBridge(network, true)]),
];

const oneOf = <One>(random: Random, all: readonly One[]): One => all[random.below(all.length)]!; // never empty

/** Every second change is a repair while a part is broken, so that most changes meet a site that serves. */
export function nextChange(network: Network, random: Random): Change {
  const due = repairs(network);
  if (due.length > 0 && random.below(2) === 0) return oneOf(random, due);
  const possible = KINDS.map((kind) => kind(network, random)).filter(({ length }) => length > 0);
  return oneOf(random, oneOf(random, possible));
}
