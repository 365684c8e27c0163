/** The sockets by which the process of a MUX sends packets. Each packet costs a system call. */
import type { IpAddress } from "../../../lib/core/brands.js";
import { PACKET_BYTES_MAX, type PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { addressBytes, AF_INET, AF_INET6 } from "../../../lib/linux/network/netlink-messages.js";
import { FrameSocket } from "../../../lib/linux/ports/frame-socket.js";
import { NOT_CUT } from "../../../lib/linux/ports/port.js";
import { bind, checked, close, MSG_DONTWAIT, sendto, setsockopt, socket } from "../../../lib/linux/system.js";

const SOCK_RAW = 3;
const IPPROTO_RAW = 255;
const SOL_SOCKET = 1;
const SO_SNDBUFFORCE = 32;
/** Mark of frames for the Host Agent; as in `common.h`. */
const TO_OWN_AGENT = 0x4d;
/** Size of a raw socket's send buffer, for packets that wait for neighbour resolution or for a NIC. */
const ROOM_BYTES = 4 << 20;

export class Exits {
  /** Number of packets that the kernel refused. */
  unsent = 0;
  readonly #frames = new FrameSocket();
  readonly #toAgent = new FrameSocket(TO_OWN_AGENT);
  readonly #ipv4 = checked("socket AF_INET", openRaw(AF_INET));
  /** -1: the kernel has no IPv6. */
  readonly #ipv6 = openRaw(AF_INET6);
  readonly #packet = new Uint8Array(PACKET_BYTES_MAX);
  /** Buffer for a `sockaddr_in` or `sockaddr_in6`. */
  readonly #address = new Uint8Array(28);
  readonly #addressView = new DataView(this.#address.buffer);
  /** Addresses to which the raw sockets are bound, by their descriptors. */
  readonly #bound = new Map<number, IpAddress | null>();

  /** Sends a packet by an Ethernet interface. The two addresses of the frame are at `at` of `addresses`. */
  byInterface(batch: PacketBatch, index: number, addresses: DataView, at: number, link: number): void {
    this.#frames.aim(link, addresses, at);
    if (!this.#frames.send(batch, index, NOT_CUT)) this.unsent++;
  }

  /** Sends a marked frame by the MUX's own interface, whose egress program redirects it to this server's agent. */
  toAgent(batch: PacketBatch, index: number, addresses: DataView, at: number, link: number): void {
    this.#toAgent.aim(link, addresses, at);
    if (!this.#toAgent.send(batch, index, NOT_CUT)) this.unsent++;
  }

  /** Lets the kernel route a packet. Policy rules see `source`, an address of this server, as its source. */
  byStack({ arena, offsets, lengths }: PacketBatch, index: number, source: IpAddress | null): void {
    const offset = offsets[index]!; // index < count
    const length = lengths[index]!;
    const packet = this.#packet;
    const address = this.#address;
    for (let at = 0; at < length; at++) packet[at] = arena[offset + at]!;
    const isIpv4 = packet[0]! >>> 4 === 4; // no packet is empty
    address.fill(0);
    this.#addressView.setUint16(0, isIpv4 ? AF_INET : AF_INET6, true);
    const fd = isIpv4 ? this.#ipv4 : this.#ipv6;
    if ((this.#bound.get(fd) ?? null) !== source) {
      if (source !== null) address.set(addressBytes(source), isIpv4 ? 4 : 8);
      if (bind(fd, address, address.length) === 0) this.#bound.set(fd, source); // a raw socket may be bound again
    }
    if (isIpv4) for (let at = 0; at < 4; at++) address[4 + at] = packet[16 + at]!;
    else for (let at = 0; at < 16; at++) address[8 + at] = packet[24 + at]!;
    if (sendto(fd, packet, length, MSG_DONTWAIT, address, address.length) < 0) this.unsent++;
  }

  close(): void {
    this.#frames.close();
    this.#toAgent.close();
    for (const fd of [this.#ipv4, this.#ipv6]) if (fd >= 0) close(fd);
  }
}

/** Returns -1 if the kernel refuses. The socket receives nothing. */
function openRaw(family: number): number {
  const fd = socket(family, SOCK_RAW, IPPROTO_RAW);
  if (fd >= 0) setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, Int32Array.of(ROOM_BYTES), 4);
  return fd;
}
