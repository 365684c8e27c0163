/**
 * Lends SNAT ports to the kernel, so that new flows to a busy destination pass no process (`host-outbound.h`). A
 * destination is a machine's remote address, protocol and port. The pipeline decides the same about all its flows:
 * security groups, internal prefixes and the choice of the VIP are therefore checked here, and not by the kernel.
 *
 *     pipeline begins 32 flows in a second --> lent --idle, or a condition is over--> retired --100 ms--> gone
 *
 * (B1) Pipeline and kernel take ports from one table (`busy-destination.ts`). The pipeline claims a port before it
 *      gives it to a flow, and the ports of a range before it stops the range.
 * (B2) A packet with a ticket has left. The pipeline gives its flow the ticket's port, and ends whatever had it.
 * (B3) The table of a retired destination is kept up to date until the log has none of its tickets.
 */
import {
  type KernelDestination,
  type KernelPorts,
  NO_TICKET,
  PORT_TABLES,
  portOfTicket,
  tableOfTicket,
} from "../../../lib/dataplane/kernel-ports.js";
import { RANGE_PORTS } from "../../../lib/dataplane/layouts.js";
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { hasPorts, startsTcpFlow } from "../../../lib/packet/parse.js";
import { NatFlow } from "../flows/nat-flow.js";
import type { HostPacket } from "../host-packet.js";
import { isAllowedOut } from "../inbound-admission.js";
import { type Addresses, isIpv6Number } from "../tables/addresses.js";
import type { HostTables } from "../tables/tables.js";
import { tunnelMss } from "../tunnel-mss.js";
import { BusyDestination, type DestinationParts } from "./busy-destination.js";
import { isOver } from "./reuse-terms.js";
import { preferredVip } from "./vip-choice.js";

/** Number of new flows in a second that make a destination busy. Lending costs as much as a hundred flows do. */
const BUSY_FLOWS = 32;
const SECOND_MS = 1_000;
/** Time in ms after its last busy second at which a destination is retired. */
const IDLE_MS = 30_000;
/** Time in ms for (B3). A program logs its packet microseconds after it has counted it. */
const RETIRED_MS = 100;
/** Share of the NAT table above which nothing is lent: the kernel's flows would get no entry. */
const CROWDED = 15 / 16;
const DNS_PORT = 53;

export interface LentParts extends DestinationParts {
  readonly tables: HostTables;
  readonly addresses: Addresses;
}

/** Circumstances of the pipeline that decide whether ports are lent. */
export interface Circumstances {
  readonly fabricMtuBytes: number;
  /** Lowest remote port to which a datagram may be the answer in an unknown flow; Infinity: there are none. */
  readonly unknownFromPort: number;
}

interface Loan {
  readonly index: number;
  readonly destination: BusyDestination;
  readonly locator: number;
  readonly fabricMtuBytes: number;
  /** Numbers of SYNs and datagrams of the machine in this second, and in the one before. */
  flows: number;
  lastFlows: number;
  busyAtMs: number;
  /** Time in ms of the retirement; Infinity: the kernel uses the table. */
  retiredAtMs: number;
}

export class LentPorts {
  readonly #kernel: KernelPorts | null;
  readonly #parts: LentParts;
  /** Indexes of tables by slot, protocol, remote address and TCP port. UDP flows to one address share their ports. */
  readonly #indexes = new RecordTable(PORT_TABLES);
  readonly #loans = new Array<Loan | undefined>(PORT_TABLES).fill(undefined);
  /** Number of flows that the pipeline has begun in this second, by use (`snat-ports.ts`). */
  readonly #begun: Uint32Array;
  #hasBegun = false;
  #secondEndsMs = 0;
  /** NAT entry of a destination that has become busy, and its use; or `NOT_FOUND`. */
  #candidate = NOT_FOUND;
  #candidateUse = 0;
  #isSuspended = false;
  #isStopped = false;

  /** `kernel`: null if the kernel begins no flows. */
  constructor(kernel: KernelPorts | null, parts: LentParts) {
    this.#kernel = kernel;
    this.#parts = parts;
    this.#begun = new Uint32Array(kernel === null ? 0 : parts.nat.capacity);
    parts.known.needsLog = (entry) => this.#needsLog(entry);
    parts.ports.onChange = (vip, protocol, range) => {
      for (const destination of this.#usersOf(vip, protocol, range)) destination.rangeChanged(range);
    };
  }

  /** Number of destinations to which the kernel begins flows. */
  get size(): number {
    return this.#loans.filter((loan) => loan?.retiredAtMs === Infinity).length;
  }

  // ---- packets ----

  /** Counts a flow that the pipeline has given a port of its own. */
  begun(entry: number): void {
    const { nat } = this.#parts;
    if (this.#kernel === null || !hasPorts(nat.protocol(entry))) return;
    const use = nat.use[entry]!;
    this.#hasBegun = true;
    if (++this.#begun[use]! % BUSY_FLOWS !== 0 || this.#loanOfEntry(entry) !== undefined) return;
    this.#candidate = entry;
    this.#candidateUse = use;
  }

  /**
   * Call this for every packet of a machine, with its entry set. If it may begin a flow, the kernel cannot begin the
   * same one until the next `flush` (B1). False: the kernel has been quicker, and the packet must wait for the log.
   */
  claimFlow({ inner, slot, destination: remote, entry, wasSent }: HostPacket): boolean {
    const { protocol, sourcePort, destinationPort } = inner;
    const loan = this.#loanOf(slot, protocol, remote, destinationPort);
    if (loan?.destination.flow.remotePort !== destinationPort) return true;
    if (protocol === PROTOCOL_TCP && !startsTcpFlow(inner)) return true;
    loan.flows++;
    const { nat } = this.#parts;
    if (wasSent || (entry !== NOT_FOUND && !isOver(nat, entry))) return true;
    const { destination } = loan;
    const goesOn = entry !== NOT_FOUND && protocol === PROTOCOL_UDP && nat.vip(entry) === destination.flow.vip;
    return destination.claimMachinePort(sourcePort) && (!goesOn || destination.claimPort(nat.vipPort(entry)));
  }

  /** Claims a port of the flow's VIP for it (B1). False: the kernel has just used it. */
  claimPort({ slot, protocol, remote, remotePort, vip }: NatFlow, port: number): boolean {
    const destination = this.#loanOf(slot, protocol, remote, remotePort)?.destination;
    return destination?.flow.vip !== vip || destination.claimPort(port);
  }

  /** VIP of the flow that has the ticket. */
  vipOf(ticket: number): number {
    return this.#loans[tableOfTicket(ticket)]!.destination.flow.vip; // (B3)
  }

  /** True if the table of the ticket exists. */
  knows(ticket: number): boolean {
    return ticket !== NO_TICKET && this.#loans[tableOfTicket(ticket)] !== undefined;
  }

  /** Call this after the pipeline has tracked packets with a ticket that it `knows`. */
  packetsRead(ticket: number, count: number): void {
    this.#loans[tableOfTicket(ticket)]!.destination.packetsRead(portOfTicket(ticket), count);
  }

  /** True for a DNS flow whose packets must stay in the log. As a known flow it would not be over after its answer. */
  #needsLog(entry: number): boolean {
    const { nat } = this.#parts;
    const isDns = nat.remotePort(entry) === DNS_PORT && nat.protocol(entry) === PROTOCOL_UDP;
    return isDns && this.#loanOfEntry(entry)?.retiredAtMs === Infinity;
  }

  /** Call this when an entry has changed, and before it is removed. */
  changed(entry: number): void {
    this.#loanOfEntry(entry)?.destination.changed(entry);
  }

  /** Makes the packets of the entry pass through the pipeline at once, and for as long as it needs them. */
  takeBack(entry: number): void {
    const { nat } = this.#parts;
    const destination = this.#loanOfEntry(entry)?.destination;
    if (destination?.flow.vip === nat.vip(entry)) destination.withhold(nat.vipPort(entry));
  }

  /** Passes all changes to the kernel. Call this after each batch of packets, and after a tick. */
  flush(nowMs: number): void {
    if (this.#indexes.size === 0) return;
    for (const loan of this.#loans) loan?.destination.flush(nowMs);
  }

  // ---- control ----

  /** Claims the ports of a range (B1). False: the kernel has just used one of them. */
  claimRange(vip: number, protocol: number, range: number): boolean {
    for (const destination of this.#usersOf(vip, protocol, range))
      for (let port = range * RANGE_PORTS; port < (range + 1) * RANGE_PORTS; port++)
        if (!destination.claimPort(port)) return false;
    return true;
  }

  /** Retires all destinations and lends to none, or ends that. */
  suspend(isSuspended: boolean, nowMs: number): void {
    this.#isSuspended = isSuspended;
    if (isSuspended) for (const loan of this.#loans) if (loan !== undefined) this.#retire(loan, nowMs);
  }

  /** The same for ever. Call this before the log is read for the last time. */
  stop(nowMs: number): void {
    this.#isStopped = true;
    this.suspend(true, nowMs);
  }

  /** Call this with every tick, after the kernel's log has been read. */
  tick(nowMs: number, circumstances: Circumstances): void {
    if (this.#kernel === null) return;
    for (const loan of this.#loans) if (loan !== undefined && nowMs - loan.retiredAtMs >= RETIRED_MS) this.#end(loan);
    this.#lendToCandidate(nowMs, circumstances);
    if (nowMs >= this.#secondEndsMs) this.#endSecond(nowMs);
    for (const loan of this.#loans) loan?.destination.review();
    this.flush(nowMs);
    this.renew(nowMs, circumstances);
  }

  /** Renews the tables whose conditions hold, and retires the others. Call this after each change of the tables. */
  renew(nowMs: number, circumstances: Circumstances): void {
    for (const loan of this.#loans) {
      if (loan?.retiredAtMs !== Infinity) continue;
      const { dipId, flow } = loan.destination;
      const holds =
        nowMs - loan.busyAtMs < IDLE_MS &&
        this.#mayLend(dipId, flow, circumstances) &&
        loan.locator === this.#parts.tables.locator(flow.slot) &&
        loan.fabricMtuBytes === circumstances.fabricMtuBytes;
      if (!holds || !this.#kernel!.renew(loan.index)) this.#retire(loan, nowMs); // loans exist only with a kernel
    }
  }

  /** True if the pipeline would let every new flow to this destination leave by `flow.vip`, with a port of its own. */
  #mayLend(dipId: number, flow: Readonly<NatFlow>, { unknownFromPort }: Circumstances): boolean {
    const { tables, nat, ports } = this.#parts;
    const { slot, protocol, dip, remote, remotePort } = flow;
    if (this.#isSuspended || this.#isStopped || nat.size > nat.capacity * CROWDED) return false;
    if (tables.findDip(dipId) !== slot || tables.address[slot] !== dip || tables.isInternal(remote, slot)) return false;
    const vips = tables.outboundVipsTo(dipId, remote);
    if (preferredVip(ports, dipId, vips, flow)?.vip !== flow.vip) return false;
    const isMapped = vips.some(({ mapsEndpointIndependently }) => mapsEndpointIndependently);
    if (protocol === PROTOCOL_UDP && (isMapped || remotePort >= unknownFromPort)) return false;
    return isAllowedOut(tables, tables.groupsOf(slot), protocol, remote, remotePort);
  }

  #lendToCandidate(nowMs: number, circumstances: Circumstances): void {
    const { nat, tables } = this.#parts;
    const entry = this.#candidate;
    this.#candidate = NOT_FOUND;
    if (entry === NOT_FOUND || !nat.isLive(entry) || !nat.hasPort(entry) || nat.use[entry] !== this.#candidateUse)
      return;
    const flow = new NatFlow();
    flow.slot = nat.dipSlot(entry);
    flow.protocol = nat.protocol(entry);
    flow.setInside(nat.dip(entry), 0);
    flow.setRemote(nat.remote(entry), nat.remotePort(entry));
    flow.setVip(nat.vip(entry), 0);
    if (!hasPorts(flow.protocol) || this.#loanOfEntry(entry) !== undefined) return;
    if (!this.#mayLend(tables.dipId(flow.slot), flow, circumstances)) return;
    const flows = this.#begun[this.#candidateUse]!;
    if (this.#indexes.size < PORT_TABLES) this.#lend(flow, flows, nowMs, circumstances);
    else this.#makeRoom(flows, nowMs);
  }

  #lend(flow: NatFlow, flows: number, nowMs: number, { fabricMtuBytes }: Circumstances): void {
    const { nat, tables, addresses } = this.#parts;
    const { slot, protocol, dip, remote, remotePort, vip } = flow;
    const [dipId, locator] = [tables.dipId(slot), tables.locator(slot)];
    const index = this.#indexes.upsert(slot, protocol, remote, protocol === PROTOCOL_TCP ? remotePort : 0);
    const description: KernelDestination = {
      dipId,
      protocol,
      remotePort,
      locator: addresses.wordsOf(locator),
      dip: addresses.wordsOf(dip),
      remote: addresses.wordsOf(remote),
      vip: addresses.wordsOf(vip),
      mssBytes: tunnelMss(fabricMtuBytes, tables.hasIpv6Locator(slot), isIpv6Number(vip) ? 6 : 4),
    };
    const table = this.#kernel!.open(index, description); // only `tick` leads here
    if (table === null) {
      this.#indexes.remove(index);
      return;
    }
    for (const address of [locator, dip, remote, vip]) addresses.keep(address);
    const destination = new BusyDestination(this.#parts, dipId, flow, table);
    const use = { flows, lastFlows: flows, busyAtMs: nowMs, retiredAtMs: Infinity };
    this.#loans[index] = { index, destination, locator, fabricMtuBytes, ...use };
    for (let entry = 0; entry < nat.capacity; entry++)
      if (nat.remote(entry) === remote && nat.isLive(entry)) this.changed(entry);
  }

  /** Retires the least busy destination if it has had less than half of `flows` in a second. */
  #makeRoom(flows: number, nowMs: number): void {
    const loans = this.#loans.filter((loan) => loan !== undefined);
    if (loans.some(({ retiredAtMs }) => retiredAtMs !== Infinity)) return;
    const rateOf = (loan: Loan): number => Math.max(loan.flows, loan.lastFlows);
    const least = loans.reduce((a, b) => (rateOf(b) < rateOf(a) ? b : a));
    if (2 * rateOf(least) < flows) this.#retire(least, nowMs);
  }

  #endSecond(nowMs: number): void {
    this.#secondEndsMs = nowMs + SECOND_MS;
    if (this.#hasBegun) this.#begun.fill(0);
    this.#hasBegun = false;
    for (const loan of this.#loans) {
      if (loan === undefined) continue;
      if (loan.flows >= BUSY_FLOWS) loan.busyAtMs = nowMs;
      loan.lastFlows = loan.flows;
      loan.flows = 0;
    }
  }

  #retire(loan: Loan, nowMs: number): void {
    if (loan.retiredAtMs !== Infinity) return;
    this.#kernel!.close(loan.index); // loans exist only with a kernel
    loan.retiredAtMs = nowMs;
  }

  #end({ index, locator, destination: { flow } }: Loan): void {
    for (const address of [locator, flow.dip, flow.remote, flow.vip]) this.#parts.addresses.release(address);
    this.#indexes.remove(index);
    this.#loans[index] = undefined;
  }

  #loanOf(slot: number, protocol: number, remote: number, remotePort: number): Loan | undefined {
    if (this.#indexes.size === 0) return undefined;
    const index = this.#indexes.find(slot, protocol, remote, protocol === PROTOCOL_TCP ? remotePort : 0);
    return index === NOT_FOUND ? undefined : this.#loans[index];
  }

  #loanOfEntry(entry: number): Loan | undefined {
    if (this.#indexes.size === 0) return undefined;
    const { nat } = this.#parts;
    return this.#loanOf(nat.dipSlot(entry), nat.protocol(entry), nat.remote(entry), nat.remotePortInside(entry));
  }

  /** Destinations of the machine that owns the range. */
  *#usersOf(vip: number, protocol: number, range: number): Iterable<BusyDestination> {
    if (this.#indexes.size === 0) return;
    const { ports } = this.#parts;
    const record = ports.findRange(vip, protocol, range);
    if (record === NOT_FOUND) return;
    const owner = ports.ownerOf(record);
    for (const loan of this.#loans) {
      const destination = loan?.destination;
      if (destination?.dipId !== owner) continue;
      if (destination.flow.vip === vip && destination.flow.protocol === protocol) yield destination;
    }
  }
}
