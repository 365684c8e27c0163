/**
 * A flood of queries, over real sockets on loopback. The process answers only some of them in one turn of its event
 * loop, so that messages of the other Managers are read in between.
 */
import { createSocket } from "node:dgram";
import { type Socket, connect } from "node:net";
// oxlint-disable-next-line no-restricted-imports -- sockets need the event loop of Node.js
import { setImmediate as nextTurn } from "node:timers/promises";
import { afterEach, expect, test } from "vitest";
import { type QueryListener, listenForQueries } from "../../lib/runtime/node/query-listener.js";
import { silentLog } from "../kit/silent-log.js";

/** Limit of queries in one turn: 32 when data is read, and 32 of connections that wait. */
const PER_TURN_MAX = 64;

/** Echoes each message, and counts them. */
class Flooded {
  total = 0;
  mostPerTurn = 0;
  #inTurn = 0;

  readonly respond = (message: Buffer): Buffer => {
    // oxlint-disable-next-line no-restricted-globals -- sockets need the event loop of Node.js
    if (this.#inTurn === 0) setImmediate(() => (this.#inTurn = 0));
    this.mostPerTurn = Math.max(this.mostPerTurn, ++this.#inTurn);
    this.total++;
    return Buffer.from(message);
  };
}

let listener: QueryListener | null = null;
const sockets: Socket[] = [];
afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.destroy();
  await listener?.stop();
  listener = null;
});

async function start(): Promise<{ readonly flooded: Flooded; readonly port: number }> {
  const flooded = new Flooded();
  listener = await listenForQueries("127.0.0.1:0", flooded.respond, silentLog);
  return { flooded, port: Number(listener.address.split(":")[1]) };
}

test("datagrams", async () => {
  const { flooded, port } = await start();
  const client = createSocket("udp4");
  const sent = 200; // they fit into the smallest usual socket buffer
  await new Promise<void>((resolve) => client.connect(port, "127.0.0.1", resolve));
  for (let query = 0; query < sent; query++) client.send("a query");
  while (flooded.total < sent) await nextTurn();
  client.close();
  expect(flooded.mostPerTurn).toBeLessThanOrEqual(PER_TURN_MAX);
});

test("connections, which take turns: one with a single query does not wait for the others", async () => {
  const { flooded, port } = await start();
  const framed = (text: string): Buffer => Buffer.concat([Buffer.from([0, text.length]), Buffer.from(text)]);
  const ask = async (text: string, count: number): Promise<number> => {
    const socket = connect(port, "127.0.0.1");
    sockets.push(socket);
    socket.write(Buffer.concat(Array.from({ length: count }, () => framed(text))));
    let leftBytes = count * framed(text).length;
    await new Promise<void>((resolve) =>
      socket.on("data", (bytes: Buffer) => {
        leftBytes -= bytes.length;
        if (leftBytes === 0) resolve();
      }),
    );
    return flooded.total;
  };
  const each = 5_000;
  const flood = [1, 2, 3].map((client) => ask(`flood ${client}`, each));
  while (flooded.total === 0) await nextTurn();
  const totalThen = await ask("a query", 1);
  expect(totalThen).toBeLessThan(each);
  expect(Math.max(...(await Promise.all(flood)))).toBe(3 * each + 1);
  expect(flooded.mostPerTurn).toBeLessThanOrEqual(PER_TURN_MAX);
});
