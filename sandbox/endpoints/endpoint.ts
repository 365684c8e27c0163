/**
 * [pure] A simulated IP node: a backend behind a VIP, an external client, or an external server. It has one address,
 * listens on ports, opens connections, and checks every packet as strictly as a kernel.
 *
 * Packets enter through `receive` and leave through `transmit`. The caller passes in the current time, and calls `tick`
 * every few tens of milliseconds.
 */
import { HEALTH_CHECK_SOURCES } from "../../agent/dataplane/reserved.js";
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress, Port } from "../../lib/core/brands.js";
import { assert } from "../../lib/core/assert.js";
import type { Random } from "../../lib/core/random.js";
import * as tcp from "./mini-tcp.js";
import { readPacket, reverse, writeTcp, writeUdp, type BadPacket, type Tuple } from "./packets.js";

export interface EndpointCounters {
  packetsIn: number;
  packetsOut: number;
  /** Number of resets sent for segments that match no connection, or that acknowledge the wrong SYN. */
  resetsSent: number;
  /** Number of packets received for a foreign address, which means that they were rewritten wrongly in transit. */
  misdelivered: number;
  retransmissions: number;
  readonly bad: Map<BadPacket, number>;
}

/** Events of a connection for its application, called from within `receive` and `tick`. */
export interface TcpApplication {
  connected?(connection: TcpHandle): void;
  received(connection: TcpHandle, payload: Uint8Array): void;
  peerClosed?(connection: TcpHandle): void;
  /** Called once, as the last event. */
  ended(connection: TcpHandle, how: "closed" | tcp.BrokenReason): void;
}

export interface TcpHandle {
  /** Five-tuple of the connection as this endpoint sees it: the source is the endpoint itself. */
  readonly tuple: Tuple;
  /** Sends bytes. Returns false when this side is closed. */
  send(payload: Uint8Array): boolean;
  /** Number of bytes that were given to `send`, and that the peer has not acknowledged yet. */
  unacknowledgedBytes(): number;
  close(): void;
  /** Resets the connection. The application's `ended` is called with "reset". */
  abort(): void;
}

interface Connection extends TcpHandle {
  readonly tcp: tcp.TcpConnection;
  readonly application: TcpApplication;
  ended: boolean;
}

/** Server of datagrams. `reply` answers the sender. */
export type UdpApplication = (payload: Uint8Array, from: Tuple, reply: (payload: Uint8Array) => void) => void;

/**
 * First ephemeral port. IANA's range begins at 49152; more ports are needed because a thousand flows come from few
 * addresses.
 */
const EPHEMERAL_FIRST = 20_000;
const EPHEMERAL_LAST = 65_535;

const isHealthCheck = ({ source }: Tuple): boolean =>
  source === HEALTH_CHECK_SOURCES.ipv4 || source === HEALTH_CHECK_SOURCES.ipv6;

export class Endpoint {
  readonly address: IpAddress;
  readonly counters: EndpointCounters = {
    packetsIn: 0,
    packetsOut: 0,
    resetsSent: 0,
    misdelivered: 0,
    retransmissions: 0,
    bad: new Map(),
  };
  /** Called with each ICMP and ICMPv6 packet; the packet is a view. */
  onIcmp: ((packet: Uint8Array) => void) | null = null;
  readonly #random: Random;
  readonly #transmit: (packet: Uint8Array) => void;
  readonly #listeners = new Map<Port, TcpApplication>();
  readonly #udpListeners = new Map<Port, UdpApplication>();
  readonly #connections = new Map<Port, Map<string, Connection>>();
  readonly #tcpSettings: tcp.TcpSettings;
  #nextPort: number;
  #nowMs = 0;

  /** `transmit` becomes the owner of the packets that it gets. */
  constructor(
    address: IpAddress,
    random: Random,
    transmit: (packet: Uint8Array) => void,
    rtoMinMs: number = tcp.TCP_SETTINGS.rtoMinMs,
  ) {
    this.address = address;
    this.#tcpSettings = { ownMss: familyOf(address) === "ipv6" ? tcp.MSS_IPV6_BYTES : tcp.MSS_BYTES, rtoMinMs };
    this.#random = random;
    this.#transmit = transmit;
    this.#nextPort = EPHEMERAL_FIRST + random.below(EPHEMERAL_LAST - EPHEMERAL_FIRST);
  }

  listen(port: Port, application: TcpApplication): void {
    assert(!this.#listeners.has(port), `port ${port} has no listener yet`);
    this.#listeners.set(port, application);
  }

  listenUdp(port: Port, application: UdpApplication): void {
    assert(!this.#udpListeners.has(port), `UDP port ${port} has no listener yet`);
    this.#udpListeners.set(port, application);
  }

  /** Stops listening. Open connections continue, and the next SYN is reset. */
  unlisten(port: Port): void {
    this.#listeners.delete(port);
  }

  unlistenUdp(port: Port): void {
    this.#udpListeners.delete(port);
  }

  /** Opens a connection from a free port. */
  connect(destination: IpAddress, destinationPort: Port, application: TcpApplication, nowMs: number): TcpHandle {
    this.#nowMs = nowMs;
    const sourcePort = this.#freePort((port) => this.#lookUp(port, destination, destinationPort) === undefined);
    const tuple = { source: this.address, sourcePort, destination, destinationPort };
    const connection = this.#add(tuple, tcp.connect(this.#random, nowMs, this.#tcpSettings), application);
    this.#flush(connection);
    return connection;
  }

  sendUdp(tuple: Tuple, payload: Uint8Array): void {
    this.#put(writeUdp(tuple, payload));
  }

  /** Returns a port without a UDP listener. */
  freeUdpPort(): Port {
    return this.#freePort((port) => !this.#udpListeners.has(port));
  }

  get connectionCount(): number {
    return this.#connections.values().reduce((sum, peers) => sum + peers.size, 0);
  }

  receive(packet: Uint8Array, nowMs: number): void {
    this.#nowMs = nowMs;
    this.counters.packetsIn++;
    const read = readPacket(packet);
    switch (read.kind) {
      case "bad":
        this.counters.bad.set(read.reason, (this.counters.bad.get(read.reason) ?? 0) + 1);
        return;
      case "other":
        return;
      case "icmp":
        if (read.destination !== this.address) this.counters.misdelivered++;
        else this.onIcmp?.(packet);
        return;
      case "udp":
      case "tcp":
        // Health checks are also sent to floating VIPs, which this endpoint does not have. That is not an error.
        if (read.tuple.destination !== this.address) this.counters.misdelivered += isHealthCheck(read.tuple) ? 0 : 1;
        else if (read.kind === "tcp") this.#receiveTcp(read.tuple, read.segment);
        else this.#receiveUdp(read.tuple, read.payload);
    }
  }

  /** Runs the retransmissions and time-outs that are due. */
  tick(nowMs: number): void {
    this.#nowMs = nowMs;
    for (const peers of this.#connections.values()) {
      for (const connection of peers.values()) {
        const { deadlineMs } = connection.tcp;
        if (deadlineMs === null || nowMs < deadlineMs) continue;
        const events: tcp.TcpEvent[] = [];
        const before = connection.tcp.retransmissions;
        tcp.tick(connection.tcp, nowMs, events);
        this.counters.retransmissions += connection.tcp.retransmissions - before;
        this.#deliver(connection, events);
      }
    }
  }

  #receiveUdp(tuple: Tuple, payload: Uint8Array): void {
    const listener = this.#udpListeners.get(tuple.destinationPort);
    listener?.(payload, tuple, (answer) => this.#put(writeUdp(reverse(tuple), answer)));
  }

  #receiveTcp(tuple: Tuple, segment: tcp.TcpSegment): void {
    const ours = reverse(tuple);
    let connection = this.#lookUp(ours.sourcePort, ours.destination, ours.destinationPort);
    if (connection === undefined) {
      const listener = this.#listeners.get(ours.sourcePort);
      const opening = (segment.flags & (tcp.SYN | tcp.ACK | tcp.RST)) === tcp.SYN;
      if (listener === undefined || !opening) {
        this.#reset(ours, tcp.resetFor(segment));
        return;
      }
      connection = this.#add(ours, tcp.accept(segment, this.#random, this.#nowMs, this.#tcpSettings), listener);
      this.#flush(connection);
      return;
    }
    const refusal = tcp.refusalOf(connection.tcp, segment);
    if (refusal !== null) {
      this.#reset(ours, refusal);
      return;
    }
    const events: tcp.TcpEvent[] = [];
    tcp.receive(connection.tcp, segment, this.#nowMs, events);
    this.#deliver(connection, events);
  }

  #reset(tuple: Tuple, segment: tcp.TcpSegment | null): void {
    if (segment === null) return;
    this.counters.resetsSent++;
    this.#put(writeTcp(tuple, segment));
  }

  #deliver(connection: Connection, events: readonly tcp.TcpEvent[]): void {
    const { application } = connection;
    for (const event of events) {
      if (connection.ended) break;
      switch (event.kind) {
        case "connected":
          application.connected?.(connection);
          break;
        case "received":
          application.received(connection, event.payload);
          break;
        case "peer-closed":
          application.peerClosed?.(connection);
          break;
        case "closed":
          this.#end(connection, "closed");
          break;
        case "broken":
          this.#end(connection, event.reason);
      }
    }
    this.#flush(connection);
  }

  #end(connection: Connection, how: "closed" | tcp.BrokenReason): void {
    if (connection.ended) return;
    connection.ended = true;
    connection.application.ended(connection, how);
  }

  #flush(connection: Connection): void {
    tcp.flush(connection.tcp, this.#nowMs, (segment) => this.#put(writeTcp(connection.tuple, segment)));
    if (connection.tcp.state === "closed") this.#remove(connection);
  }

  #put(packet: Uint8Array): void {
    this.counters.packetsOut++;
    this.#transmit(packet);
  }

  #add(tuple: Tuple, state: tcp.TcpConnection, application: TcpApplication): Connection {
    const connection: Connection = {
      tuple,
      tcp: state,
      application,
      ended: false,
      send: (payload) => {
        const taken = tcp.send(state, payload);
        this.#flush(connection);
        return taken;
      },
      unacknowledgedBytes: () => state.unacked.length,
      close: () => {
        const opening = state.state === "syn-sent";
        tcp.close(state);
        if (opening) this.#end(connection, "closed");
        this.#flush(connection);
      },
      abort: () => {
        const reset = tcp.abort(state);
        if (reset !== null) this.#put(writeTcp(tuple, reset));
        this.#remove(connection);
        this.#end(connection, "reset");
      },
    };
    const peers = this.#connections.getOrInsertComputed(tuple.sourcePort, () => new Map());
    peers.set(peerKey(tuple.destination, tuple.destinationPort), connection);
    return connection;
  }

  #remove(connection: Connection): void {
    const { sourcePort, destination, destinationPort } = connection.tuple;
    const peers = this.#connections.get(sourcePort);
    const key = peerKey(destination, destinationPort);
    if (peers?.get(key) !== connection) return;
    peers.delete(key);
    if (peers.size === 0) this.#connections.delete(sourcePort);
  }

  #lookUp(localPort: Port, peer: IpAddress, peerPort: Port): Connection | undefined {
    return this.#connections.get(localPort)?.get(peerKey(peer, peerPort));
  }

  /** Returns the next free port in circular order, so that a port is reused as late as possible. */
  #freePort(isFree: (port: Port) => boolean): Port {
    for (let tries = 0; tries <= EPHEMERAL_LAST - EPHEMERAL_FIRST; tries++) {
      const port = this.#nextPort as Port;
      this.#nextPort = this.#nextPort === EPHEMERAL_LAST ? EPHEMERAL_FIRST : this.#nextPort + 1;
      if (isFree(port)) return port;
    }
    throw new Error("an endpoint has a free port"); // there are 45,000 ports towards one destination
  }
}

const peerKey = (address: IpAddress, port: Port): string => `${address} ${port}`;
