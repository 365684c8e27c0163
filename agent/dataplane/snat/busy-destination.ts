/**
 * Keeps the port table of one busy destination equal to the NAT entries and ranges of its machine. The NAT state stays
 * authoritative: a change only marks its ports, and `flush` computes their words again.
 *
 *     no entry            free, if new flows may use the range
 *     open flow           the kernel translates and logs its packets, until it is a known flow
 *     flow that is over   the same, and offered on the terms of `reuse-terms.ts`
 *     all other entries   their packets go to the agent: FastPath, aborted, inbound, or of another VIP
 */
import type { DipId } from "../../../lib/core/brands.js";
import {
  FOR_ANY,
  FOR_NEWER,
  FOR_SAME,
  OTHER_FLOW,
  PORTS,
  type PortTable,
  TRANSLATED,
} from "../../../lib/dataplane/kernel-ports.js";
import { RANGE_PORTS, RANGE_SHIFT } from "../../../lib/dataplane/layouts.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import type { DirectFlows } from "../flows/direct-flows.js";
import type { FlowOffload } from "../flows/flow-offload.js";
import type { NatFlow } from "../flows/nat-flow.js";
import { HOLD_REMOTE, type NatState } from "../flows/nat-state.js";
import { isAborted } from "../flows/tcp-track.js";
import { endOfMachine, followersOf, isOver, isOwnAttemptReset } from "./reuse-terms.js";
import type { SnatPorts } from "./snat-ports.js";

const RANGES = PORTS / RANGE_PORTS;
/** Number of ports that `review` looks at. With ticks of 20 ms, it sees all of them in 0.64 s. */
const REVIEWED_PORTS = 2_048;

export interface DestinationParts {
  readonly nat: NatState;
  readonly ports: SnatPorts;
  readonly direct: DirectFlows;
  readonly known: FlowOffload;
}

/** Set of ports that allocates nothing. */
class MarkedPorts {
  readonly #isMarked = new Uint8Array(PORTS);
  readonly #stack = new Uint16Array(PORTS);
  count = 0;

  add(port: number): void {
    if (this.#isMarked[port] === 1) return;
    this.#isMarked[port] = 1;
    this.#stack[this.count++] = port;
  }

  /** Removes a port and returns it. The set is not empty. */
  pop(): number {
    const port = this.#stack[--this.count]!;
    this.#isMarked[port] = 0;
    return port;
  }
}

export class BusyDestination {
  readonly dipId: DipId;
  /** Addresses, protocol and remote port of its flows. */
  readonly flow: Readonly<NatFlow>;
  readonly #parts: DestinationParts;
  readonly #table: PortTable;
  readonly #vipPorts = new MarkedPorts();
  readonly #machinePorts = new MarkedPorts();
  #haveRangesChanged = true;
  #nextReviewed = 0;

  /** The caller passes all NAT entries towards the destination to `changed`. */
  constructor(parts: DestinationParts, dipId: DipId, flow: NatFlow, table: PortTable) {
    this.dipId = dipId;
    this.flow = flow;
    this.#parts = parts;
    this.#table = table;
    for (let range = 0; range < RANGES; range++) if (this.#isUsable(range)) this.rangeChanged(range);
  }

  /** Marks the ports of an entry that has changed, or is about to be removed. */
  changed(entry: number): void {
    const { nat } = this.#parts;
    if (nat.vip(entry) === this.flow.vip) this.#vipPorts.add(nat.vipPort(entry));
    if (nat.remotePortInside(entry) === this.flow.remotePort) this.#machinePorts.add(nat.dipPort(entry));
  }

  /** Withholds the ports of a range until the next `flush`. */
  rangeChanged(range: number): void {
    this.#haveRangesChanged = true;
    for (let port = range * RANGE_PORTS; port < (range + 1) * RANGE_PORTS; port++) this.withhold(port);
  }

  /** Makes the kernel leave a port of the VIP to the agent at once, at least until the next `flush`. */
  withhold(port: number): void {
    this.#table.withhold(port);
    this.#vipPorts.add(port);
  }

  /** Call this when the pipeline has tracked a packet with a ticket for the port, whatever its verdict. */
  packetsRead(port: number, count: number): void {
    this.#table.packetsRead(port, count);
    this.#vipPorts.add(port);
    this.#machinePorts.add(this.#table.machinePortOf(port));
  }

  /** Reserves a port of the VIP for the pipeline until the next `flush`. False: the kernel has just used it. */
  claimPort(port: number): boolean {
    this.#vipPorts.add(port);
    return this.#table.claimPort(port);
  }

  /** The same for a port of the machine. */
  claimMachinePort(port: number): boolean {
    this.#machinePorts.add(port);
    return this.#table.claimMachinePort(port);
  }

  /** Marks some ports whose words may change by time alone, or by packets of known flows. */
  review(): void {
    const first = this.#nextReviewed;
    this.#nextReviewed = (first + REVIEWED_PORTS) % PORTS;
    for (let port = first; port < first + REVIEWED_PORTS; port++)
      if (this.#table.isReserved(port)) this.#vipPorts.add(port);
  }

  /** Updates the marked words. One that has unread packets is marked again when they are read. */
  flush(nowMs: number): void {
    const table = this.#table;
    while (this.#vipPorts.count > 0) {
      const port = this.#vipPorts.pop();
      if (!table.hasUnread(port)) table.setPort(port, this.#wordOfPort(port, nowMs));
    }
    while (this.#machinePorts.count > 0) {
      const port = this.#machinePorts.pop();
      table.setMachinePort(port, this.#wordOfMachinePort(port));
    }
    if (!this.#haveRangesChanged) return;
    this.#haveRangesChanged = false;
    const usable: number[] = [];
    for (let range = 0; range < RANGES; range++) if (this.#isUsable(range)) usable.push(range);
    table.setRanges(usable);
  }

  #wordOfPort(port: number, nowMs: number): number {
    const { nat, direct, known } = this.#parts;
    const entry = nat.holderOfPort(this.flow, port);
    if (entry === NOT_FOUND) return this.#isUsable(port >>> RANGE_SHIFT) ? FOR_ANY : 0;
    if (!this.#isOwn(entry)) return 0;
    const machinePort = nat.dipPort(entry);
    if (isAborted(nat, entry)) return machinePort;
    const isUsable = this.#isUsable(port >>> RANGE_SHIFT);
    // The query after an answer must leave such a range, and the kernel cannot tell which one that is.
    if (!isUsable && this.flow.protocol !== PROTOCOL_TCP) return machinePort;
    if (!isOver(nat, entry)) {
      const isDirect = direct.isUnconfirmed(entry) || direct.isDirect(entry, nowMs);
      return isDirect ? machinePort : machinePort | TRANSLATED;
    }
    if (!isUsable) return machinePort;
    known.forget(entry); // a known flow would get the answers to the next flow on the port
    return machinePort | TRANSLATED | this.#offersOf(entry, port, nowMs);
  }

  /** Offers for the port of a flow that is over. */
  #offersOf(entry: number, port: number, nowMs: number): number {
    const { nat } = this.#parts;
    const followers = followersOf(nat, entry, nowMs);
    const anyone = followers === "all" ? FOR_ANY : 0;
    if (this.flow.protocol !== PROTOCOL_TCP || isOwnAttemptReset(nat, entry)) return anyone;
    const same = nat.state(entry) === HOLD_REMOTE ? 0 : FOR_SAME;
    if (followers !== "newer") return same | anyone;
    this.#table.setNumbers(port, endOfMachine(nat, entry), nat.timestamp[entry]!);
    return same | FOR_NEWER;
  }

  #wordOfMachinePort(port: number): number {
    const { nat } = this.#parts;
    const { dip, remote, remotePort, protocol, slot } = this.flow;
    const entry = nat.findInside(dip, remote, port, remotePort, protocol, slot);
    if (entry === NOT_FOUND) return 0;
    return this.#isOwn(entry) ? nat.vipPort(entry) : OTHER_FLOW;
  }

  /** True for a flow to this destination that has a port of this VIP for itself. */
  #isOwn(entry: number): boolean {
    const { nat } = this.#parts;
    const { vip, remotePort } = this.flow;
    const isAlone = nat.hasPort(entry) && !nat.sharesPort(entry) && !nat.hasSibling(entry);
    return isAlone && nat.vip(entry) === vip && nat.remotePort(entry) === remotePort && nat.dipPort(entry) !== 0;
  }

  #isUsable(range: number): boolean {
    const { ports } = this.#parts;
    const record = ports.findRange(this.flow.vip, this.flow.protocol, range);
    return record !== NOT_FOUND && ports.ownerOf(record) === this.dipId && ports.isUsable(record);
  }
}
