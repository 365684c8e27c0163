/**
 * TLS for health checks, with Node's implementation over a byte stream instead of a socket. Certificates are not
 * verified: a check tests whether the service answers, and backends behind a load balancer rarely have a certificate
 * for their own address.
 */
import { Duplex } from "node:stream";
import { connect, DEFAULT_CIPHERS } from "node:tls";
import { CLOSED_WITHOUT_ANSWER, type TlsEvents, type TlsSession } from "./health-checker.js";

/** Returns the SNI name for a Host header, without port and final dot; null for an IP address (RFC 6066 §3). */
export function serverNameOf(host: string): string | null {
  const name = /^([^:]*?)\.?(:[0-9]*)?$/.exec(host)?.[1] ?? "";
  return /[a-z]/i.test(name) ? name : null;
}

export function openTls(host: string | null, alpn: string | null, events: TlsEvents): TlsSession {
  let isOver = false;
  const wire = new Duplex({
    read: () => undefined,
    write(chunk: Uint8Array, _encoding, done) {
      if (!isOver) events.transmit(Uint8Array.from(chunk));
      done();
    },
  });
  const servername = serverNameOf(host ?? "");
  const session = connect({
    socket: wire,
    rejectUnauthorized: false,
    // Old backends may have short DH keys, or fail on a post-quantum key share, which needs a second segment.
    ciphers: `${DEFAULT_CIPHERS}:@SECLEVEL=1`,
    ecdhCurve: "X25519:P-256:X448:P-521:P-384:ffdhe2048:ffdhe3072:ffdhe4096:ffdhe6144:ffdhe8192:X25519MLKEM768",
    ...(servername === null ? {} : { servername }),
    ...(alpn === null ? {} : { ALPNProtocols: [alpn] }),
  });
  let onSent: (() => void) | null = null;
  function report(event?: () => void): void {
    const sent = onSent;
    onSent = null;
    for (const each of [sent, event]) if (!isOver) each?.();
  }
  const fail = (reason: string): void => report(() => events.failed(reason));
  session.on("secureConnect", () => report(() => events.secured()));
  session.on("data", (bytes: Uint8Array) => report(() => events.plain(Uint8Array.from(bytes))));
  session.on("error", (error: Error & { code?: string }) => fail(`TLS: ${error.code ?? error.message}`));
  session.on("end", () => fail(CLOSED_WITHOUT_ANSWER));
  return {
    received: (bytes) => void wire.push(bytes),
    closed: () => void wire.push(null),
    send: (bytes, sent) => {
      onSent = sent;
      session.write(bytes, () => report());
    },
    end: () => {
      isOver = true;
      session.destroy();
      wire.destroy();
    },
  };
}
