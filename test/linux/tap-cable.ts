/**
 * Connects two tap devices, like a hypervisor between a tap device and the NIC of its machine. Each frame
 * keeps its header (IFF_VNET_HDR), so that 64 KiB segments pass complete.
 */
import { constants, openSync } from "node:fs";
import { checked, close, ioctl, onReadable, read, write } from "../../lib/linux/system.js";

const TUNSETIFF = 0x400454ca;
const TUNSETOFFLOAD = 0x400454d0;
/** IFF_TAP, IFF_NO_PI, IFF_VNET_HDR. */
const FLAGS = 0x2 | 0x1000 | 0x4000;
/** TUN_F_CSUM, TUN_F_TSO4, TUN_F_TSO6 and TUN_F_TSO_ECN. */
const OFFLOADS = 0x0fn;
const FRAME_BYTES = 10 + 14 + 65_536;

export class TapCable {
  readonly #ends: readonly number[];
  readonly #stopping: readonly (() => void)[];

  constructor(near: string, far: string) {
    const [a, b] = [openTap(near), openTap(far)];
    this.#ends = [a, b];
    this.#stopping = [carry(a, b), carry(b, a)];
  }

  close(): void {
    for (const stop of this.#stopping) stop();
    for (const fd of this.#ends) close(fd);
  }
}

function openTap(name: string): number {
  const fd = openSync("/dev/net/tun", constants.O_RDWR | constants.O_NONBLOCK);
  const request = Buffer.alloc(40);
  request.write(name);
  request.writeUInt16LE(FLAGS, 16);
  checked("TUNSETIFF", ioctl(fd, TUNSETIFF, request));
  checked("TUNSETOFFLOAD", ioctl(fd, TUNSETOFFLOAD, OFFLOADS));
  return fd;
}

function carry(from: number, to: number): () => void {
  const frame = new Uint8Array(FRAME_BYTES);
  return onReadable(from, () => {
    for (let left = 64; left > 0; left--) {
      const length = read(from, frame, frame.length);
      if (length <= 0) return;
      write(to, frame, length);
    }
  });
}
