/**
 * UDP sockets of single-hop BFD (RFC 5881 §4 and §5). A forwarded packet has a TTL below 255, and a socket filter in
 * the kernel drops it. Nobody outside the network can therefore end a session.
 */
import { createSocket, type Socket } from "node:dgram";
import { familyOf } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { acceptOnly } from "../../../lib/linux/ports/socket-filter.js";
import { bind, checked, close, socket } from "../../../lib/linux/system.js";
import { socketAddress } from "../../kernel/tcp-md5.js";
import type { BfdNeighbour } from "./messages.js";

export const BFD_PORT = 3_784;
const SOURCE_PORT_MIN = 49_152;
const SOURCE_PORTS = 16_384;
const TTL = 255;

const AF_INET = 2;
const AF_INET6 = 10;
const SOCK_DGRAM = 2;
const SOCK_CLOEXEC = 0o2000000;

/** Offset of the IP header in a classic BPF filter (SKF_NET_OFF). */
const NETWORK_HEADER = -0x10_0000;
const TTL_AT = { ipv4: 8, ipv6: 7 };

/** Opens the socket for packets from neighbours to `own`. Throws a `SystemError` if another program uses the port. */
export function openReceiver({ own, scope }: BfdNeighbour): Socket {
  const family = familyOf(own);
  const fd = checked("socket", socket(family === "ipv4" ? AF_INET : AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0));
  try {
    acceptOnly(fd, [{ at: NETWORK_HEADER + TTL_AT[family], value: TTL }]);
    const address = socketAddress(own, BFD_PORT, scope);
    checked(`bind ${own} port ${BFD_PORT}`, bind(fd, address, address.length));
  } catch (error) {
    close(fd);
    throw error;
  }
  const receiver = createSocket(family === "ipv4" ? "udp4" : "udp6");
  receiver.bind({ fd });
  return receiver;
}

/** Opens a socket for one session. Each session has its own source port. `random` returns a number in [0, 1). */
export function openSender(neighbour: BfdNeighbour, random: () => number): Socket {
  const { own } = neighbour;
  const sender = createSocket(familyOf(own) === "ipv4" ? "udp4" : "udp6");
  sender.bind(SOURCE_PORT_MIN + Math.floor(random() * SOURCE_PORTS), scoped(own, neighbour), () => {
    sender.setTTL(TTL); // packets sent before the bind completes are queued until after this
  });
  return sender;
}

/** Returns the address as `node:dgram` needs it: a link-local one with the name of its interface. */
export const scoped = (address: IpAddress, neighbour: BfdNeighbour): string =>
  neighbour.scope === 0 ? address : `${address}%${neighbour.interface}`;
