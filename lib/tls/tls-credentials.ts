/**
 * Credentials with which grpc-js opens TLS connections. Each new connection uses the current certificates and checks
 * that the server is a Manager of the same site; the server's host name is not checked.
 *
 * In mode `both`, the client falls back to plain text if a server does not speak TLS. The fallback is cached for
 * `PLAIN_MS`, or until a plain connection ends: a server changes its mode only by a restart, which ends them all.
 */
import { connect as connectTcp, type Socket } from "node:net";
import { connect as connectTls, type SecureContext, type TLSSocket } from "node:tls";
import { identityPath } from "../core/identity.js";
import type { Clock } from "../runtime/env.js";
import { systemCode } from "../runtime/node/file-errors.js";
import { connectionProblem } from "../rpc/grpc-status.js";
import type { TlsOptions } from "./certificate-store.js";
import { type Connected, HandshakeCredentials } from "./handshake-credentials.js";
import { checkPeer } from "./peer-check.js";

/** Time in ms after a fallback to plain text at which new connections to that server try TLS again. */
const PLAIN_MS = 10_000;

export interface TlsCredentialsOptions extends TlsOptions {
  readonly clock: Clock;
}

export class TlsCredentials extends HandshakeCredentials {
  readonly #options: TlsCredentialsOptions;
  /** Numbers of unfinished handshakes by address. */
  readonly #handshakes = new Map<string, number>();
  /** Times in ms at which servers that do not speak TLS were found, by address. */
  readonly #plain = new Map<string, number>();

  constructor(options: TlsCredentialsOptions) {
    super();
    this.#options = options;
  }

  protected async secure(address: string, socket: Socket): Promise<Connected> {
    this.#handshakes.set(address, (this.#handshakes.get(address) ?? 0) + 1);
    try {
      return await this.#connect(address, socket);
    } finally {
      const left = (this.#handshakes.get(address) ?? 1) - 1;
      if (left > 0) this.#handshakes.set(address, left);
      else this.#handshakes.delete(address);
    }
  }

  isHandshaking(address: string): boolean {
    return this.#handshakes.has(address);
  }

  async #connect(address: string, socket: Socket): Promise<Connected> {
    const nowMs = this.#options.clock.nowMs();
    if (nowMs - (this.#plain.get(address) ?? -Infinity) < PLAIN_MS) return this.#inPlainText(address, socket);
    const { remoteAddress = "", remotePort = 0 } = socket;
    try {
      return await this.#overTls(address, socket);
    } catch (caught) {
      socket.destroy();
      const isRequired = this.#options.mode === "required";
      if (isRequired && isPlainText(caught))
        throw connectionProblem(
          `${address} does not speak TLS, which this program requires: set tls there, or tls: both here until it does`,
        );
      if (isRequired || !(isPlainText(caught) || isClosed(caught))) throw caught;
    }
    const again = await tcpConnection(remoteAddress, remotePort);
    this.#plain.set(address, nowMs);
    return this.#inPlainText(address, again);
  }

  async #overTls(address: string, socket: Socket): Promise<Connected> {
    const { store, clock } = this.#options;
    const certificates = store.current;
    const secured = await tlsConnection(socket, certificates.context);
    const check = checkPeer(secured, { certificates, name: "this machine", nowMs: clock.wallMs() });
    if (check.kind === "refused") throw connectionProblem(`${address} is not trusted: ${check.problem}`);
    if (check.identity.role !== "manager")
      throw connectionProblem(
        `${address} is not trusted: it has the certificate of ${identityPath(check.identity)}, not of a Manager`,
      );
    return { socket: secured, secure: true };
  }

  #inPlainText(address: string, socket: Socket): Connected {
    socket.once("close", () => this.#plain.delete(address));
    return { socket, secure: false };
  }
}

function tlsConnection(socket: Socket, secureContext: SecureContext): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    const secured = connectTls({
      socket,
      secureContext,
      ALPNProtocols: ["h2"],
      rejectUnauthorized: false, // `checkPeer` decides, and says why
      checkServerIdentity: () => undefined,
    });
    // Node.js and grpc-js would decode the certificate three more times, which takes longer than the handshake. The
    // results are unused: `checkPeer` decodes the certificate itself.
    Object.assign(secured, { getPeerCertificate: () => ({}) });
    secured.once("secureConnect", () => resolve(secured));
    secured.on("error", reject); // never removed: a later error is harmless, because "close" follows
  });
}

function tcpConnection(host: string, port: number): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = connectTcp({ host, port, noDelay: true }, () => resolve(socket));
    socket.on("error", reject);
  });
}

/** True if the answer to the handshake was not TLS. */
const isPlainText = (caught: unknown): boolean =>
  ["ERR_SSL_WRONG_VERSION_NUMBER", "ERR_SSL_PACKET_LENGTH_TOO_LONG"].includes(String(systemCode(caught)));

/**
 * True if the connection was closed during the handshake. A plain-text server may close it before its first bytes
 * reach the client.
 */
const isClosed = (caught: unknown): boolean => ["ECONNRESET", "EPIPE"].includes(String(systemCode(caught)));
