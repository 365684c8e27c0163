/**
 * Hardware address of a neighbour on an interface. The kernel resolves it and keeps it up to date, by ARP and neighbour
 * discovery.
 */
import type { IpAddress } from "../../core/brands.js";
import { HostNetwork } from "./host-network.js";

export const MAC_BYTES = 6;

export class Neighbour {
  /** Null: not known yet. */
  mac: DataView | null = null;
  readonly #interface: string;
  readonly #address: IpAddress;
  readonly #network: HostNetwork;
  readonly #unwatch: () => void;
  /** Index of the interface, which stays the same when it is renamed. 0: the interface does not exist. */
  #link = 0;
  #macText = "";
  #forget: (() => void) | null = null;

  constructor(interfaceName: string, address: IpAddress, network = HostNetwork.shared) {
    this.#interface = interfaceName;
    this.#address = address;
    this.#network = network;
    this.#unwatch = network.watch(() => this.#look());
    this.#look();
  }

  stop(): void {
    this.#unwatch();
    this.#forget?.();
    this.#forget = null;
  }

  #look(): void {
    const { view } = this.#network;
    if (view.linkAt(this.#link) === null) {
      // The interface is new, or has been created again under the same name, as when a container restarts.
      this.#forget?.();
      this.#link = view.linkNamed(this.#interface)?.index ?? 0;
      this.#forget = this.#link === 0 ? null : this.#network.keepResolved(this.#link, this.#address);
    }
    this.#set(view.neighbour(this.#link, this.#address)?.mac ?? null);
  }

  /** Keeps the last address while the kernel resolves it again, so that packets are still sent. */
  #set(text: string | null): void {
    if (text === null || text === this.#macText) return;
    this.#macText = text;
    this.mac = new DataView(macOf(text).buffer);
  }
}

export const macOf = (text: string): Uint8Array<ArrayBuffer> =>
  Uint8Array.from(text.trim().split(":"), (digits) => Number.parseInt(digits, 16));
