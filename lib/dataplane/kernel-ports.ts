/**
 * The contract between a host's pipeline and the kernel for new outbound flows (`agent/kernel/bpf/host-outbound.h`).
 * The pipeline lends the kernel SNAT ports for a few destinations, in one table of shared memory each.
 *
 * The kernel logs every packet that it translates by a table, with a *ticket*: the table's index times 65,536, plus the
 * VIP's port. A packet from the wire that it translates by an endpoint has 2^31 plus the id of the DIP. Other packets
 * have the ticket 0.
 */
import type { AddressWords } from "../packet/ipv6.js";
import { HOST_BPF } from "./kernel-layouts.js";

/** Number of tables. */
export const PORT_TABLES: number = HOST_BPF.maps.port_tables.count;

export const NO_TICKET = 0;
export const tableOfTicket = (ticket: number): number => ticket >>> 16;
export const portOfTicket = (ticket: number): number => ticket & 0xffff;
const OF_DIP = 0x8000_0000;
export const ticketOfDip = (dipId: number): number => OF_DIP + dipId;
/** 0: the ticket names no DIP. */
export const dipOfTicket = (ticket: number): number => Math.max(0, ticket - OF_DIP);

/** Everything that the flows of a machine to one destination have in common. */
export interface KernelDestination {
  readonly dipId: number;
  readonly protocol: number;
  readonly locator: AddressWords;
  readonly dip: AddressWords;
  readonly remote: AddressWords;
  readonly remotePort: number;
  readonly vip: AddressWords;
  /** Maximum length of a segment that fits the tunnel to the DIP. */
  readonly mssBytes: number;
}

export const PORTS: number = HOST_BPF.lengths.port_table.by_vip_port;
/** Flags in the word of a VIP's port, and the word of a machine's port whose packets the agent gets. */
export const { TRANSLATED, FOR_ANY, FOR_NEWER, FOR_SAME } = HOST_BPF.enums.port_word;
export const { OTHER_FLOW } = HOST_BPF.enums.machine_word;

/**
 * The ports towards one destination, each with a word. In all methods, `port` is a port of the VIP.
 *
 *     port of the VIP      -> port of the machine, who may take it, number of unread packets
 *     port of the machine  -> port of the VIP that it had last
 */
export interface PortTable {
  /** Sets the ranges in which the kernel searches. Only the words of their ports say which ones it may take. */
  setRanges(ranges: readonly number[]): void;
  /** Port of the machine whose flow has the port; 0: none. */
  machinePortOf(port: number): number;
  /** True if a flow has the port, and no other port of the machine may take it. */
  isReserved(port: number): boolean;
  /** True if the kernel has logged packets on the port that the agent has not read. */
  hasUnread(port: number): boolean;
  /** Counts some of these packets as read. */
  packetsRead(port: number, count: number): void;
  /** Sets the word of a port. False: it has unread packets, and stays as it is. */
  setPort(port: number, word: number): boolean;
  /** Sets the numbers that a SYN must exceed, before the port is offered with `FOR_NEWER`. */
  setNumbers(port: number, sequence: number, timestamp: number): void;
  /** Makes the kernel leave the port and its packets to the agent, until the next `setPort`. */
  withhold(port: number): void;
  /** The same if the agent knows all packets of the port. False: it does not, and nothing has changed. */
  claimPort(port: number): boolean;
  /** Keeps the kernel from beginning a flow, until the next `setMachinePort`. False as there. */
  claimMachinePort(machinePort: number): boolean;
  /** Sets the word of a machine's port. False: the kernel knows more about its flow, and it stays as it is. */
  setMachinePort(machinePort: number, word: number): boolean;
}

/** The kernel's tables of ports. In all methods, `index` is below `PORT_TABLES`. */
export interface KernelPorts {
  /**
   * Assigns an unused table to the destination, and returns it empty. The kernel uses it after `renew`. Null: the
   * machine is not reachable this way, or another one at its locator has a table for this destination and VIP.
   */
  open(index: number, destination: KernelDestination): PortTable | null;
  /** Lets the kernel use the table for half a second. False: the way to the machine has changed since `open`. */
  renew(index: number): boolean;
  /** Ends the kernel's use of the table. Packets with its tickets may still be in the log. */
  close(index: number): void;
}
