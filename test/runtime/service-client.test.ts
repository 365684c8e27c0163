/** Test connections of `ananta scope` with real sockets, on the loopback interface. */
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { afterAll, beforeAll, expect, test } from "vitest";
import { nodeServiceClient } from "../../lib/runtime/node/service-client.js";
import { DEADLINE_MS } from "../kit/until.js";

const LOCAL = "127.0.0.1";

let server: Server;
/** Its port is in use, but nothing listens there. */
let other: Socket;
beforeAll(async () => {
  server = createServer((socket) => socket.on("error", () => {}));
  await new Promise<void>((done) => server.listen(0, LOCAL, done));
  other = connect((server.address() as AddressInfo).port, LOCAL);
  await new Promise<void>((done) => other.once("connect", done));
});
afterAll(() => {
  other.destroy();
  server.close();
});

test("a machine that cannot send a datagram learns it before", async () => {
  const broadcast = "127.255.255.255"; // of the loopback interface: the kernel refuses it to ordinary sockets
  await expect(nodeServiceClient.openUdp(broadcast, 9)).rejects.toThrow("EACCES");
});

test("an open and a refused connection tell their own ends", async () => {
  const port = (server.address() as AddressInfo).port;
  const open = await nodeServiceClient.connect(LOCAL, port, DEADLINE_MS);
  expect(open).toMatchObject({ result: "open", source: LOCAL });
  expect(open.sourcePort).toBeGreaterThan(0);
  const refused = await nodeServiceClient.connect(LOCAL, other.localPort!, DEADLINE_MS);
  expect(refused).toMatchObject({ result: "refused", source: LOCAL });
  expect(refused.sourcePort).toBeGreaterThan(0);
});
