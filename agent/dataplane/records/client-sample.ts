/**
 * Traffic by remote address during a window of some seconds. It is the difference between two readings of the flows'
 * histories, so the measurement adds no cost per packet.
 */
import { COUNT_NAMES, type Counts, noCounts } from "../../../lib/dataplane/traffic-counts.js";
import type { NatState } from "../flows/nat-state.js";
import { type Addresses, isIpv6Number } from "../tables/addresses.js";
import { BACKEND, REMOTE } from "./flow-history.js";

/** Flows of one counter with one remote address. */
export interface ClientCounts {
  readonly counter: number;
  /** IPv4 address as a number, or IPv6 address as text, since its number may be reused within the window. */
  readonly remote: number | string;
  open: number;
  readonly counts: Counts;
}

/** Packets and bytes of both sides, in the order of `COUNT_NAMES`. */
const STRIDE = 4;

export class ClientSample {
  readonly #nat: NatState;
  readonly #addresses: Addresses;
  readonly #isWanted: (counter: number) => boolean;
  /** History of each entry when the window began; 0 for later flows. */
  readonly #before: Float64Array;
  readonly #clients = new Map<number, Map<number | string, ClientCounts>>();

  constructor(nat: NatState, addresses: Addresses, isWanted: (counter: number) => boolean) {
    this.#nat = nat;
    this.#addresses = addresses;
    this.#isWanted = isWanted;
    this.#before = new Float64Array(nat.capacity * STRIDE);
    for (let entry = 0; entry < nat.end; entry++)
      if (this.#has(entry))
        for (let at = 0; at < STRIDE; at++) this.#before[entry * STRIDE + at] = this.#now(entry, at);
  }

  /** `event`: index in `COUNT_NAMES`. */
  countEvent(entry: number, event: number): void {
    if (this.#has(entry)) this.#clientOf(entry).counts[COUNT_NAMES[event]!]++;
  }

  /** Adds a flow's traffic within the window to its client. The entry may then be reused for another flow. */
  addFlow(entry: number): void {
    if (!this.#has(entry)) return;
    for (let at = 0; at < STRIDE; at++) {
      const increase = this.#now(entry, at) - this.#before[entry * STRIDE + at]!;
      this.#before[entry * STRIDE + at] = 0;
      if (increase > 0) this.#clientOf(entry).counts[COUNT_NAMES[at]!] += increase;
    }
  }

  /** Ends the window. Returns the clients that had packets in it, or have open flows. */
  finish(isOpen: (entry: number) => boolean): readonly ClientCounts[] {
    for (let entry = 0; entry < this.#nat.end; entry++) {
      if (!this.#has(entry)) continue;
      this.addFlow(entry);
      if (isOpen(entry)) this.#clientOf(entry).open++;
    }
    return [...this.#clients.values()].flatMap((clients) => [...clients.values()]);
  }

  #has(entry: number): boolean {
    return this.#nat.isLive(entry) && this.#isWanted(this.#nat.counter[entry]!);
  }

  #now(entry: number, at: number): number {
    const side = at % 2 === 0 ? REMOTE : BACKEND;
    return at < 2 ? this.#nat.history.packets(entry, side) : this.#nat.history.bytes(entry, side);
  }

  #clientOf(entry: number): ClientCounts {
    const counter = this.#nat.counter[entry]!; // an entry in use
    const number = this.#nat.remote(entry);
    const remote = isIpv6Number(number) ? this.#addresses.format(number) : number;
    const clients = this.#clients.getOrInsertComputed(counter, () => new Map());
    return clients.getOrInsertComputed(remote, () => ({ counter, remote, open: 0, counts: noCounts() }));
  }
}
