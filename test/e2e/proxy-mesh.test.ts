/** The proxies with which the chaos run cuts links, on real sockets on loopback. */
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { once } from "node:events";
import { afterEach, expect, test } from "vitest";
import { freePortBlock } from "../bench/measure/ports.js";
import { ProxyMesh } from "../chaos/proxy-mesh.js";
import { until } from "../kit/until.js";

let server: Server;
let mesh: ProxyMesh;
let client: Socket;
let markerPort = 0;
const accepted: Socket[] = [];

/** Links from "a" and "c" to "b", an echo server. Its answers to "a" are collected. */
async function start(): Promise<{ readonly port: number; readonly received: () => string }> {
  server = createServer((socket) => {
    accepted.push(socket);
    socket.on("error", () => undefined).pipe(socket);
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port: targetPort } = server.address() as AddressInfo;
  const listenPort = await freePortBlock(2, 24_600);
  markerPort = listenPort + 1;
  mesh = await ProxyMesh.start([
    { from: "a", to: "b", listenPort, targetPort },
    { from: "c", to: "b", listenPort: markerPort, targetPort },
  ]);
  return { port: listenPort, received: dial(listenPort) };
}

function dial(port: number): () => string {
  let text = "";
  client = connect(port, "127.0.0.1");
  client.on("error", () => undefined).on("data", (bytes) => (text += bytes.toString()));
  return () => text;
}

afterEach(() => {
  client.destroy();
  mesh.stop();
  for (const socket of accepted.splice(0)) socket.destroy();
  server.close();
});

/** Waits until bytes have gone both ways over a link without a cut, which takes longer than on an open connection. */
async function marker(): Promise<void> {
  const socket = connect(markerPort, "127.0.0.1");
  socket.write("marker");
  await once(socket, "data");
  socket.destroy();
}

test.each([
  ["there", ["a"], ["b"]],
  ["back", ["b"], ["a"]],
] as const)("a cut holds bytes in transit %s, and they arrive when it is repaired", async (_way, from, to) => {
  const { received } = await start();
  client.write("1");
  await until(() => received() === "1");
  mesh.cut(from, to);
  client.write("2");
  await marker();
  expect(received()).toBe("1");
  mesh.heal(false);
  await until(() => received() === "12");
});

test("a connection over a cut link hangs until the link is repaired", async () => {
  const { port } = await start();
  await until(() => accepted.length === 1);
  client.destroy();
  mesh.cut(["b"], ["a"]);
  const received = dial(port);
  client.write("1");
  await marker();
  expect(accepted, "the first connection, and the marker").toHaveLength(2);
  mesh.heal(false);
  await until(() => received() === "1");
});

test("a repair can break the connections that were cut", async () => {
  const { received } = await start();
  client.write("1");
  await until(() => received() === "1");
  mesh.cut(["a"], ["b"]);
  const closed = new Promise((resolve) => client.once("close", resolve)); // after an error: it was reset
  mesh.heal(true);
  await closed;
});

test("a large packet holds its connection until the filter ends, and small ones of others pass", async () => {
  const { received } = await start();
  mesh.filter({ kind: "size", name: "b", bytesMax: 10, isBothWays: false });
  client.write("1");
  await until(() => received() === "1");
  expect(mesh.filtered()).toEqual([]);
  client.write("a large packet");
  await until(() => mesh.filtered().length === 1);
  client.write("2");
  await marker();
  expect(received()).toBe("1");
  mesh.heal(false);
  await until(() => received() === "1a large packet2");
});

test("a filter of a port holds the bytes to that port only", async () => {
  const { received } = await start();
  const { port } = server.address() as AddressInfo;
  mesh.filter({ kind: "port", port: port + 1 });
  client.write("1");
  await until(() => received() === "1");
  mesh.filter({ kind: "port", port });
  client.write("2");
  await until(() => mesh.filtered().length === 1);
  expect(received()).toBe("1");
  mesh.heal(false);
  await until(() => received() === "12");
});

test("the port of a dead process refuses connections, and accepts them after its restart", async () => {
  const { port } = await start();
  mesh.processEnded("b");
  client.destroy();
  const refused = await new Promise<string>((resolve) => {
    connect(port, "127.0.0.1").on("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? ""));
  });
  expect(refused).toBe("ECONNREFUSED");
  mesh.processStarted("b");
  const received = dial(port);
  client.write("1");
  await until(() => received() === "1");
});
