/** The tables of `/proc/PID/net` as kernel 6.1 writes them, with a service on TCP and UDP port 8080. */
import { expect, test } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { hasAddress, listeningSockets, listenOverflows } from "../../agent/kernel/network/socket-tables.js";

const HEAD = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n";

test("listening sockets have their address, port and queue; connections are left out", () => {
  const tcp =
    `${HEAD}   0: 00000000:1F90 00000000:0000 0A 00000000:00000081 00:00000000 00000000     0        0 1294 1 0 100 0 0 10 0\n` +
    "   1: 0100007F:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1295 1 0 100 0 0 10 0\n" +
    "   2: 0101000A:1F90 0A6433C6:9C40 01 00000000:00000000 00:00000000 00000000     0        0 1296 1 0 100 0 0 10 0\n";
  expect(listeningSockets("tcp", tcp)).toEqual([
    { protocol: "tcp", address: "*", port: 8_080, waiting: 129 },
    { protocol: "tcp", address: "127.0.0.1", port: 80, waiting: 0 },
  ]);
  const udp6 = `${HEAD}  9: B80D0120000000000000000001000000:0035 00000000000000000000000000000000:0000 07 00000000:00000000 00:0 0 0 0 7 2 0 0\n`;
  expect(listeningSockets("udp", udp6)).toEqual([{ protocol: "udp", address: "2001:db8::1", port: 53, waiting: 0 }]);
  expect(listeningSockets("tcp", "")).toEqual([]);
});

test("an IPv4 socket in the table of IPv6 has its IPv4 address, so that loopback is not all addresses", () => {
  const line = (at: number, address: string): string =>
    `  ${at}: ${address}:1F90 ${"0".repeat(32)}:0000 0A 00000000:00000000 00:0 0 0 0 7 1 0 0\n`;
  const tcp6 = HEAD + line(0, "0000000000000000FFFF00000100007F") + line(1, "0000000000000000FFFF000000000000");
  expect(listeningSockets("tcp", tcp6).map(({ address }) => address)).toEqual(["127.0.0.1", "*"]);
});

test("a socket with all IPv6 addresses is marked, since it may refuse IPv4", () => {
  const any = `${HEAD}  0: ${"0".repeat(32)}:1F90 ${"0".repeat(32)}:0000 0A 00000000:00000000 00:0 0 0 0 7 1 0 0\n`;
  expect(listeningSockets("tcp", any)).toEqual([
    { protocol: "tcp", address: "*", port: 8_080, waiting: 0, isIpv6: true },
  ]);
});

test("an address belongs to a namespace only as its own, not as a neighbour or a network", () => {
  const trie =
    "Local:\n  +-- 10.0.1.0/24 2 0 2\n     |-- 10.0.1.0\n        /24 link UNICAST\n     |-- 10.0.1.1\n        /32 host LOCAL\n";
  const ipv6 = "20010db8000000000000000000000001 02 40 00 80     eth0\n";
  const has = (address: string): boolean => hasAddress(address as IpAddress, { trie, ipv6 });
  expect(["10.0.1.1", "10.0.1.0", "10.0.1.11", "2001:db8::1", "2001:db8::2"].map(has)).toEqual([
    true,
    false,
    false,
    true,
    false,
  ]);
});

test("connections that did not fit into an accept queue are counted", () => {
  const netstat = "TcpExt: SyncookiesSent ListenOverflows ListenDrops\nTcpExt: 0 17 18\nIpExt: InNoRoutes\nIpExt: 0\n";
  expect([listenOverflows(netstat), listenOverflows("")]).toEqual([17, 0]);
});
