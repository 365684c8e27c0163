/**
 * `tap-cable HOST_SIDE MACHINE_SIDE` creates two tap devices and copies frames between them, as a hypervisor does
 * between a tap device and the NIC of its virtual machine. As with virtio, each frame keeps a header (IFF_VNET_HDR)
 * with the state of its checksum and the length of its segments. Segments of 64 KiB therefore pass unchanged.
 */
import { constants, openSync } from "node:fs";
import { checked, ioctl, onReadable, read, write } from "../../../lib/linux/system.js";

const TUNSETIFF = 0x400454ca;
const TUNSETOFFLOAD = 0x400454d0;
const IFF_TAP = 0x0002;
const IFF_NO_PI = 0x1000;
const IFF_VNET_HDR = 0x4000;
/** TUN_F_CSUM, TUN_F_TSO4, TUN_F_TSO6 and TUN_F_TSO_ECN. */
const OFFLOADS = 0x0fn;
const IFREQ_BYTES = 40;
const IFNAMSIZ = 16;
/** Length of the longest segment with its headers. */
const FRAME_BYTES = 10 + 14 + 65_536;
/** Maximum number of frames copied in one direction before the other one gets its turn. */
const FRAMES_PER_TURN = 64;

function openTap(name: string): number {
  const fd = openSync("/dev/net/tun", constants.O_RDWR | constants.O_NONBLOCK);
  const request = Buffer.alloc(IFREQ_BYTES);
  request.write(name);
  request.writeUInt16LE(IFF_TAP | IFF_NO_PI | IFF_VNET_HDR, IFNAMSIZ);
  checked("TUNSETIFF", ioctl(fd, TUNSETIFF, request));
  checked("TUNSETOFFLOAD", ioctl(fd, TUNSETOFFLOAD, OFFLOADS));
  return fd;
}

function carry(from: number, to: number): void {
  const frame = new Uint8Array(FRAME_BYTES);
  onReadable(from, () => {
    for (let left = FRAMES_PER_TURN; left > 0; left--) {
      const length = read(from, frame, frame.length);
      if (length <= 0) return;
      write(to, frame, length); // a device that is down accepts no frames, like an unplugged cable
    }
  });
}

const [near = "", far = ""] = process.argv.slice(2);
const [host, backend] = [openTap(near), openTap(far)];
carry(host, backend);
carry(backend, host);
setInterval(() => undefined, 60_000); // polled descriptors alone do not keep the process running
