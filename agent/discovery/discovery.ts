/**
 * Joins the backends in the settings, the containers that were found, and the names in the roster to the list of this
 * host's DIPs. Each address of a container is a routed DIP, with the server's address as its locator.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { BACKEND_NAME_LENGTH_MAX } from "../../lib/core/backend.js";
import { parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import { given } from "../../lib/core/present.js";
import { containerName } from "../kernel/containers/names.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import { WatchedFile } from "../../lib/runtime/node/watched-file.js";
import { DIPS_MAX, type DipConfig, type DiscoveryConfig } from "../config.js";
import { ownerOf } from "./claims.js";
import { ADDRESSES_MAX, type Container, Containers } from "./containers.js";
import { parseRoster, type Roster } from "./roster.js";

/** The part of the settings that may change while the agent runs. */
export interface Listed {
  readonly dips: readonly DipConfig[];
  /** Address of the uplink. */
  readonly address: IpAddress;
}

export interface DiscoveryOptions {
  readonly env: { readonly clock: Clock; readonly log: Log };
  readonly config: DiscoveryConfig;
  /** Name of the interface towards the router. */
  readonly uplink: string;
  readonly listed: Listed;
  /** Default: the network namespace of this process. */
  readonly network?: HostNetwork;
}

export interface DiscoveryEvents {
  dipsChanged(dips: readonly DipConfig[]): void;
  rosterChanged(roster: Roster): void;
}

export class Discovery {
  readonly #options: DiscoveryOptions;
  readonly #network: HostNetwork;
  readonly #containers: Containers;
  readonly #rosterFile: WatchedFile<Roster> | null;
  #listed: Listed;
  #dips: readonly DipConfig[] = [];
  /** Names by identity. A pod keeps its name when it leaves the roster, for the history of its ports. */
  #names = new Map<string, string>();
  #leftOut: readonly string[] = [];
  #events: DiscoveryEvents | null = null;
  #unwatch: (() => void) | null = null;

  /** Finds the backends that exist now before it returns, so that a restarted agent declares all of them at once. */
  constructor(options: DiscoveryOptions) {
    const { env, config, listed, network = HostNetwork.shared } = options;
    this.#options = options;
    this.#network = network;
    this.#listed = listed;
    this.#rosterFile =
      config.roster === null ? null : new WatchedFile({ env, path: config.roster, parse: parseRoster });
    const networks = config.networks.flatMap((text) => parsePrefix(text) ?? []);
    this.#containers = new Containers({
      clock: env.clock,
      network,
      wantsLink: (link) => this.#isRouted(link),
      wantsAddress: (address) => networks.length === 0 || networks.some((prefix) => prefixContains(prefix, address)),
    });
    this.#update();
  }

  get dips(): readonly DipConfig[] {
    return this.#dips;
  }

  /** Null: no roster is configured, or it has not been read yet. */
  get roster(): Roster | null {
    return this.#rosterFile?.content ?? null;
  }

  /** Faults that an operator must fix, one sentence each. */
  warnings(): readonly string[] {
    const problem = this.#rosterFile?.problem ?? null;
    if (problem === null) return this.#leftOut;
    const stays = this.roster === null ? "" : ", and the last one stays in force";
    return [`the roster cannot be used${stays}: ${problem}`, ...this.#leftOut];
  }

  /** Reports the present DIPs at once, and then every change, until `stop`. */
  follow(events: DiscoveryEvents): void {
    this.#events = events;
    this.#update();
    this.#containers.follow(() => this.#update());
    let { routeChanges } = this.#network;
    this.#unwatch = this.#network.watch(() => {
      // The route to a container may come after its address.
      if (routeChanges !== this.#network.routeChanges && this.#leftOut.length > 0) this.#update();
      routeChanges = this.#network.routeChanges;
    });
    this.#rosterFile?.follow((roster) => {
      events.rosterChanged(roster);
      this.#update();
    });
  }

  setListed(listed: Listed): void {
    this.#listed = listed;
    this.#update();
    this.#containers.reviewSoon();
  }

  stop(): void {
    this.#events = null;
    this.#unwatch?.();
    this.#containers.stop();
    this.#rosterFile?.stop();
  }

  /** False for the uplink, for interfaces of listed backends, and for the ports of both if they are bridges. */
  #isRouted({ name, master }: Link): boolean {
    const bridge = this.#network.view.linkAt(master)?.name;
    const isNamed = (nic: string | null): boolean => nic === name || nic === bridge;
    return !isNamed(this.#options.uplink) && !this.#listed.dips.some(({ nic }) => isNamed(nic));
  }

  #update(): void {
    const { tenant } = this.#options.config;
    const { dips: listed, address: locator } = this.#listed;
    const dips = [...listed];
    const isListed = new Set(listed.flatMap((dip) => (dip.tenant === tenant ? dip.address : [])));
    const names = new Map<string, string>();
    const claims = new Map<IpAddress, readonly Container[]>();
    const leftOut: string[] = [];
    for (const container of this.#containers.all) {
      const name = names.get(container.identity) ?? this.#nameOf(container);
      if (name !== undefined) names.set(container.identity, name);
      if (container.addresses.length > ADDRESSES_MAX)
        leftOut.push(`only the first ${ADDRESSES_MAX} addresses of ${name ?? container.identity} are DIPs`);
      for (const address of container.addresses.slice(0, ADDRESSES_MAX).filter((one) => !isListed.has(one)))
        claims.set(address, [...(claims.get(address) ?? []), container]);
    }
    const { view } = this.#network;
    // All backends without a `nic` share the server's routes, whatever their tenant.
    const taken = new Map([
      ...listed.flatMap(({ address, nic }) => (nic === null ? [[address, "a listed backend"] as const] : [])),
      ...view.addresses.map(({ address }) => [address, "this server"] as const),
    ]);
    const holders = new Map(this.#dips.map(({ address, identity }) => [address, identity]));
    const who = ({ identity }: Container): string => names.get(identity) ?? identity;
    const isForeign = (index: number): boolean => {
      const link = view.linkAt(index);
      return link === null || !this.#isRouted(link);
    };
    for (const [address, containers] of claims) {
      const isFull = dips.length >= DIPS_MAX;
      const holder = holders.get(address);
      const owner = isFull || taken.has(address) ? null : ownerOf({ address, containers, holder }, view, isForeign);
      if (owner !== null) {
        const { identity, mac } = owner;
        const name = names.get(identity);
        dips.push({ tenant, address, locator, nic: null, routed: true, identity, mac, ...given({ name }) });
      }
      const other = owner === null ? taken.get(address) : who(owner);
      const unowned = isFull ? `a host has at most ${DIPS_MAX} DIPs` : "the server's route to it leads elsewhere";
      for (const container of containers.filter(({ identity }) => identity !== owner?.identity))
        leftOut.push(`${address} of ${who(container)} is not a DIP: ${other ? `${other} has this address` : unowned}`);
    }
    this.#dips = dips;
    this.#names = names;
    this.#leftOut = leftOut;
    this.#events?.dipsChanged(dips);
  }

  #nameOf({ kind, identity }: Container): string | undefined {
    const name =
      this.roster?.machines[identity]?.name ||
      (this.#names.get(identity) ?? (kind === "container" ? containerName(identity) : undefined));
    return name?.replace(/[^!-~]/g, "_").slice(0, BACKEND_NAME_LENGTH_MAX);
  }
}
