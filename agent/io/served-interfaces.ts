/** The interfaces whose packets the agent reads: their programs and ports, while the interfaces come and go. */
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { DELIVERED, type HostPrograms, type Side } from "../kernel/host-programs.js";
import type { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { InterfaceSetup, withAddresses } from "../kernel/network/own-addresses.js";
import { BackendPort } from "../kernel/ports/backend-port.js";
import type { Log } from "../../lib/runtime/env.js";
import { DipsOfPort } from "./dips-of-port.js";

export interface ServedInterface {
  /** Name in the settings. The interface may have been renamed since. */
  readonly name: string;
  readonly index: number;
  readonly side: Side;
  /** Sends packets to the backends; null: the interface leads to none. */
  readonly backends: BackendPort | null;
  readonly dips: DipsOfPort;
  readonly setup: InterfaceSetup;
}

export interface WantedInterface {
  readonly isWire: boolean;
  readonly hasBackends: boolean;
  /** Addresses to assign to the interface, so that the kernel answers ARP and NDP for them. */
  readonly reserved: readonly IpAddress[];
}

export interface ServedInterfacesOptions {
  readonly programs: Pick<HostPrograms, "keep" | "detach">;
  readonly network: HostNetwork;
  readonly log: Log;
  /** Called before the ports are closed. */
  readonly closing: (served: ServedInterface) => void;
}

export class ServedInterfaces {
  readonly #options: ServedInterfacesOptions;
  readonly #named = new Map<string, ServedInterface>();
  readonly #atIndex = new Map<number, ServedInterface>();

  constructor(options: ServedInterfacesOptions) {
    this.#options = options;
  }

  get all(): readonly ServedInterface[] {
    return [...this.#named.values()];
  }

  named(name: string): ServedInterface | undefined {
    return this.#named.get(name);
  }

  atIndex(index: number): ServedInterface | undefined {
    return this.#atIndex.get(index);
  }

  /** Returns the interface of this name, or the served one that had it before it was renamed. Null: there is none. */
  linkOf(name: string): Link | null {
    const { view } = this.#options.network;
    return view.linkNamed(name) ?? view.linkAt(this.#named.get(name)?.index ?? 0);
  }

  /** Serves exactly the `wanted` interfaces that exist. Returns an error by name for each that cannot be set up. */
  keep(wanted: ReadonlyMap<string, WantedInterface>): ReadonlyMap<string, string> {
    const links = new Map([...wanted.keys()].map((name) => [name, this.linkOf(name)]));
    const indexes = new Set([...links.values()].map((link) => link?.index));
    for (const served of this.all) {
      const [link, how] = [links.get(served.name), wanted.get(served.name)];
      if (link?.index === served.index && how !== undefined && sideOf(link, how) === served.side) continue;
      this.#close(served);
      // An interface that is served under another name or side keeps its program until the next one replaces it.
      if (!indexes.has(served.index)) this.#options.programs.detach(served.index);
      this.#options.log.info("interface closed", { interface: served.name });
    }
    const errors = new Map<string, string>();
    for (const [name, how] of wanted) {
      const link = links.get(name);
      try {
        if (link) this.#keepOne(name, link, how);
      } catch (caught) {
        errors.set(name, `${name} cannot be served: ${AnantaError.from(caught).message}`);
      }
    }
    return errors;
  }

  /** Closes the sockets. The programs stay. */
  stop(): void {
    for (const served of this.all) this.#close(served);
  }

  #keepOne(name: string, link: Link, how: WantedInterface): void {
    const { programs, log } = this.#options;
    const side = sideOf(link, how);
    // Attach the program first, and keep it if the port fails to open: no packet may leave with a backend's address.
    const position = programs.keep(link.index, side);
    if (position === "gone") log.warn("our tc program was removed, and is attached again", { interface: name });
    if (position === "behind") log.warn("another tc program was in front of ours", { interface: name });
    const served = this.#named.get(name) ?? this.#open(name, link, side);
    served.backends?.setMac(link.mac);
    served.setup.restore(link.index, withAddresses(how.reserved));
  }

  #open(name: string, { index, name: actualName }: Link, side: Side): ServedInterface {
    const { network, log } = this.#options;
    const backends = side === "wire" ? null : new BackendPort(actualName, index, side === "cable" ? 0 : DELIVERED);
    const served = { name, index, side, backends, dips: new DipsOfPort(backends), setup: new InterfaceSetup(network) };
    this.#named.set(name, served);
    this.#atIndex.set(index, served);
    log.info("interface opened", { interface: name, as: side });
    return served;
  }

  #close(served: ServedInterface): void {
    this.#options.closing(served);
    this.#named.delete(served.name);
    this.#atIndex.delete(served.index);
    served.backends?.close();
  }
}

export function sideOf({ kind }: Pick<Link, "kind">, { isWire, hasBackends }: WantedInterface): Side {
  if (kind !== "bridge" || !hasBackends) return isWire ? "wire" : "cable";
  return isWire ? "shared" : "bridge";
}
