/**
 * Tap device through which the eBPF programs pass packets to their process. A program redirects each packet there that
 * it cannot handle. The queues use memory only while packets wait.
 *
 * TCP super-packets of up to 64 KiB pass uncut, with an unfinished checksum; the kernel cuts all others. The device
 * disappears when this process ends, however it ends, and the programs' packets are then dropped.
 */
import { execFileSync } from "node:child_process";
import { constants, openSync, readFileSync } from "node:fs";
import { orNull } from "../../core/errors.js";
import { PacketBatch, WIRE_LINK } from "../../dataplane/packet-batch.js";
import type { HostNetwork } from "../network/host-network.js";
import { ipBatch } from "../network/ip-batch.js";
import { attribute } from "../network/netlink-messages.js";
import { NETLINK_ROUTE, NetlinkSocket } from "../network/netlink-socket.js";
import type { NetworkView } from "../network/network-view.js";
import { checked, close, ifNameToIndex, ioctl, onReadable, read, write } from "../system.js";
import type { PortLosses, Segmentation } from "./port.js";
import { FRAME_BYTES_MAX, finishChecksum, HEAD_BYTES, VNET_BYTES, writeFrame } from "./vnet-header.js";

// linux/if_tun.h
const TUNSETIFF = 0x400454ca;
const TUNSETOFFLOAD = 0x400454d0;
const TUNSETSTEERINGEBPF = 0x800454e0;
const IFF_TAP = 0x0002;
const IFF_MULTI_QUEUE = 0x0100;
const IFF_NO_PI = 0x1000;
const IFF_VNET_HDR = 0x4000;
const IFF_TUN_EXCL = 0x8000;
const TAKES_SEGMENTS = 0x1 | 0x2 | 0x4 | 0x8; // TUN_F_CSUM, TSO4, TSO6, TSO_ECN

// linux/rtnetlink.h
const RTM_NEWQDISC = 36;
const CREATE_OR_REPLACE = 0x400 | 0x100;
const TC_H_ROOT = 0xffff_ffff;
const TCA_KIND = 1;

const NAME_BYTES = 16;
/** Maximum number of packets that wait in each queue while this process is busy. */
export const QUEUE_PACKETS = 4_096;
/**
 * Numbers of packets that are read from one queue before the event loop goes on. Those for packets of unknown flows
 * get shorter turns. An agent has three, and one regular turn must hold a backend's replies to a turn of each.
 */
const PACKETS_PER_TURN = { regular: 2_048, floodable: 512 };
/** Capacity of a receive batch. It has room for the longest packet. */
const BATCH = { packets: 256, bytes: 1 << 19 };
/** Offset in a frame of the last four bytes of the source MAC address. They hold its `PacketBatch.tags` value. */
const TAG_AT = VNET_BYTES + 8;

/**
 * Callback for received packets, which have `WIRE_LINK` and finished checksums, and are valid during the call. A
 * super-packet comes alone, with an unfinished checksum, and `how` describes its segmentation. `first`, `second`: the
 * first two 32-bit words of these packets' Ethernet headers, in which a program may pass metadata.
 */
export type TakePackets = (batch: PacketBatch, how: Segmentation, first: number, second: number) => void;

export class TapDevice {
  readonly index: number;
  readonly #queues: readonly [TapQueue, ...TapQueue[]];
  readonly #name: string;
  readonly #out = new DataView(new ArrayBuffer(FRAME_BYTES_MAX));
  #stopWaiting: readonly (() => void)[] = [];
  #unsent = 0;
  /** The kernel's drop counter at its last reading, and the number of packets read from the device by then. */
  #dropped = 0;
  #readBefore = 0;

  /** Regular queues come first. Throws if another process has a device of this name, or the kernel supports none. */
  constructor(name: string, { regular, floodable } = { regular: 1, floodable: 0 }) {
    this.#name = name;
    const flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR | (regular + floodable > 1 ? IFF_MULTI_QUEUE : 0);
    const queues: [TapQueue, ...TapQueue[]] = [new TapQueue(name, flags | IFF_TUN_EXCL, "regular")];
    this.#queues = queues;
    try {
      while (queues.length < regular + floodable)
        queues.push(new TapQueue(name, flags, queues.length < regular ? "regular" : "floodable"));
      // The argument is the value itself, not a pointer.
      checked("TUNSETOFFLOAD", ioctl(queues[0].fd, TUNSETOFFLOAD, BigInt(TAKES_SEGMENTS)));
      this.index = ifNameToIndex(name);
      removeQdisc(this.index);
      ipBatch([`link set ${name} addrgenmode none`]); // the kernel then sends no IPv6 packets of its own there
      execFileSync("ip", ["link", "set", name, "arp", "off", "txqueuelen", `${QUEUE_PACKETS}`, "up"]);
    } catch (caught) {
      this.close();
      throw caught;
    }
  }

  /** Begins to pass packets to `take`, from the event loop. */
  start(take: TakePackets): void {
    const batch = new PacketBatch(BATCH);
    const how = { kind: 0, segmentBytes: 0 };
    this.#stopWaiting = this.#queues.map((queue) => onReadable(queue.fd, () => queue.drain(batch, how, take)));
  }

  /** Lets a BPF program choose the queue of each packet. */
  steerBy(program: number): void {
    checked("TUNSETSTEERINGEBPF", ioctl(this.#queues[0].fd, TUNSETSTEERINGEBPF, Int32Array.of(program)));
  }

  /** Passes a packet to the device's ingress. `how`: segmentation of the packet that it was made from. */
  send(batch: PacketBatch, index: number, how: Segmentation): void {
    const bytes = writeFrame(this.#out, batch, index, how);
    this.#out.setUint32(TAG_AT, batch.tags[index]!); // index < count; only programs read the Ethernet addresses
    if (write(this.#queues[0].fd, this.#out, bytes) < 0) this.#unsent++;
  }

  /** Adds the packets that the kernel refused, or that found their queue full, since the last call. */
  takeLost(losses: Pick<PortLosses, "not_sent" | "queue_full">): void {
    losses.not_sent += this.#unsent;
    this.#unsent = 0;
    const readNow = this.#queues.reduce((sum, queue) => sum + queue.packetsRead, 0);
    if (readNow - this.#readBefore < QUEUE_PACKETS / 2) return; // too few reads for a queue to have been full
    this.#readBefore = readNow;
    const before = this.#dropped;
    this.#dropped = Math.max(before, droppedAt(this.#name));
    losses.queue_full += this.#dropped - before;
  }

  /** Sets the device up if it is down. Returns its name if it has been deleted, else null. */
  restore(view: Pick<NetworkView, "linkAt">): string | null {
    const link = view.linkAt(this.index);
    if (link?.isUp === false) ipBatch([`link set ${link.name} up`]);
    return link === null ? this.#name : null;
  }

  /** Returns the device's name if it is still down after `restore`, else null. */
  staysDown(network: Pick<HostNetwork, "view" | "refresh">): string | null {
    const isDown = (): boolean => network.view.linkAt(this.index)?.isUp === false;
    if (isDown()) network.refresh(); // the view may be older than `restore`
    return isDown() ? this.#name : null;
  }

  close(): void {
    for (const stop of this.#stopWaiting) stop();
    for (const { fd } of this.#queues) close(fd);
  }
}

class TapQueue {
  readonly fd: number;
  packetsRead = 0;
  readonly #packetsPerTurn: number;
  readonly #words = new Int32Array(2);
  readonly #in = new Uint8Array(FRAME_BYTES_MAX);
  readonly #view = new DataView(this.#in.buffer);
  /** Length of a frame in `#in` that did not belong to the last batch; 0: none. */
  #kept = 0;

  constructor(name: string, flags: number, kind: keyof typeof PACKETS_PER_TURN) {
    this.#packetsPerTurn = PACKETS_PER_TURN[kind];
    this.fd = openSync("/dev/net/tun", constants.O_RDWR | constants.O_NONBLOCK);
    const request = new DataView(new ArrayBuffer(40)); // struct ifreq
    new TextEncoder().encodeInto(name, new Uint8Array(request.buffer, 0, NAME_BYTES - 1));
    request.setUint16(NAME_BYTES, flags, true);
    try {
      checked(`tap device ${name}`, ioctl(this.fd, TUNSETIFF, request));
    } catch (caught) {
      close(this.fd);
      throw caught;
    }
  }

  /** Reads for one turn of the event loop. It leaves no frame in `#in`, because polling would not report that frame. */
  drain(batch: PacketBatch, how: Segmentation, take: TakePackets): void {
    const end = this.packetsRead + this.#packetsPerTurn;
    for (let hasMore = true; hasMore && (this.packetsRead < end || this.#kept > 0);) {
      hasMore = this.#receive(batch, how, this.packetsRead < end ? batch.freePackets : 1);
      if (batch.count > 0) take(batch, how, this.#words[0]!, this.#words[1]!);
      batch.clear();
    }
  }

  /** Appends up to `most` packets with equal `#words` to the empty batch. Returns false if the queue is empty. */
  #receive(batch: PacketBatch, how: Segmentation, most: number): boolean {
    const words = this.#words;
    const view = this.#view;
    how.kind = 0;
    while (batch.count < most && how.kind === 0) {
      const length = this.#kept > 0 ? this.#kept : read(this.fd, this.#in, FRAME_BYTES_MAX);
      if (length <= HEAD_BYTES) return false;
      const kind = view.getUint8(1);
      const first = view.getInt32(VNET_BYTES);
      const second = view.getInt32(VNET_BYTES + 4);
      const belongs = batch.count === 0 || (kind === 0 && first === words[0] && second === words[1]);
      const at = belongs ? batch.reserve(length - HEAD_BYTES, WIRE_LINK) : -1;
      this.#kept = at < 0 ? length : 0;
      if (at < 0) break;
      batch.arena.set(this.#in.subarray(HEAD_BYTES, length), at);
      batch.tags[batch.count - 1] = view.getUint32(TAG_AT);
      words[0] = first;
      words[1] = second;
      this.packetsRead++;
      how.kind = kind;
      if (kind === 0) finishChecksum(view, 0, batch.view, at, at + length - HEAD_BYTES);
      else how.segmentBytes = view.getUint16(4, true);
    }
    return true;
  }
}

/** Sets the qdisc `noqueue`. The tap has its own queues, and the kernel would add an equally long qdisc to each. */
function removeQdisc(index: number): void {
  const message = new DataView(new ArrayBuffer(20)); // struct tcmsg
  message.setInt32(4, index, true);
  message.setUint32(12, TC_H_ROOT, true);
  const body = Uint8Array.of(...new Uint8Array(message.buffer), ...attribute(TCA_KIND, Buffer.from("noqueue\0")));
  const socket = new NetlinkSocket(NETLINK_ROUTE);
  socket.tryAsk({ type: RTM_NEWQDISC, flags: CREATE_OR_REPLACE, body }); // a kernel without qdiscs refuses
  socket.close();
}

/** Returns the number of packets that an interface has dropped instead of sending them; 0 if it has disappeared. */
function droppedAt(name: string): number {
  return orNull(() => Number(readFileSync(`/sys/class/net/${name}/statistics/tx_dropped`, "latin1"))) ?? 0;
}
