/**
 * Clients that send damaged bytes, never finish a request or never read an answer, at the listeners of this process. An
 * uncaught error, which would end a Manager, fails the run.
 */
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { type ClientHttp2Session, type ClientHttp2Stream, connect as connectHttp2 } from "node:http2";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect as connectTls } from "node:tls";
import { gzipSync } from "node:zlib";
import { afterAll, describe, expect, onTestFinished, test } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { createRandom } from "../../lib/core/random.js";
import { bidi, unary } from "../../lib/runtime/env.js";
import { HealthServer } from "../../lib/runtime/health-http.js";
import { type HttpCall, jsonAnswer } from "../../lib/rpc/http.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { errorOf, statusOf } from "../../lib/rpc/grpc-status.js";
import { listenForQueries } from "../../lib/runtime/node/query-listener.js";
import type { TlsMode } from "../../lib/tls/settings.js";
import { textCodec } from "../kit/network-contract.js";
import { TestCa } from "../kit/test-certificates.js";
import { DEADLINE_MS, eventually } from "../kit/until.js";
import { testSeed } from "../kit/virtual-world.js";

const ECHO = { path: "/test.v1.Odd/Echo", kind: "unary", request: textCodec, response: textCodec } as const;
const LARGE = { ...ECHO, path: "/test.v1.Odd/Large" };
const CHAT = { ...ECHO, path: "/test.v1.Odd/Chat", kind: "bidi" } as const;
const MEGABYTE = 1_048_576;
const large = { text: "x".repeat(MEGABYTE) };

const random = createRandom(testSeed("odd-clients"));
const folder = mkdtempSync(join(tmpdir(), "ananta-odd-"));
afterAll(() => rmSync(folder, { recursive: true }));
const site = await TestCa.create(folder);
const manager = await site.issue("spiffe://site-a/manager/1");
const anna = await site.issue("spiffe://site-a/tenant/shop/anna");

async function serve(tls: TlsMode) {
  const env = createNodeEnv({ logLevel: "silent", tls: { tls, certificates: manager } });
  const handlers = [
    unary(ECHO, async (request) => request),
    unary(LARGE, async () => large),
    bidi(CHAT, (stream) => {
      const message = ({ text }: { readonly text: string }): void => {
        if (text === "defect") throw new TypeError("a defect of the handler");
        stream.send(text === "large" ? large : { text: "" });
      };
      stream.listen({ message, closed: () => undefined });
    }),
  ];
  const http = async (call: HttpCall): Promise<void> => call.answer(jsonAnswer(200, {}));
  const server = await env.network.serve("127.0.0.1:0", handlers, { http });
  const channel = env.network.connect(server.address);
  onTestFinished(async () => {
    channel.close();
    await server.stop(0);
    env.tls?.store.stop();
  });
  const echo = async (): Promise<string> =>
    (await channel.call(ECHO, { text: "hi" }, { deadlineMs: DEADLINE_MS })).text;
  return { port: Number(server.address.split(":")[1]), channel, echo };
}

function framed(message: Uint8Array, { length = message.length, isCompressed = false } = {}): Buffer {
  const prefix = Buffer.from([isCompressed ? 1 : 0, 0, 0, 0, 0]);
  prefix.writeUInt32BE(length, 1);
  return Buffer.concat([prefix, message]);
}

function sessionOfAnna(port: number): ClientHttp2Session {
  const [key, cert] = ["node.key", "node.crt"].map((name) => readFileSync(join(anna, name)));
  const session = connectHttp2(`https://127.0.0.1:${port}`, { key, cert, rejectUnauthorized: false });
  onTestFinished(() => session.destroy());
  return session.on("error", () => undefined);
}

const open = (session: ClientHttp2Session, path: string, headers = {}): ClientHttp2Stream =>
  session
    .request({ ":method": "POST", ":path": path, "content-type": "application/grpc", ...headers })
    .on("error", () => undefined);

describe("a tenant holds at most 64 MB on all its connections, and others are served meanwhile", () => {
  const zeros = framed(gzipSync(Buffer.alloc(4 * MEGABYTE - 1)), { isCompressed: true });
  const askForLarge = framed(textCodec.encode({ text: "large" }));
  const cases: readonly [string, number, number, (session: ClientHttp2Session) => ClientHttp2Stream][] = [
    [
      "requests that stop halfway",
      40,
      15,
      (on) => written(open(on, ECHO.path), framed(Buffer.alloc(9), { length: 4 * MEGABYTE })),
    ],
    ["small requests that inflate", 40, 15, (on) => written(open(on, ECHO.path, { "grpc-encoding": "gzip" }), zeros)],
    ["answers that it does not read", 100, 63, (on) => open(on, LARGE.path).end(framed(Buffer.alloc(0)))],
    [
      "a stream that it does not read",
      1,
      0,
      (on) => written(open(on, CHAT.path), Buffer.concat(Array(100).fill(askForLarge))),
    ],
    ["calls without a request", 4_400, 4_096, (on) => open(on, ECHO.path)],
  ];
  const written = (stream: ClientHttp2Stream, bytes: Buffer): ClientHttp2Stream => {
    stream.write(bytes);
    return stream;
  };

  test.each(cases)("%s", async (_what, count, keptMax, begin) => {
    const { port, echo } = await serve("required");
    const sessions = [sessionOfAnna(port), sessionOfAnna(port)];
    const streams = Array.from({ length: count }, (_, at) => begin(sessions[at % 2]!));
    const kept = (): number => streams.filter(({ closed }) => !closed).length;
    await eventually(() => expect(kept()).toBeLessThanOrEqual(keptMax));
    expect(kept()).toBeGreaterThanOrEqual(keptMax / 2);
    expect(await echo()).toBe("hi");
  });

  test("but any amount passes through a stream", async () => {
    const stream = open(sessionOfAnna((await serve("required")).port), CHAT.path);
    for (let count = 0; count < 80; count++) {
      stream.write(framed(textCodec.encode(large)));
      await once(stream, "data");
    }
    expect(stream.closed).toBe(false);
  });
});

test("a defect in the handler of a stream ends that stream only", async () => {
  const { channel, echo } = await serve("off");
  const stream = channel.open(CHAT);
  stream.send({ text: "defect" });
  const error = await new Promise((closed) => stream.listen({ message: () => undefined, closed }));
  expect([error, await echo()]).toMatchObject([{ code: "INTERNAL" }, "hi"]);
});

test("odd headers are answered", async () => {
  const { port, echo } = await serve("required");
  const session = sessionOfAnna(port);
  const names = [
    "grpc-timeout",
    "grpc-encoding",
    "grpc-accept-encoding",
    "content-type",
    "a-bin",
    "ananta-call",
    "te2",
  ];
  const values = ["", "0n", "-1S", "99999999H", "gzip", "constructor", "__proto__", "%", "é", "1", "x".repeat(9_000)];
  for (let count = 0; count < 200; count++) {
    const headers = { [names[random.below(names.length)]!]: values[random.below(values.length)] };
    const stream = open(session, [ECHO.path, "/", "/constructor"][random.below(3)]!, headers).resume();
    stream.end(framed(Buffer.from("odd"), { isCompressed: random.below(2) === 0 }));
    await new Promise((closed) => stream.once("close", closed));
  }
  expect(await echo()).toBe("hi");
});

describe("damaged bytes", () => {
  const frame = (type: number, flags: number, stream: number, payload: Buffer): Buffer =>
    Buffer.concat([Buffer.from([0, 0, payload.length, type, flags, 0, 0, 0, stream]), payload]);
  const fields = { ":method": "POST", ":scheme": "http", ":authority": "a", ":path": ECHO.path };
  const literals = Object.entries({ ...fields, "content-type": "application/grpc" }).map(
    ([name, value]) => `\0${String.fromCharCode(name.length)}${name}${String.fromCharCode(value.length)}${value}`,
  );
  const call = (stream: number): Buffer[] => [
    frame(1, 4, stream, Buffer.from(literals.join(""))),
    frame(0, 1, stream, framed(textCodec.encode({ text: "hi" }))),
  ];
  /** Preface, settings, a call that is reset at once, and another call (RFC 9113). */
  const GRPC = Buffer.concat([
    Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    frame(4, 0, 0, Buffer.alloc(0)),
    ...call(1),
    frame(3, 0, 1, Buffer.from([0, 0, 0, 8])),
    ...call(3),
  ]);

  /** The same calls with another content type, and two of HTTP/1.1. */
  const HTTP2 = Buffer.from(GRPC.toString("latin1").replaceAll("/grpc", "/json"), "latin1");
  const HTTP1 = Buffer.from("PUT /a HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}".repeat(2));

  /** Sends `sample` many times, with some bytes changed and sometimes cut off. */
  async function sendDamaged(sample: Buffer, connectOnce: () => Socket): Promise<void> {
    for (let count = 0; count < 120; count++) {
      const bytes = Buffer.from(sample);
      for (let changes = random.below(4); changes > 0; changes--) bytes[random.below(bytes.length)] = random.below(256);
      const socket = connectOnce().on("error", () => undefined);
      socket.resume().end(bytes.subarray(0, random.below(3) === 0 ? random.below(bytes.length) : bytes.length));
      socket.setTimeout(20, () => socket.destroy());
      await new Promise((closed) => socket.once("close", closed));
    }
  }

  test.each(["off", "both", "required"] as const)("leave a gRPC server with tls: %s working", async (mode) => {
    const { port, echo } = await serve(mode);
    for (const sample of [GRPC, HTTP2, HTTP1]) await sendDamaged(sample, () => connect(port, "127.0.0.1"));
    await sendDamaged(Buffer.from("16030100200100001c0303".padEnd(74, "0"), "hex"), () => connect(port, "127.0.0.1"));
    await sendDamaged(GRPC, () => connectTls({ port, host: "127.0.0.1", rejectUnauthorized: false }));
    expect(await echo()).toBe("hi");
  });

  test("leave an HTTP server working", async () => {
    const server = new HealthServer(() => ({ ok: true, json: "{}" }));
    await server.listen("127.0.0.1:0");
    onTestFinished(() => server.stop());
    const request = Buffer.from("GET /health/a%20b?c HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx".repeat(2));
    await sendDamaged(request, () => connect(server.port, "127.0.0.1"));
    expect((await fetch(`http://127.0.0.1:${server.port}/health/web`)).status).toBe(200);
  });

  test("leave the TCP port of DNS working", async () => {
    const { log } = createNodeEnv({ logLevel: "silent" });
    const listener = await listenForQueries("127.0.0.1:0", (message) => Buffer.from(message), log);
    onTestFinished(() => listener.stop());
    const connectOnce = (): Socket => connect(Number(listener.address.split(":")[1]), "127.0.0.1");
    await sendDamaged(Buffer.from("\0\x03one\0\0\0\x03two"), connectOnce);
    const socket = connectOnce();
    socket.write("\0\x02hi");
    expect(String(await once(socket, "data"))).toBe("\0\x02hi");
  });
});

test.each(["x", " ", '"', "ü", "\u{1f600}", "\ud800", "%+,"])(
  "an error full of %j fits into 8 kB of trailers",
  (part) => {
    const problems = Array.from({ length: 50 }, (_, object) => ({ object, message: part.repeat(60) }));
    const facts = { problems: JSON.stringify(problems), problemCount: 50 };
    const status = statusOf(new AnantaError("INVALID_ARGUMENT", part.repeat(9_000), facts));
    const trailers = {
      ":status": "200",
      "content-type": "application/grpc+proto",
      date: "Thu, 01 Jan 2026 00:00:00 GMT",
      "grpc-status": status.code,
      "grpc-message": encodeURI(status.details),
      ...status.metadata.getMap(),
    };
    const sizes = Object.entries(trailers).map(([name, value]) => name.length + String(value).length + 32); // RFC 9113 §6.5.2
    expect(sizes.reduce((sum, size) => sum + size)).toBeLessThanOrEqual(8_192);
    const received = errorOf(status, "")?.facts ?? {};
    const listed = JSON.parse(String(received["problems"])) as unknown[];
    expect([received["problemCount"], listed.slice(0, 5)]).toEqual([50, problems.slice(0, 5)]);
  },
);
