/**
 * [pure] Service of the fabric's backends. Every answer names the backend and the client address that it saw. A client
 * thus notices when another DIP answers within its flow, and a backend learns its VIP and port.
 *
 *     request         "<anything>\n"
 *     answer, IPv4    "by=10.1.1.1 saw=198.51.100.7:40123 <anything>\n"
 *     answer, IPv6    "by=fd00:1::1 saw=[2001:db8::7]:40123 <anything>\n"
 */
import { endpointText } from "../../lib/core/address.js";
import type { IpAddress, Port } from "../../lib/core/brands.js";
import type { TcpApplication, TcpHandle, UdpApplication } from "./endpoint.js";

export interface Answer {
  /** Address of the backend that answered. */
  readonly by: string;
  /** Address and port of the client as the backend saw them. */
  readonly saw: string;
  /** The request. */
  readonly request: string;
}

/** Maximum length of a line without its newline. */
const LINE_BYTES_MAX = 512;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

export const line = (text: string): Uint8Array => encoder.encode(`${text}\n`);

const answerTo = (request: string, by: IpAddress, peer: IpAddress, peerPort: Port): string =>
  `by=${by} saw=${endpointText(peer, peerPort)} ${request}`;

/** Parses an answer. Returns null for other text. */
export function parseAnswer(text: string): Answer | null {
  const match = /^by=(\S+) saw=(\S+) (.*)$/.exec(text);
  return match === null ? null : { by: match[1]!, saw: match[2]!, request: match[3]! };
}

/** Cuts a byte stream into lines; one per connection. */
export class LineReader {
  #rest = "";

  /** Returns the complete lines, or null when a line is longer than `LINE_BYTES_MAX`. */
  push(payload: Uint8Array): readonly string[] | null {
    const parts = (this.#rest + decoder.decode(payload)).split("\n");
    this.#rest = parts.pop() ?? "";
    return this.#rest.length > LINE_BYTES_MAX ? null : parts;
  }
}

/** TCP server that answers each line and closes when the client does. */
export class IdentityServer implements TcpApplication {
  readonly #readers = new Map<TcpHandle, LineReader>();

  received(connection: TcpHandle, payload: Uint8Array): void {
    const requests = this.#readers.getOrInsertComputed(connection, () => new LineReader()).push(payload);
    if (requests === null) {
      connection.abort();
      return;
    }
    const { source, destination, destinationPort } = connection.tuple;
    for (const request of requests) connection.send(line(answerTo(request, source, destination, destinationPort)));
  }

  peerClosed(connection: TcpHandle): void {
    connection.close();
  }

  ended(connection: TcpHandle): void {
    this.#readers.delete(connection);
  }
}

/** UDP version of the service: one datagram, one answer. */
export const identityEcho: UdpApplication = (payload, from, reply) => {
  const request = decoder.decode(payload).trimEnd();
  reply(line(answerTo(request, from.destination, from.source, from.sourcePort)));
};
