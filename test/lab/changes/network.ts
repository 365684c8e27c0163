/**
 * A small site whose network changes. The fields say how it should be, and the methods make the kernels agree.
 *
 *                        +- router1 -+          +- lb1, lb2   MUXes, with tc and with XDP
 *     client -- outside -+           +- switch -+- web        the server itself is the backend
 *                        +- router2 -+          +- dock       the container "box" on a bridge
 *                                               +- ctl        the Manager
 */
import {
  addAddresses,
  hashHeaders,
  joinBridge,
  makeRouter,
  makeServer,
  makeSwitch,
  plugIn,
  useGateways,
  type Bridge,
} from "../site/network.js";
import { CLIENT, type Addresses } from "../site/plan.js";
import { MANAGER, onSwitch, type SmallSite } from "../site/small-site.js";

export const BRIDGE: Bridge = { name: "br0", ipv4: "10.1.1.254", ipv6: "fd00:1::254" };
export const BOX: Addresses = { ipv4: "10.1.1.1", ipv6: "fd00:1::1" };
const BRIDGE_PREFIXES: Addresses = { ipv4: "10.1.1.0/24", ipv6: "fd00:1::/64" };
/** MTUs in bytes that the network may have. The ports of the switch pass the largest. */
export const MTUS = [1_400, 1_500, 2_000] as const;
/** A server moves between two numbers that are this far apart, and so does the gateway address of a router. */
const OTHER_NUMBER = 100;
/** Distance of a server's second address from its first. */
const SECOND_ADDRESS = 50;

export const otherNumber = (n: number): number => (n > OTHER_NUMBER ? n - OTHER_NUMBER : n + OTHER_NUMBER);

export interface Router {
  readonly name: string;
  /** Number of its address for BGP, which stays. */
  readonly n: number;
  /** Number of the address that servers use as their gateway. */
  gateway: number;
  isOn: boolean;
}

export interface Server {
  readonly name: string;
  /** Number of its address. */
  n: number;
  hasSecondAddress: boolean;
  link: "up" | "down" | "unplugged";
  /** Routers of its default route, as far as they are on. */
  routers: readonly Router[];
}

export const secondAddresses = ({ n }: Server): Addresses => onSwitch(n + SECOND_ADDRESS);
const outerSide = ({ n }: Router): Addresses => ({ ipv4: `198.51.100.${10 + n}`, ipv6: `2001:db8:51::${10 + n}` });

/**
 * Linux by default tells no neighbour about a new hardware address, and uses no new IPv6 address for a second or two.
 * Both would keep any packet from arriving, with or without a load balancer.
 */
const PROMPT = "sysctl -qw net.ipv4.conf.all.arp_notify=1 net.ipv6.conf.{all,default}.{ndisc_notify=1,accept_dad=0}";

export class Network {
  readonly site: SmallSite;
  readonly routers: readonly Router[] = [1, 2].map((n) => ({ name: `router${n}`, n, gateway: 2 + n, isOn: true }));
  readonly muxes = [this.#server("lb1", 21), this.#server("lb2", 22)];
  readonly web = this.#server("web", 31);
  readonly dock = this.#server("dock", 32);
  readonly servers = [...this.muxes, this.web, this.dock];
  isBridgeUp = true;
  mtu = 1_500;

  constructor(site: SmallSite) {
    this.site = site;
  }

  get routersOn(): readonly Router[] {
    return this.routers.filter(({ isOn }) => isOn);
  }

  get muxesUp(): readonly Server[] {
    return this.muxes.filter(({ link }) => link === "up");
  }

  /** True if a packet from the client can reach the backend of this host. */
  hasPathTo(host: Server): boolean {
    const isBackendUp = host.link === "up" && (host !== this.dock || this.isBridgeUp);
    return this.routersOn.length > 0 && this.muxesUp.length > 0 && isBackendUp;
  }

  async make(): Promise<void> {
    const { site } = this;
    await makeSwitch(site.server("outside"));
    for (const name of ["client", "box", "ctl", ...this.servers.map((server) => server.name)]) {
      await makeServer(site.server(name));
      await site.on(name, PROMPT);
    }
    await this.#plugInOutside("client", CLIENT);
    await hashHeaders(site.server("client"));
    for (const router of this.routers) await this.#makeRouter(router);
    await this.plugIn("ctl", MANAGER);
    for (const { name, n } of this.servers) await this.plugIn(name, onSwitch(n));
    await this.connectBox();
    await this.configureServers();
    await this.configureClient();
    await this.routeToBridge();
  }

  /** Gives a server or router a new interface. */
  async plugIn(name: string, addresses: Addresses): Promise<void> {
    await this.site.plugIn(name, addresses);
    await this.site.on("switch", `ip link set dev ${name} mtu ${Math.max(...MTUS)}`);
    await this.site.on(name, `ip link set eth0 mtu ${this.mtu}`);
  }

  connectBox(): Promise<void> {
    return joinBridge(this.site.server("dock"), BRIDGE, { server: this.site.server("box"), port: "box", ...BOX });
  }

  /** Gives a server its addresses and its default routes, unless its interface is down. */
  async configure(server: Server): Promise<void> {
    if (server.link === "down") return;
    const nic = this.site.nic(server.name);
    await addAddresses({ ...nic, ...onSwitch(server.n) });
    if (server.hasSecondAddress) await addAddresses({ ...nic, ...secondAddresses(server) });
    const choices = [server.routers.filter(({ isOn }) => isOn), this.routersOn];
    const routers = choices.find(({ length }) => length > 0) ?? server.routers;
    await useGateways(
      nic.server,
      routers.map(({ gateway }) => onSwitch(gateway)),
    );
  }

  async configureServers(): Promise<void> {
    await Promise.all(this.servers.map((server) => this.configure(server)));
  }

  async configureClient(): Promise<void> {
    if (this.routersOn.length > 0) await useGateways(this.site.server("client"), this.routersOn.map(outerSide));
  }

  async routeToBridge(): Promise<void> {
    for (const { name } of this.routers)
      await useGateways(this.site.server(name), [onSwitch(this.dock.n)], BRIDGE_PREFIXES);
  }

  #server(name: string, n: number): Server {
    return { name, n, hasSecondAddress: false, link: "up", routers: this.routers };
  }

  async #makeRouter(router: Router): Promise<void> {
    const { site } = this;
    await makeRouter(site.server(router.name));
    // A server would follow a redirect to the former address of "dock" for minutes.
    await site.on(router.name, `${PROMPT} net.ipv4.conf.{all,default}.send_redirects=0`);
    await site.on(
      router.name,
      "nft 'table ip6 quiet { chain out { type filter hook output priority 0; icmpv6 type nd-redirect drop; }; }'",
    );
    await this.plugIn(router.name, onSwitch(router.n));
    await addAddresses({ ...site.nic(router.name), ...onSwitch(router.gateway) });
    await this.#plugInOutside(router.name, outerSide(router));
  }

  async #plugInOutside(name: string, addresses: Addresses): Promise<void> {
    const nic = this.site.nic(name, "out");
    await plugIn(this.site.nic("outside", name), nic);
    await addAddresses({ ...nic, ...addresses });
  }
}
