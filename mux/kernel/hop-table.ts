/**
 * Next hops of a MUX's routes, in memory that the process shares with the programs (`struct route` in `mux.h`). Each
 * route has 16 indexes, which its next hops share by weight. The low bits of a flow's hash select one.
 */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { MAC_BYTES, macOf } from "../../lib/linux/network/neighbour.js";

const ROUTE_HOPS = MUX_BPF.lengths.route.hops;

const HOP = MUX_BPF.structs.hop;
const { OWN_INTERFACE, OTHER_INTERFACE, TO_AGENT, HAS_VETH_PEER } = MUX_BPF.enums.hop_kind;

/** How a packet leaves; `enum hop_kind` in `mux.h`. The programs pass packets of `stack` and `none` to the process. */
export const HOP_KIND = {
  /** Through the kernel's IP stack, which waits for a neighbour's address and knows all kinds of interfaces. */
  stack: 0,
  /** By the MUX's own interface. */
  own: OWN_INTERFACE,
  /** By another Ethernet interface. */
  other: OTHER_INTERFACE,
  /** To the Host Agent of this server, as if the packet had arrived at its interface. */
  agent: TO_AGENT,
  /** No next hop: the packet is dropped. */
  none: 16,
} as const;

export interface Hop {
  readonly kind: (typeof HOP_KIND)[keyof typeof HOP_KIND];
  /** Index of the interface. */
  readonly interface: number;
  /** True for a veth whose peer is in another network namespace. */
  readonly hasVethPeer: boolean;
  /** Hardware addresses as text. */
  readonly to: string;
  readonly from: string;
  /** Share of the route's flows, from 1. */
  readonly weight: number;
}

const NO_MAC = "00:00:00:00:00:00";

/** Returns a hop without an interface or MAC addresses, for the kinds `stack` and `none`. */
export const bareHop = (kind: Hop["kind"]): Hop => ({
  kind,
  interface: 0,
  hasVethPeer: false,
  to: NO_MAC,
  from: NO_MAC,
  weight: 1,
});

export class HopTable {
  /** One more than the highest route that has ever been set. */
  end = 0;
  readonly view: DataView;
  readonly #bytes: Uint8Array;

  constructor(memory: ArrayBuffer) {
    this.view = new DataView(memory);
    this.#bytes = new Uint8Array(memory);
  }

  /** `hops` is not empty. A packet that a program forwards at this instant may get a mixed header, and be lost. */
  set(route: number, hops: readonly Hop[]): void {
    this.end = Math.max(this.end, route + 1);
    const total = hops.reduce((sum, { weight }) => sum + weight, 0);
    let index = 0;
    let weights = 0;
    for (const hop of hops) {
      const addresses = Uint8Array.of(...macOf(hop.to), ...macOf(hop.from)).subarray(0, 2 * MAC_BYTES);
      weights += hop.weight;
      for (; index < Math.round((ROUTE_HOPS * weights) / total); index++) {
        const at = this.hopAt(route, index);
        this.#bytes.set(addresses, at + HOP.macs);
        this.view.setUint32(at + HOP.interface, hop.interface, true);
        this.view.setUint32(at + HOP.kind, hop.kind | (hop.hasVethPeer ? HAS_VETH_PEER : 0), true);
      }
    }
  }

  /** Returns the offset in `view` of a flow's hop. The addresses of its Ethernet header lie there. */
  hopAt(route: number, hash: number): number {
    return (route * ROUTE_HOPS + (hash & (ROUTE_HOPS - 1))) * HOP.sizeof;
  }

  kindAt(at: number): number {
    return this.view.getUint32(at + HOP.kind, true) & ~HAS_VETH_PEER;
  }

  interfaceAt(at: number): number {
    return this.view.getUint32(at + HOP.interface, true);
  }
}
