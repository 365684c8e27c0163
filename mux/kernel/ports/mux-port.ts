/** Input and output of a MUX at its interface. There is one implementation for each kind of hook. */
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";

export interface PortLosses {
  /** Packets that were too long for a frame, or for which there was no frame. */
  readonly rxDropped: number;
  /** Packets lost because this process was too slow. */
  readonly rxRingFull: number;
  /** Number of times that the kernel had no free frame for a packet. */
  readonly fillRingEmpty: number;
  /** Packets to send for which the ring had no room. */
  readonly txRingFull: number;
}

export const sumOfLosses = (parts: readonly PortLosses[]): PortLosses => {
  const sum = (cause: keyof PortLosses): number => parts.reduce((total, part) => total + part[cause], 0);
  return {
    rxDropped: sum("rxDropped"),
    rxRingFull: sum("rxRingFull"),
    fillRingEmpty: sum("fillRingEmpty"),
    txRingFull: sum("txRingFull"),
  };
};

export interface MuxPort {
  /** Losses since the start. Reading them costs system calls. */
  readonly losses: PortLosses;
  /** Calls `arrived` while there are packets. */
  start(arrived: () => void): void;
  /** Returns received packets with finished checksums; null: there are none. The batch is valid until `release`. */
  receive(): PacketBatch | null;
  release(): void;
  /** Sends a packet, at the latest with `flush`. The two addresses of its frame are at `at` of `addresses`. */
  send(batch: PacketBatch, index: number, addresses: DataView, at: number): void;
  flush(): void;
  close(): void;
}

const ETHERTYPE_IPV4 = 0x0800;
const ETHERTYPE_IPV6 = 0x86dd;

/** Writes an Ethernet header at `offset`, with the two addresses at `at` of `addresses`. */
export function writeEthernet(view: DataView, offset: number, addresses: DataView, at: number, isIpv4: boolean): void {
  view.setInt32(offset, addresses.getInt32(at));
  view.setInt32(offset + 4, addresses.getInt32(at + 4));
  view.setInt32(offset + 8, addresses.getInt32(at + 8));
  view.setUint16(offset + 12, isIpv4 ? ETHERTYPE_IPV4 : ETHERTYPE_IPV6);
}
