/**
 * TCP connections to a neighbouring router, with optional MD5 signatures of their segments (RFC 2385). `node:net` has
 * no option for them, so this file creates the socket and passes it to `node:net`.
 */
import { Socket } from "node:net";
import type { IpAddress } from "../../lib/core/brands.js";
import { addressWords, isIpv4Words } from "../../lib/packet/address-words.js";
import { bind, checked, close, connect, setsockopt, socket, SystemError } from "../../lib/linux/system.js";

const AF_INET = 2;
const AF_INET6 = 10;
const SOCK_STREAM = 1;
const SOCK_NONBLOCK = 0o4000;
const SOCK_CLOEXEC = 0o2000000;
const IPPROTO_IP = 0;
const IPPROTO_TCP = 6;
const IPPROTO_IPV6 = 41;
const IP_TTL = 2;
const IPV6_UNICAST_HOPS = 16;
const TCP_MD5SIG = 14;
const TCP_USER_TIMEOUT = 18;

/** struct tcp_md5sig: address in 128 bytes, flags, prefix length, key length, interface, key. */
const MD5SIG_KEY_LENGTH_AT = 130;
const MD5SIG_KEY_AT = 136;
const MD5SIG_KEY_BYTES_MAX = 80;

/** TTL of sent segments. It shows routers that check it (RFC 5082) that no segment was forwarded. */
const NEIGHBOUR_TTL = 255;

export interface TcpOptions {
  /** Key of the signatures, at most 80 bytes; null: no signatures. */
  readonly password: string | null;
  readonly from: IpAddress;
  /** Index of the interface if the addresses are link-local. */
  readonly scope?: number;
  /** The connection ends with ETIMEDOUT if sent data stays unacknowledged for this time in ms (TCP_USER_TIMEOUT). */
  readonly sendTimeoutMs: number;
}

/**
 * Connects in the background, and calls `connected` once. Throws a `SystemError` if the system refuses at once. Later
 * failures are `error` events of the socket.
 */
export function connectTcp(to: IpAddress, port: number, options: TcpOptions, connected: () => void): Socket {
  const { password, from, scope, sendTimeoutMs } = options;
  const address = socketAddress(to, port, scope);
  const isIpv4 = address.length === IPV4_ADDRESS_BYTES;
  const fd = checked("socket", socket(isIpv4 ? AF_INET : AF_INET6, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  try {
    if (password !== null) sign(fd, address, password);
    const ttl = Int32Array.of(NEIGHBOUR_TTL);
    setsockopt(fd, isIpv4 ? IPPROTO_IP : IPPROTO_IPV6, isIpv4 ? IP_TTL : IPV6_UNICAST_HOPS, ttl, ttl.byteLength);
    const timeout = Int32Array.of(sendTimeoutMs);
    checked("TCP_USER_TIMEOUT", setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, timeout, timeout.byteLength));
    const own = socketAddress(from, 0, scope);
    checked(`bind ${from}`, bind(fd, own, own.length));
    if (connect(fd, address, address.length) < 0) {
      const error = new SystemError(`connect ${to}`);
      if (error.code !== "EINPROGRESS") throw error;
    }
  } catch (error) {
    close(fd);
    throw error;
  }
  const opened = new Socket({ fd, readable: true, writable: true });
  // This empty write completes when the connection is established. The router receives nothing from it.
  opened.write(new Uint8Array(), (error) => {
    if (!error) connected();
  });
  return opened;
}

function sign(fd: number, address: Uint8Array, password: string): void {
  const key = new TextEncoder().encode(password);
  const option = new Uint8Array(MD5SIG_KEY_AT + MD5SIG_KEY_BYTES_MAX);
  option.set(address);
  option[MD5SIG_KEY_LENGTH_AT] = key.length;
  option.set(key, MD5SIG_KEY_AT);
  checked("TCP_MD5SIG", setsockopt(fd, IPPROTO_TCP, TCP_MD5SIG, option, option.length));
}

const IPV4_ADDRESS_BYTES = 16;
const IPV6_ADDRESS_BYTES = 28;

/** Returns a struct sockaddr_in or sockaddr_in6. */
export function socketAddress(address: IpAddress, port: number, scope = 0): Uint8Array {
  const words = addressWords(address)!; // an IpAddress always parses
  const isIpv4 = isIpv4Words(words[0]!, words[1]!, words[2]!);
  const bytes = new Uint8Array(isIpv4 ? IPV4_ADDRESS_BYTES : IPV6_ADDRESS_BYTES);
  const view = new DataView(bytes.buffer);
  view.setUint16(0, isIpv4 ? AF_INET : AF_INET6, true);
  view.setUint16(2, port);
  if (isIpv4) view.setInt32(4, words[3]!);
  else for (let word = 0; word < 4; word++) view.setInt32(8 + word * 4, words[word]!);
  if (!isIpv4) view.setUint32(24, scope, true);
  return bytes;
}
