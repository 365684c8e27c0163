/** Connections to a router, over loopback. */
import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { connectTcp } from "../../mux/kernel/tcp-md5.js";

it("a connection ends when the other end keeps answering, but reads nothing for the send timeout", async () => {
  const loopback = "127.0.0.1" as IpAddress;
  const server = createServer({ pauseOnConnect: true });
  server.listen(0, loopback);
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const client = connectTcp(loopback, port, { password: null, from: loopback, sendTimeoutMs: 100 }, () => undefined);
  client.write(new Uint8Array(16 << 20)); // more than both kernels hold
  const [error] = (await once(client, "error")) as [Error];
  expect(error.message).toContain("ETIMEDOUT");
  server.close();
});
