import type { PacketBatch } from "../../dataplane/packet-batch.js";

/** Describes how to segment a super-packet (GSO). `kind`: `gso_type` of `virtio_net_hdr`; 0: an ordinary packet. */
export interface Segmentation {
  kind: number;
  segmentBytes: number;
}

export const NOT_CUT: Segmentation = { kind: 0, segmentBytes: 0 };

/** Kind of a super-packet that is cut into UDP datagrams. All other kinds are cut into TCP segments. */
export const DATAGRAMS = 5;

export const isOfTcp = ({ kind }: Segmentation): boolean => kind !== 0 && kind !== DATAGRAMS;

export const NO_LOSSES = {
  queue_full: 0,
  not_sent: 0,
  no_neighbour: 0,
  no_route: 0,
  too_long: 0,
  not_rewritten: 0,
  port_taken: 0,
};

/** Numbers of packets that a host has lost outside its pipeline, by reason. */
export type PortLosses = typeof NO_LOSSES;

/** Output of IP packets: to the wire, to a backend's interface, or to this server's own network stack. */
export interface Port {
  /** Sends packet `index` of the batch if possible. `how`: segmentation of the packet that it was made from. */
  send(batch: PacketBatch, index: number, how: Segmentation): void;
}
