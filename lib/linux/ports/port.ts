import type { PacketBatch } from "../../dataplane/packet-batch.js";

/** Describes how to cut a super-packet. Kinds are those of `virtio_net_hdr`; 0: it is no super-packet. */
export interface Segmentation {
  kind: number;
  segmentBytes: number;
}

/** Kind of a super-packet that is cut into UDP datagrams. All other kinds are cut into TCP segments. */
export const DATAGRAMS = 5;

export const isOfTcp = ({ kind }: Segmentation): boolean => kind !== 0 && kind !== DATAGRAMS;

export const NO_LOSSES = { queue_full: 0, not_sent: 0, no_neighbour: 0, no_route: 0, too_long: 0, not_rewritten: 0 };

/** Numbers of packets that a host has lost outside its pipeline, by reason. */
export type PortLosses = typeof NO_LOSSES;

/** Input and output of IP packets: the uplink, a machine's interface, or this server's own network stack. */
export interface Port {
  /** Begins to call `arrived` from the event loop whenever there are packets to receive. */
  start(arrived: () => void): void;
  /**
   * Appends received packets with this link to the batch, with finished checksums, and returns their number. A
   * super-packet comes alone, with an unfinished checksum, and `how` then describes how to cut it.
   */
  receive(batch: PacketBatch, link: number, how: Segmentation): number;
  /**
   * Sends packet `index` of the batch if possible, at the latest with `flush`. `how`: segmentation of the packet that
   * it was made from.
   */
  send(batch: PacketBatch, index: number, how: Segmentation): void;
  flush(): void;
  /** Closes the port for this process. Programs in the kernel continue to handle the machine's packets. */
  close(): void;
}
