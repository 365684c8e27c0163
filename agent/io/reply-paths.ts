/**
 * Manages the backends that also have direct traffic, which bypasses the agent: this server itself, routed backends,
 * and backends on a bridge. The programs and rules for each kind are installed while the host has such a backend
 * (`agent/kernel/bpf/host-reply-paths.h`).
 */
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HostBridges, removeBridgePrograms } from "../kernel/host-bridges.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";
import type { HostNetwork } from "../../lib/linux/network/host-network.js";
import { OwnDestinations } from "../kernel/network/local-destinations.js";
import type { Link, LinkAddress } from "../../lib/linux/network/netlink-messages.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import { InterfaceSetup, removeAddresses } from "../kernel/network/own-addresses.js";
import { LocalPort, removeLocalPrograms } from "../kernel/ports/local-port.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { DipConfig } from "../config.js";
import { RESERVED_ADDRESSES } from "../dataplane/reserved.js";
import { DipsOfPort } from "./dips-of-port.js";
import { EgressReconciler, type EgressReconcilerOptions } from "./egress-reconciler.js";
import { isNic } from "./host-routes.js";
import { entryCommands, neighbourSources } from "./neighbour-sources.js";
import { LOCAL_ADDRESSES, RoutedPackets } from "./routed-packets.js";
import { RuleReconciler, type RuleReconcilerOptions } from "./rule-reconciler.js";
import type { ServedInterface } from "./served-interfaces.js";

/** This server's network stack, as a backend and as the router to routed backends. */
export interface OwnStack {
  readonly port: LocalPort;
  readonly dips: DipsOfPort;
  readonly routed: RoutedPackets;
}

export interface ReplyPathsOptions extends Pick<EgressReconcilerOptions, "dipIds" | "expectsRoster"> {
  /** Descriptors of `SHARED_MAPS`. */
  readonly maps: ReadonlyMap<string, number>;
  readonly hooks: HookKind;
  readonly network: HostNetwork;
  /** Names or addresses of the Managers. This server always reaches them with its own address. */
  readonly managers: readonly string[];
  readonly clock: Clock;
  readonly log: Log;
  readonly opened: (server: OwnStack) => void;
  /** Called before the port is closed. */
  readonly closing: (server: OwnStack) => void;
}

/**
 * Programs and rules for one kind of backend. Null: the host has no such backend. Undefined: not checked yet; an
 * earlier agent may have left programs.
 */
type Kept<Part> = (Part & { readonly rules: RuleReconciler }) | null | undefined;

export class ReplyPaths {
  readonly egress: EgressReconciler;
  /** Source address of health checks in the server's own subnets, by the backend's address. */
  neighbourSources: ReadonlyMap<IpAddress, IpAddress> = new Map();
  readonly #options: ReplyPathsOptions;
  readonly #neighbourEntries: InterfaceSetup;
  #server: Kept<OwnStack>;
  #bridges: Kept<{ readonly programs: HostBridges }>;
  #items: readonly HostItem[] = [];
  /** Inputs of the rules as text, so that they are computed only after a change. */
  readonly #inputs = new WeakMap<RuleReconciler, string>();

  constructor(options: ReplyPathsOptions) {
    this.#options = options;
    this.#neighbourEntries = new InterfaceSetup(options.network);
    this.egress = new EgressReconciler(options);
  }

  /** Null: no DIP is this server itself or routed. */
  get server(): OwnStack | null {
    return this.#server ?? null;
  }

  setItems(items: readonly HostItem[]): void {
    this.#items = items;
    this.#server?.rules.setItems(items);
    this.#bridges?.rules.setItems(items);
    this.egress.setItems(items);
  }

  /** See `ReplyPathPrograms.fit`. */
  fit(flows: number): void {
    try {
      this.#server?.port.fit(flows);
      this.#bridges?.programs.fit(flows);
    } catch (caught) {
      this.#options.log.warn("the table of connections cannot grow", { reason: String(caught) });
    }
  }

  /** Updates `neighbourSources` and their entries in the kernel, and returns them. */
  keepNeighbourSources(dips: readonly DipConfig[], uplink: Link | null): ReadonlyMap<IpAddress, IpAddress> {
    const index = uplink?.index ?? 0;
    const sources = neighbourSources(this.#options.network.view, dips, index);
    this.#neighbourEntries.restore(index, (_link, view) => entryCommands(view, sources.values()));
    return (this.neighbourSources = new Map([...sources].map(([dip, { address }]) => [dip, address])));
  }

  /** Attaches to this server's own network stack while it has DIPs. Without `uplink`, programs stay as they are. */
  keepServer(dips: readonly DipConfig[], uplink: Link | null): void {
    try {
      if (dips.length === 0) this.#removeServer();
      else if (uplink !== null) this.#attachServer(dips, uplink);
    } finally {
      this.egress.keep({ dips, nics: this.#server?.port.nics ?? [], uplink: uplink?.index ?? 0 });
    }
  }

  /** Removes the programs once nftables marks no packets. Marked packets would leave with their backend's address. */
  #removeServer(): void {
    if (this.#server === null || this.egress.mayMark) return;
    this.#closeServer();
    removeLocalPrograms(LOCAL_ADDRESSES);
  }

  #attachServer(dips: readonly DipConfig[], uplink: Link): void {
    const { network, log } = this.#options;
    const { port, rules } = this.#server ?? this.#openServer(dips);
    this.#update(rules, dips);
    const nics = serverNics(network.view, dips).map(({ index }) => index);
    const routesIpv6 = dips.some(({ routed, address }) => routed === true && familyOf(address) === "ipv6");
    if (port.keep(uplink.index, nics, routesIpv6 ? LOCAL_ADDRESSES : RESERVED_ADDRESSES))
      log.warn("eBPF programs for this server itself were changed, and are attached again");
  }

  /** Attaches programs to the ports of each bridge with backends among `interfaces`. */
  keepBridges(interfaces: readonly ServedInterface[], dips: readonly DipConfig[]): void {
    const { network, maps, hooks, log } = this.#options;
    const served = interfaces.filter(({ side }) => side === "bridge" || side === "shared");
    if (served.length === 0 && !this.#bridges) {
      if (this.#bridges === undefined) removeBridgePrograms();
      this.#bridges = null;
      return;
    }
    if (!this.#bridges) {
      const programs = new HostBridges(maps, hooks);
      this.#bridges = { programs, rules: this.#rulesFor(programs) };
    }
    // Only backends on the uplink bridge need rules: on other bridges, all outside traffic goes to the agent.
    const shared = served.filter(({ side }) => side === "shared").map(({ name }) => name);
    this.#update(
      this.#bridges.rules,
      dips.filter(({ nic }) => nic !== null && shared.includes(nic)),
    );
    const own = new Set(interfaces.map(({ index }) => index));
    const ports = network.view.links.filter((link) => link.master !== 0 && !own.has(link.index));
    const bridges = served.flatMap(({ index, side }) => {
      const link = network.view.linkAt(index);
      const indexes = ports.filter(({ master }) => master === index).map((port) => port.index);
      return link === null ? [] : [{ link, isUplink: side === "shared", ports: indexes }];
    });
    if (this.#bridges.programs.keep(bridges))
      log.warn("eBPF programs at a bridge were changed, and are attached again");
  }

  /** Stops all updates. The programs and the nftables table stay in the kernel. */
  stop(): void {
    this.egress.stop();
    this.#closeServer();
    this.#bridges?.rules.stop();
    this.#bridges?.programs.close();
    this.#bridges = null;
  }

  #openServer(dips: readonly DipConfig[]): NonNullable<Kept<OwnStack>> {
    const { network, maps, hooks, log, opened } = this.#options;
    // The kernel would treat packets from and to these addresses as its own.
    const ipv4 = RESERVED_ADDRESSES.filter((address) => familyOf(address) === "ipv4");
    for (const { link } of network.view.addresses.filter(({ address }) => ipv4.includes(address)))
      removeAddresses(network.view.linkAt(link)?.name ?? "", ipv4);
    const port = new LocalPort({ maps, reserved: RESERVED_ADDRESSES, network, hooks });
    const own = new DipsOfPort();
    const server = { port, dips: own, routed: new RoutedPackets(port, own), rules: this.#rulesFor(port) };
    this.#server = server;
    opened(server);
    const addresses = new Set(dips.map(({ address, locator, routed }) => (routed === true ? locator : address)));
    log.info("this server itself is served", { addresses: [...addresses].join() });
    return server;
  }

  #closeServer(): void {
    if (this.#server) {
      this.#options.closing(this.#server);
      this.#server.rules.stop();
      this.#server.port.close();
    }
    this.#server = null;
  }

  #rulesFor(programs: RuleReconcilerOptions["programs"]): RuleReconciler {
    const { clock, managers } = this.#options;
    const rules = new RuleReconciler({ clock, programs, destinations: new OwnDestinations(managers) });
    void rules.start();
    return rules;
  }

  #update(rules: RuleReconciler, dips: readonly DipConfig[]): void {
    const before = this.#inputs.get(rules);
    const inputs = JSON.stringify([dips, this.#options.network.view.addresses]);
    if (inputs === before) return;
    this.#inputs.set(rules, inputs);
    rules.setDips(dips);
    if (before === undefined) rules.setItems(this.#items);
    else rules.subnetsChanged();
  }
}

/**
 * Returns the NICs by which this server's own packets may leave: those with an address, and physical ones that are no
 * port of a bond or bridge. A port sends only what has passed its master. None: no DIP needs the server's programs.
 */
export function serverNics(view: NetworkView, dips: readonly DipConfig[]): readonly Link[] {
  if (!dips.some(({ nic }) => nic === null)) return [];
  // Skip the veths of routed backends: there may be hundreds, with at most a gateway's /32 or /128 address.
  const hasRouted = dips.some(({ routed }) => routed === true);
  const isOfBackend = ({ link, address, prefixLength }: LinkAddress): boolean =>
    hasRouted && prefixLength === (familyOf(address) === "ipv6" ? 128 : 32) && view.linkAt(link)?.hasVethPeer === true;
  const withAddress = new Set(
    view.addresses.filter((each) => each.isGlobal && !isOfBackend(each)).map(({ link }) => link),
  );
  return view.links.filter(
    (link) => isNic(link) && (withAddress.has(link.index) || (link.kind === "" && link.master === 0)),
  );
}
