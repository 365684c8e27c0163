/** The lab's search for readable names in a capture, on the bytes of real connections with and without TLS. */
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { operator } from "../../../lib/client/methods.js";
import { readableNames } from "../../lab/checks/readable-names.js";
import { unary } from "../../../lib/runtime/env.js";
import { createNodeEnv } from "../../../lib/runtime/node/env.js";
import type { TlsMode } from "../../../lib/tls/settings.js";
import { TestCa } from "../../kit/test-certificates.js";
import { DEADLINE_MS } from "../../kit/until.js";

const folder = mkdtempSync(join(tmpdir(), "ananta-readable-"));
afterAll(() => rmSync(folder, { recursive: true }));
const ca = await TestCa.create(folder);
const manager = await ca.issue("spiffe://site-a/manager/1");
const anna = await ca.issue("spiffe://site-a/operator/anna");

/** Returns the bytes of both directions while an operator applies a pool and a VIP. */
async function captureApply(tls: TlsMode): Promise<Buffer> {
  const serving = createNodeEnv({ logLevel: "silent", tls: { tls, certificates: manager } });
  const server = await serving.network.serve("127.0.0.1:0", [
    unary(operator.apply, async () => ({
      index: 7,
      inForce: true,
      inForceMs: 0,
      outcomes: [],
      warnings: [],
      addresses: [],
    })),
  ]);
  const bytes: Buffer[] = [];
  const relay = createServer((near) => {
    const far = connect(Number(server.address.split(":")[1]), "127.0.0.1");
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const)
      from
        .on("error", () => to.destroy())
        .on("data", (chunk: Buffer) => bytes.push(chunk))
        .pipe(to);
  }).listen(0, "127.0.0.1");
  await once(relay, "listening");
  const calling = createNodeEnv({ logLevel: "silent", tls: { tls, certificates: anna } });
  const channel = calling.network.connect(`127.0.0.1:${(relay.address() as AddressInfo).port}`);
  try {
    const metadata = { tenant: "red-tenant", name: "front-pool" };
    const objects = [
      { metadata, backendPool: {} },
      { metadata: { ...metadata, name: "front-vip" }, vip: { address: "203.0.113.1" } },
    ];
    expect(await channel.call(operator.apply, { objects }, { deadlineMs: DEADLINE_MS })).toMatchObject({ index: 7 });
  } finally {
    channel.close();
    relay.close();
    await server.stop(0);
    for (const { tls: open } of [serving, calling]) open?.store.stop();
  }
  return Buffer.concat(bytes);
}

const NAMES = ["red-tenant", "front-pool", "front-vip"];

test("names are readable in plain text, and not over TLS", async () => {
  expect(readableNames(await captureApply("off"), [...NAMES, "other-name"])).toEqual(NAMES);
  const encrypted = await captureApply("required");
  expect(encrypted.length).toBeGreaterThan(1_000);
  expect(readableNames(encrypted, NAMES)).toEqual([]);
});
