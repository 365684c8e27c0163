/** Public DNS tools ask the server over real sockets. A tool that is not installed is left out; CI installs all. */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { connect } from "node:net";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { type QueryListener, listenForQueries } from "../../lib/runtime/node/query-listener.js";
import { silentLog } from "../kit/silent-log.js";
import { FixedNames } from "../manager/dns/fixed-names.js";
import { dnsServer, queryFor } from "../manager/dns/questions.js";

const run = promisify(execFile);
const PLACES = (process.env["PATH"] ?? "").split(":");
const lacks = (program: string): boolean => !PLACES.some((place) => existsSync(`${place}/${program}`));

const address = "203.0.113.10" as IpAddress;
const many = Array.from({ length: 100 }, (_, host) => ({ address: `203.0.113.${host}` as IpAddress }));
const server = dnsServer(
  new FixedNames({
    "web.shop.west.example.com": { ttlSeconds: 60, records: [{ address }] },
    "many.west.example.com": { ttlSeconds: 60, records: many },
    "sql.global.example.com": { ttlSeconds: 10, records: [{ hostName: "web.shop.west.example.com" }] },
  }),
);
let listener: QueryListener;
let port = "";
beforeAll(async () => {
  const respond = (message: Buffer, client: string, transport: "udp" | "tcp") =>
    server.answer(message, client, transport);
  listener = await listenForQueries("127.0.0.1:0", respond, silentLog);
  port = listener.address.split(":")[1] ?? "";
});
afterAll(() => listener.stop());

describe.skipIf(lacks("dig"))("dig (needs the Debian package bind9-dnsutils)", () => {
  const dig = async (...words: readonly string[]): Promise<string> =>
    (await run("dig", ["@127.0.0.1", "-p", port, "+tries=1", ...words])).stdout;

  test("reads addresses with EDNS and the DO flag, and finds nothing to complain about", async () => {
    const text = await dig("+dnssec", "web.shop.west.example.com");
    expect(text).toMatch(/^web\.shop\.west\.example\.com\.\s+60\s+IN\s+A\s+203\.0\.113\.10$/m);
    expect(text).toContain("flags: qr aa rd;");
    expect(text).toContain("; EDNS: version: 0, flags: do; udp: 1232");
    expect(text).not.toMatch(/malformed|extra|mismatch/i);
  });

  test("follows a truncated response over TCP", async () => {
    const text = await dig("many.west.example.com");
    expect(text).toContain("Truncated, retrying in TCP mode");
    expect(text).toContain("ANSWER: 100,");
  });

  test("gets an alias with its address, negative answers, and a refusal for other names", async () => {
    expect(await dig("+short", "sql.global.example.com")).toBe("web.shop.west.example.com.\n203.0.113.10\n");
    expect(await dig("no.west.example.com")).toMatch(
      /status: NXDOMAIN[^]*\sSOA\sns1\.west\.example\.com\. dns\\\.admin/,
    );
    expect(await dig("example.org")).toContain("status: REFUSED");
    expect(await dig("+short", "+tcp", "+subnet=198.51.100.0/24", "west.example.com", "NS")).toContain(
      "ns.example.net.",
    );
  });
});

test.skipIf(lacks("drill"))("drill reads the same (needs the Debian package ldnsutils)", async () => {
  const { stdout } = await run("drill", ["-p", port, "@127.0.0.1", "web.shop.west.example.com", "A"]);
  expect(stdout).toMatch(/rcode: NOERROR[^]*web\.shop\.west\.example\.com\.\s+60\s+IN\s+A\s+203\.0\.113\.10/);
});

test("several queries on one connection get their responses in order, and a broken one ends it", async () => {
  const query = queryFor("web.shop.west.example.com");
  const framed = Buffer.concat([Buffer.from([0, query.length]), query]);
  const socket = connect(Number(port), "127.0.0.1");
  const received: Buffer[] = [];
  socket.on("data", (bytes: Buffer) => received.push(bytes));
  const closed = new Promise((resolve) => socket.once("close", resolve));
  socket.write(Buffer.concat([framed, framed, framed.subarray(0, 9)]));
  socket.write(Buffer.concat([framed.subarray(9), Buffer.from([0, 1, 0])]));
  await closed;
  const bytes = Buffer.concat(received);
  expect(bytes.length).toBe(3 * (2 + bytes.readUInt16BE(0)));
});

test("a taken port is reported", async () => {
  const second = listenForQueries(listener.address, () => null, silentLog);
  await expect(second).rejects.toMatchObject({ code: "FAILED_PRECONDITION" });
});
