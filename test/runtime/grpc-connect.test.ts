/** A channel gives up a TCP handshake that gets no answer, so that it can make another one. */
import { once } from "node:events";
import { connect } from "node:net";
import { Worker } from "node:worker_threads";
import { Client, credentials, type ServiceError } from "@grpc/grpc-js";
import { expect, onTestFinished, test } from "vitest";
import { connectTimeout } from "../../lib/rpc/grpc-connect.js";

/** It never accepts. Linux queues two connections for a backlog of one, and drops further SYNs. */
const DEAF_SERVER = `
  const server = require("node:net").createServer().listen({ host: "127.0.0.1", port: 0, backlog: 1 }, () => {
    require("node:worker_threads").parentPort.postMessage(server.address().port);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  });`;

test.runIf(process.platform === "linux")("a call fails when the SYNs of its channel get no answer", async () => {
  const worker = new Worker(DEAF_SERVER, { eval: true });
  const [port] = (await once(worker, "message")) as [number];
  const queued = [1, 2].map(() => connect(port, "127.0.0.1"));
  const client = new Client(`127.0.0.1:${port}`, credentials.createInsecure(), connectTimeout(50));
  onTestFinished(async () => {
    client.close();
    for (const socket of queued) socket.destroy();
    await worker.terminate();
  });
  await Promise.all(queued.map((socket) => once(socket, "connect")));
  const asIs = (bytes: Buffer): Buffer => bytes;
  const error = await new Promise<ServiceError | null>((resolve) => {
    client.makeUnaryRequest("/any/call", asIs, asIs, Buffer.alloc(0), resolve);
  });
  expect(error?.details).toContain("no answer within 50 ms");
});
