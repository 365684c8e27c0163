/**
 * Next hops of a MUX's routes, in memory that the process shares with the programs (`struct route` in `mux.h`). Each
 * route has 16 places, which its next hops share by weight. The low bits of a flow's hash select one.
 */
import { MAC_BYTES, macOf } from "../network/neighbour.js";

/** Number of routes. */
export const ROUTES = 16_384;
const PLACES = 16;

/** Offsets in `struct hop`, after the two addresses of the Ethernet header. */
export const HOP_LAYOUT = { way: 12, interface: 16, size: 20 } as const;
export const HOP_TABLE_BYTES = ROUTES * PLACES * HOP_LAYOUT.size;

/** How a packet leaves; `enum way` in `mux.h`. The programs leave packets of the first and last way to the process. */
export const WAY = {
  /** Through the kernel's IP stack, which waits for a neighbour's address and knows all kinds of interfaces. */
  stack: 0,
  /** By the MUX's own interface. */
  own: 1,
  /** By another Ethernet interface. */
  other: 2,
  /** To the Host Agent of this server, as if the packet had arrived at its interface. */
  agent: 4,
  /** Not at all. */
  none: 16,
} as const;
/** Flag beside a way: the interface is a veth whose other end is in another network namespace. */
const FAR_END = 8;

export interface Hop {
  readonly way: (typeof WAY)[keyof typeof WAY];
  /** Index of the interface. */
  readonly interface: number;
  readonly hasFarEnd: boolean;
  /** Hardware addresses as text. */
  readonly to: string;
  readonly from: string;
  /** Share of the route's flows, from 1. */
  readonly weight: number;
}

const NO_MAC = "00:00:00:00:00:00";

/** Returns a hop for a way that needs no interface. */
export const bareHop = (way: Hop["way"]): Hop => ({
  way,
  interface: 0,
  hasFarEnd: false,
  to: NO_MAC,
  from: NO_MAC,
  weight: 1,
});

export class HopTable {
  readonly view: DataView;
  readonly #bytes: Uint8Array;

  constructor(memory: ArrayBuffer) {
    this.view = new DataView(memory);
    this.#bytes = new Uint8Array(memory);
  }

  /** `hops` is not empty. A packet that a program forwards at this instant may get a mixed header, and be lost. */
  set(route: number, hops: readonly Hop[]): void {
    const total = hops.reduce((sum, { weight }) => sum + weight, 0);
    let place = 0;
    let weights = 0;
    for (const hop of hops) {
      const addresses = Uint8Array.of(...macOf(hop.to), ...macOf(hop.from)).subarray(0, 2 * MAC_BYTES);
      weights += hop.weight;
      for (; place < Math.round((PLACES * weights) / total); place++) {
        const at = this.hopAt(route, place);
        this.#bytes.set(addresses, at);
        this.view.setUint32(at + HOP_LAYOUT.interface, hop.interface, true);
        this.view.setUint32(at + HOP_LAYOUT.way, hop.way | (hop.hasFarEnd ? FAR_END : 0), true);
      }
    }
  }

  /** Returns the offset in `view` of a flow's hop. The addresses of its Ethernet header lie there. */
  hopAt(route: number, hash: number): number {
    return (route * PLACES + (hash & (PLACES - 1))) * HOP_LAYOUT.size;
  }

  wayAt(at: number): number {
    return this.view.getUint32(at + HOP_LAYOUT.way, true) & ~FAR_END;
  }

  interfaceAt(at: number): number {
    return this.view.getUint32(at + HOP_LAYOUT.interface, true);
  }
}
