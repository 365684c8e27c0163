/** Methods over HTTP, and requests that are wrong, odd or come at a bad time. */
import { describe, expect, test } from "vitest";
import { ROUTES } from "../../../../manager/api/http/http-api.js";
import { messageFromJson, messageToJson } from "../../../../manager/api/http/json-messages.js";
import { SESSION_IDLE_MS, SESSION_WINDOW } from "../../../../manager/state/sessions.js";
import { finishesCleanly } from "../../../kit/finishes-cleanly.js";
import { Origins } from "../../../../manager/api/http/origins.js";
import { httpScene, poolDocument, POOLS } from "./scene.js";

const { world, http } = await httpScene("http requests");

describe("a target", () => {
  test.each([
    [`http://127.0.0.1:7400${POOLS}/target`, 200],
    [`HTTP://[::1]${POOLS}?limit=1`, 200],
    [`http://rebound.example${POOLS}/target`, 403],
    [`${POOLS}/%74ar%67et`, 200],
    [`/%761${POOLS.slice("/v1".length)}/target`, 200],
    [`${POOLS}%2Ftarget`, 404],
    [`${POOLS}/%2574arget`, 400],
  ])("%s gives %i", async (target, status) => {
    await http(`PUT ${POOLS}/target`, { body: poolDocument("target") });
    expect(await http(`GET ${target}`)).toMatchObject({ status });
  });

  test("that takes GET also allows HEAD", async () => {
    expect(await http(`OPTIONS ${POOLS}`)).toMatchObject({ status: 405, headers: { allow: "GET, HEAD, POST" } });
  });
});

describe("a method", () => {
  test("takes its request as the body, or as the query if it only reads", async () => {
    await http(`PUT ${POOLS}/a`, { body: poolDocument("a") });
    const posted = await http("POST /v1/operator/get", { body: { ref: { kind: "BackendPool", name: "a" } } });
    expect(posted.json).toMatchObject({ object: poolDocument("a", {}), ageMs: 0 });
    const asked = await http("GET /v1/operator/get?ref.kind=BackendPool&ref.name=a");
    expect(asked.json).toMatchObject({ object: poolDocument("a", {}), ageMs: 0 });
    for (const path of ["/v1/operator/delete", "/v1/operator/apply", "/v1/enrolment/leave"])
      expect(await http(`GET ${path}`)).toMatchObject({ status: 405, headers: { allow: "POST" } });
  });

  test("is executed once for the caller's own origin", async () => {
    const body = { origin: { session: "7".repeat(32), sequence: 1 }, objects: [poolDocument("twice")], create: true };
    for (const _ of [1, 2])
      expect((await http("POST /v1/operator/apply", { body })).json).toMatchObject({
        outcomes: [{ change: "created" }],
      });
  });

  test("with a stream answers with lines, and ends", async () => {
    const call = await http("POST /v1/cluster/saveSnapshot", { body: {} });
    await world.runUntil(() => call.isOver, 5_000, "the whole snapshot");
    expect(call.lines.length).toBeGreaterThan(0);
    for (const line of call.lines)
      expect(line).toEqual({ data: expect.stringMatching(/^[\w+/]+=*$/) as string, doubts: [] });
  });

  test("for replicas or with two streams has no path", async () => {
    for (const path of ["/v1/replica/confirmTicket", "/v1/agent/follow", "/"])
      expect((await http(`POST ${path}`, { body: {} })).json).toMatchObject({ code: "UNIMPLEMENTED" });
  });
});

test.each([
  ["/v1/tenants/default/pools", 'did you mean "/v1/tenants/default/backendpools"?'],
  ["/v1/tenants/pools/vip/web", 'did you mean "/v1/tenants/pools/vips/web"?'],
  ["/v1/pools", 'did you mean "/v1/backendpools"?'],
  ["/v1/pools/web", "/v1/openapi.json has all paths"],
])("the unknown path %s gets a hint", async (path, hint) => {
  const message = expect.stringContaining(hint) as string;
  expect(await http(`GET ${path}`)).toMatchObject({ status: 404, json: { code: "UNIMPLEMENTED", message } });
});

describe("JSON of messages", () => {
  test("has words for enums, numbers for 64 bits, and all default values", () => {
    const json = { flow: { protocol: "udp" }, fromMs: "9007199254740991", tenant: null };
    const message = messageFromJson("FindFlowsRequest", json);
    expect(message).toEqual({ flow: { protocol: 17 }, fromMs: Number.MAX_SAFE_INTEGER });
    expect(messageToJson("FindFlowsRequest", message)).toMatchObject({
      flow: { protocol: "udp", source: "", sourcePort: 0 },
      fromMs: Number.MAX_SAFE_INTEGER,
      tenant: "",
      protocol: "unspecified",
    });
  });

  test.each([
    [{ fromMs: 2 ** 53 }, "fromMs: 9007199254740992 is not a whole number from 0 to 9007199254740991"],
    [{ fromMs: "18446744073709551615" }, "is not a whole number"],
    [{ flow: { sourcePort: -1 } }, "flow.sourcePort: -1 is not a whole number from 0 to 4294967295"],
    [{ flow: { sourcePort: 1.5 } }, "is not a whole number"],
    [{ protocol: "constructor" }, 'protocol: "constructor" is not unspecified, tcp or udp'],
    [{ tenant: 7 }, "tenant: 7 is not a text"],
    [{ flow: [] }, "flow: a list is not a mapping"],
    [{ from_ms: 1 }, '"from_ms" is not a field here; did you mean "fromMs"?'],
  ])("refuses %j", (json, message) => {
    expect(() => messageFromJson("FindFlowsRequest", json)).toThrow(message);
  });
});

describe("a body", () => {
  const manyFields = Object.fromEntries(Array.from({ length: 20_000 }, (_, n) => [`field${n}`, 1]));

  test.each([
    ["that is empty", "", "body: empty"],
    ["that is cut off", '{"spec": {', "body: at character 11: a name in double quotes is missing"],
    ["with two values", "{} {}", "body: more text follows character 2"],
    ["that is no UTF-8", Uint8Array.of(0x22, 0xff, 0x22), "body: not text in UTF-8"],
    ["that is too deep", "[".repeat(100_000), "more than 64 levels are nested"],
    ["with too many items", { spec: { members: Array(200_000).fill({}) } }, "items in lists; divide the object"],
    ["with very many unknown fields", { spec: { members: [], ...manyFields } }, "; and 980 more"],
    ["that names a prototype", '{"spec": {"members": [], "__proto__": {"allDown": "drop"}}}', "__proto__"],
  ])("%s is refused", async (_what, body, message) => {
    const { status, json } = await http(`PUT ${POOLS}/odd`, { body });
    expect([status, json]).toMatchObject([400, { message: expect.stringContaining(message) as string }]);
  });

  test("of any shape is no defect on any route", async () => {
    const bodies = [null, [], "7", { spec: null, metadata: null }, { ref: { name: "\ud800" } }, { objects: [null, 1] }];
    for (const { verb, path } of ROUTES.filter(({ body }) => body !== undefined)) {
      for (const body of bodies) {
        const call = await http(`${verb} ${path.replace("{tenant}", "default").replace("{name}", "a")}`, { body });
        call.close();
        expect(call.status, `${verb} ${path} ${call.text}`).toBeLessThan(500);
      }
    }
  });
});

test.each([
  [{ origin: "https://example.com" }, 403],
  [{ origin: "null" }, 403],
  [{ "sec-fetch-site": "cross-site" }, 403],
  [{ host: "rebound.example.com:7400" }, 403],
  [{ host: "127.0.0.1.example.com" }, 403],
  [{ "content-type": "text/plain" }, 415],
  [{ "content-type": "application/x-www-form-urlencoded" }, 415],
  [{ "content-type": "Application/JSON; charset=utf-8", "sec-fetch-site": "none", host: "localhost:7400" }, 200],
  [{ host: "[::1]:7400" }, 200],
  [{ host: "10.0.0.11" }, 200],
])("a request with %j, as from a browser, gets %i", async (headers, status) => {
  expect((await http("POST /v1/cluster/members", { body: {}, headers })).status).toBe(status);
});

describe("the session of callers without an origin", () => {
  test("works after any number of requests that never reached the log", async () => {
    const scene = await httpScene("http sessions");
    const put = async (query: string) =>
      (await scene.http(`PUT ${POOLS}/s${query}`, { body: poolDocument("s") })).status;
    for (let count = 0; count <= SESSION_WINDOW; count++) await put("?dryRun");
    expect(await put("")).toBe(201);
  });

  test("is the tenant's own, and ends before it can expire", () => {
    let [nowMs, count] = [0, 0];
    const clock = { ...world.env("origins").clock, nowMs: () => nowMs };
    const origins = new Origins({ clock, entropy: () => Uint8Array.of(++count) });
    const sessions = [origins.next(null), origins.next("shop"), origins.next(null)];
    nowMs = SESSION_IDLE_MS / 2;
    expect([...sessions, origins.next(null)].map(({ session }) => session)).toEqual(["01", "02", "01", "03"]);
  });
});

test("without a majority, writes and reads say to come back, and stale reads work", async () => {
  const { world: own, managers, id, http: ask, begin } = await httpScene("http without a majority");
  for (const other of [1, 2, 3]) if (other !== id) managers.kill(other);
  const written = await ask(`PUT ${POOLS}/a`, { body: poolDocument("a") });
  // The outcome is unknown if the request was sent before the leader's death was noticed.
  expect([written.status, (written.json as { outcomeUnknown: boolean }).outcomeUnknown]).toBeOneOf([
    [503, false],
    [504, true],
  ]);
  expect(await ask("GET /v1/vips")).toMatchObject({ status: 503, headers: { "retry-after": "1" } });
  const [hasty, patient] = ["wait=2", "respond-async, wait=30"].map((prefer) =>
    begin(`PUT ${POOLS}/a`, { body: poolDocument("a"), headers: { prefer } }),
  );
  await own.advance(2_000);
  expect(hasty?.status).toBe(503);
  await own.advance(20_000);
  expect(patient?.status).toBe(0);
  expect((await ask("GET /v1/vips?stale")).json).toMatchObject({ metadata: { stale: true }, items: [] });
});

test("a watch whose caller has gone leaves nothing behind", async () => {
  const scene = await httpScene("http clean end");
  (await scene.http("GET /v1/vips?watch")).close();
  await scene.managers.stopAll();
  await finishesCleanly(scene.world, [`manager-${scene.id}`]);
});
