/** HTTP/1.1 and HTTP/2 beside gRPC on one port of loopback. */
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { type IncomingMessage, request as requestHttp } from "node:http";
import { connect as connectHttp2, type IncomingHttpHeaders } from "node:http2";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { text as textOf } from "node:stream/consumers";
import { connect as connectTls } from "node:tls";
import { afterAll, describe, expect, onTestFinished, test } from "vitest";
import { identityPath } from "../../lib/core/identity.js";
import { type CallerFilter, unary } from "../../lib/runtime/env.js";
import { type HttpCall, jsonAnswer } from "../../lib/rpc/http.js";
import { keyText } from "../../lib/tls/key-proof.js";
import { createNodeEnv, nodeClock } from "../../lib/runtime/node/env.js";
import { GrpcServer } from "../../lib/rpc/grpc-server.js";
import { MEGABYTE } from "../../lib/rpc/memory-limit.js";
import type { TlsMode } from "../../lib/tls/settings.js";
import { textCodec } from "../kit/network-contract.js";
import { TestCa } from "../kit/test-certificates.js";
import { DEADLINE_MS, eventually } from "../kit/until.js";

const ECHO = { path: "/test.v1.Http/Echo", kind: "unary", request: textCodec, response: textCodec } as const;

const folder = mkdtempSync(join(tmpdir(), "ananta-http-"));
afterAll(() => rmSync(folder, { recursive: true }));
const site = await TestCa.create(folder);
const manager = await site.issue("spiffe://site-a/manager/1");
const anna = await site.issue("spiffe://site-a/operator/anna");
const ofOtherCa = await (await TestCa.create(join(folder, "other"))).issue("spiffe://site-a/operator/eve");

/** A server with 12 MB for calls. It answers "/held" never, and "/stream" for as long as its caller reads. */
async function serve(tls: TlsMode, clock = nodeClock) {
  const env = createNodeEnv({ logLevel: "silent", tls: { tls, certificates: manager } });
  const refused = new Set<string | undefined>();
  let changed = (): void => undefined;
  const filter: CallerFilter = {
    refusal: ({ key }) => (refused.has(key) ? "server web3 was removed" : null),
    onChange: (listener) => void (changed = listener),
  };
  const revoke = (key: string): void => {
    refused.add(key);
    changed();
  };
  const calls: HttpCall[] = [];
  const state = { isBlocked: false };
  const http = async (call: HttpCall): Promise<void> => {
    calls.push(call);
    const who = call.identity === null ? "plain text" : identityPath(call.identity);
    if (call.target === "/") call.answer(jsonAnswer(200, { who, bytes: call.body.length }));
    if (call.target === "/large") call.answer({ status: 200, headers: {}, body: "x".repeat(8 * MEGABYTE) });
    if (call.target !== "/stream") return;
    const fill = (): void => {
      while (!call.signal.aborted && output.write("x".repeat(10_000))) state.isBlocked = false;
      state.isBlocked = true;
    };
    const output = call.begin({}, fill);
    fill();
  };
  const options = {
    clock,
    log: env.log,
    tls: env.tls,
    filter,
    publicServices: null,
    callBytesMax: 12 * MEGABYTE,
  };
  const server = new GrpcServer({ ...options, http, handlers: [unary(ECHO, async (request) => request)] });
  await server.bind({ host: "127.0.0.1", port: 0 });
  const channel = env.network.connect(server.address);
  onTestFinished(async () => {
    channel.close();
    await server.stop(0);
    env.tls?.store.stop();
  });
  const echo = async () => (await channel.call(ECHO, { text: "hi" }, { deadlineMs: DEADLINE_MS })).text;
  return { server, revoke, calls, state, echo, port: Number(server.address.split(":")[1]) };
}

type Version = "http/1.1" | "h2";
interface Asked {
  /** Folder of certificates; null: TLS without one. Default: plain text. */
  readonly as?: string | null;
  readonly method?: string;
  readonly path?: string;
  readonly body?: Buffer;
}

function socketTo(port: number, version: Version, as: Asked["as"]): Socket {
  const own = as ? { key: readFileSync(join(as, "node.key")), cert: readFileSync(join(as, "node.crt")) } : {};
  const target = { host: "127.0.0.1", port };
  const tls = { ...target, ...own, ALPNProtocols: [version], rejectUnauthorized: false };
  const socket = as === undefined ? connect(target) : connectTls(tls);
  onTestFinished(() => void socket.destroy());
  return socket.on("error", () => undefined);
}

/** Resolves when the answer begins. The body is sent without a length. */
async function ask(port: number, version: Version, { as, method = "POST", path = "/", body }: Asked = {}) {
  const createConnection = () => socketTo(port, version, as);
  if (version === "http/1.1") {
    const request = requestHttp({ method, path, createConnection }).on("error", () => undefined);
    if (body !== undefined) request.write(body);
    const [response] = (await once(request.end(), "response")) as [IncomingMessage];
    return { status: response.statusCode, input: response.on("error", () => undefined) as Readable };
  }
  const session = connectHttp2(`http://127.0.0.1:${port}`, { createConnection }).on("error", () => undefined);
  const stream = session.request({ ":method": method, ":path": path }).on("error", () => undefined);
  const [headers] = (await once(body === undefined ? stream.end() : stream.end(body), "response")) as [
    IncomingHttpHeaders,
  ];
  return { status: Number(headers[":status"]), input: stream as Readable };
}

async function said(...given: Parameters<typeof ask>): Promise<string> {
  const { status, input } = await ask(...given);
  return `${status} ${await textOf(input)}`;
}

describe.each(["http/1.1", "h2"] as const)("%s", (version) => {
  test.each([
    ["off", undefined, "plain text"],
    ["both", undefined, "plain text"],
    ["both", anna, "operator/anna"],
    ["required", anna, "operator/anna"],
  ] as const)("is served beside gRPC with tls %s, and tells the caller (%#)", async (tls, as, who) => {
    const { port, echo } = await serve(tls);
    const asked = { ...(as === undefined ? {} : { as }), body: Buffer.alloc(MEGABYTE) };
    expect(await said(port, version, asked)).toBe(`200 {"who":"${who}","bytes":${MEGABYTE}}\n`);
    expect(await echo()).toBe("hi");
  });

  test.each([
    ["required", {}, "accepts only TLS: use https://.* curl --cacert"],
    ["required", { as: null }, "it presents no certificate"],
    ["both", { as: null }, "it presents no certificate"],
    ["required", { as: ofOtherCa }, "does not know"],
  ] as const)("with tls %s refuses a caller without a valid certificate (%#)", async (tls, asked, reason) => {
    const { port, calls } = await serve(tls);
    expect(await said(port, version, asked)).toMatch(new RegExp(`^401 {"code":"UNAUTHENTICATED".*${reason}`));
    expect(calls).toEqual([]);
  });

  test("ends the calls of a removed server, and refuses new ones", async () => {
    const { port, revoke, calls } = await serve("required");
    await ask(port, version, { as: anna, path: "/stream" });
    const { publicKey } = new X509Certificate(readFileSync(join(anna, "node.crt")));
    revoke(keyText(publicKey));
    expect(await said(port, version, { as: anna })).toMatch(/^401 .*server web3 was removed/);
    await eventually(() => expect(calls.map(({ signal }) => signal.aborted)).toEqual([true]));
  });

  test("refuses a body of more than 4 MB", async () => {
    const { port, calls } = await serve("off");
    expect(await said(port, version, { body: Buffer.alloc(4 * MEGABYTE + 1) })).toMatch(/^413 .*more than 4 MB/);
    expect(calls).toEqual([]);
  });

  test.each(["/", "/stream"])("answers HEAD of %s without a body", async (path) => {
    const { port, calls } = await serve("off");
    expect(await said(port, version, { method: "HEAD", path })).toBe("200 ");
    expect(calls[0]?.signal.aborted).toBe(true);
  });

  test("holds a stream back until its caller reads, and ends it when the caller goes", async () => {
    const { port, calls, state } = await serve("off");
    const { input } = await ask(port, version, { path: "/stream" });
    expect(state.isBlocked).toBe(true);
    let bytes = 0;
    // More than all calls may hold at a time.
    for await (const chunk of input) if ((bytes += (chunk as Buffer).length) > 16 * MEGABYTE) break;
    expect(bytes).toBeGreaterThan(16 * MEGABYTE);
    await eventually(() => expect(calls[0]?.signal.aborted).toBe(true));
  });

  test("counts answers that are not read against the memory of gRPC", async () => {
    const { port, echo } = await serve("off");
    const first = await ask(port, version, { path: "/large" });
    // There is no room for a second one, so one of them is cancelled.
    const second = ask(port, version, { path: "/large" });
    await expect(second.then(({ input }) => Promise.all([textOf(first.input), textOf(input)]))).rejects.toThrow();
    expect(await echo()).toBe("hi");
  });

  test("at the stop, says that the outcome of a call is unknown, and cuts a stream off", async () => {
    const { port, server, calls } = await serve("off");
    const held = said(port, version, { path: "/held" });
    const { input } = await ask(port, version, { path: "/stream" });
    await eventually(() => expect(calls.length).toBe(2));
    await server.stop(0);
    expect(await held).toMatch(/^503 .*is stopping","outcomeUnknown":true/);
    await expect(textOf(input)).rejects.toThrow();
  });
});

test("a request whose body stays incomplete is cut off, and reaches no handler", async () => {
  const hasty = { ...nodeClock, setTimer: (ms: number, run: () => void) => nodeClock.setTimer(ms / 100, run) };
  const { port, calls } = await serve("off", hasty);
  const socket = socketTo(port, "http/1.1", undefined).resume();
  socket.write("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{}");
  const session = connectHttp2(`http://127.0.0.1:${port}`, { createConnection: () => socketTo(port, "h2", undefined) });
  const stream = session.on("error", () => undefined).request({ ":method": "PUT" });
  stream.on("error", () => undefined).write("{}");
  await eventually(() => expect([socket.destroyed, stream.destroyed]).toEqual([true, true]));
  expect(calls).toEqual([]);
});

test.each([
  ["off", "a TLS handshake", `\x16\x03\x01${"\0".repeat(300)}`],
  ["off", "a wrong preface of HTTP/2", `PRI${"x".repeat(300)}`],
  ["off", "more than one read of garbage", "\0".repeat(300_000)],
  ["both", "garbage", "\0".repeat(300)],
  ["both", "more than one read of wrong TLS", `\x16${"\xff".repeat(300_000)}`],
  ["required", "garbage", "\0".repeat(300)],
] as const)("with tls %s, %s ends only its own connection", async (tls, _, text) => {
  const { port, echo } = await serve(tls);
  const socket = socketTo(port, "http/1.1", undefined).resume();
  socket.write(text, "latin1");
  await new Promise((closed) => socket.on("close", closed));
  expect(await echo()).toBe("hi");
});

test("a request that arrives byte by byte is served", async () => {
  const { port, echo } = await serve("off");
  const socket = socketTo(port, "http/1.1", undefined).setNoDelay();
  for (const part of ["P", "U", "T / HTTP/1.0\r\n\r\n"]) {
    await new Promise((written) => socket.write(part, written));
    await echo(); // lets the server read
  }
  expect(await textOf(socket)).toMatch(/^HTTP\/1.1 200 OK/);
});

test("all calls of a connection end with it, also those whose answers wait behind another", async () => {
  const { port, calls } = await serve("off");
  const socket = socketTo(port, "http/1.1", undefined);
  socket.write("GET /held HTTP/1.1\r\nHost: a\r\n\r\nGET /stream HTTP/1.1\r\nHost: a\r\n\r\n");
  await eventually(() => expect(calls.length).toBe(2));
  socket.destroy();
  await eventually(() => expect(calls.every(({ signal }) => signal.aborted)).toBe(true));
});
