/**
 * A client or backend that reuses a port hits the NAT entry of its former connection. Rules and security groups may
 * have changed since, so the new connection must not inherit the old ones from the entry.
 */
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { startsTcpFlow } from "../../../lib/packet/parse.js";
import { NO_COUNTER } from "../counters.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import { refusalOf } from "../inbound-admission.js";
import { endOf } from "../records/flow-ends.js";
import { CONTINUE, type Verdict } from "../verdict.js";
import { UDP_ANSWERED } from "./nat-queues.js";
import { INBOUND, OUTBOUND } from "./nat-state.js";
import { mayReuse } from "./tcp-track.js";

/** The methods of `FlowLife` that this file needs. Importing that class would be a cycle. */
interface Life {
  end(entry: number, end: number, nowMs: number): void;
  restart(entry: number, nowMs: number): void;
}

/** Returns the present endpoint for the ports of an entry, or `NOT_FOUND`. */
function endpointOf({ nat, tables }: HostParts, entry: number): number {
  if (nat.direction[entry] !== INBOUND) return NOT_FOUND;
  const dipId = tables.dipId(nat.dipSlot(entry));
  return tables.endpoints.find(nat.vip(entry), nat.protocol(entry), nat.vipPort(entry), dipId);
}

/** Drop reason of a SYN that has an entry, or `CONTINUE`. */
export function refusalOfSyn(parts: HostParts, packet: HostPacket): Verdict {
  const endpoint = endpointOf(parts, packet.entry);
  return endpoint === NOT_FOUND ? CONTINUE : refusalOf(parts.tables, packet, endpoint);
}

/** True for an inbound entry whose endpoint is gone, or takes no new flows. */
export function hasLostEndpoint(parts: HostParts, entry: number): boolean {
  if (parts.nat.direction[entry] !== INBOUND) return false;
  const endpoint = endpointOf(parts, entry);
  return endpoint === NOT_FOUND || parts.tables.endpoints.isEnded(endpoint);
}

/** True if another flow has taken the entry's ports, or if it is closed and its endpoint leads elsewhere by now. */
function isOutdated(parts: HostParts, entry: number): boolean {
  const { nat, tables } = parts;
  const isTaken = nat.isDetached(entry) && nat.holderOfInside(entry) !== NOT_FOUND;
  const endpoint = isTaken || nat.isClosed(entry) ? endpointOf(parts, entry) : NOT_FOUND;
  if (endpoint === NOT_FOUND) return false;
  if (isTaken || tables.endpoints.dipPortFor(endpoint, nat.vipPort(entry)) !== nat.dipPort(entry)) return true;
  return tables.endpoints.isFloating(endpoint) !== (nat.dip(entry) === nat.vip(entry));
}

/** Ends the entry that a client's SYN has matched, if the new connection needs other ports at the backend. */
export function endIfOutdated(parts: HostParts, life: Life, packet: HostPacket, nowMs: number): void {
  const { nat } = parts;
  const { entry, inner } = packet;
  if (entry === NOT_FOUND || !startsTcpFlow(inner) || !isOutdated(parts, entry)) return;
  life.end(entry, endOf(nat, entry), nowMs);
  packet.entry = NOT_FOUND;
}

/** True if a backend's packet belongs to the flow of `packet.entry`. Otherwise sets that field to `NOT_FOUND`. */
export function usesEntry(parts: HostParts, life: Life, packet: HostPacket, nowMs: number): boolean {
  const { nat, ports, kernelSnat } = parts;
  const { inner, entry } = packet;
  packet.closedEntry = NOT_FOUND;
  if (entry === NOT_FOUND) return false;
  if (startsTcpFlow(inner) && nat.isClosed(entry)) {
    // The backend uses its port again towards the same destination. `snat/port-reuse.ts` decides on a SNAT port.
    if (nat.direction[entry] === OUTBOUND && !nat.hasPort(entry) && mayReuse(nat, packet, entry)) {
      life.restart(entry, nowMs);
      return true;
    }
    packet.closedEntry = entry;
  } else {
    // A further DNS query gets a new port if its range is recalled. Otherwise the range would never become idle.
    const isAnswered = nat.queues.queueOf[entry] === UDP_ANSWERED && nat.hasPort(entry) && !nat.sharesPort(entry);
    if (!isAnswered || ports.isUsable(nat.range[entry]!)) return true;
  }
  nat.detach(entry);
  kernelSnat.changed(entry);
  packet.entry = NOT_FOUND;
  return false;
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
