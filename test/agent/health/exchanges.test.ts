// The bytes of checks by gRPC, DNS and HTTP. gRPC meets a real server on loopback.
import { connect } from "node:net";
import { Server, ServerCredentials } from "@grpc/grpc-js";
import { type Answer, decode, encode } from "dns-packet";
import { HealthImplementation } from "grpc-health-check";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { EXCHANGES } from "../../../agent/health/exchanges.js";
import { openTls, serverNameOf } from "../../../agent/health/tls-session.js";
import type { CheckOutcome } from "../../../lib/core/http-check.js";
import type { HealthCheckItem } from "../../../lib/dataplane/host-items.js";
import { CERTIFICATE, KEY, healthCheckItem } from "./check-kit.js";

const LONG_NAME = "x".repeat(250);
const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);
const textOf = (outcome: CheckOutcome | null): string => (outcome?.ok === true ? "up" : (outcome?.reason ?? "waits"));

describe.each(["grpc", "grpcs"] as const)("a %s check", (protocol) => {
  const server = new Server();
  let port = 0;
  beforeAll(async () => {
    new HealthImplementation({ "": "SERVING", cart: "NOT_SERVING", [LONG_NAME]: "SERVING" }).addToServer(server);
    const pair = { private_key: Buffer.from(KEY), cert_chain: Buffer.from(CERTIFICATE) };
    const credentials =
      protocol === "grpc" ? ServerCredentials.createInsecure() : ServerCredentials.createSsl(null, [pair]);
    port = await new Promise((resolve) =>
      server.bindAsync("127.0.0.1:0", credentials, (_error, bound) => resolve(bound)),
    );
  });
  afterAll(() => server.forceShutdown());

  /** Judges the answer after each of its bytes. */
  function call(fields: Partial<HealthCheckItem>): Promise<string> {
    const exchange = EXCHANGES[protocol](healthCheckItem({ protocol, port, ...fields }), "127.0.0.1", 0);
    const socket = connect(port, "127.0.0.1");
    return new Promise<string>((resolve) => {
      const received: number[] = [];
      const plain = (bytes: Uint8Array): void => {
        for (const byte of bytes) {
          received.push(byte);
          const outcome = exchange.judge(Uint8Array.from(received));
          if (outcome !== null) resolve(textOf(outcome));
        }
      };
      if (protocol === "grpc") socket.on("data", plain).write(exchange.request);
      else {
        const transmit = (bytes: Uint8Array): void => void socket.write(bytes);
        const tls = openTls(null, "h2", {
          transmit,
          secured: () => tls.send(exchange.request, () => undefined),
          plain,
          failed: resolve,
        });
        socket.on("data", (bytes: Buffer) => tls.received(bytes)).on("close", () => tls.end());
      }
    }).finally(() => socket.destroy());
  }

  it.each([
    ["the whole server", {}, "up"],
    ["long names", { service: LONG_NAME, host: LONG_NAME }, "up"],
    ["a service that does not serve", { service: "cart" }, "gRPC: NOT_SERVING"],
    [
      "an unknown service",
      { service: "shop" },
      "gRPC: the call fails; the server may lack this service or the health protocol",
    ],
  ])("asks for %s", async (_name, fields, text) => {
    expect(await call(fields)).toBe(text);
  });

  it.each([
    ["that spares the call", [0, 0, 0, 1, 0, 0, 0, 0], "waits"],
    ["that spares all calls", [127, 255, 255, 255, 0, 0, 0, 0], "waits"],
    ["before the call", [0, 0, 0, 0, 0, 0, 0, 0], "gRPC: the server refuses the call"],
    ["with an error", [0, 0, 0, 1, 0, 0, 0, 2], "gRPC: the server refuses the call"],
    ["that is cut short", [0, 0, 0, 1], "gRPC: the server refuses the call"],
  ])("judges a GOAWAY %s", (_name, payload, text) => {
    const { judge } = EXCHANGES[protocol](healthCheckItem({ protocol }), "10.0.0.1", 0);
    const settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    expect(textOf(judge(Uint8Array.of(...settings, 0, 0, payload.length, 7, 0, 0, 0, 0, 0, ...payload)))).toBe(text);
  });

  it("names an answer of HTTP/1", () => {
    const { judge } = EXCHANGES[protocol](healthCheckItem({ protocol }), "10.0.0.1", 0);
    expect(textOf(judge(bytesOf("HTTP/1.1 400 Bad Request\r\n")))).toBe("the answer is not HTTP/2");
  });
});

describe("a DNS check", () => {
  const ID = 7;
  const dns = (fields: Partial<HealthCheckItem>) =>
    EXCHANGES.dns(healthCheckItem({ protocol: "dns", ...fields }), "", ID);
  const answer = (flags: number, answers: Answer[] = [], id = ID) => encode({ type: "response", id, flags, answers });
  const address: Answer = { type: "A", name: "app.lan", data: "10.9.9.9" };
  const [NXDOMAIN, REFUSED] = [3, 5];

  it("asks for the name and the type", () => {
    const { questions, flag_rd } = decode(Buffer.from(dns({ query: "app.lan", queryType: "SOA" }).request));
    expect([questions, flag_rd]).toEqual([[{ name: "app.lan", type: "SOA", class: "IN" }], true]);
  });

  it.each([
    [{ query: "app.lan" }, answer(0, [address]), "up"],
    [{ query: "app.lan", queryType: "AAAA" }, answer(0, [address]), "DNS: app.lan has no record of type AAAA"],
    [{ query: "app.lan" }, answer(NXDOMAIN), "DNS: NXDOMAIN"],
    [{ query: "app.lan" }, answer(REFUSED), "DNS: REFUSED"],
    [{}, answer(REFUSED), "up"],
    [{}, answer(0, [], ID + 1), "the answer is not DNS"],
    [{}, dns({}).request, "the answer is not DNS"],
    [{}, bytesOf("hello"), "the answer is not DNS"],
  ])("with %j judges an answer (%#)", (fields, received, text) => {
    expect(textOf(dns(fields).judge(received))).toBe(text);
  });
});

it.each([
  ["HTTP/1.1 200 OK\r\n\r\nrole: primary", "up"],
  ["HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\npri\r\n4\r\nmary\r\n", "up"],
  ["HTTP/1.1 200 OK\r\nServer: primary\r\n\r\nreplica", "waits"],
  ["HTTP/1.1 503 -\r\n\r\nprimary", "status 503"],
])("an HTTP check with expectText reads the body of %j", (answer, text) => {
  const { judge } = EXCHANGES.http(healthCheckItem({ protocol: "http", expectText: "primary" }), "10.0.0.1", 0);
  expect(textOf(judge(bytesOf(answer)))).toBe(text);
});

it.each([
  ["bare line feeds", "HTTP/1.0 200 OK\n\nsynced\n", "up"],
  ["both kinds of line ends", "HTTP/1.0 200 OK\r\nServer: a\n\r\nsynced", "up"],
  ["the text only in a header", "HTTP/1.0 200 OK\nState: synced\n\n", "waits"],
  ["the text only in a header behind hints", "HTTP/1.1 103 \r\n\r\nHTTP/1.1 200 \r\nState: synced\r\n\r\n", "waits"],
  [
    "chunks behind hints",
    "HTTP/1.1 103 \r\n\r\nHTTP/1.1 200 \r\nTransfer-Encoding: chunked\r\n\r\n2\r\nsy\r\n4\r\nnced\r\n",
    "up",
  ],
])("an HTTP check looks for its text in the body of an answer with %s", (_name, answer, text) => {
  const exchange = EXCHANGES.http(healthCheckItem({ protocol: "http", expectText: "synced" }), "10.0.0.1", 0);
  expect(textOf(exchange.judge(bytesOf(answer)))).toBe(text);
});

it.each([
  ["shop.example", "shop.example"],
  ["shop.example:8443", "shop.example"],
  ["shop.example.:8443", "shop.example"],
  ["10.0.0.1:8443", null],
  ["fd00::a", null],
  ["", null],
])("the host %j has the name %j in TLS", (host, name) => {
  expect(serverNameOf(host)).toBe(name);
});
