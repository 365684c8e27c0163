/**
 * Sends single packets of a MUX that cannot leave through the rings of its interface. Each costs a system call, and the
 * programs in the kernel take over most flows after their first packets.
 */
import { PACKET_BYTES_MAX, type PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { AF_INET, AF_INET6 } from "../../../lib/linux/network/netlink-messages.js";
import { checked, close, MSG_DONTWAIT, sendto, setsockopt, socket } from "../../../lib/linux/system.js";
import { ETHERNET_BYTES } from "./frame-memory.js";
import { writeEthernet } from "./mux-port.js";

const AF_PACKET = 17;
const SOCK_RAW = 3;
const IPPROTO_RAW = 255;
const SOL_SOCKET = 1;
const SO_SNDBUFFORCE = 32;
const SO_MARK = 36;
/** Mark of frames for the Host Agent; as in `common.h`. */
const TO_OWN_AGENT = 0x4d;
/** Room for packets that wait for a neighbour or for a network card. */
const ROOM_BYTES = 4 << 20;

export class SideExits {
  /** Number of packets that the kernel refused. */
  unsent = 0;
  readonly #sockets: number[] = [];
  readonly #frames: number;
  readonly #toAgent: number;
  readonly #ipv4: number;
  /** -1: the kernel has no IPv6. */
  readonly #ipv6: number;
  readonly #bytes = new Uint8Array(ETHERNET_BYTES + PACKET_BYTES_MAX);
  readonly #view = new DataView(this.#bytes.buffer);
  readonly #packet = this.#bytes.subarray(ETHERNET_BYTES);
  /** Has room for the socket address of each family. */
  readonly #address = new Uint8Array(28);
  readonly #addressView = new DataView(this.#address.buffer);

  constructor() {
    try {
      this.#frames = checked("socket AF_PACKET", this.#open(AF_PACKET, 0));
      this.#toAgent = checked("socket AF_PACKET", this.#open(AF_PACKET, 0));
      checked("SO_MARK", setsockopt(this.#toAgent, SOL_SOCKET, SO_MARK, Uint32Array.of(TO_OWN_AGENT), 4));
      this.#ipv4 = checked("socket AF_INET", this.#open(AF_INET, IPPROTO_RAW));
      this.#ipv6 = this.#open(AF_INET6, IPPROTO_RAW);
    } catch (caught) {
      this.close();
      throw caught;
    }
  }

  /** Sends a packet by an Ethernet interface. The two addresses of the frame are at `at` of `addresses`. */
  byInterface(batch: PacketBatch, index: number, addresses: DataView, at: number, link: number): void {
    this.#sendFrame(this.#frames, batch, index, addresses, at, link);
  }

  /** As `byInterface`, for the MUX's own one. Its egress program hands the frame to the agent of this server. */
  toAgent(batch: PacketBatch, index: number, addresses: DataView, at: number, link: number): void {
    this.#sendFrame(this.#toAgent, batch, index, addresses, at, link);
  }

  /** Lets the kernel route a packet. */
  byStack(batch: PacketBatch, index: number): void {
    const length = this.#copy(batch, index);
    const packet = this.#packet;
    const isIpv4 = packet[0]! >>> 4 === 4; // no packet is empty
    this.#address.fill(0);
    this.#addressView.setUint16(0, isIpv4 ? AF_INET : AF_INET6, true);
    if (isIpv4) for (let at = 0; at < 4; at++) this.#address[4 + at] = packet[16 + at]!;
    else for (let at = 0; at < 16; at++) this.#address[8 + at] = packet[24 + at]!;
    this.#send(isIpv4 ? this.#ipv4 : this.#ipv6, packet, length);
  }

  close(): void {
    for (const fd of this.#sockets.splice(0)) close(fd);
  }

  #sendFrame(fd: number, batch: PacketBatch, index: number, addresses: DataView, at: number, link: number): void {
    const length = this.#copy(batch, index);
    writeEthernet(this.#view, 0, addresses, at, this.#packet[0]! >>> 4 === 4);
    this.#address.fill(0);
    this.#addressView.setUint16(0, AF_PACKET, true);
    this.#addressView.setUint16(2, this.#view.getUint16(ETHERNET_BYTES - 2));
    this.#addressView.setUint32(4, link, true);
    this.#send(fd, this.#bytes, ETHERNET_BYTES + length);
  }

  #send(fd: number, bytes: Uint8Array, length: number): void {
    if (sendto(fd, bytes, length, MSG_DONTWAIT, this.#address, this.#address.length) < 0) this.unsent++;
  }

  /** Copies a packet behind the Ethernet header, and returns its length. */
  #copy({ arena, offsets, lengths }: PacketBatch, index: number): number {
    const offset = offsets[index]!; // index < count
    const length = lengths[index]!;
    for (let at = 0; at < length; at++) this.#packet[at] = arena[offset + at]!;
    return length;
  }

  /** Returns -1 if the kernel refuses. None of these sockets receives anything. */
  #open(family: number, protocol: number): number {
    const fd = socket(family, SOCK_RAW, protocol);
    if (fd < 0) return fd;
    this.#sockets.push(fd);
    setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, Int32Array.of(ROOM_BYTES), 4);
    return fd;
  }
}
