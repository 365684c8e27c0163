/**
 * Tap device that exchanges packets with Ethernet headers between this process and the server's own kernel. TCP
 * super-packets of up to 64 KiB pass uncut, with an unfinished checksum. The device disappears when this process ends,
 * however it ends.
 */
import { execFileSync } from "node:child_process";
import { constants, openSync } from "node:fs";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { unsentPacketsOf } from "../network/interfaces.js";
import type { NetworkView } from "../../../lib/linux/network/network-view.js";
import { ipBatch } from "../network/own-addresses.js";
import type { PortLosses, Segmentation } from "../../../lib/linux/ports/port.js";
import { checked, close, ifNameToIndex, ioctl, read, write } from "../../../lib/linux/system.js";
import { finishChecksum, isSuperPacket, VNET_BYTES, writeSegmentation } from "../../../lib/linux/ports/vnet-header.js";

// linux/if_tun.h
const TUNSETIFF = 0x400454ca;
const TUNSETOFFLOAD = 0x400454d0;
const IFF_TAP = 0x0002;
const IFF_NO_PI = 0x1000;
const IFF_VNET_HDR = 0x4000;
const TAKES_SEGMENTS = 0x1 | 0x2 | 0x4 | 0x8; // TUN_F_CSUM, TSO4, TSO6, TSO_ECN

const NAME_BYTES = 16;
const ETHERNET_BYTES = 14;
const HEAD_BYTES = VNET_BYTES + ETHERNET_BYTES;
const LONGEST = HEAD_BYTES + 65_535;
/** Maximum number of packets that wait in the kernel while this process is busy. */
const QUEUE_PACKETS = 4_096;
/** Up to this length a loop is faster than a view object. */
const LOOP_BYTES = 128;

export class LocalTap {
  readonly fd: number;
  readonly index: number;
  readonly #in = new Uint8Array(LONGEST);
  readonly #inView = new DataView(this.#in.buffer);
  readonly #out = new Uint8Array(LONGEST);
  readonly #outView = new DataView(this.#out.buffer);
  /** Length of a received packet in `#in` that had no room in the last batch; 0: none. */
  #kept = 0;
  #unsent = 0;
  #dropped = 0;
  readonly #name: string;

  /** Throws if another process has a device of this name, or if the kernel supports none. */
  constructor(name: string) {
    this.#name = name;
    this.fd = openSync("/dev/net/tun", constants.O_RDWR | constants.O_NONBLOCK);
    try {
      const request = new DataView(new ArrayBuffer(40)); // struct ifreq
      new TextEncoder().encodeInto(name, new Uint8Array(request.buffer, 0, NAME_BYTES - 1));
      request.setInt16(NAME_BYTES, IFF_TAP | IFF_NO_PI | IFF_VNET_HDR, true);
      checked(`tap device ${name}`, ioctl(this.fd, TUNSETIFF, request));
      // The argument is the value itself, not a pointer.
      checked("TUNSETOFFLOAD", ioctl(this.fd, TUNSETOFFLOAD, BigInt(TAKES_SEGMENTS)));
      ipBatch([`link set ${name} addrgenmode none`]); // the kernel then sends no IPv6 packets of its own there
      execFileSync("ip", ["link", "set", name, "arp", "off", "txqueuelen", `${QUEUE_PACKETS}`, "up"]);
      this.index = ifNameToIndex(name);
    } catch (caught) {
      close(this.fd);
      throw caught;
    }
  }

  /**
   * Appends received packets to the batch, without their Ethernet headers, and returns their number. A super-packet
   * comes alone, and `how` then describes how to cut it.
   */
  receive(batch: PacketBatch, link: number, how: Segmentation): number {
    how.kind = 0;
    let count = 0;
    while (batch.freePackets > 0) {
      const length = this.#kept > 0 ? this.#kept : read(this.fd, this.#in, LONGEST);
      if (length <= HEAD_BYTES) break; // the queue is empty
      const kind = this.#inView.getUint8(1);
      const at = kind !== 0 && count > 0 ? -1 : batch.reserve(length - HEAD_BYTES, link);
      if (at < 0) {
        this.#kept = length;
        break;
      }
      this.#kept = 0;
      batch.arena.set(this.#in.subarray(HEAD_BYTES, length), at);
      if (kind === 0) finishChecksum(this.#inView, 0, batch.view, at, at + length - HEAD_BYTES);
      count++;
      if (kind === 0) continue;
      how.kind = kind;
      how.segmentBytes = this.#inView.getUint16(4, true);
      break;
    }
    return count;
  }

  /** Sends a packet. `how`: segmentation of the packet that it was made from. */
  send(batch: PacketBatch, index: number, how: Segmentation): void {
    const offset = batch.offsets[index]!;
    const length = batch.lengths[index]!;
    const view = this.#outView;
    this.#out.fill(0, 0, HEAD_BYTES); // no Ethernet addresses, which the kernel ignores here
    if (isSuperPacket(batch.view, offset, how)) writeSegmentation(view, 0, batch.view, offset, how);
    view.setUint16(VNET_BYTES + 12, batch.view.getUint8(offset) >>> 4 === 4 ? 0x0800 : 0x86dd);
    if (length > LOOP_BYTES) this.#out.set(batch.arena.subarray(offset, offset + length), HEAD_BYTES);
    else for (let at = 0; at < length; at++) view.setUint8(HEAD_BYTES + at, batch.view.getUint8(offset + at));
    if (write(this.fd, this.#out, HEAD_BYTES + length) < 0) this.#unsent++;
  }

  /** Returns word 0, 1 or 2 of the Ethernet header of the last packet that was read. */
  headerWord(word: number): number {
    return this.#inView.getUint32(VNET_BYTES + 4 * word);
  }

  /** Adds the packets that the kernel refused, or that found the device's queue full, since the last call. */
  takeLost(losses: PortLosses): void {
    losses.not_sent += this.#unsent;
    this.#unsent = 0;
    const before = this.#dropped;
    this.#dropped = Math.max(before, unsentPacketsOf(this.#name));
    losses.queue_full += this.#dropped - before;
  }

  /** Takes the device up again if somebody took it down. Returns its name if it is gone for good, else null. */
  restore(view: Pick<NetworkView, "linkAt">): string | null {
    const link = view.linkAt(this.index);
    if (link?.isUp === false) ipBatch([`link set ${link.name} up`]);
    return link === null ? this.#name : null;
  }

  close(): void {
    close(this.fd);
  }
}
