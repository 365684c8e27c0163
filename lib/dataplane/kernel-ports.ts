/**
 * The contract between a host's pipeline and the kernel for new outbound flows (`lib/linux/bpf/host-outbound.h`). The
 * pipeline lends the kernel SNAT ports for a few destinations, in one table of shared memory each.
 *
 * The kernel logs every packet that it translates by a table, with a *ticket*: the table's index times 65,536, plus the
 * VIP's port. Other packets have the ticket 0.
 */
import type { AddressWords } from "../packet/ipv6.js";
import { HOST_BPF } from "./kernel-layouts.js";

/** Number of tables. */
export const PORT_TABLES: number = HOST_BPF.maps.port_tables.entries;

export const NO_TICKET = 0;
export const tableOfTicket = (ticket: number): number => ticket >>> 16;
export const portOfTicket = (ticket: number): number => ticket & 0xffff;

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

/** The kernel's tables of ports. In all methods, `index` is below `PORT_TABLES`. */
export interface KernelPorts {
  /**
   * Assigns an unused table to the destination, and returns its memory, laid out as `struct port_table`. The kernel
   * uses it after `renew`. Null: the machine is not reachable this way.
   */
  open(index: number, destination: KernelDestination): Uint32Array | null;
  /** Lets the kernel use the table for half a second. False: the way to the machine has changed since `open`. */
  renew(index: number): boolean;
  /** Ends the kernel's use of the table. Packets with its tickets may still be in the log. */
  close(index: number): void;
}
