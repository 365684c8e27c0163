/** Bad, hostile and random messages. The server never throws, and never sends more than it should. */
import { decode } from "dns-packet";
import { describe, expect, it, vi } from "vitest";
import type { IpAddress } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import { testSeed } from "../../kit/virtual-world.js";
import { FixedNames } from "./fixed-names.js";
import { ask, dnsServer, opt, queryFor } from "./questions.js";

const names = new FixedNames({
  "web.shop.west.example.com": { ttlSeconds: 60, records: [{ address: "203.0.113.10" as IpAddress }] },
});
const CLIENT = "198.51.100.7";

/** Response code to a message; null: there is no response. */
function rcodeOf(message: Buffer): number | null {
  const response = dnsServer(names).answer(message, CLIENT, "udp");
  return response === null ? null : response.readUInt16BE(2) & 15;
}

const changed = (message: Buffer, change: (copy: Buffer) => void): Buffer => {
  const copy = Buffer.from(message);
  change(copy);
  return copy;
};

describe("a message that is no good query", () => {
  const query = queryFor("web.shop.west.example.com");
  const edns = queryFor("web.shop.west.example.com", "A", { additionals: [opt()] });

  it.each([
    ["is shorter than a header", query.subarray(0, 11), null],
    ["is itself a response", changed(query, (copy) => copy.writeUInt16BE(0x8000, 2)), null],
    ["has another operation code", changed(query, (copy) => copy.writeUInt16BE(5 << 11, 2)), 4],
    ["has no question", changed(query, (copy) => copy.writeUInt16BE(0, 4)), 1],
    ["has two questions", changed(query, (copy) => copy.writeUInt16BE(2, 4)), 1],
    ["ends within its name", query.subarray(0, 20), 1],
    ["ends within its type", query.subarray(0, -3), 1],
    ["has bytes behind its end", Buffer.concat([query, Buffer.from("x")]), 1],
    ["has a compressed name", changed(query, (copy) => copy.writeUInt16BE(0xc00c, 12)), 1],
    ["announces a record that is missing", changed(query, (copy) => copy.writeUInt16BE(1, 10)), 1],
    ["has an OPT record that is too long", changed(edns, (copy) => copy.writeUInt16BE(9, edns.length - 2)), 1],
    ["has two OPT records", queryFor("web.shop.west.example.com", "A", { additionals: [opt(), opt()] }), 1],
  ])("%s", (_title, message, rcode) => {
    expect(rcodeOf(message)).toBe(rcode);
    const response = dnsServer(names).answer(message, CLIENT, "udp");
    expect(response?.length ?? 0).toBeLessThanOrEqual(12);
  });

  it("a name of more than 255 bytes", () => {
    const long = Array.from({ length: 5 }, () => "a".repeat(62)).join(".");
    expect(rcodeOf(queryFor(long))).toBe(1);
  });
});

it("a dot within a label does not lead to another name", () => {
  const label = Buffer.from("\x08web.shop\x04west\x07example\x03com\0");
  const message = Buffer.concat([queryFor("x").subarray(0, 12), label, Buffer.from([0, 1, 0, 1])]);
  expect(rcodeOf(message)).toBe(3);
  const wholeZone = Buffer.from("\x13a\x04west\x07example\x03com\0\0"); // one label that ends like the zone
  expect(rcodeOf(Buffer.concat([queryFor("x").subarray(0, 12), wholeZone, Buffer.from([0, 1, 0, 1])]))).toBe(5);
});

it("any bytes get a response that a client can read, or none", () => {
  const seed = testSeed("dns messages");
  const random = createRandom(seed);
  const server = dnsServer(names);
  const good = [
    queryFor("web.shop.west.example.com"),
    queryFor("no.west.example.com", "AAAA", { additionals: [opt({ flags: 0x8000 })] }),
    queryFor("west.example.com", "NS", { additionals: [opt({ options: [{ code: 10, data: Buffer.alloc(8) }] })] }),
  ];
  for (let message = 0; message < 20_000; message++) {
    const start = good[random.below(good.length)]!;
    const bytes = Buffer.from(message % 10 === 0 ? Buffer.alloc(random.below(80)) : start);
    for (let change = random.below(5); change > 0 && bytes.length > 0; change--)
      bytes[random.below(bytes.length)] = random.below(256);
    const sent = bytes.subarray(0, random.below(20) === 0 ? random.below(bytes.length + 1) : bytes.length);
    const response = server.answer(sent, CLIENT, "udp");
    const problem = response === null ? null : problemOf(sent, response);
    if (problem !== null)
      throw new Error(`seed ${seed}: ${problem}: ${sent.toString("hex")} -> ${response?.toString("hex")}`);
  }
});

function problemOf(sent: Buffer, response: Buffer): string | null {
  if (response.length > 512) return "too long";
  if (response.readUInt16BE(0) !== sent.readUInt16BE(0)) return "another id";
  if ((response[2]! & 0x80) === 0) return "not a response";
  try {
    decode(response);
  } catch (caught) {
    return String(caught);
  }
  return decode.bytes === response.length ? null : "bytes behind the end";
}

describe("the rate limit", () => {
  it("truncates every second response beyond it, so that real clients come back over TCP", () => {
    let nowMs = 0;
    const server = dnsServer(names, { settings: { responsesPerSecond: 10 }, nowMs: () => nowMs });
    const query = queryFor("web.shop.west.example.com");
    const kinds = (client: string, transport: "udp" | "tcp" = "udp"): string =>
      Array.from({ length: 20 }, () => {
        const response = server.answer(query, client, transport);
        return response === null ? "-" : (response[2]! & 2) !== 0 ? "t" : "a";
      }).join("");
    expect(kinds("198.51.100.7")).toBe("aaaaaaaaaa-t-t-t-t-t");
    expect(kinds("198.51.100.8")).toBe("-t".repeat(10)); // the same network
    expect(kinds("198.51.100.7", "tcp")).toBe("a".repeat(20));
    expect(kinds("2001:db8:0:100::1")).toContain("aaaaaaaaaa");
    nowMs += 1_000;
    expect(kinds("198.51.100.8")).toContain("aaaaaaaaaa");
    expect(server.counts).toMatchObject({ answer: 50, truncated: 25, limited: 25 });
  });
});

it("keeps answers for names that exist only, so that a flood of other names does not fill the memory", () => {
  const source = new FixedNames({ "a.west.example.com": { ttlSeconds: 60, records: [] } });
  const server = dnsServer(source);
  const find = vi.spyOn(source, "find");
  for (const name of ["a", "a", "b", "b", "A"]) ask(server, `${name}.west.example.com`);
  expect(find.mock.calls.map(([name]) => name.slice(0, 1))).toEqual(["a", "b", "b"]);
});
