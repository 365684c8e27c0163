/**
 * A client that uses a port again meets the NAT entry of its former connection. Rules and security groups may have
 * changed since, and the new connection must inherit nothing of them.
 */
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { NO_COUNTER } from "../counters.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import { refusalOf } from "../inbound-admission.js";
import { CONTINUE, type Verdict } from "../verdict.js";
import { INBOUND } from "./nat-state.js";

/** Returns the present endpoint for the ports of an entry, or `NOT_FOUND`. */
function endpointOf({ nat, tables }: HostParts, entry: number): number {
  if (nat.direction[entry] !== INBOUND) return NOT_FOUND;
  const dipId = tables.dipId(nat.dipSlot(entry));
  return tables.endpoints.find(nat.vip(entry), nat.protocol(entry), nat.vipPort(entry), dipId);
}

/** Drop reason of a SYN that has an entry, or `CONTINUE`. */
export function refusalOfSyn(parts: HostParts, packet: HostPacket): Verdict {
  const endpoint = packet.wasSent ? NOT_FOUND : endpointOf(parts, packet.entry);
  return endpoint === NOT_FOUND ? CONTINUE : refusalOf(parts.tables, packet, endpoint);
}

/** True if the entry's endpoint leads to another port or address of the machine by now. */
export function leadsElsewhere(parts: HostParts, entry: number): boolean {
  const { nat, tables } = parts;
  const endpoint = endpointOf(parts, entry);
  if (endpoint === NOT_FOUND) return false;
  if (tables.endpoints.dipPortFor(endpoint, nat.vipPort(entry)) !== nat.dipPort(entry)) return true;
  return tables.endpoints.isFloating(endpoint) !== (nat.dip(entry) === nat.vip(entry));
}

/** Gives the entry of a new connection the idle time of its rule, and the counter of the Vip that has the address. */
export function followEndpoint(parts: HostParts, entry: number): void {
  const { nat, tables, counters } = parts;
  const endpoint = endpointOf(parts, entry);
  if (endpoint === NOT_FOUND) return;
  tables.endpoints.applyIdle(endpoint, nat, entry);
  const counter = nat.counter[entry]!; // an entry in use
  const vipId = tables.endpoints.vipId(endpoint);
  if (counter !== NO_COUNTER && counters.vipId(counter) !== vipId)
    nat.counter[entry] = counters.counterOf(vipId, counters.dipId(counter), counters.kind(counter));
}
