/**
 * Port for one interface with a packet socket. This process receives and sends IP packets, and writes their Ethernet
 * headers.
 */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { MAC_BYTES, macOf, Neighbour } from "../../../lib/linux/network/neighbour.js";
import { PacketSocket } from "../../../lib/linux/ports/packet-socket.js";
import type { Port, PortLosses, Segmentation } from "../../../lib/linux/ports/port.js";
import { onReadable } from "../../../lib/linux/system.js";

const FRAMES = 2_048;

/** Hardware addresses of the receiver and the sender of a frame: three words in network order. */
export type FrameAddresses = readonly [number, number, number];

export interface PacketPortOptions {
  readonly interface: string;
  readonly index: number;
  /** Descriptor of a BPF program that selects the packets to receive. */
  readonly filter: number;
  /** See `PacketSocketOptions`. */
  readonly mark?: number | undefined;
}

export class PacketPort implements Port {
  readonly #interface: string;
  readonly #socket: PacketSocket;
  /** Next hops by link and family. */
  readonly #neighbours = new Map<number, Neighbour>();
  readonly #header = new Uint8Array(14);
  #stopWaiting: (() => void) | null = null;
  /** Number of packets to a neighbour with an unknown hardware address. */
  #unresolved = 0;

  constructor({ interface: name, index, filter, mark }: PacketPortOptions) {
    this.#interface = name;
    this.#socket = new PacketSocket({ interface: index, frames: FRAMES, filter, mark });
  }

  /** Sets the interface's own hardware address, as text. */
  setMac(mac: string): void {
    this.#header.set(macOf(mac).subarray(0, MAC_BYTES), MAC_BYTES);
  }

  /** Sets the neighbour for packets with this link and family. Null: they are dropped. */
  setNeighbour(link: number, isIpv6: boolean, neighbour: IpAddress | null): void {
    const place = placeOf(link, isIpv6);
    const before = this.#neighbours.get(place);
    if (neighbour === null) this.#neighbours.delete(place);
    else this.#neighbours.set(place, new Neighbour(this.#interface, neighbour));
    before?.stop(); // at last, so that the kernel keeps the entry of the same neighbour
  }

  /** Returns the hardware addresses of frames to a neighbour. Null: its address is not known yet. */
  addressesTo(link: number, isIpv6: boolean): FrameAddresses | null {
    const mac = this.#neighbours.get(placeOf(link, isIpv6))?.mac ?? null;
    if (mac === null) return null;
    const own = new DataView(this.#header.buffer, MAC_BYTES);
    return [mac.getInt32(0), (mac.getUint16(4) << 16) | own.getUint16(0), own.getInt32(2)];
  }

  start(arrived: () => void): void {
    this.#stopWaiting = onReadable(this.#socket.fd, arrived);
  }

  receive(batch: PacketBatch, link: number, how: Segmentation): number {
    return this.#socket.receive(batch, link, how);
  }

  send(batch: PacketBatch, index: number, how: Segmentation): void {
    const isIpv6 = batch.view.getUint8(batch.offsets[index]!) >>> 4 === 6; // index < count, also below
    const mac = this.#neighbours.get(placeOf(batch.links[index]!, isIpv6))?.mac ?? null;
    if (mac === null) {
      this.#unresolved++;
      return;
    }
    const header = this.#header;
    for (let at = 0; at < MAC_BYTES; at++) header[at] = mac.getUint8(at);
    header[12] = isIpv6 ? 0x86 : 0x08;
    header[13] = isIpv6 ? 0xdd : 0x00;
    this.#socket.send(batch, index, header, how);
  }

  flush(): void {
    this.#socket.flush();
  }

  takeLost(losses: PortLosses): void {
    const socket = this.#socket;
    losses.queue_full += socket.statistics().drops + socket.truncated;
    losses.not_sent += socket.unsent;
    losses.no_neighbour += this.#unresolved;
    socket.unsent = 0;
    socket.truncated = 0;
    this.#unresolved = 0;
  }

  close(): void {
    this.#stopWaiting?.();
    for (const neighbour of this.#neighbours.values()) neighbour.stop();
    this.#socket.close();
  }
}

const placeOf = (link: number, isIpv6: boolean): number => link * 2 + (isIpv6 ? 1 : 0);
