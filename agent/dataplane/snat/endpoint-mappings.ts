/**
 * Endpoint-independent mapping of UDP (RFC 4787 §4.1), an option of a VIP. Datagrams from one port of a backend leave
 * from one port of the VIP, whatever their destination. No other port of a backend has this VIP port at the same time.
 *
 *     (DIP, DIP port, VIP) -> port of the VIP, for as long as one of its flows lives
 *
 * Filtering stays the same: packets from outside still need a flow with their sender.
 *
 *  (E1) A mapping counts as one use of a port in `snat-ports.ts`, without destination, however many flows share it.
 */
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { NatFlow } from "../flows/nat-flow.js";
import { NO_PORT, type TakenPorts } from "./port-search.js";
import type { SnatPorts } from "./snat-ports.js";

export class EndpointMappings implements TakenPorts {
  readonly #ports: SnatPorts;
  readonly #records: RecordTable;
  /** Ports of mappings by VIP. No other mapping may use them. */
  readonly #taken: RecordTable;
  readonly #port: Uint16Array;
  readonly #range: Uint32Array;
  readonly #use: Uint32Array;
  readonly #flows: Uint32Array;
  /** Flow without a destination (E1), used again for every call. */
  readonly #flow = new NatFlow();

  constructor(capacity: number, ports: SnatPorts) {
    this.#ports = ports;
    this.#records = new RecordTable(capacity);
    this.#taken = new RecordTable(capacity);
    this.#port = new Uint16Array(capacity);
    this.#range = new Uint32Array(capacity);
    this.#use = new Uint32Array(capacity);
    this.#flows = new Uint32Array(capacity);
  }

  /** Adds a flow to the mapping of this port of the backend. `NOT_FOUND`: there is none, and no port is free. */
  take(dipId: number, slot: number, dipPort: number, vip: number, nowMs: number): number {
    const found = this.#records.find(slot, dipPort, vip);
    if (found !== NOT_FOUND) {
      this.#flows[found]!++;
      return found;
    }
    const flow = this.#flow;
    flow.slot = slot;
    flow.protocol = PROTOCOL_UDP;
    flow.vip = vip;
    const port = this.#ports.allocate(this, dipId, flow, nowMs);
    return port === NO_PORT ? NOT_FOUND : this.#add(slot, dipPort, vip, port, nowMs);
  }

  /**
   * Like `take`, for a flow that has had `port` since before this process started. `NOT_FOUND`: the DIP does not own
   * the port.
   */
  adopt(dipId: number, slot: number, dipPort: number, vip: number, port: number, nowMs: number): number {
    const found = this.#records.find(slot, dipPort, vip);
    if (found !== NOT_FOUND) {
      if (this.#port[found] !== port) return NOT_FOUND;
      this.#flows[found]!++;
      return found;
    }
    const flow = this.#flow;
    flow.slot = slot;
    flow.protocol = PROTOCOL_UDP;
    flow.setVip(vip, port);
    if (!this.#ports.adopt(dipId, flow, nowMs)) return NOT_FOUND;
    return this.#add(slot, dipPort, vip, port, nowMs);
  }

  /** Creates a mapping with the port that `#ports` allocated last. */
  #add(slot: number, dipPort: number, vip: number, port: number, nowMs: number): number {
    const record = this.#records.upsert(slot, dipPort, vip);
    if (record === NOT_FOUND) {
      this.#ports.release(this.#ports.allocatedRange, this.#ports.allocatedUse, port, nowMs);
      return NOT_FOUND;
    }
    this.#taken.upsert(vip, port); // cannot fail: `#taken` has the capacity of `#records`
    this.#port[record] = port;
    this.#range[record] = this.#ports.allocatedRange;
    this.#use[record] = this.#ports.allocatedUse;
    this.#flows[record] = 1;
    return record;
  }

  /** True if this port of the backend has a mapping at the VIP. */
  has(slot: number, dipPort: number, vip: number): boolean {
    return this.#records.find(slot, dipPort, vip) !== NOT_FOUND;
  }

  /** Adds a flow to a mapping in use. */
  share(mapping: number): void {
    this.#flows[mapping]!++;
  }

  port(mapping: number): number {
    return this.#port[mapping]!; // the mapping is in use, also below
  }

  range(mapping: number): number {
    return this.#range[mapping]!;
  }

  /** Counts each mapping as one flow in `counts`, which is indexed by the use records of `SnatPorts` (E1). */
  countUses(counts: Uint32Array): void {
    this.#records.visit((mapping) => {
      counts[this.#use[mapping]!]!++;
    });
  }

  /** Removes a flow from the mapping. The port is free after the last one. */
  release(mapping: number, nowMs: number): void {
    if (--this.#flows[mapping]! > 0) return;
    this.#taken.remove(this.#taken.find(this.#records.keyWord(mapping, 2), this.#port[mapping]));
    this.#ports.release(this.#range[mapping]!, this.#use[mapping]!, this.#port[mapping]!, nowMs);
    this.#records.remove(mapping);
  }

  /** True if another mapping uses the VIP's port. `SnatPorts.allocate` calls it. */
  isTaken({ vip }: NatFlow, port: number): boolean {
    return this.#taken.find(vip, port) !== NOT_FOUND;
  }

  /** True if the port is free. Frees nothing: a mapping keeps its port for as long as it has a flow. */
  reclaim(flow: NatFlow, port: number): boolean {
    return !this.isTaken(flow, port);
  }
}
