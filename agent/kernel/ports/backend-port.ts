/** Port for the packets that the agent sends to the backends behind one interface. It writes their Ethernet headers. */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { MAC_BYTES, macOf, Neighbour } from "../../../lib/linux/network/neighbour.js";
import { FrameSocket } from "../../../lib/linux/ports/frame-socket.js";
import type { Port, PortLosses, Segmentation } from "../../../lib/linux/ports/port.js";

/** Hardware addresses of the receiver and the sender of a frame: three words in network order. */
export type FrameAddresses = readonly [number, number, number];

export class BackendPort implements Port {
  readonly #interface: string;
  readonly #index: number;
  readonly #socket: FrameSocket;
  /** Next hops by `keyOf`: the DIP id in `batch.links`, and the address family. */
  readonly #neighbours = new Map<number, Neighbour>();
  readonly #addresses = new DataView(new ArrayBuffer(2 * MAC_BYTES));
  /** Numbers of packets to a neighbour with an unknown hardware address, and of those that the kernel refused. */
  #unresolved = 0;
  #unsent = 0;

  /** `mark`: value of `skb->mark` of its packets. */
  constructor(name: string, index: number, mark: number) {
    this.#interface = name;
    this.#index = index;
    this.#socket = new FrameSocket(mark);
  }

  /** Sets the interface's own hardware address, as text. */
  setMac(mac: string): void {
    new Uint8Array(this.#addresses.buffer).set(macOf(mac).subarray(0, MAC_BYTES), MAC_BYTES);
  }

  /** Sets the neighbour for packets with this link and family. Null: they are dropped. */
  setNeighbour(link: number, isIpv6: boolean, neighbour: IpAddress | null): void {
    const key = keyOf(link, isIpv6);
    const before = this.#neighbours.get(key);
    if (neighbour === null) this.#neighbours.delete(key);
    else this.#neighbours.set(key, new Neighbour(this.#interface, neighbour));
    before?.stop(); // stop it last, so that the kernel keeps the entry if the neighbour is the same
  }

  /** Returns the hardware addresses of frames to a neighbour. Null: its address is not known yet. */
  addressesTo(link: number, isIpv6: boolean): FrameAddresses | null {
    const mac = this.#neighbours.get(keyOf(link, isIpv6))?.mac ?? null;
    if (mac === null) return null;
    const own = new DataView(this.#addresses.buffer, MAC_BYTES);
    return [mac.getInt32(0), (mac.getUint16(4) << 16) | own.getUint16(0), own.getInt32(2)];
  }

  /** True if the neighbour's hardware address ends with these four bytes. */
  isSender(link: number, isIpv6: boolean, macEnd: number): boolean {
    return this.#neighbours.get(keyOf(link, isIpv6))?.mac?.getUint32(MAC_BYTES - 4) === macEnd;
  }

  send(batch: PacketBatch, index: number, how: Segmentation): void {
    const isIpv6 = batch.view.getUint8(batch.offsets[index]!) >>> 4 === 6; // index < count, also below
    const mac = this.#neighbours.get(keyOf(batch.links[index]!, isIpv6))?.mac ?? null;
    if (mac === null) {
      this.#unresolved++;
      return;
    }
    for (let at = 0; at < MAC_BYTES; at++) this.#addresses.setUint8(at, mac.getUint8(at));
    this.#socket.aim(this.#index, this.#addresses, 0);
    if (!this.#socket.send(batch, index, how)) this.#unsent++;
  }

  takeLost(losses: PortLosses): void {
    losses.not_sent += this.#unsent;
    losses.no_neighbour += this.#unresolved;
    this.#unsent = 0;
    this.#unresolved = 0;
  }

  close(): void {
    for (const neighbour of this.#neighbours.values()) neighbour.stop();
    this.#socket.close();
  }
}

const keyOf = (link: number, isIpv6: boolean): number => link * 2 + (isIpv6 ? 1 : 0);
