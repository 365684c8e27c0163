/** Reads the TCP segments of a workload. */
import { SYN } from "../../sandbox/endpoints/mini-tcp.js";
import { readPacket, type Tuple } from "../../sandbox/endpoints/packets.js";

const FLAGS = ["F", "S", "R", "P", "."];
/** Lengths of the outer headers in IPv4, by their protocol: IP-in-IP and GRE-in-UDP. */
const TUNNEL_BYTES: Readonly<Record<number, number>> = { 4: 20, 17: 32 };

/** Returns null if the packet is no SYN. */
export function synIn(packet: Uint8Array): Tuple | null {
  const read = readPacket(packet);
  return read.kind === "tcp" && read.segment.flags === SYN ? read.tuple : null;
}

/** Returns a line for `--trace`, or null if the packet has no TCP segment, bare or in a tunnel. */
export function describeSegment(packet: Uint8Array): string | null {
  const outerBytes = TUNNEL_BYTES[packet[9] ?? 0] ?? 0;
  const read = readPacket(packet.subarray(outerBytes));
  if (read.kind !== "tcp") return null;
  const { source, sourcePort, destination, destinationPort } = read.tuple;
  const { flags, seq, ack } = read.segment;
  const names = FLAGS.filter((_, bit) => (flags & (1 << bit)) !== 0).join("");
  const address = (at: number): string => packet.subarray(at, at + 4).join(".");
  const tunnel = outerBytes === 0 ? "" : `, in a tunnel ${address(12)} > ${address(16)}`;
  return `${source}:${sourcePort} > ${destination}:${destinationPort} [${names}] seq ${seq} ack ${ack}${tunnel}`;
}
