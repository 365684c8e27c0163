/** The client of the API server, when that is busy or refuses. */
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { type AddressInfo, createServer as createTcpServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { TLSSocket } from "node:tls";
import { describe, expect, onTestFinished, test } from "vitest";
import { ApiError, type KubernetesApi } from "../../kubernetes/api/api.js";
import { HttpsApi } from "../../kubernetes/api/https-api.js";
import { Election } from "../../kubernetes/api/lease.js";
import { Reflector } from "../../kubernetes/api/reflector.js";
import { WriteQueue } from "../../kubernetes/api/write-queue.js";
import { pause, persist } from "../../kubernetes/pause.js";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { issueCa, issueCertificate } from "../../lib/tls/issue.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";

function start() {
  const world = new VirtualWorld({ seed: testSeed("client") });
  const end = new AbortController();
  onTestFinished(async () => {
    end.abort();
    await world.advance(10);
    await finishesCleanly(world);
  });
  const [env, signal] = [world.env("controller"), end.signal];
  const follow = (api: KubernetesApi) =>
    new Reflector(env, api, { path: "/pods", read: () => null, changed: () => undefined }).run(signal, () => undefined);
  return { world, env, signal, follow, queue: new WriteQueue(env, "failed", signal) };
}

const EMPTY = { metadata: { resourceVersion: "1" }, items: [] };

test.each(["list", "watch", "write", "lease", "read"] as const)("a %s waits for Retry-After", async (kind) => {
  const { world, env, signal, follow, queue } = start();
  let count = 0;
  const busy = () => Promise.reject(new ApiError(429, `busy ${++count}`, 20));
  const api = { request: busy, watch: busy };
  const runs = {
    list: () => follow(api),
    watch: () => follow({ ...api, request: async () => EMPTY }),
    write: () => queue.set("shop/web", busy),
    lease: () => new Election(env, api, { namespace: "a", name: "a", holder: "a" }).run(signal, busy),
    read: () => persist(env, signal, "failed", busy),
  };
  void runs[kind]();
  await world.advance(19_999);
  expect(count).toBe(1);
  await world.advance(1_000);
  expect(count).toBe(2);
});

test.each([
  [new ApiError(500, "cannot decode an event"), true],
  [new ApiError(504, "too large resource version"), true],
  [new SyntaxError("not JSON"), true],
  [new ApiError(429, "busy"), false],
  [new Error("connection refused"), false],
])("after a watch that ends with %s, a new list is %s", async (error, listsAgain) => {
  const { world, follow } = start();
  let lists = 0;
  void follow({ request: async () => ++lists && EMPTY, watch: () => Promise.reject(error) });
  await world.advance(5_000);
  expect(lists > 1).toBe(listsAgain);
});

describe("writes", () => {
  test.each([
    ["are refused", 0, new ApiError(422, "denied"), "shop/web"],
    ["are refused", 0, new ApiError(403, "denied"), "guest/allowed"],
    ["wait for a webhook", 10_000, new ApiError(500, "timeout"), "shop/web"],
    ["are throttled", 0, new ApiError(429, "busy", 9), "shop/web"],
  ])("that %s (%d ms, %s) do not delay %s, and succeed in the end", async (_, delayMs, error, key) => {
    const { world, env, signal, queue } = start();
    const written = new Set<string>();
    let refuses = true;
    for (let n = 0; n < 64; n++)
      queue.set(`guest/${n}`, async () => {
        if (!refuses) return written.add(`guest/${n}`);
        await pause(env.clock, delayMs, signal);
        throw error;
      });
    await world.advance(15_000);
    queue.set(key, async () => written.add(key));
    await world.advance(1);
    expect([...written]).toEqual([key]);
    refuses = false;
    await world.advance(20_000);
    expect([written.size, queue.length]).toEqual([65, 0]);
  });

  test("that fail after a newer one was sent are not repeated", async () => {
    const { world, env, signal, queue } = start();
    const sent: string[] = [];
    queue.set("shop/web", async () => {
      sent.push("old");
      await pause(env.clock, 100, signal);
      throw new Error("reset");
    });
    queue.set("shop/web", async () => sent.push("new"));
    await world.advance(10_000);
    expect(sent).toEqual(["old", "new"]);
  });
});

test("requests have the present token of a tokenFile, and refusals their Retry-After", async () => {
  const life = { nowMs: nodeClock.wallMs(), days: 1, hosts: ["127.0.0.1"] };
  const ca = await issueCa("test", life);
  const own = await issueCertificate(ca, { trustDomain: "test", role: "manager", tenant: null, name: "1" }, life);
  const server = createServer({ cert: own.certificate, key: own.key }, ({ url = "", headers }, answer) => {
    const after = decodeURI(url.slice(1));
    if (after !== "") answer.writeHead(429, { "retry-after": after, date: "Thu, 01 Jan 2026 00:00:00 GMT" });
    answer.end(JSON.stringify(headers.authorization));
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const folder = mkdtempSync(`${tmpdir()}/ananta-kubeconfig-`);
  onTestFinished(() => {
    server.close();
    rmSync(folder, { recursive: true });
  });
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const config = {
    "current-context": "a",
    contexts: [{ name: "a", context: { cluster: "a", user: "a" } }],
    clusters: [{ name: "a", cluster: { server: url, "certificate-authority-data": btoa(ca.certificate) } }],
    users: [{ name: "a", user: { token: "inline", tokenFile: "token" } }],
  };
  writeFileSync(`${folder}/config`, JSON.stringify(config));
  await expect(HttpsApi.open(`${folder}/config`)).rejects.toThrow("cannot read the tokenFile");
  writeFileSync(`${folder}/token`, "first\n");
  const api = await HttpsApi.open(`${folder}/config`);
  onTestFinished(() => api.close());
  expect(await api.request("GET", "/")).toBe("Bearer first");
  for (const text of ["second", ""]) {
    writeFileSync(`${folder}/token`, text);
    expect(await api.request("GET", "/")).toBe("Bearer second");
  }
  const waits = { "8": 8_000, "Thu, 01 Jan 2026 00:00:30 GMT": 30_000, "86400": 300_000, soon: 0 };
  for (const [header, retryAfterMs] of Object.entries(waits))
    await expect(api.request("GET", `/${encodeURI(header)}`)).rejects.toMatchObject({ retryAfterMs });
});

/** Replies with which a proxy opens a tunnel, one per client message: for CONNECT, and for SOCKS 5 (RFC 1928). */
const PROXY_ANSWERS = {
  http: [Buffer.from("HTTP/1.1 200 OK\r\n\r\n")],
  socks5: [Buffer.of(5, 0), Buffer.of(5, 0, 0, 1, 0, 0, 0, 0, 0, 0)],
};

test.each(["http", "socks5"] as const)("requests through a proxy (%s) have the present certificate", async (scheme) => {
  const life = { nowMs: nodeClock.wallMs(), days: 1, hosts: ["127.0.0.1"] };
  const ca = await issueCa("test", life);
  const issue = (name: string) =>
    issueCertificate(ca, { trustDomain: "test", role: "manager", tenant: null, name }, life);
  const own = await issue("1");
  const options = { cert: own.certificate, key: own.key, ca: ca.certificate, requestCert: true };
  const server = createServer(options, ({ socket }, answer) => {
    answer.end(JSON.stringify(socket instanceof TLSSocket && socket.getPeerX509Certificate()?.serialNumber));
  }).listen(0, "127.0.0.1");
  let tunnels = 0;
  async function openTunnel(client: Socket): Promise<void> {
    for (const answer of PROXY_ANSWERS[scheme]) {
      await once(client, "data");
      client.write(answer);
    }
    tunnels++;
    server.emit("connection", client);
  }
  const proxy = createTcpServer((client) => void openTunnel(client));
  await Promise.all([once(server, "listening"), once(proxy.listen(0, "127.0.0.1"), "listening")]);
  const folder = mkdtempSync(`${tmpdir()}/ananta-kubeconfig-`);
  onTestFinished(() => {
    server.close();
    proxy.close();
    rmSync(folder, { recursive: true });
  });
  const [at, via] = [server, proxy].map((each) => `127.0.0.1:${(each.address() as AddressInfo).port}`);
  const trust = { "certificate-authority-data": btoa(ca.certificate) };
  const config = {
    "current-context": "a",
    contexts: [{ name: "a", context: { cluster: "a", user: "a" } }],
    clusters: [{ name: "a", cluster: { server: `https://${at}`, "proxy-url": `${scheme}://${via}`, ...trust } }],
    users: [{ name: "a", user: { "client-certificate": "user.crt", "client-key": "user.key" } }],
  };
  writeFileSync(`${folder}/config`, JSON.stringify(config));
  const api = await HttpsApi.open(`${folder}/config`);
  onTestFinished(() => api.close());
  for (const { certificate, key } of [await issue("2"), await issue("3")]) {
    writeFileSync(`${folder}/user.crt`, certificate);
    writeFileSync(`${folder}/user.key`, key);
    expect(await api.request("GET", "/")).toBe(new X509Certificate(certificate).serialNumber);
  }
  expect(tunnels).toBe(2);
});
