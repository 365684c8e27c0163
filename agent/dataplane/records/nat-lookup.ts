/** Finds the NAT entry of a five-tuple and describes it, for operators. It changes no state. */
import type { FlowRecord } from "../../../lib/dataplane/contract.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { FiveTuple } from "../../../lib/packet/five-tuple.js";
import { NO_ADDRESS } from "../tables/addresses.js";
import { INBOUND } from "../flows/nat-state.js";
import type { RecordParts } from "./flow-record.js";

type Parts = Pick<RecordParts, "tables" | "nat" | "counters">;

/** Converts a NAT entry to a record with the addresses that the outside sees, in the direction of its first packet. */
export function natRecord({ tables, nat, counters }: Parts, entry: number, nowMs: number): FlowRecord {
  const [remote, remotePort, vip, vipPort] = [
    nat.remote(entry),
    nat.remotePort(entry),
    nat.vip(entry),
    nat.vipPort(entry),
  ];
  const protocol = nat.protocol(entry);
  return {
    tuple:
      nat.direction[entry] === INBOUND
        ? tables.addresses.tuple(protocol, remote, remotePort, vip, vipPort)
        : tables.addresses.tuple(protocol, vip, vipPort, remote, remotePort),
    vipId: counters.vipId(nat.counter[entry]!),
    dipId: tables.dipId(nat.dipSlot(entry)),
    state: nat.stateName(entry),
    idleMs: nat.queues.idleMs(entry, nowMs),
  };
}

/** NAT entry for a packet of this tuple, from either side, or `NOT_FOUND`. `dipId`: only of this backend. */
export function findEntry({ tables, nat }: Parts, tuple: FiveTuple, dipId?: number): number {
  const source = tables.addresses.find(tuple.source);
  const destination = tables.addresses.find(tuple.destination);
  if (source === NO_ADDRESS || destination === NO_ADDRESS) return NOT_FOUND;
  const { protocol, sourcePort, destinationPort } = tuple;
  for (const slot of tables.dipSlots()) {
    if (dipId !== undefined && tables.dipId(slot) !== dipId) continue;
    if (tables.address[slot] === source) {
      const inside = nat.findInside(source, destination, sourcePort, destinationPort, protocol, slot);
      if (inside !== NOT_FOUND) return inside;
    }
    const outside = nat.findOutside(source, destination, sourcePort, destinationPort, protocol, slot);
    if (outside !== NOT_FOUND) return outside;
    // The tuple may be that of a SNAT flow as the outside sees it.
    const reverse = nat.findOutside(destination, source, destinationPort, sourcePort, protocol, slot);
    if (reverse !== NOT_FOUND) return reverse;
  }
  return NOT_FOUND;
}
