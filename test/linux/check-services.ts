/** Kinds of health checks over TCP, and services on real sockets with every way to answer them. */
import { createServer, type Server, type Socket } from "node:net";
import { createSecureContext, TLSSocket } from "node:tls";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";
import { CERTIFICATE, KEY } from "../agent/health/check-kit.js";

export interface CheckKind {
  readonly fields: Partial<HealthCheckItem>;
  /** Reply that passes the check, in latin1. Absent: the check waits for none. */
  readonly reply?: string;
}

const HTTP = "HTTP/1.1 200 OK\r\n\r\nready";
/** Empty SETTINGS, and DATA with the status SERVING. */
const GRPC = "\0\0\0\x04\0\0\0\0\0" + "\0\0\x07\0\0\0\0\0\x01" + "\0\0\0\0\x02\x08\x01";

export const KINDS: Readonly<Record<string, CheckKind>> = {
  tcp: { fields: {} },
  "tcp that sends": { fields: { sendText: "QUIT\r\n" } },
  "tcp that expects": { fields: { sendText: "PING\r\n", expectText: "PONG" }, reply: "+PONG\r\n" },
  tls: { fields: { protocol: "tls" } },
  "tls that sends": { fields: { protocol: "tls", sendText: "QUIT\r\n" } },
  "tls that expects": { fields: { protocol: "tls", sendText: "PING\r\n", expectText: "PONG" }, reply: "+PONG\r\n" },
  http: { fields: { protocol: "http", path: "/", expectText: "ready" }, reply: HTTP },
  https: { fields: { protocol: "https", path: "/", expectText: "ready" }, reply: HTTP },
  grpc: { fields: { protocol: "grpc" }, reply: GRPC },
  grpcs: { fields: { protocol: "grpcs" }, reply: GRPC },
  redis: { fields: { protocol: "redis" }, reply: "+PONG\r\n" },
};

export const isSecure = ({ fields }: CheckKind): boolean => ["tls", "https", "grpcs"].includes(fields.protocol ?? "");

export interface Behaviour {
  /** Result of a check that waits for a reply. "timeout": only its timeout ends it. */
  readonly result: "up" | "down" | "timeout";
  /** True if the service acts before any handshake of TLS. */
  readonly isRaw?: true;
  serve(socket: Socket, reply: Buffer): void;
}

const closeAtEnd = (socket: Socket): Socket => socket.on("end", () => socket.end());

/** Sends the pieces in segments of their own, for as long as the connection takes them. */
function trickle(socket: Socket, next: () => Uint8Array | undefined): void {
  const piece = next();
  if (piece !== undefined && socket.writable) socket.write(piece, () => setTimeout(trickle, 50, socket, next));
}

export const BEHAVIOURS = {
  "answers, and closes after the client": {
    result: "up",
    serve: (socket, reply) => closeAtEnd(socket).once("data", () => socket.write(reply)),
  },
  "answers, and closes first": {
    result: "up",
    serve: (socket, reply) => socket.once("data", () => socket.end(reply)),
  },
  "answers, and never closes": {
    result: "up",
    serve: (socket, reply) => socket.once("data", () => socket.write(reply)),
  },
  "sends a banner first": { result: "up", serve: (socket, reply) => closeAtEnd(socket).write(reply) },
  "answers slowly": {
    result: "up",
    serve(socket, reply) {
      const pieces = [reply.subarray(0, 2), reply.subarray(2, -3), reply.subarray(-3)];
      closeAtEnd(socket).once("data", () => trickle(socket, () => pieces.shift()));
    },
  },
  "sends without end": {
    result: "up",
    serve(socket, reply) {
      socket.write(reply);
      trickle(socket, () => new Uint8Array(2_000));
    },
  },
  "answers after the check's FIN": {
    result: "timeout",
    serve: (socket, reply) => socket.on("end", () => socket.write(reply)),
  },
  "is silent": { result: "timeout", isRaw: true, serve: () => undefined },
  "closes its half at once": { result: "down", isRaw: true, serve: (socket) => socket.end() },
  "resets at once": { result: "down", isRaw: true, serve: (socket) => socket.resetAndDestroy() },
  "speaks another protocol": { result: "down", isRaw: true, serve: (socket) => socket.end("SSH-2.0-OpenSSH_9.6\r\n") },
} as const satisfies Record<string, Behaviour>;

const secureContext = createSecureContext({ key: KEY, cert: CERTIFICATE });

export class CheckedService {
  readonly server: Server;
  /** All that clients have sent, decrypted and in latin1. */
  received = "";
  /** Number of connections that have ended with a FIN of the client. */
  orderlyEnds = 0;
  readonly #sockets: Socket[] = [];

  constructor(kind: CheckKind, behaviour: Behaviour) {
    this.server = createServer({ allowHalfOpen: true, noDelay: true }, (raw) => {
      this.#sockets.push(raw.on("error", () => undefined));
      const hasTls = isSecure(kind) && behaviour.isRaw !== true;
      const socket = hasTls ? new TLSSocket(raw, { isServer: true, secureContext, ALPNProtocols: ["h2"] }) : raw;
      socket.on("error", () => undefined);
      socket.on("data", (bytes: Buffer) => (this.received += bytes.toString("latin1")));
      socket.on("end", () => this.orderlyEnds++);
      const serve = (): void => behaviour.serve(socket, Buffer.from(kind.reply ?? "hello\r\n", "latin1"));
      if (hasTls) socket.once("secure", serve);
      else serve();
    });
  }

  get connections(): number {
    return this.#sockets.length;
  }

  close(): void {
    this.server.close();
    for (const socket of this.#sockets) socket.destroy();
  }
}
