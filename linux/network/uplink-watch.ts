/**
 * Watches the interface towards the router while the process runs. Logs a problem once when it begins, and once when it
 * ends. The process keeps running, because other traffic depends on it and the interface may recover.
 */
import type { Log } from "../../runtime/env.js";
import type { HostNetwork } from "./host-network.js";
import type { NetworkView } from "./network-view.js";
import type { Uplink } from "./uplink.js";

export class UplinkWatch {
  readonly #uplink: Uplink;
  readonly #network: Pick<HostNetwork, "view" | "watch">;
  readonly #log: Log;
  readonly #unwatch: () => void;
  readonly #link: number;
  #name: string;
  #routerMac: string | null = null;
  #problem: string | null = null;

  constructor(uplink: Uplink, network: Pick<HostNetwork, "view" | "watch">, log: Log) {
    this.#uplink = uplink;
    this.#network = network;
    this.#log = log;
    this.#name = uplink.interface;
    this.#link = network.view.linkNamed(uplink.interface)?.index ?? 0;
    this.#unwatch = network.watch(() => this.#look());
    this.#look();
  }

  /** Current problem of the interface; null: none. */
  get problem(): string | null {
    return this.#problem;
  }

  stop(): void {
    this.#unwatch();
  }

  #look(): void {
    const { view } = this.#network;
    const problem = problemOf(this.#uplink, this.#link, view);
    if (problem !== this.#problem) {
      if (problem === null) this.#log.info("the interface is well again", { interface: this.#name });
      else this.#log.error("the interface is not as it should be", { interface: this.#name, problem });
      this.#problem = problem;
    }
    const name = view.linkAt(this.#link)?.name ?? this.#name;
    if (name !== this.#name) {
      this.#log.warn("the interface has another name; the settings need it at the next start", {
        interface: this.#name,
        name,
      });
      this.#name = name;
    }
    if (this.#uplink.router === null) return;
    const mac = view.neighbour(this.#link, this.#uplink.router)?.mac ?? null;
    if (mac === null || mac === this.#routerMac) return;
    if (this.#routerMac !== null)
      this.#log.info("the router has another hardware address", { router: this.#uplink.router, mac });
    this.#routerMac = mac;
  }
}

/** Returns null if the interface is as it was when the process started. */
export function problemOf(uplink: Uplink, link: number, view: NetworkView): string | null {
  const facts = view.facts(link);
  if (facts === null) return "it is gone; restart the process when it is back";
  const { name, isUp, hasCarrier, mtuBytes } = facts.link;
  if (!isUp) return `it is down; run: ip link set ${name} up`;
  if (!hasCarrier) return "its cable leads nowhere: no carrier";
  if (!facts.ipv4.includes(uplink.ownAddress))
    return `it has lost its address ${uplink.ownAddress}; give it back, or restart the process to use another`;
  if (uplink.ownAddressIpv6 !== null && !facts.ipv6.includes(uplink.ownAddressIpv6))
    return `it has lost its address ${uplink.ownAddressIpv6}; give it back, or restart the process to use another`;
  if (mtuBytes < uplink.mtuBytes)
    return `its MTU fell from ${uplink.mtuBytes} to ${mtuBytes}; restart the process to use it`;
  return null;
}
