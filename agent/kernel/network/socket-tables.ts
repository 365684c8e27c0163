/**
 * [pure] Parsers of the tables in `/proc/PID/net` that show the listening sockets of a network namespace. Numbers are
 * hexadecimal; addresses are 32-bit words in the byte order of the machine (proc_pid_net(5)).
 */
import { formatIpv4, parseIpAddress } from "../../../lib/core/address.js";
import type { IpAddress, Ipv4 } from "../../../lib/core/brands.js";

export interface ListeningSocket {
  readonly protocol: "tcp" | "udp";
  /** Local address; "*": all of the namespace. */
  readonly address: IpAddress | "*";
  readonly port: number;
  /** TCP: connections that wait for `accept`. UDP: bytes that wait for the service. */
  readonly waiting: number;
  /** The socket is bound to [::]. The table does not show whether it also accepts IPv4 (IPV6_V6ONLY). */
  readonly isIpv6?: true;
}

/** States in the table: LISTEN for TCP, and "not connected" for UDP. */
const TCP_LISTEN = "0A";
const UDP_UNCONNECTED = "07";
const ANY_IPV6 = "0".repeat(32);

/** `table`: content of `tcp`, `tcp6`, `udp` or `udp6`. */
export function listeningSockets(protocol: "tcp" | "udp", table: string): readonly ListeningSocket[] {
  const wanted = protocol === "tcp" ? TCP_LISTEN : UDP_UNCONNECTED;
  return table
    .split("\n")
    .slice(1)
    .flatMap((line) => {
      const [, local = "", remote = "", state, queues = ""] = line.trim().split(/\s+/);
      const [address = "", port = ""] = local.split(":");
      if (state !== wanted || !/:0000$/.test(remote)) return [];
      const waiting = Number.parseInt(queues.split(":")[1] ?? "0", 16);
      const socket = { protocol, address: addressOf(address), port: Number.parseInt(port, 16), waiting };
      return [address === ANY_IPV6 ? { ...socket, isIpv6: true } : socket];
    });
}

function addressOf(hex: string): IpAddress | "*" {
  if (/^0+$/.test(hex)) return "*";
  const bytes = (hex.match(/.{8}/g) ?? []).flatMap((word) => (word.match(/../g) ?? []).reverse());
  const [a = "", b = "", c = "", d = ""] = bytes;
  if (bytes.length === 4) return formatIpv4(Number.parseInt(a + b + c + d, 16) as Ipv4);
  // Java opens IPv4 sockets as IPv6 ones, with the address ::ffff:127.0.0.1.
  const [, ipv4 = ""] = /^0{20}FFFF(.{8})$/.exec(bytes.join("")) ?? [];
  if (ipv4 !== "") return /^0+$/.test(ipv4) ? "*" : formatIpv4(Number.parseInt(ipv4, 16) as Ipv4);
  return parseIpAddress((bytes.join("").match(/.{4}/g) ?? []).join(":")) ?? "*";
}

/** Tells whether the address is one of the namespace's own. `trie`: `fib_trie`; `ipv6`: `if_inet6`. */
export function hasAddress(
  address: IpAddress,
  { trie, ipv6 }: { readonly trie: string; readonly ipv6: string },
): boolean {
  if (address.includes(":")) {
    return ipv6.split("\n").some((line) => {
      const groups = line.split(" ")[0]?.match(/.{4}/g) ?? [];
      return groups.length === 8 && parseIpAddress(groups.join(":")) === address;
    });
  }
  const lines = trie.split("\n").map((line) => line.trim());
  return lines.some((line, at) => line === `|-- ${address}` && lines[at + 1]?.startsWith("/32 host LOCAL") === true);
}

/** Returns the number of connections dropped because an accept queue was full. `netstat`: /proc/PID/net/netstat. */
export function listenOverflows(netstat: string): number {
  const [names, values] = netstat.split("\n").filter((line) => line.startsWith("TcpExt:"));
  const index = (names ?? "").split(" ").indexOf("ListenOverflows");
  return index < 0 ? 0 : Number((values ?? "").split(" ")[index] ?? 0);
}
