/** Reads the counters of an interface's driver, as `ethtool -S` shows them. */
import { AF_INET } from "../../lib/linux/network/netlink-messages.js";
import { close, ioctl, mapMemory, socket } from "../../lib/linux/system.js";

// linux/sockios.h, linux/ethtool.h
const SIOCETHTOOL = 0x8946;
const ETHTOOL_GSTRINGS = 0x1b;
const ETHTOOL_GSTATS = 0x1d;
const ETHTOOL_GSSET_INFO = 0x37;
const ETH_SS_STATS = 1;
const NAME_BYTES = 32;
const SOCK_DGRAM = 2;
const INTERFACE_NAME_BYTES = 16;

/** Returns an empty map if the driver has no counters. */
export function driverStatistics(interfaceName: string): ReadonlyMap<string, number> {
  const found = new Map<string, number>();
  const fd = socket(AF_INET, SOCK_DGRAM, 0);
  if (fd < 0) return found;
  const ask = (memoryAt: bigint): boolean => {
    const request = new DataView(new ArrayBuffer(40)); // struct ifreq
    new Uint8Array(request.buffer).set(new TextEncoder().encode(interfaceName).subarray(0, INTERFACE_NAME_BYTES - 1));
    request.setBigUint64(INTERFACE_NAME_BYTES, memoryAt, true);
    return ioctl(fd, SIOCETHTOOL, request) === 0;
  };
  const info = mapMemory(64); // struct ethtool_sset_info: command, reserved, mask, counts
  const words = new Uint32Array(info.bytes);
  words[0] = ETHTOOL_GSSET_INFO;
  words[2] = 1 << ETH_SS_STATS;
  const count = ask(info.pointer) ? words[4]! : 0;
  info.free();
  if (count > 0) {
    const names = mapMemory(12 + count * NAME_BYTES); // struct ethtool_gstrings: command, set, length, names
    const values = mapMemory(8 + count * 8); // struct ethtool_stats: command, count, values
    new Uint32Array(names.bytes, 0, 3).set([ETHTOOL_GSTRINGS, ETH_SS_STATS, count]);
    new Uint32Array(values.bytes, 0, 2).set([ETHTOOL_GSTATS, count]);
    if (ask(names.pointer) && ask(values.pointer)) {
      const text = new TextDecoder();
      const counts = new BigUint64Array(values.bytes, 8, count);
      counts.forEach((value, index) => {
        const name = text.decode(new Uint8Array(names.bytes, 12 + index * NAME_BYTES, NAME_BYTES)).split("\0")[0]!;
        found.set(name, Number(value));
      });
    }
    names.free();
    values.free();
  }
  close(fd);
  return found;
}
