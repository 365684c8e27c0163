/** TCP packets over IPv4 as tshark decodes them, inside either tunnel or outside. */
import { rmSync } from "node:fs";
import { parseIpv4 } from "../../../lib/core/address.js";
import { shell } from "../site/commands.js";
import { inFolder } from "../site/plan.js";
import { whileCapturing, type Action, type Capture } from "./tcpdump.js";

/** Port of GRE-in-UDP (RFC 8086). */
const TUNNEL_PORT = 4_754;
/** Filter of tcpdump for both tunnels. */
export const TUNNELS = `ip proto 4 or udp dst port ${TUNNEL_PORT}`;

/** Length of the outer headers of the UDP tunnel: IPv4, UDP and GRE. */
const OUTER_BYTES = 20 + 8 + 4;

/** Returns an expression of nftables for bytes of the packet inside the UDP tunnel. */
export const innerBytes = (offset: number, length: number): string => `@nh,${8 * (OUTER_BYTES + offset)},${8 * length}`;

/** Returns a match of nftables for packets to this IPv4 address inside the UDP tunnel. */
export const inTunnelTo = (address: string): string =>
  `ip protocol udp udp dport ${TUNNEL_PORT} ${innerBytes(16, 4)} ${parseIpv4(address) ?? address}`;

export interface Packet {
  /** Null: the packet is not in a tunnel. */
  readonly tunnel: { readonly format: string; readonly from: string; readonly to: string } | null;
  /** Address and port of the TCP packet, as are those of `destination`. */
  readonly source: string;
  readonly destination: string;
  /** Letters of the TCP flags, as in "AS". */
  readonly flags: string;
  /** Sequence number, acknowledgement, window, options and length. */
  readonly rest: string;
}

const FIELDS = ["frame.protocols", "ip.src", "ip.dst", "tcp.srcport", "tcp.dstport", "tcp.flags.str"];
const REST = ["tcp.seq_raw", "tcp.ack_raw", "tcp.window_size_value", "tcp.options", "tcp.len"];
/** Values of the MUX's setting `tunnel`, by tshark's names of the headers before TCP. */
const FORMATS: Readonly<Record<string, string>> = { "ip:ip": "ip-in-ip", "ip:udp:gre:ip": "udp" };

function packetOf(line: string): Packet {
  const [protocols = "", sources = "", destinations = "", sourcePort, destinationPort, flags = "", ...rest] =
    line.split("\t");
  const [from = "", source = from] = sources.split(",");
  const [to = "", destination = to] = destinations.split(",");
  const headers = /(?<=ethertype:).*(?=:tcp)/.exec(protocols)?.[0] ?? protocols;
  return {
    tunnel: headers === "ip" ? null : { format: FORMATS[headers] ?? headers, from, to },
    source: `${source}:${sourcePort ?? ""}`,
    destination: `${destination}:${destinationPort ?? ""}`,
    flags: flags.replaceAll(/[^A-Z]/g, ""),
    rest: rest.join(" "),
  };
}

async function read(file: string): Promise<readonly Packet[]> {
  const fields = [...FIELDS, ...REST].map((field) => `-e ${field}`).join(" ");
  const output = await shell(`tshark -n -r ${file} -Y 'ip and tcp and not icmp' -T fields ${fields}`);
  rmSync(file);
  return output.split("\n").flatMap((line) => (line === "" ? [] : [packetOf(line)]));
}

/** Returns the packets that pass each place while `action` runs. */
export async function decoded(captures: readonly Capture[], action: Action): Promise<readonly (readonly Packet[])[]> {
  const file = (at: number): string => inFolder(`decoded-${at}.pcap`);
  await whileCapturing(
    captures.map((capture, at) => ({ ...capture, filter: `-w ${file(at)} ${capture.filter}` })),
    action,
  );
  return Promise.all(captures.map((_, at) => read(file(at))));
}
