/** Taps at the interfaces of mirrored backends. */
import type { DipId } from "../../lib/core/brands.js";
import type { BackendPort } from "../kernel/ports/backend-port.js";
import { PacketTap } from "../kernel/ports/packet-tap.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";

export interface TapTarget {
  /** Index of the interface. */
  readonly index: number;
  readonly port: BackendPort;
  /** Address of the backend if others are behind the same interface, else null. */
  readonly backend: AddressWords | null;
}

export class BackendTaps {
  readonly #taps = new Map<DipId, { readonly port: BackendPort; readonly tap: PacketTap }>();

  /**
   * Opens and closes taps to match `targets`. A backend whose interface cannot be opened gets no tap: the interface may
   * already be deleted.
   */
  update(targets: ReadonlyMap<DipId, TapTarget>): ReadonlyMap<DipId, PacketTap> {
    for (const [dipId, { port }] of this.#taps) if (targets.get(dipId)?.port !== port) this.#close(dipId);
    for (const [dipId, { index, port, backend }] of targets) {
      if (this.#taps.has(dipId)) continue;
      try {
        this.#taps.set(dipId, { port, tap: new PacketTap(index, backend) });
      } catch {
        continue; // the next call tries again
      }
    }
    return new Map([...this.#taps].map(([dipId, { tap }]) => [dipId, tap]));
  }

  /** Closes the taps of a port. Call it before the port is closed. */
  closePort(port: BackendPort): void {
    for (const [dipId, { port: used }] of this.#taps) if (used === port) this.#close(dipId);
  }

  #close(dipId: DipId): void {
    const { tap } = this.#taps.get(dipId)!; // the callers take the id from the map
    this.#taps.delete(dipId);
    tap.close();
  }
}
