/**
 * Three servers with all roles, and a pool of addresses for each of three networks.
 *
 *     client -- router (BGP) -- LAN: s1, s2, s3, office
 *                               DMZ: s1, s2, visitor
 *
 * The DMZ is VLAN 30 on the LAN's cables. On a kernel without VLAN devices it has its own switch and cables.
 */
import { addAddresses, makeServer, makeSwitch, plugIn } from "./network.js";
import { service } from "./objects.js";
import { type Addresses, inFolder, VIP } from "./plan.js";
import { startRouter } from "./router.js";
import type { Server } from "./services.js";
import { bgpWith, onSwitch, ROUTER, type SmallSite } from "./small-site.js";

export const inDmz = (n: number): Addresses => ({ ipv4: `10.30.0.${n}`, ipv6: `fd00:30::${n}` });
export const SERVERS = { s1: onSwitch(11), s2: onSwitch(12), s3: onSwitch(13) };
export type Name = keyof typeof SERVERS;
export const NAMES: readonly Name[] = ["s1", "s2", "s3"];

export const NETWORKS = {
  lan: { vip: onSwitch(100), client: "office", members: NAMES, announce: "mode: layer2" },
  dmz: { vip: inDmz(100), client: "visitor", members: ["s1", "s2"], announce: "mode: layer2" },
  public: {
    vip: VIP,
    client: "client",
    members: NAMES,
    announce: `routers: [${ROUTER.ipv4}], communities: ["65000:100"]`,
  },
} as const;

export const addressPool = (name: string, addresses: Addresses, announce: string): string => `
apiVersion: ananta/v1
kind: AddressPool
metadata: { name: ${name} }
spec: { addresses: ${JSON.stringify(Object.values(addresses))}, announce: { ${announce} } }
`;

export class ThreeNetworks {
  hasVlan = false;
  readonly backends = new Map<Name, Server>();
  /** File with a line for each run of `onMove`. */
  readonly moves = inFolder("nets", "moves");
  readonly #site: SmallSite;

  constructor(site: SmallSite) {
    this.#site = site;
  }

  async build(): Promise<void> {
    const site = this.#site;
    await site.addRouterAndClient();
    for (const name of NAMES) await site.addServer(name, SERVERS[name], [ROUTER]);
    await site.addServer("office", onSwitch(50));
    await makeServer(site.server("visitor"));
    await plugIn(site.nic("switch", "visitor"), site.nic("visitor"));
    await makeSwitch(site.server("dmz"));
    this.hasVlan = (await site.on("dmz", "ip link add link lan name trial type vlan id 30 2>&1 || true")) === "";
    for (const [name, n] of Object.entries({ s1: 11, s2: 12, visitor: 50 })) await this.joinDmz(name, n);
    startRouter(
      site.server("router"),
      ROUTER.ipv4,
      NAMES.map((name) => SERVERS[name].ipv4),
    );
    for (const name of NAMES) this.#start(name);
    await site.apply(
      Object.entries(NETWORKS).flatMap(([name, { vip, members, announce }]) => [
        addressPool(name, vip, announce),
        ...service(
          name,
          vip,
          members.map((member) => SERVERS[member]),
          false,
        ),
      ]),
    );
  }

  /** Gives a server the interface "dmz". */
  async joinDmz(name: string, n: number): Promise<void> {
    const site = this.#site;
    if (this.hasVlan) await site.on(name, "ip link add link eth0 name dmz up type vlan id 30");
    else await plugIn(site.nic("dmz", name), site.nic(name, "dmz"));
    await addAddresses({ ...site.nic(name, "dmz"), ...inDmz(n) });
  }

  /** Nothing leaves the server from now on, not even a reset or the end of a BGP session. */
  async switchOff(name: Name): Promise<void> {
    await this.#setPorts(name, "down");
    this.#site.kill(name);
  }

  async switchOn(name: Name): Promise<void> {
    await this.#setPorts(name, "up");
    this.#start(name);
  }

  async #setPorts(name: Name, state: "up" | "down"): Promise<void> {
    const script = `[ ! -e /sys/class/net/${name} ] || ip link set dev ${name} ${state}`;
    await Promise.all(["switch", "dmz"].map((at) => this.#site.on(at, script)));
  }

  #start(name: Name): void {
    const site = this.#site;
    const script = 'echo "$ANANTA_MOVE_MUX $ANANTA_MOVE_EVENT $ANANTA_MOVE_ADDRESS $ANANTA_MOVE_INTERFACE" >> "$0"';
    site.startManager(name, SERVERS);
    site.startMux(name, bgpWith([ROUTER]), "auto", { onMove: { argv: ["/bin/sh", "-c", script, this.moves] } });
    site.startAgent(name, SERVERS[name]);
    this.backends.set(name, site.startWeb(name, SERVERS[name]));
  }
}
