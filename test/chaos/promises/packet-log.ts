/**
 * [pure] The last packets of each TCP connection, as the router forwarded them: client to MUX, MUX to host, and host to
 * client. They show where a broken connection was lost.
 */
import { endpointText } from "../../../lib/core/address.js";
import type { RouterPort } from "../../../sandbox/router-model.js";
import { readPacket } from "../../../sandbox/endpoints/packets.js";

/** Maximum number of packets kept for each connection: more than one of the chaos run has. */
const PACKETS_MAX = 400;
/** Maximum number of connections, those with the newest packets. They began in the last minutes. */
const CONNECTIONS_MAX = 2_000;
/** Services of the run listen at ports up to this one. Ports of clients, and of SNAT, are higher. */
const SERVICE_PORT_MAX = 1_023;
const FLAGS = ["FIN", "SYN", "RST", "PSH", "ACK"];
const IPV6_HEADER_BYTES = 40;
const IN_IPV4 = 4;
const IN_IPV6 = 41;

export interface Packets {
  readonly lines: readonly string[];
  /** Names of the hosts that got its packets, from MUXes or from other hosts. */
  readonly hosts: ReadonlySet<string>;
  /** The same for its SYN, which a client repeats when an answer is late. */
  readonly synHosts: ReadonlySet<string>;
}

interface Connection {
  readonly lines: string[];
  readonly hosts: Set<string>;
  readonly synHosts: Set<string>;
}

const newConnection = (): Connection => ({ lines: [], hosts: new Set(), synHosts: new Set() });

export class PacketLog {
  /** Packets by the address and port of the end that opened the connection, in the order of the newest ones. */
  readonly #connections = new Map<string, Connection>();

  forwarded(packet: Uint8Array, { kind, name }: RouterPort, atMs: number): void {
    const read = readPacket(withoutTunnel(packet));
    if (read.kind !== "tcp") return;
    const { tuple, segment } = read;
    const { source, sourcePort, destination, destinationPort } = tuple;
    const flags = FLAGS.filter((_, bit) => ((segment.flags >> bit) & 1) === 1).join(" ");
    const [end, port] = sourcePort > SERVICE_PORT_MAX ? [source, sourcePort] : [destination, destinationPort];
    const key = endpointText(end, port);
    const connection = this.#connections.get(key) ?? newConnection();
    this.#connections.delete(key);
    this.#connections.set(key, connection);
    const { lines, hosts, synHosts } = connection;
    const { seq, ack, payload } = segment;
    lines.push(`${(atMs / 1_000).toFixed(3)} to ${name}: ${flags}, seq ${seq}, ack ${ack}, ${payload.length} bytes`);
    if (lines.length > PACKETS_MAX) lines.shift();
    if (kind === "host") hosts.add(name);
    if (kind === "host" && flags === "SYN") synHosts.add(name);
    if (this.#connections.size > CONNECTIONS_MAX) this.#forgetOldest();
  }

  /** Returns the packets of the connection that this end opened. */
  of(end: string): Packets {
    return this.#connections.get(end) ?? newConnection();
  }

  #forgetOldest(): void {
    for (const [oldest] of this.#connections) {
      this.#connections.delete(oldest);
      return;
    }
  }
}

function withoutTunnel(packet: Uint8Array): Uint8Array {
  const isIpv6 = (packet[0] ?? 0) >> 4 === 6;
  const protocol = packet[isIpv6 ? 6 : 9];
  if (protocol !== IN_IPV4 && protocol !== IN_IPV6) return packet;
  return packet.subarray(isIpv6 ? IPV6_HEADER_BYTES : ((packet[0] ?? 0) & 15) * 4);
}
