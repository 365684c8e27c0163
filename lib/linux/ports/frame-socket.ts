/**
 * Packet socket that sends Ethernet frames by any interface, and receives nothing. Frames pass the interface's tc hook
 * and qdisc, where the kernel does the work of offloads that the NIC lacks.
 */
import type { PacketBatch } from "../../dataplane/packet-batch.js";
import { checked, close, MSG_DONTWAIT, sendto, setsockopt, socket } from "../system.js";
import type { Segmentation } from "./port.js";
import { FRAME_BYTES_MAX, HEAD_BYTES, VNET_BYTES, writeFrame } from "./vnet-header.js";

const AF_PACKET = 17;
const SOCK_RAW = 3;
const SOL_SOCKET = 1;
const SO_SNDBUFFORCE = 32;
const SO_MARK = 36;
const SOL_PACKET = 263;
const PACKET_VNET_HDR = 15;
/** Size of the socket's send buffer, which holds the frames that wait for a NIC. */
const ROOM_BYTES = 4 << 20;

export class FrameSocket {
  readonly #fd = checked("socket AF_PACKET", socket(AF_PACKET, SOCK_RAW, 0));
  readonly #frame = new DataView(new ArrayBuffer(FRAME_BYTES_MAX));
  readonly #address = new DataView(new ArrayBuffer(20)); // struct sockaddr_ll

  /** `mark`: value of `skb->mark` of its frames. */
  constructor(mark = 0) {
    this.#address.setUint16(0, AF_PACKET, true);
    try {
      checked("PACKET_VNET_HDR", setsockopt(this.#fd, SOL_PACKET, PACKET_VNET_HDR, Int32Array.of(1), 4));
      checked("SO_MARK", setsockopt(this.#fd, SOL_SOCKET, SO_MARK, Uint32Array.of(mark), 4));
      setsockopt(this.#fd, SOL_SOCKET, SO_SNDBUFFORCE, Int32Array.of(ROOM_BYTES), 4); // else the default stays
    } catch (caught) {
      this.close();
      throw caught;
    }
  }

  /** Sets the interface index for the next frames, and their two MAC addresses from offset `at` of `addresses`. */
  aim(link: number, addresses: DataView, at: number): void {
    this.#address.setUint32(4, link, true);
    for (let byte = 0; byte < 12; byte += 4) this.#frame.setInt32(VNET_BYTES + byte, addresses.getInt32(at + byte));
  }

  /** As `Port.send`. Returns false if the kernel refuses the frame. */
  send(batch: PacketBatch, index: number, how: Segmentation): boolean {
    const bytes = writeFrame(this.#frame, batch, index, how);
    this.#address.setUint16(2, this.#frame.getUint16(HEAD_BYTES - 2));
    return sendto(this.#fd, this.#frame, bytes, MSG_DONTWAIT, this.#address, this.#address.byteLength) >= 0;
  }

  close(): void {
    close(this.#fd);
  }
}
