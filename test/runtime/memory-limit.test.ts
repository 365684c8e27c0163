/** The memory that all clients of a listener hold together has a limit, and the largest client pays for it. */
import { once } from "node:events";
import { type ClientHttp2Stream, connect as connectHttp2, constants } from "node:http2";
import { connect, createServer, type AddressInfo } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { type Method, unary } from "../../lib/runtime/env.js";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { GrpcServer } from "../../lib/rpc/grpc-server.js";
import { type Holding, MEGABYTE, MemoryLimit } from "../../lib/rpc/memory-limit.js";
import { OpsServer } from "../../lib/runtime/ops-http.js";
import { silentLog } from "../kit/silent-log.js";
import { eventually } from "../kit/until.js";
import { testSeed } from "../kit/virtual-world.js";

const times = <Item>(count: number, make: (at: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => make(at));

test("no order of events exceeds a limit, or cancels a client with less than an equal share", () => {
  const random = createRandom(testSeed("memory limit"));
  const limit = new MemoryLimit(1_000);
  const small = limit.open({ name: "small", bytesMax: 400 }, () => expect.unreachable());
  limit.add(small, 25); // a ninth of what work cannot take is 27;
  const holdings: Holding[] = [];
  let cancelCount = 0;
  for (let step = 0; step < 5_000; step++) {
    const client = { name: `client-${random.below(8)}`, bytesMax: 400 };
    const at = random.below(40);
    const holding = (holdings[at] ??= limit.open(client, () => cancelCount++));
    const event = random.below(10);
    if (!holding.isOpen && !holding.isBusy) holdings[at] = limit.open(client, () => cancelCount++);
    else if (event === 0) limit.close(holding);
    else if (holding.isBusy) limit.endWork(holding);
    else if (event < 3) limit.beginWork(holding);
    else limit.add(holding, event === 3 ? -holding.bytes : random.below(100));
    const held = holdings.reduce((sum, { bytes }) => sum + bytes, small.bytes);
    expect([limit.bytes, held <= 1_000, holding.account.bytes <= 400]).toEqual([held, true, true]);
  }
  expect(cancelCount).toBeGreaterThan(0);
  for (const holding of holdings.filter(Boolean)) {
    limit.close(holding);
    limit.endWork(holding);
  }
  expect(limit.bytes).toBe(25);
});

const BYTES = { encode: (bytes: Uint8Array) => bytes, decode: (bytes: Uint8Array) => bytes };
const ASK: Method<Uint8Array, Uint8Array> = { path: "/test.Test/Ask", kind: "unary", request: BYTES, response: BYTES };

/** Starts a server with 4.5 MB for calls. Returns a function that begins a call from 127.0.0.`client`. */
async function serve(handle: (request: Uint8Array) => Promise<Uint8Array>) {
  const options = { clock: nodeClock, log: silentLog, publicServices: null, tls: null, callBytesMax: 4.5 * MEGABYTE };
  const server = new GrpcServer({ ...options, handlers: [unary(ASK, handle)] });
  await server.bind({ host: "127.0.0.1", port: 0 });
  onTestFinished(() => server.stop(0));
  const port = Number(server.address.split(":")[1]);
  return (client: number, byteCount: number, isWhole = true): ClientHttp2Stream => {
    const createConnection = () => connect({ host: "127.0.0.1", port, localAddress: `127.0.0.${client}` });
    const session = connectHttp2(`http://${server.address}`, { createConnection }).on("error", () => {});
    onTestFinished(() => session.destroy());
    const headers = { ":method": "POST", ":path": ASK.path, "content-type": "application/grpc", te: "trailers" };
    const stream = session.request(headers).on("error", () => {});
    const message = Buffer.alloc(5 + byteCount);
    message.writeUInt32BE(byteCount, 1);
    if (isWhole) stream.end(message);
    else stream.write(message.subarray(0, 100));
    return stream;
  };
}

const isCancelled = (stream: ClientHttp2Stream): boolean => stream.rstCode === constants.NGHTTP2_CANCEL;

async function statusOf(stream: ClientHttp2Stream): Promise<unknown> {
  const [trailers] = (await once(stream.resume(), "trailers")) as [Record<string, string>];
  return trailers["grpc-status"];
}

// Only Linux has all of 127.0.0.0/8 on its loopback interface.
const onLinux = test.runIf(process.platform === "linux");

onLinux("many clients with unfinished requests keep no more than the total, and a small call is served", async () => {
  const call = await serve((request) => Promise.resolve(request));
  const streams = times(12, (at) => call(10 + at, MEGABYTE, false));
  await eventually(() => expect(streams.filter(isCancelled)).toHaveLength(8));
  // This one fits only if another one goes.
  expect(await statusOf(call(2, MEGABYTE / 2))).toBe("0");
});

onLinux("a request counts until its handler is done, although its caller has gone", async () => {
  const waiting: (() => void)[] = [];
  const call = await serve((request) =>
    request.length < MEGABYTE ? Promise.resolve(request) : new Promise((done) => waiting.push(() => done(request))),
  );
  for (let count = 1; count <= 2; count++) {
    const stream = call(10 + count, MEGABYTE);
    await eventually(() => expect(waiting).toHaveLength(count));
    stream.close(constants.NGHTTP2_CANCEL);
  }
  expect(await statusOf(call(2, 10))).toBe("0");
  const [headers] = (await once(call(15, MEGABYTE), "response")) as [Record<string, string>];
  expect(decodeURIComponent(headers["grpc-message"] ?? "")).toContain("calls in progress hold too much memory");
  expect(waiting).toHaveLength(2);
  for (const done of waiting) done();
  expect(await statusOf(call(15, MEGABYTE - 1))).toBe("0");
});

onLinux(
  "many clients that do not read their metrics lose their connections, and another one gets its own",
  async () => {
    const spare = createServer().listen(0, "127.0.0.1");
    await once(spare, "listening");
    const { port } = spare.address() as AddressInfo;
    await once(spare.close(), "close");
    // Far more than the buffers of the kernel take. The limit has room for three.
    const text = "x".repeat(20 * MEGABYTE);
    let readings = 0;
    const server = new OpsServer({ metrics: () => Promise.resolve(text.slice(++readings)), ready: () => [] });
    await server.listen(`127.0.0.1:${port}`);
    onTestFinished(() => server.stop());
    const ask = async (client: number) => {
      const socket = connect({ host: "127.0.0.1", port, localAddress: `127.0.0.${client}` }).on("error", () => {});
      const before = readings;
      socket.write("GET /metrics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
      await eventually(() => expect(readings).toBe(before + 1));
      return socket;
    };
    const isWhole = (socket: Awaited<ReturnType<typeof ask>>): Promise<boolean> =>
      new Promise((done) => socket.resume().on("close", () => done(socket.bytesRead > text.length)));
    const sockets = [];
    for (let client = 10; client < 16; client++) sockets.push(await ask(client));
    // Each reading is a byte shorter, so the earliest client is the largest.
    expect(await Promise.all(sockets.map(isWhole))).toEqual([false, false, false, true, true, true]);
  },
);
