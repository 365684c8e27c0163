/**
 * Server port for TLS, and for plain text too if the mode is `both`. The first byte of a connection tells them apart: a
 * TLS handshake begins with 0x16, HTTP/2 with "P".
 *
 *     connection --0x16--> TLS handshake --> checkPeer --accepted--> accept(socket, identity)
 *         |                     |                |__ refused, also by the filter --> Refusals
 *         |                     |__ SNI is ENROLMENT_SERVER_NAME --> UnauthenticatedServer
 *         |__ other --> both: accept(socket, null); required: Refusals
 */
import { createServer, type Server, type Socket } from "node:net";
import { constants } from "node:crypto";
import { createServer as createTlsServer, type Server as TlsServer, type TLSSocket } from "node:tls";
import { type Identity, identityPath } from "../core/identity.js";
import type { CallerFilter, Clock, Handler, Log } from "../runtime/env.js";
import { keyText } from "./key-proof.js";
import type { HostPort } from "../runtime/node/address.js";
import { listen } from "../runtime/node/listen.js";
import { grantorOf } from "./role-keys.js";
import { generationOf, grantIn, isCredential } from "./ca.js";
import type { TlsOptions } from "./certificate-store.js";
import type { Certificates } from "./certificates.js";
import { checkPeer } from "./peer-check.js";
import { Refusals } from "./refusals.js";
import { UnauthenticatedServer, ENROLMENT_SERVER_NAME } from "./unauthenticated-server.js";

const TLS_HANDSHAKE = 0x16;
/** Time limit in ms for the first byte, and again for the handshake. */
const HANDSHAKE_MS = 10_000;
/** Interval in ms in which the same problem of the same address is logged once. */
const LOG_AGAIN_MS = 60_000;
const LOGGED_MAX = 1_000;
/** Time in ms that a connection stays open after its key is revoked, so that pending answers still arrive. */
const LAST_ANSWERS_MS = 1_000;

export interface TlsListenerOptions extends TlsOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly unauthenticatedHandlers: readonly Handler[];
  readonly filter: CallerFilter | undefined;
  /** Receives each accepted connection; `identity` is null for plain text. */
  readonly accept: (socket: Socket, identity: Identity | null) => void;
}

export class TlsListener {
  readonly #options: TlsListenerOptions;
  readonly #server: Server;
  readonly #tls: TlsServer;
  readonly #refusals = new Refusals();
  readonly #unauthenticated: UnauthenticatedServer;
  /** Connections that have not sent their first byte yet. */
  readonly #waiting = new Set<Socket>();
  /** Connections that the filter has admitted. */
  readonly #admitted = new Map<Socket, Identity>();
  readonly #logged = new Map<string, number>();
  #certificates: Certificates;

  constructor(options: TlsListenerOptions) {
    this.#options = options;
    this.#certificates = options.store.current;
    this.#unauthenticated = new UnauthenticatedServer(options.unauthenticatedHandlers, options.clock, options.log);
    this.#server = createServer({ noDelay: true }, (socket) => this.#connected(socket));
    this.#tls = createTlsServer({
      ...serverContext(this.#certificates),
      ALPNProtocols: ["h2", "http/1.1"],
      handshakeTimeout: HANDSHAKE_MS,
      requestCert: true,
      rejectUnauthorized: false, // `Refusals` tells the caller why
    });
    options.filter?.onChange(() => this.#closeRefused());
    this.#tls.on("secureConnection", (socket) => this.#secured(socket));
    this.#tls.on("tlsClientError", (error: NodeJS.ErrnoException, socket) => {
      const address = socket.remoteAddress ?? "";
      socket.destroy(); // Node.js leaves the socket open after a handshake timeout
      if (error.code?.startsWith("ERR_SSL_") === true)
        this.#note(address, `no TLS connection: ${error.message.trim()}`);
    });
  }

  /** Resolves with the port. */
  listen(address: HostPort): Promise<number> {
    return listen(this.#server, address);
  }

  /** Stops accepting connections. Those already passed to `accept` stay open. */
  stop(): void {
    this.#server.close();
    this.#refusals.stop();
    this.#unauthenticated.stop();
    for (const socket of this.#waiting) socket.destroy();
  }

  #connected(socket: Socket): void {
    this.#waiting.add(socket);
    socket.on("error", () => undefined); // "close" follows
    socket.on("close", () => this.#waiting.delete(socket));
    socket.setTimeout(HANDSHAKE_MS, () => socket.destroy());
    socket.once("readable", () => {
      const bytes = socket.read(socket.readableLength) as Buffer | null; // as one chunk, see `whenProtocolKnown`
      if (bytes === null) return; // closed without a byte, as by a probe
      this.#waiting.delete(socket);
      socket.setTimeout(0);
      socket.unshift(bytes);
      if (bytes[0] === TLS_HANDSHAKE) this.#startTls(socket);
      else this.#plain(socket);
    });
  }

  #startTls(socket: Socket): void {
    const { current } = this.#options.store;
    if (current !== this.#certificates) {
      this.#certificates = current;
      this.#tls.setSecureContext(serverContext(current));
    }
    this.#tls.emit("connection", socket);
  }

  #secured(socket: TLSSocket): void {
    socket.on("error", () => undefined); // "close" follows
    if (socket.servername === ENROLMENT_SERVER_NAME) {
      this.#unauthenticated.accept(socket);
      return;
    }
    const { clock, filter } = this.#options;
    const name = identityPath(this.#certificates.identity);
    const check = checkPeer(socket, { certificates: this.#certificates, name, nowMs: clock.wallMs() });
    const refuse = (problem: string): void => {
      this.#note(socket.remoteAddress ?? "", problem);
      this.#refusals.refuse(socket, `${name} refuses this program: ${problem}`);
    };
    if (check.kind === "refused") refuse(check.problem);
    else if (filter === undefined) this.#accept(socket, check.identity);
    else {
      const key = keyText(check.publicKey);
      const identity = {
        ...check.identity,
        key: grantorOf(grantIn(check.certificate), check.identity.role, key) ?? key,
        generation: generationOf(check.certificate),
        isCredential: isCredential(check.certificate),
      };
      const problem = filter.refusal(identity);
      if (problem === null) this.#admit(socket, identity);
      else refuse(problem);
    }
  }

  #admit(socket: Socket, identity: Identity): void {
    this.#admitted.set(socket, identity);
    socket.once("close", () => this.#admitted.delete(socket));
    this.#accept(socket, identity);
  }

  #closeRefused(): void {
    for (const [socket, identity] of this.#admitted)
      if (this.#options.filter?.refusal(identity)) setTimeout(() => socket.destroy(), LAST_ANSWERS_MS).unref();
  }

  #plain(socket: Socket): void {
    if (this.#options.mode === "both") {
      this.#accept(socket, null);
      return;
    }
    this.#note(socket.remoteAddress ?? "", "it speaks plain text");
    const problem = `${identityPath(this.#certificates.identity)} accepts only TLS`;
    this.#refusals.refuse(
      socket,
      `${problem}: give this program certificates, with the settings tls and certificates, or ananta --certificates FOLDER`,
      `${problem}: use https:// and a certificate of the site, as with curl --cacert, --cert and --key; see docs/reference/api.md`,
    );
  }

  #accept(socket: Socket, identity: Identity | null): void {
    const { accept, accepted } = this.#options;
    const kind = identity === null ? "plain" : "encrypted";
    accepted[kind]++;
    socket.once("close", () => accepted[kind]--);
    accept(socket, identity);
  }

  #note(address: string, problem: string): void {
    const nowMs = this.#options.clock.nowMs();
    const key = `${address} ${problem}`;
    if (nowMs - (this.#logged.get(key) ?? -Infinity) < LOG_AGAIN_MS) return;
    if (this.#logged.size >= LOGGED_MAX) this.#logged.clear();
    this.#logged.set(key, nowMs);
    this.#options.log.warn("a connection was refused", { machine: address, problem });
  }
}

/** TLS session resumption is off, so every connection presents a certificate that is valid now. */
const serverContext = ({ contextOptions }: Certificates) => ({
  ...contextOptions,
  secureOptions: constants.SSL_OP_NO_TICKET,
});
