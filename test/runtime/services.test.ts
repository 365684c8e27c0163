/** Host names of endpoint checks, resolved at a small DNS server on loopback. */
import { type Socket, createSocket } from "node:dgram";
import { type Answer, decode, encode } from "dns-packet";
import { afterEach, expect, test } from "vitest";
import { createNodeServices } from "../../lib/runtime/node/services.js";

type RecordType = "A" | "AAAA";
/** Data of the answer to each type; []: the name has none; null: the query is dropped. */
type Records = Readonly<Record<RecordType, readonly string[] | null>>;

const sockets: Socket[] = [];
afterEach(async () => {
  await Promise.all(sockets.splice(0).map((socket) => new Promise<void>((resolve) => socket.close(resolve))));
});

/** Starts a DNS server that has the same records for all names. It drops the first query for the type `lost`. */
async function dnsServer(records: Records, lost: RecordType | null = null): Promise<string> {
  const socket = createSocket("udp4");
  sockets.push(socket);
  await new Promise<void>((resolve) => socket.bind(0, "127.0.0.1", resolve));
  let isLost = lost !== null;
  socket.on("message", (message, from) => {
    const query = decode(message);
    const question = query.questions?.[0];
    const type = question?.type as RecordType;
    const found = records[type];
    if (question === undefined || found === null) return;
    if (type === lost && isLost) {
      isLost = false;
      return;
    }
    const answers = found.map((data): Answer => ({ type, name: question.name, ttl: 1, data }));
    const response = encode({ type: "response", id: query.id ?? 0, questions: [question], answers });
    socket.send(response, from.port, from.address);
  });
  return `127.0.0.1:${socket.address().port}`;
}

const NAME = "app.example.com";

test.each<{ readonly title: string; readonly records: Records; readonly found: readonly string[] | string }>([
  {
    title: "IPv4 addresses come first",
    records: { A: ["192.0.2.1"], AAAA: ["2001:db8::1"] },
    found: ["192.0.2.1", "2001:db8::1"],
  },
  {
    title: "addresses of one family are enough when queries for the other one are dropped",
    records: { A: ["192.0.2.1"], AAAA: null },
    found: ["192.0.2.1"],
  },
  { title: "the same without IPv4", records: { A: null, AAAA: ["2001:db8::1"] }, found: ["2001:db8::1"] },
  { title: "a name may have no address", records: { A: [], AAAA: [] }, found: `${NAME} has no address` },
])("$title", async ({ records, found }) => {
  // The time-out is longer than this test may take: nothing waits for it.
  const answer = createNodeServices([await dnsServer(records)]).resolve(NAME, 60_000);
  if (typeof found === "string") await expect(answer).rejects.toThrow(found);
  else expect(await answer).toEqual(found);
});

test("a lost query is repeated, and a dead server is left for the next one", async () => {
  const services = createNodeServices([await dnsServer({ A: ["192.0.2.1"], AAAA: [] }, "A")]);
  expect(await services.resolve(NAME, 900)).toEqual(["192.0.2.1"]);
  const dead = await dnsServer({ A: null, AAAA: null });
  const working = await dnsServer({ A: ["192.0.2.2"], AAAA: [] });
  expect(await createNodeServices([dead, working]).resolve(NAME, 900)).toEqual(["192.0.2.2"]);
  await expect(createNodeServices([dead]).resolve(NAME, 300)).rejects.toThrow(`no DNS server answers for ${NAME}`);
});
