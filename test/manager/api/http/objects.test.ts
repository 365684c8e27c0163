/** Objects as resources of the HTTP API. */
import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { PORTS_PER_SPACE } from "../../../../lib/core/ports.js";
import { documentFromWire } from "../../../../lib/documents/wire.js";
import { operator } from "../../../../manager/api/methods.js";
import { httpScene, identity, poolDocument, POOLS } from "./scene.js";

const { world, managers, http, begin } = await httpScene("http objects");

interface Document {
  readonly metadata: { readonly name: string; readonly generation: number; readonly labels?: object };
}
interface Listing {
  readonly metadata: { readonly index: number; readonly nextPage?: string };
  readonly items: readonly Document[];
}

const put = (name: string, labels: object = {}) =>
  http(`PUT ${POOLS}/${name}`, { body: poolDocument(name, {}, { labels }) });
const stored = async (name: string) => (await http(`GET ${POOLS}/${name}`)).json as Document;
const statusOf = async (...given: Parameters<typeof http>) => (await http(...given)).status;

describe("an object", () => {
  test("with a field that has no effect is accepted, with a warning", async () => {
    const body = { spec: { failoverPercent: 50 } };
    const { status, headers } = await http(`PUT ${POOLS}/idle?dryRun=true`, { body });
    expect(status).toBeLessThan(300);
    expect(headers["warning"]).toContain(
      '299 - "BackendPool default/idle: spec.failoverPercent has no effect; it needs a member with role backup"',
    );
  });

  test("is created, read, replaced and deleted", async () => {
    const body = { spec: { members: [{ dip: "10.0.0.1" }] } };
    const created = await http(`PUT ${POOLS}/life`, { body });
    expect(created).toMatchObject({
      status: 201,
      headers: { etag: '"1"', location: `${POOLS}/life`, "ananta-change": "created", "ananta-in-force": "false" },
    });
    expect(created.headers["warning"]).toEqual([
      expect.stringMatching(/^299 - ".*no host runs 10\.0\.0\.1.*"$/),
      expect.stringMatching(/^299 - "no MUX is live.*"$/),
    ]);
    const { object } = await managers.call(1, operator.get, { ref: { kind: "BackendPool", name: "life" } });
    const read = await http(`GET ${POOLS}/life`);
    expect([read.json, read.headers["etag"]]).toEqual([documentFromWire(object ?? {}), '"1"']);
    expect(created.json).toMatchObject({ spec: { members: [{ dip: "10.0.0.1", weight: 100 }] }, status: {} });

    const same = await http(`PUT ${POOLS}/life`, { body: read.json });
    expect(same).toMatchObject({ status: 200, headers: { etag: '"1"', "ananta-change": "unchanged" } });
    expect(await put("life")).toMatchObject({ status: 200, headers: { etag: '"2"', "ananta-change": "configured" } });
    expect((await http(`DELETE ${POOLS}/life`)).json).toMatchObject({ outcomes: [{ change: "deleted" }] });
    await world.advance(1_000);
    expect([await statusOf(`GET ${POOLS}/life`), await statusOf(`DELETE ${POOLS}/life`)]).toEqual([404, 404]);
  });

  test("is created by POST only once", async () => {
    const body = poolDocument("once", {}, { generation: 7 });
    expect([await statusOf(`POST ${POOLS}`, { body }), await statusOf(`POST ${POOLS}`, { body })]).toEqual([201, 409]);
  });

  test("of the kind Tenant has no tenant in its path", async () => {
    const created = await http("POST /v1/tenants", { body: { metadata: { name: "bank" }, spec: {} } });
    expect(created.headers["location"]).toBe("/v1/tenants/bank");
    const patched = await http("PATCH /v1/tenants/bank", { body: { spec: { weight: 3 } } });
    expect(patched.json).toMatchObject({ kind: "Tenant", spec: { weight: 3 } });
  });

  test("leaves the limit of SNAT ports to the Managers, as a file does", async () => {
    await put("out");
    const body = { spec: { address: "203.0.113.9", outbound: { pools: ["out"] } } };
    const { json } = await http("PUT /v1/tenants/default/vips/out", { body });
    expect(json).toMatchObject({ spec: { outbound: { maxPorts: PORTS_PER_SPACE } } });
    expect(await statusOf(`DELETE ${POOLS}/out`)).toBe(409);
  });

  test("shows the address that the Managers choose, also in a dry run", async () => {
    await http("PUT /v1/tenants/default/addresspools/site", { body: { spec: { addresses: ["203.0.113.50"] } } });
    await put("chosen");
    const body = { spec: { outbound: { pools: ["chosen"] } } };
    for (const query of ["?dryRun", "", ""]) {
      const { json } = await http(`PUT /v1/tenants/default/vips/chosen${query}`, { body });
      expect(json).toMatchObject({ spec: { address: "203.0.113.50" } });
    }
  });

  test.each([
    [{ metadata: { name: "b" } }, 'metadata.name: "b", but the path says "a"'],
    [{ metadata: { tenant: "bank" } }, 'metadata.tenant: "bank", but the path says "default"'],
    [{ kind: "Vip" }, 'kind: "Vip", but the path says "BackendPool"'],
    [{ metadata: [] }, "body: not an object with metadata and spec"],
  ])("must not contradict its path: %j", async (body, message) => {
    expect((await http(`PUT ${POOLS}/a`, { body })).json).toMatchObject({ code: "INVALID_ARGUMENT", message });
  });

  test("with mistakes gets all of them, each with its place", async () => {
    const body = { spec: { members: [{ dip: "x" }, { dip: "10.0.0.1", wieght: 1 }] } };
    const { status, json } = await http(`PUT ${POOLS}/a`, { body });
    expect([status, json]).toMatchObject([
      400,
      { outcomeUnknown: false, problems: [{ path: "spec.members[0].dip" }, { path: "spec.members[1].wieght" }] },
    ]);
  });
});

test("a dry run of any write changes nothing, and a misspelt one is refused", async () => {
  await put("dry");
  const before = (await http(`GET ${POOLS}`)).json as Listing;
  const writes = [
    [`PUT ${POOLS}/dry`, poolDocument("dry", { allDown: "drop" })],
    [`PATCH ${POOLS}/dry`, { spec: { allDown: "drop" } }],
    [`POST ${POOLS}`, poolDocument("wet")],
    [`DELETE ${POOLS}/dry`, null],
    ["POST /v1/apply", { kind: "List", items: [poolDocument("wet")] }],
  ] as const;
  for (const [request, body] of writes) {
    const queries = ["dryRun", "dryRun=True", "dryrun=true", "dryRun=yes", "dryRun=true&dryRun=false"];
    const statuses = [];
    for (const query of queries) statuses.push(await statusOf(`${request}?${query}`, { body }));
    expect(statuses, request).toEqual([200, 200, 400, 400, 400]);
  }
  expect(await statusOf("POST /v1/apply", { body: { ...writes[4][1], dryRun: true } })).toBe(400);
  const specs = ({ items }: Listing) => items.map(({ metadata }) => metadata);
  expect(specs((await http(`GET ${POOLS}`)).json as Listing)).toEqual(specs(before));
});

describe("a condition", () => {
  let count = 0;

  test.each([
    ["PUT", { "if-match": '"1"' }, 200],
    ["PUT", { "if-match": '"7", "1"' }, 200],
    ["PUT", { "if-match": "*" }, 200],
    ["PUT", { "if-match": '"2"' }, 412],
    ["PUT", { "if-match": "1" }, 400],
    ["PUT", { "if-none-match": "*" }, 412],
    ["PUT", { "if-none-match": '"2"' }, 200],
    ["PUT", { "if-none-match": 'W/"1"' }, 412],
    ["PUT", { "if-match": 'W/"1"' }, 412],
    ["PUT", { "if-match": ', "a,b",\t, "1"' }, 200],
    ["PUT", { "if-match": '"7" "1"' }, 400],
    ["PATCH", { "if-match": '"1"' }, 200],
    ["PATCH", { "if-match": '"2"' }, 412],
    ["DELETE", { "if-match": '"1"' }, 200],
    ["DELETE", { "if-match": '"2"' }, 412],
  ])("of %s at generation 1, %j, gives %i", async (verb, headers, status) => {
    const name = `condition-${++count}`;
    await put(name);
    const body = poolDocument(name, { allDown: "drop" });
    expect(await statusOf(`${verb} ${POOLS}/${name}`, { body, headers })).toBe(status);
    if (status !== 200) expect((await stored(name)).metadata.generation).toBe(1);
  });

  test.each(["PUT", "PATCH", "DELETE"])("of %s never matches the successor of a deleted object", async (verb) => {
    const name = `condition-${++count}`;
    const headers = { "if-match": String((await put(name)).headers["etag"]) };
    await http(`DELETE ${POOLS}/${name}`);
    expect(await put(name)).toMatchObject({ status: 201, headers: { etag: '"2"' } });
    expect(await statusOf(`${verb} ${POOLS}/${name}`, { body: poolDocument(name), headers })).toBe(412);
  });

  test("on an object that does not exist", async () => {
    const body = poolDocument("none");
    expect(await statusOf(`PUT ${POOLS}/none`, { body, headers: { "if-match": "*" } })).toBe(412);
    expect(await statusOf(`PATCH ${POOLS}/none`, { body })).toBe(404);
    expect(await statusOf(`PUT ${POOLS}/none`, { body, headers: { "if-none-match": "*" } })).toBe(201);
  });

  test("in the body gives 409, and one that POST would ignore is refused", async () => {
    await put("old");
    const body = poolDocument("old", {}, { generation: 5 });
    for (const verb of ["PUT", "PATCH"]) expect(await statusOf(`${verb} ${POOLS}/old`, { body })).toBe(409);
    expect(await statusOf(`POST ${POOLS}`, { body, headers: { "if-match": '"1"' } })).toBe(400);
  });

  test.each([
    ["if-none-match", "*", 201],
    ["if-match", '"1"', 200],
  ])("%s lets one of several callers win", async (header, value, status) => {
    if (header === "if-match") await put(header);
    const calls = [1, 2, 3].map((failoverPercent) =>
      begin(`PUT ${POOLS}/${header}`, {
        body: poolDocument(header, { failoverPercent }),
        headers: { [header]: value },
      }),
    );
    await world.runUntil(() => calls.every(({ isOver }) => isOver), 5_000, "the answers");
    expect(calls.map((call) => call.status).sort()).toEqual([status, 412, 412]);
  });
});

describe("a patch", () => {
  test("merges mappings, replaces lists, and removes with null", async () => {
    const spec = { members: [{ dip: "10.0.1.1" }, { dip: "10.0.1.2" }], probe: { protocol: "tcp" }, allDown: "drop" };
    await http(`PUT ${POOLS}/merge`, { body: poolDocument("merge", spec, { labels: { a: "1", b: "2" } }) });
    const { json } = await http(`PATCH ${POOLS}/merge`, {
      headers: { "content-type": "application/merge-patch+json" },
      body: { metadata: { labels: { a: null, c: "3" } }, spec: { members: [{ dip: "10.0.1.3" }], probe: null } },
    });
    expect((json as Document).metadata.labels).toEqual({ b: "2", c: "3" });
    expect(json).toMatchObject({ spec: { members: [{ dip: "10.0.1.3" }], allDown: "drop" } });
    expect(json).not.toHaveProperty("spec.probe");
  });

  test("is not lost among others at the same time", async () => {
    await put("many");
    const keys = ["a", "b", "c", "d", "e", "f"];
    const calls = keys.map((key) => begin(`PATCH ${POOLS}/many`, { body: { metadata: { labels: { [key]: "x" } } } }));
    await world.runUntil(() => calls.every(({ isOver }) => isOver), 10_000, "the answers");
    expect(calls.map(({ status }) => status)).toEqual(keys.map(() => 200));
    expect(Object.keys((await stored("many")).metadata.labels ?? {})).toEqual(keys);
  });
});

test("several objects are written together or not at all", async () => {
  const text = readFileSync(new URL("../../../../examples/web.yaml", import.meta.url), "utf8");
  const [pool, vip] = parseAllDocuments(text).map((document) => document.toJS() as unknown);
  const apply = (...items: unknown[]) => http("POST /v1/apply", { body: { kind: "List", items } });
  expect((await apply(poolDocument("part"), vip)).json).toMatchObject({ problems: [{ object: 1 }] });
  expect(await statusOf(`GET ${POOLS}/part`)).toBe(404);
  expect((await apply(vip, pool)).json).toMatchObject({ outcomes: [{ change: "created" }, { change: "created" }] });
  const again = await http("POST /v1/apply", { body: (await http("GET /v1/vips?selector=team=web")).json });
  expect(again.json).toMatchObject({ outcomes: [{ name: "web", change: "unchanged" }] });
});

test("a list has pages, which the header Link connects", async () => {
  for (const name of ["p1", "p2", "p3"]) await put(name, { set: "pages" });
  const pages: string[][] = [];
  for (let next: string | undefined = "/v1/backendpools?limit=2&selector=set+in+(pages)"; next !== undefined;) {
    const { json, headers } = await http(`GET ${next}`);
    pages.push((json as Listing).items.map(({ metadata }) => metadata.name));
    next = /^<(.*)>; rel="next"$/.exec(String(headers["link"]))?.[1];
    expect((json as Listing).metadata.nextPage !== undefined).toBe(next !== undefined);
  }
  expect(pages).toEqual([["p1", "p2"], ["p3"]]);
});

describe("a watch", () => {
  const story = (lines: readonly unknown[]) => [
    ...new Set(
      (lines as { type: string; object?: Document }[]).flatMap(({ type, object }) =>
        object === undefined || type === "modified" ? [] : `${type} ${object.metadata.name}`,
      ),
    ),
  ];

  test("sends the objects and their changes, as fast as its caller reads", async () => {
    await put("w1", { set: "watched" });
    await world.advance(1_000); // its status settles
    const watch = await http(`GET ${POOLS}?watch&selector=set=watched`);
    expect(watch.headers["content-type"]).toBe("application/x-ndjson");
    watch.setReading(false);
    for (const name of ["w2", "w3"]) await put(name, { set: "watched" });
    await put("w1");
    expect(story(watch.lines)).toEqual(["added w1", "added w2"]);
    watch.setReading(true);
    expect(story(watch.lines)).toEqual(["added w1", "added w2", "added w3", "deleted w1"]);
    watch.close();
  });

  test("continues from the index of a list", async () => {
    const { index } = ((await http(`GET ${POOLS}?limit=1`)).json as Listing).metadata;
    await put("w4");
    const watch = await http(`GET ${POOLS}?watch=true&fromIndex=${index}`);
    expect(story(watch.lines)).toEqual(["added w4"]);
    watch.close();
  });

  test.each([
    ["watch&fromIndex=99999999", 410],
    ["watch&selector=!", 400],
    ["watch&limit=3", 400],
    ["fromIndex=3", 400],
  ])("with %s is refused with %i", async (query, status) => {
    expect(await statusOf(`GET ${POOLS}?${query}`)).toBe(status);
  });
});

test("the audit log names the caller", async () => {
  await http(`PUT ${POOLS}/audit`, { body: poolDocument("audit"), identity: identity("operator/olga") });
  await put("audit", { by: "plain" });
  expect((await http("GET /v1/operator/history?kind=BackendPool&name=audit")).json).toMatchObject({
    changes: [{ actor: "192.0.2.9" }, { actor: "operator/olga" }],
  });
});
