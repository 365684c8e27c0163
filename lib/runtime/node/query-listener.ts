/**
 * UDP and TCP sockets for short queries with one response each, in the format of DNS: one message per datagram, and two
 * bytes of length before each message on a TCP connection (RFC 1035 §4.2, RFC 7766).
 */
import { type Socket as UdpSocket, createSocket } from "node:dgram";
import { type Server, createServer, isIP } from "node:net";
import type { Log } from "../env.js";
import { bindError, formatHostPort, parseHostPort } from "./address.js";
import { listen } from "./listen.js";
import { QueryConnections, type Respond } from "./query-connections.js";

/** Socket buffer in bytes for bursts of queries. The kernel limits it to net.core.rmem_max. */
const RECEIVE_BUFFER_BYTES = 4 * 1024 * 1024;
/** Attempts to find a port that is free for both protocols, if none is configured. */
const ATTEMPTS = 10;

export interface QueryListener {
  /** Bound address, "host:port", for both protocols. */
  readonly address: string;
  stop(): Promise<void>;
}

/** Listens at "host:port". Rejects with FAILED_PRECONDITION when the port is taken for one of the protocols. */
export async function listenForQueries(address: string, respond: Respond, log: Log): Promise<QueryListener> {
  const { host, port } = parseHostPort(address);
  for (let attempt = 1; ; attempt++) {
    const connections = new QueryConnections(respond);
    const tcp = createServer((socket) => connections.accept(socket));
    await listen(tcp, { host, port });
    const bound = tcp.address() as { readonly address: string; readonly port: number };
    try {
      const udp = await listenUdp(bound.address, bound.port, respond, log);
      tcp.on("error", (error) => log.warn("a connection was not accepted", { error: error.message }));
      return { address: formatHostPort(bound.address, bound.port), stop: () => stop(tcp, udp, connections) };
    } catch (caught) {
      await new Promise<void>((resolve) => tcp.close(() => resolve()));
      if (port !== 0 || attempt >= ATTEMPTS) throw caught;
    }
  }
}

async function stop(tcp: Server, udp: UdpSocket, connections: QueryConnections): Promise<void> {
  const closed = [
    new Promise<void>((resolve) => udp.close(resolve)),
    new Promise<void>((resolve) => tcp.close(() => resolve())),
  ];
  connections.closeAll();
  await Promise.all(closed);
}

async function listenUdp(host: string, port: number, respond: Respond, log: Log): Promise<UdpSocket> {
  const socket = createSocket({
    type: isIP(host) === 6 ? "udp6" : "udp4",
    // Destinations are always IP addresses. The default look-up would use the threads that fsync needs.
    lookup: (name, _options, found) => found(null, name, isIP(name)),
  });
  await new Promise<void>((resolve, reject) => {
    socket.once("error", (error) => reject(bindError(formatHostPort(host, port), error)));
    socket.bind(port, host, resolve);
  });
  socket.removeAllListeners("error");
  socket.on("error", (error) => log.debug("a response was not sent", { error: error.message }));
  socket.setRecvBufferSize(RECEIVE_BUFFER_BYTES);
  socket.on("message", (message, from) => {
    if (from.port === 0) return;
    const response = respond(message, from.address, "udp");
    if (response !== null) socket.send(response, from.port, from.address);
  });
  return socket;
}
