/** A client for tests in which a port is used again, and its service. The test passes it the site's segments. */
import type { IpAddress, Port } from "../../lib/core/brands.js";
import type { TcpApplication } from "../../sandbox/endpoints/endpoint.js";
import * as tcp from "../../sandbox/endpoints/mini-tcp.js";
import { type Tuple, writeTcp } from "../../sandbox/endpoints/packets.js";
import type { WholeSite } from "./whole-site.js";

/** Linux repeats a SYN after a second. */
const SETTINGS = { ...tcp.TCP_SETTINGS, rtoMinMs: 1_000 };
/** Linux answers segments outside its window at most once in this time, which prevents loops of ACKs. */
const CHALLENGE_MS = 500;

/** Returns what it receives. The texts "close" and "reset" end the connection. */
export const echo: TcpApplication = {
  received(connection, payload) {
    const text = Buffer.from(payload).toString();
    if (text === "close") connection.close();
    else if (text === "reset") connection.abort();
    else connection.send(payload);
  },
  peerClosed: (connection) => connection.close(),
  ended: () => undefined,
};

/** A client that opens all its connections from one port. */
export class Client {
  /** The answers on the present connection, and the reason if it is broken. */
  heard = "";
  readonly #site: WholeSite;
  readonly #inject: (packet: Uint8Array) => void;
  readonly #port: Port;
  #tuple!: Tuple;
  #connection!: tcp.TcpConnection;
  #challengeDueMs = 0;

  constructor(site: WholeSite, inject: (packet: Uint8Array) => void, port: number) {
    this.#site = site;
    this.#inject = inject;
    this.#port = port as Port;
  }

  connect(destination: IpAddress): void {
    const source = this.#site.clients[0]!.address;
    this.#tuple = { source, sourcePort: this.#port, destination, destinationPort: 80 as Port };
    this.#connection = tcp.connect(this.#site.world.env("outside").random, this.#site.nowMs, SETTINGS);
    this.heard = "";
    this.#follow([]);
  }

  send(text: string): void {
    tcp.send(this.#connection, Buffer.from(text));
    this.#follow([]);
  }

  close(): void {
    tcp.close(this.#connection);
    this.#follow([]);
  }

  receive(segment: tcp.TcpSegment): void {
    const { state, rcvNxt } = this.#connection;
    if (state !== "syn-sent" && Math.abs(tcp.distance(segment.seq, rcvNxt)) > tcp.WINDOW_BYTES) {
      if (this.#site.nowMs < this.#challengeDueMs) return;
      this.#challengeDueMs = this.#site.nowMs + CHALLENGE_MS;
    }
    const events: tcp.TcpEvent[] = [];
    const refusal = tcp.refusalOf(this.#connection, segment);
    if (refusal === null) tcp.receive(this.#connection, segment, this.#site.nowMs, events);
    else this.#put(refusal);
    this.#follow(events);
  }

  tick(nowMs: number): void {
    const events: tcp.TcpEvent[] = [];
    tcp.tick(this.#connection, nowMs, events);
    this.#follow(events);
  }

  #follow(events: readonly tcp.TcpEvent[]): void {
    for (const event of events) {
      if (event.kind === "received") this.heard += Buffer.from(event.payload).toString();
      if (event.kind === "broken") this.heard += event.reason;
      if (event.kind === "peer-closed") tcp.close(this.#connection);
    }
    tcp.flush(this.#connection, this.#site.nowMs, (segment) => this.#put(segment));
  }

  #put(segment: tcp.TcpSegment): void {
    this.#inject(writeTcp(this.#tuple, segment));
  }
}
