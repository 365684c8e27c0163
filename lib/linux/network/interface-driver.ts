/**
 * Facts about an interface's driver, from ethtool's ioctl and from the netdev family of generic netlink (Linux 6.3 and
 * later).
 */
import { joined } from "../../core/bytes.js";
import { attribute, attributes } from "./netlink-messages.js";
import { NETLINK_GENERIC, NetlinkError, NetlinkSocket } from "./netlink-socket.js";
import { checked, close, ioctl, mapMemory, socket } from "../system.js";

const SIOCETHTOOL = 0x8946;
const ETHTOOL_GDRVINFO = 0x03;
const ETHTOOL_GFLAGS = 0x25;
const ETH_FLAG_LRO = 1 << 15;
const DRIVER_INFO_BYTES = 196;
const AF_INET = 2;
const SOCK_DGRAM = 2;

export interface DriverFacts {
  /** "virtio_net", "veth", "ixgbe"; empty if unknown. */
  readonly driver: string;
  /** True if the NIC joins received segments by itself, which XDP and forwarding cannot undo. */
  readonly hasLargeReceive: boolean;
  /** Null: the kernel does not report it. */
  readonly xdp: XdpFeatures | null;
}

export interface XdpFeatures {
  readonly isNative: boolean;
}

/** `link` is the index of the interface with this name. */
export function driverFacts(name: string, link: number): DriverFacts {
  const info = ethtool(name, ETHTOOL_GDRVINFO, DRIVER_INFO_BYTES);
  const driver = info === null ? "" : (new TextDecoder().decode(info.subarray(4, 36)).split("\0")[0] ?? "");
  const flags = ethtool(name, ETHTOOL_GFLAGS, 8);
  return {
    driver,
    hasLargeReceive: flags !== null && (new DataView(flags.buffer).getUint32(4, true) & ETH_FLAG_LRO) !== 0,
    xdp: xdpFeatures(link),
  };
}

/** Returns null if the driver does not support the command. */
function ethtool(name: string, command: number, byteCount: number): Uint8Array | null {
  const fd = checked("socket", socket(AF_INET, SOCK_DGRAM, 0));
  const answer = mapMemory(byteCount);
  try {
    new DataView(answer.bytes).setUint32(0, command, true);
    const request = new Uint8Array(40); // struct ifreq: name in 16 bytes, then a pointer
    request.set(new TextEncoder().encode(name).subarray(0, 15));
    new DataView(request.buffer).setBigUint64(16, answer.pointer, true);
    return ioctl(fd, SIOCETHTOOL, request) < 0 ? null : new Uint8Array(answer.bytes.slice(0, byteCount));
  } finally {
    answer.free();
    close(fd);
  }
}

const GENL_ID_CTRL = 16;
const CTRL_CMD_GETFAMILY = 3;
const CTRL_ATTR_FAMILY_ID = 1;
const CTRL_ATTR_FAMILY_NAME = 2;
const NETDEV_CMD_DEV_GET = 1;
const NETDEV_A_DEV_IFINDEX = 1;
const NETDEV_A_DEV_XDP_FEATURES = 3;
const NETDEV_XDP_ACT_BASIC = 1n;
/** struct genlmsghdr: command, version, two unused. */
const GENL_HEADER_BYTES = 4;

function xdpFeatures(link: number): XdpFeatures | null {
  const netlink = new NetlinkSocket(NETLINK_GENERIC);
  try {
    const name = attribute(CTRL_ATTR_FAMILY_NAME, new TextEncoder().encode("netdev\0"));
    const [family] = netlink.ask({
      type: GENL_ID_CTRL,
      body: joined([Uint8Array.of(CTRL_CMD_GETFAMILY, 1, 0, 0), name]),
    });
    const id = family && attributes(family.body, GENL_HEADER_BYTES).get(CTRL_ATTR_FAMILY_ID)?.getUint16(0, true);
    if (id === undefined) return null;
    const index = attribute(NETDEV_A_DEV_IFINDEX, new Uint8Array(Uint32Array.of(link).buffer));
    const [device] = netlink.ask({ type: id, body: joined([Uint8Array.of(NETDEV_CMD_DEV_GET, 1, 0, 0), index]) });
    const bits = device && attributes(device.body, GENL_HEADER_BYTES).get(NETDEV_A_DEV_XDP_FEATURES);
    if (bits === undefined) return null;
    return { isNative: (bits.getBigUint64(0, true) & NETDEV_XDP_ACT_BASIC) !== 0n };
  } catch (caught) {
    if (caught instanceof NetlinkError) return null; // older kernels lack this family
    throw caught;
  } finally {
    netlink.close();
  }
}
