/**
 * Table of the MUXes that have joined. A MUX is identified by name; each join of a new process is a new incarnation
 * that replaces the earlier ones. Every answer that grants ports waits for the live MUXes. All hold the same tables, so
 * the smallest live MUX limits what may be configured and granted.
 */
import type { IpAddress, MuxId } from "../../lib/core/brands.js";
import type { Mux, MuxCapacity } from "./hosts-and-muxes.js";
import { IdTable } from "./id-table.js";

/** Capacity while no MUX is live: no limit. */
const UNBOUNDED: MuxCapacity = { rules: Infinity, snatRanges: Infinity };

export class MuxPool {
  readonly #muxes = new IdTable<MuxId, Mux>();
  readonly #byName = new Map<string, MuxId>();
  #smallest: MuxCapacity = UNBOUNDED;
  #live = 0;

  get(id: MuxId): Mux | null {
    return this.#muxes.get(id);
  }

  named(name: string): Mux | null {
    const id = this.#byName.get(name);
    return id === undefined ? null : this.get(id);
  }

  get nextId(): MuxId {
    return this.#muxes.nextId;
  }

  set nextId(id: MuxId) {
    this.#muxes.nextId = id;
  }

  get liveCount(): number {
    return this.#live;
  }

  get everJoined(): boolean {
    return this.nextId > 1;
  }

  /** For each table, the smallest size on any live MUX; infinite when none is live. */
  get smallestCapacity(): MuxCapacity {
    return this.#smallest;
  }

  /** Live MUX with this outer address, of either family, or null. */
  liveAt(address: IpAddress): Mux | null {
    const has = (mux: Mux): boolean => mux.address === address || mux.addressIpv6 === address;
    return this.all().find((mux) => mux.state === "live" && has(mux)) ?? null;
  }

  /** A live MUX that cannot reach IPv6 locators, or null. */
  liveWithoutIpv6(): Mux | null {
    return this.all().find((mux) => mux.state === "live" && mux.addressIpv6 === undefined) ?? null;
  }

  /** Inserts a MUX, whose id must be `nextId`, or replaces the one with its id. */
  put(mux: Mux): void {
    this.#muxes.put(mux.muxId, mux);
    this.#byName.set(mux.name, mux.muxId);
    const live = this.all().filter((other) => other.state === "live");
    this.#live = live.length;
    this.#smallest = {
      rules: Math.min(...live.map((other) => other.capacity.rules)),
      snatRanges: Math.min(...live.map((other) => other.capacity.snatRanges)),
    };
  }

  /** Removes a MUX that is not live. */
  remove({ muxId, name }: Mux): void {
    this.#muxes.delete(muxId);
    this.#byName.delete(name);
  }

  /** MUXes that are not live, the most recently joined first. */
  former(): readonly Mux[] {
    return this.all()
      .filter(({ state }) => state !== "live")
      .sort((a, b) => b.joinedIndex - a.joinedIndex || b.muxId - a.muxId);
  }

  /** All MUXes in order of id. */
  all(): readonly Mux[] {
    return this.#muxes.all();
  }
}
