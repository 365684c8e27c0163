/**
 * Lets a new flow take the SNAT port of a flow to the same destination that is over, before its hold time has passed.
 * Both flows belong to the same machine.
 *
 *     TCP, same port of the machine   keeps its VIP port if the remote can tell the connections apart (`mayReuse`)
 *     TCP, another port               the SYN's sequence number is above the old connection's, and its timestamp is
 *                                     not below. A remote in TIME-WAIT accepts such a SYN, whether it compares
 *                                     sequence numbers (RFC 1122 §4.2.2.13) or timestamps (RFC 6191)
 *     DNS, ping                       every request has its answer. The machine discards a late copy of an answer by
 *                                     its id or sequence number
 *
 * Machines choose both numbers of a SYN at random for each of their ports, so a closed connection suits at least one
 * SYN in four.
 */
import { HELD_FRAGMENT_MS } from "../../../lib/dataplane/layouts.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { readTimestamp, TCP_SEQUENCE } from "../../../lib/packet/tcp.js";
import type { FlowLife } from "../flows/flow-life.js";
import type { NatFlow } from "../flows/nat-flow.js";
import { HOLD_RESET, type NatState, UDP_ANSWERED } from "../flows/nat-state.js";
import { FIN_INSIDE, isAborted, knowsSequences, mayReuse, wasResetByRemote } from "../flows/tcp-track.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import { endOf } from "../records/flow-ends.js";
import { NO_PORT, type TakenPorts } from "./port-search.js";

/**
 * Time in ms after a reset of the machine in which only the same port of the machine may follow. Data of the remote may
 * be on its way. A machine also answers a stray segment with a reset while it connects, and then goes on.
 */
const OWN_RESET_MS = 1_000;

/** True for a closed connection, and for a DNS query or ping with all its answers. */
export function isOver(nat: NatState, entry: number): boolean {
  const protocol = nat.protocol(entry);
  if (protocol === PROTOCOL_TCP) return nat.isClosed(entry);
  if (protocol === PROTOCOL_UDP) return nat.state(entry) === UDP_ANSWERED;
  return nat.history.hasAllAnswers(entry);
}

export class PortReuse implements TakenPorts {
  readonly #parts: HostParts;
  readonly #life: FlowLife;
  /** Numbers of the SYN that needs a port. The timestamp is -1 if it has none. */
  #sequence = 0;
  #timestamp = -1;
  #nowMs = 0;

  constructor(parts: HostParts, life: FlowLife) {
    this.#parts = parts;
    this.#life = life;
  }

  /**
   * Counts `packet.flow` on a port of its VIP and returns it, or `NO_PORT`. Has the effects of `SnatPorts.allocate`,
   * and may end a flow that is over.
   */
  allocate(packet: HostPacket, nowMs: number): number {
    const { ports } = this.#parts;
    const { batch, inner, dipId, flow } = packet;
    this.#nowMs = nowMs;
    if (flow.protocol === PROTOCOL_TCP) {
      this.#sequence = batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE);
      this.#timestamp = readTimestamp(batch.view, inner.transportOffset, inner.payloadOffset);
      if (this.#keepsPort(packet)) return ports.adopt(dipId, flow, nowMs) ? flow.vipPort : NO_PORT;
    }
    return ports.allocate(this, dipId, flow, nowMs);
  }

  isTaken(flow: NatFlow, port: number): boolean {
    return this.#parts.nat.holderOfPort(flow, port) !== NOT_FOUND;
  }

  reclaim(flow: NatFlow, port: number): boolean {
    const { nat } = this.#parts;
    for (let entry = nat.holderOfPort(flow, port); entry !== NOT_FOUND; entry = nat.holderOfPort(flow, port)) {
      if (!nat.hasPort(entry) || nat.sharesPort(entry) || !this.#mayFollow(entry)) return false;
      this.#end(entry);
    }
    return true;
  }

  /**
   * Ends the closed connection that this port of the machine had, and sets `flow.vipPort`, if the SYN may follow it.
   */
  #keepsPort(packet: HostPacket): boolean {
    const { nat, ports } = this.#parts;
    const { closedEntry: entry, flow } = packet;
    if (entry === NOT_FOUND || !nat.hasPort(entry) || nat.vip(entry) !== flow.vip) return false;
    if (!ports.isUsable(nat.range[entry]!)) return false; // a recalled range would never become idle
    // The machine has reset its own attempt: the remote may be in TIME-WAIT on this port, and has sent an old ACK.
    if (nat.state(entry) === HOLD_RESET && !wasResetByRemote(nat, entry) && !knowsSequences(nat, entry)) return false;
    if (!mayReuse(nat, packet, entry) && !this.#mayFollow(entry)) return false;
    flow.vipPort = nat.vipPort(entry);
    this.#end(entry);
    return true;
  }

  /** True if the flow of the entry is over, and the new one may have its port at once. */
  #mayFollow(entry: number): boolean {
    const { nat } = this.#parts;
    if (!isOver(nat, entry) || isAborted(nat, entry)) return false;
    // The first fragment of an answer makes the flow over, and the others still need its entry.
    if (nat.protocol(entry) !== PROTOCOL_TCP)
      return !nat.history.isFragmented(entry) || nat.queues.idleMs(entry, this.#nowMs) >= HELD_FRAGMENT_MS;
    const isOwnReset = nat.state(entry) === HOLD_RESET && !wasResetByRemote(nat, entry);
    if (isOwnReset && nat.queues.idleMs(entry, this.#nowMs) < OWN_RESET_MS) return false;
    const hasFin = (nat.tcpFlags[entry]! & FIN_INSIDE) !== 0;
    if (!hasFin && !knowsSequences(nat, entry)) return true; // reset before the handshake was complete
    const end = hasFin ? nat.finInside[entry]! : nat.ackOutside[entry]!;
    const before = nat.timestamp[entry]!;
    const isOlder = this.#timestamp >= 0 && before !== 0 && ((this.#timestamp - before) | 0) < 0;
    return ((this.#sequence - end) | 0) > 0 && !isOlder;
  }

  #end(entry: number): void {
    this.#life.end(entry, endOf(this.#parts.nat, entry), this.#nowMs);
  }
}
