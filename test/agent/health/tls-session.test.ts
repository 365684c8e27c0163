/** The TLS handshake of health checks, with old and new backends on loopback. */
import { once } from "node:events";
import { type AddressInfo, connect } from "node:net";
import { createServer, type TlsOptions } from "node:tls";
import { expect, onTestFinished, test } from "vitest";
import { openTls } from "../../../agent/health/tls-session.js";
import { CERTIFICATE, KEY } from "./check-kit.js";

/** Payload of a segment of `tcp-attempt.ts`. */
const SEGMENT_BYTES = 1_200;

test.each<[string, TlsOptions]>([
  ["TLS 1.2", { maxVersion: "TLSv1.2", ecdhCurve: "P-256" }],
  ["only a large DH group", { minVersion: "TLSv1.3", ecdhCurve: "ffdhe4096" }],
  ["only a post-quantum key exchange", { minVersion: "TLSv1.3", ecdhCurve: "X25519MLKEM768" }],
])("a check reaches a backend with %s, and its ClientHello fits a segment", async (_, options) => {
  const server = createServer({ cert: CERTIFICATE, key: KEY, ...options }, (client) => client.end("up"));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const socket = connect((server.address() as AddressInfo).port, "127.0.0.1");
  const outcome = Promise.withResolvers<string>();
  const sent: number[] = [];
  const tls = openTls("example.com", null, {
    transmit: (bytes) => {
      sent.push(bytes.length);
      socket.write(bytes);
    },
    secured: () => undefined,
    plain: (bytes) => outcome.resolve(Buffer.from(bytes).toString()),
    failed: outcome.resolve,
  });
  socket.on("data", (bytes: Buffer) => tls.received(bytes));
  onTestFinished(() => {
    tls.end();
    socket.destroy();
    server.close();
  });
  expect(await outcome.promise).toBe("up");
  expect(sent[0]).toBeLessThan(SEGMENT_BYTES);
});
