/** This server as a carrier: the addresses and ports with which it reaches backends without an agent. */
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { listed } from "../../lib/core/listed.js";
import { parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import { NO_CARRIER_PLAN } from "../../lib/dataplane/carried-flows.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Link, LinkAddress } from "../../lib/linux/network/netlink-messages.js";
import { type DipConfig, isServer } from "../config.js";
import { CARRIED } from "../kernel/host-programs.js";
import { sparePorts } from "../kernel/network/spare-ports.js";
import { carriedIn, planOf, unlessSame } from "./carried-backends.js";
import { serverNics } from "./reply-paths.js";

/** Minimum number of spare source ports that a server needs to carry flows. */
const PORTS_MIN = 1_024;
/** Interface at which kube-proxy keeps the address of every Service. */
const OF_SERVICES = "kube-ipvs0";
const NO_PORTS =
  "its carrier has no source ports, because Linux gives nearly all to its sockets; set the sysctl net.ipv4.ip_local_reserved_ports=10000-29999 there";

export class ServerCarrier {
  plan = NO_CARRIER_PLAN;
  readonly #network: Pick<HostNetwork, "view">;
  readonly #chosen: readonly IpAddress[];
  /** Addresses of the carried backends. Null: the Managers have sent no items yet. */
  #backends: readonly IpAddress[] | null = null;

  /** `chosen`: the setting `carrierAddresses`. */
  constructor(network: Pick<HostNetwork, "view">, chosen: readonly IpAddress[]) {
    this.#network = network;
    this.#chosen = chosen;
  }

  get hasIpv6(): boolean {
    return this.#backends?.some((backend) => familyOf(backend) === "ipv6") === true;
  }

  /** Address flags to keep from a former process, so that its carried flows continue until the Managers send items. */
  get keptFlags(): number {
    return this.#backends === null ? CARRIED : 0;
  }

  /** Reads the carried backends from the items. Returns true if they have changed. */
  follow(items: readonly HostItem[], dips: readonly DipConfig[]): boolean {
    const before = this.#backends ?? [];
    this.#backends = carriedIn(items);
    if (isEqual(before, this.#backends)) return false;
    this.update(dips);
    return true;
  }

  /** Recomputes `plan` from the server's current routes, addresses and spare ports. */
  update(dips: readonly DipConfig[]): void {
    const backends = this.#backends ?? [];
    if (backends.length === 0) {
      this.plan = NO_CARRIER_PLAN;
      return;
    }
    const [ports, nics] = [sparePorts(), serverNics(this.#network.view, dips)];
    const own = dips.filter(isServer).map(({ address }) => address);
    const sourcesOf = (backend: IpAddress) =>
      ports.count < PORTS_MIN ? NO_PORTS : this.#sourcesFor(backend, nics, own);
    this.plan = unlessSame(planOf(backends, ports, sourcesOf), this.plan);
  }

  addTo(flags: ReadonlyMap<IpAddress, number>): ReadonlyMap<IpAddress, number> {
    const carried = (this.#backends ?? []).map((backend) => [backend, (flags.get(backend) ?? 0) | CARRIED] as const);
    return new Map([...flags, ...carried]);
  }

  /** Returns the server's addresses, first those at its NICs. */
  addresses(dips: readonly DipConfig[]): readonly IpAddress[] {
    const { view } = this.#network;
    const nics = new Set(serverNics(view, dips).flatMap(({ kind, index }) => (kind === "dummy" ? [] : index)));
    const own = view.addresses.filter(({ isGlobal, link }) => isGlobal && view.linkAt(link)?.name !== OF_SERVICES);
    const inOrder = own.toSorted((a, b) => Number(nics.has(b.link)) - Number(nics.has(a.link)) || a.link - b.link);
    return [...new Set(inOrder.map(({ address }) => address))];
  }

  warnings(): readonly string[] {
    const missing = this.#chosen.filter((one) => !this.#network.view.addresses.some(({ address }) => address === one));
    return missing.length === 0
      ? []
      : [`carrierAddresses has ${listed(missing)}, which no interface of the server has`];
  }

  /** Returns the `carrierAddresses` on the NIC towards the backend, else an address of the server, or an error text. */
  #sourcesFor(backend: IpAddress, nics: readonly Link[], own: readonly IpAddress[]): readonly IpAddress[] | string {
    const { view } = this.#network;
    const route = view.route({ destination: backend });
    if (route?.isLocal) return "it is an address of its carrier itself";
    const hop = route?.hops.find(({ isDead, link }) => !isDead && nics.some(({ index }) => index === link));
    if (hop === undefined) return "its carrier has no route to it through a NIC";
    const hasFamily = (address: IpAddress): boolean => familyOf(address) === familyOf(backend);
    const isNear = ({ address, prefixLength }: LinkAddress): boolean =>
      prefixContains(parsePrefix(`${address}/${prefixLength}`)!, hop.gateway ?? backend); // the kernel's prefix
    const atNic = view.addressesAt(hop.link).filter((one) => one.isGlobal && one.isUsable && hasFamily(one.address));
    const chosen = this.#chosen.filter((address) => atNic.some((one) => one.address === address));
    if (chosen.length > 0) return chosen;
    const near = (atNic.some(isNear) ? atNic.filter(isNear) : atNic).map(({ address }) => address);
    // Prefer the server's DIP: other addresses may move to another server, like those of keepalived.
    const first = near.find((address) => own.includes(address)) ?? near[0] ?? own.find(hasFamily);
    return first === undefined ? "its carrier has no address of its family" : [first];
  }
}
