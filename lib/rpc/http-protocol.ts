/**
 * Distinguishes gRPC from other HTTP on one port.
 *
 *     connection --"GET", "PUT", ...--> HTTP/1.1 ------------------------> HTTP API
 *         |__ "PRI", or ALPN h2 ------> HTTP/2 --other content types ----> HTTP API
 *                                         |______application/grpc -------> gRPC
 */
import type { IncomingHttpHeaders } from "node:http2";
import type { Socket } from "node:net";
import type { TLSSocket } from "node:tls";

/** Time limit in ms for the first bytes. */
const FIRST_BYTES_MS = 10_000;
/** First bytes of the HTTP/2 preface (RFC 9113 §3.4). No HTTP/1.1 method is shorter, so three bytes decide. */
const PREFACE = "PRI";

export const isGrpc = (headers: IncomingHttpHeaders): boolean =>
  headers["content-type"]?.startsWith("application/grpc") === true;

/**
 * Calls `known` once, unless the connection ends or stays silent. No bytes are consumed. Other protocols count as
 * HTTP/2, because an HTTP/2 reply shows a TLS client that this port uses plain text.
 */
export function whenProtocolKnown(socket: Socket, known: (isHttp1: boolean) => void): void {
  if ((socket as Partial<TLSSocket>).alpnProtocol === "h2") {
    known(false); // at once, so that no decrypted chunks pile up (see below)
    return;
  }
  const close = (): void => void socket.destroy();
  const look = (): void => {
    // All goes back as one chunk: Node.js crashes if a first chunk ends the HTTP/2 session, and another one waits.
    const bytes = socket.read(Math.max(PREFACE.length, socket.readableLength)) as Buffer | null;
    if (bytes === null) return;
    socket.off("readable", look).off("timeout", close).setTimeout(0);
    if (bytes.length < PREFACE.length) {
      close(); // the connection has ended
      return;
    }
    socket.unshift(bytes);
    const start = bytes.toString("latin1", 0, PREFACE.length);
    known(start !== PREFACE && /^[A-Z]+$/.test(start));
  };
  socket.on("error", () => undefined); // "close" follows
  socket.setTimeout(FIRST_BYTES_MS, close).on("readable", look);
}
