/** The archive of `ananta scope --report`: readable by other programs, complete, and without secrets. */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { withoutData } from "../../cli/captures/without-data.js";
import type { Context } from "../../cli/context.js";
import type { Client } from "../../lib/client/client.js";
import { writeReport } from "../../cli/scope/report.js";
import { withoutSecrets } from "../../cli/scope/secrets.js";
import { captured } from "../../cli/scope/test-capture.js";
import { zipFile } from "../../cli/scope/zip-file.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { createRandom } from "../../lib/core/random.js";
import { Endpoint } from "../../sandbox/endpoints/endpoint.js";
import { endpointServices } from "../../sandbox/endpoints/service-client.js";
import { buildIpv6Packet } from "../../lib/packet/build.js";
import { writeOuterHeader } from "../../lib/packet/ip-in-ip.js";
import { createNodeDisk } from "../../lib/runtime/node/disk.js";
import { unzip } from "../kit/unzip.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { tcp, udp } from "../packet/packet-kit.js";

test("the archive has every file as it was", () => {
  const long = "Ananta ".repeat(10_000);
  const files = new Map([
    ["README.txt", "first\n"],
    ["goal/vip.yaml", long],
    ["empty.txt", ""],
  ]);
  const archived = [...files].map(([name, text]) => ({ name, content: new TextEncoder().encode(text) }));
  // oxlint-disable-next-line no-restricted-globals -- a constant
  const archive = zipFile(archived, new Date("2026-05-01T12:34:56Z"));
  expect(unzip(archive)).toEqual(files);
  expect(archive.length).toBeLessThan(long.length / 10);
});

test("secrets are removed, and what is needed to find the fault stays", () => {
  const pem = "-----BEGIN EC PRIVATE KEY-----\nMHcCAQ\n-----END EC PRIVATE KEY-----";
  const secret = [
    "password: hunter2",
    "example.com/password: hunter2",
    '"apiKey": "hunter2"',
    "--db-password=hunter2",
    "Authorization: Bearer hunter2",
    "https://anna:hunter2@example.org/health",
    "DB_SECRET='hunter2 and more'",
    pem.replace("MHcCAQ", "hunter2"),
  ];
  for (const text of secret) expect(withoutSecrets(text), text).not.toContain("hunter2");
  const needed = "spec: { address: 203.0.113.10, rules: [{ name: http, port: 80, pool: web, backendPort: 8080 }] }\n";
  expect(withoutSecrets(needed)).toBe(needed);
  expect(withoutSecrets("description: password: x; port: 80")).toContain("port: 80");
});

test("the archive replaces no file and no folder", async () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-report-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const { clock } = new VirtualWorld({ seed: testSeed("report") }).env("desk");
  const context = {
    shell: { env: { clock, disk: createNodeDisk(folder) }, version: "test" },
    progress: { show: () => undefined },
    outputOf: () => Promise.resolve(""),
    notify: () => undefined,
  } as unknown as Context;
  const facts = {
    vip: null,
    notAnnounced: "",
    ports: [],
    rule: "",
    pool: "",
    members: [],
    isAllDown: false,
    leftOut: 0,
  };
  const report = (path: string): Promise<void> =>
    writeReport(context, path, { command: "scope tcp web 80", text: "L4 OK", json: "{}", facts, flows: [] }, {});

  writeFileSync(join(folder, "notes.txt"), "mine");
  await expect(report("notes.txt")).rejects.toMatchObject({ code: "ALREADY_EXISTS" });
  expect(readFileSync(join(folder, "notes.txt"), "utf8")).toBe("mine");
  await report("report.zip");
  expect(unzip(readFileSync(join(folder, "report.zip"))).get("result.txt")).toBe("L4 OK");
  await expect(report(".")).rejects.toMatchObject({ code: "STORAGE_FAILED" });
  expect(existsSync(join(folder, "report.zip"))).toBe(true);
});

test("the commands of a report use the credential of the test", async () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-report-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const { clock } = new VirtualWorld({ seed: testSeed("credential") }).env("desk");
  const commands: string[] = [];
  const context = {
    shell: { env: { clock, disk: createNodeDisk(folder) }, version: "test" },
    progress: { show: () => undefined },
    outputOf: (words: readonly string[]) => Promise.resolve(String(commands.push(words.join(" ")))),
    notify: () => undefined,
  } as unknown as Context;
  const facts = {
    vip: null,
    notAnnounced: "",
    ports: [],
    rule: "",
    pool: "",
    members: [],
    isAllDown: false,
    leftOut: 0,
  };
  const reported = { command: "scope tcp web 80", text: "L4 OK", json: "{}", facts, flows: [] };
  await writeReport(context, "report.zip", reported, { credential: "anna.json" });
  expect(commands).toContain("--credential anna.json status");
});

test("the capture has the packets of the machine that runs the test, which is another one on the built-in network", async () => {
  const { clock } = new VirtualWorld({ seed: testSeed("capture") }).env("desk");
  const commands: string[] = [];
  const context = {
    shell: { env: { entropy: (bytes: number) => new Uint8Array(bytes) } },
    outputOf: (words: readonly string[]) => Promise.resolve(void commands.push(words.join(" "))),
  } as unknown as Context;
  const client = { read: () => Promise.resolve({ response: { places: [] } }) } as unknown as Client;
  const machine = new Endpoint("198.51.100.101" as IpAddress, createRandom(1), () => undefined);
  const service = { protocol: 6, destination: "203.0.113.10" as IpAddress, destinationPort: 80 } as const;
  const options = { client, services: endpointServices([machine], clock), service, connection: [] };
  await captured(context, options, () => Promise.resolve(null));
  expect(commands[0]).toContain("capture start --vip 203.0.113.10 --filter host 198.51.100.101 ");
});

test("captured packets are cut behind their headers, also in a tunnel and if their end is missing", () => {
  const payload = new TextEncoder().encode("AUTH hunter2");
  const segment = tcp("198.51.100.7:40000", "203.0.113.10:80", "A", { payload, timestamp: 7 });
  const [source, destination] = [
    [0x2001_0db8, 0, 0, 1],
    [0x2001_0db8, 0, 0, 2],
  ] as const;
  const tunnel = new Uint8Array(20 + segment.length);
  tunnel.set(segment, 20);
  writeOuterHeader(new DataView(tunnel.buffer), 0, 1, 2, 0, segment.length);
  const packets = {
    segment,
    tunnel,
    datagram: udp("198.51.100.7:40000", "203.0.113.10:80", payload),
    ipv6: buildIpv6Packet({ source, destination, protocol: 6, body: segment.subarray(20) }),
  };
  for (const [name, packet] of Object.entries(packets)) {
    const headers = packet.subarray(0, packet.length - payload.length);
    for (let length = 0; length <= packet.length; length++)
      expect(withoutData(packet.subarray(0, length)), `${length} bytes of the ${name}`).toEqual(
        headers.subarray(0, length),
      );
  }
});
