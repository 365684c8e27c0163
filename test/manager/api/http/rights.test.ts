/** Calls every route of the HTTP API with every kind of identity. `../access.test.ts` does so for gRPC. */
import { describe, expect, test } from "vitest";
import { ROLES } from "../../../../lib/core/identity.js";
import { ROUTES } from "../../../../manager/api/http/http-api.js";
import { methodRoutes } from "../../../../manager/api/http/method-routes.js";
import { objectRoutes } from "../../../../manager/api/http/object-routes.js";
import { ROWS } from "../../../../manager/api/services.js";
import { httpScene, identity, poolDocument } from "./scene.js";

const { http } = await httpScene("http rights");
const SOMEONE = {
  manager: "manager/1",
  mux: "mux/mux-1",
  host: "host/host-1",
  operator: "operator/olga",
  viewer: "viewer/vera",
  tenant: "tenant/shop/anna",
};

async function as(who: string, request: string, body: unknown = {}) {
  const call = await http(request, { identity: identity(who), body });
  call.close();
  return call;
}

const METHODS = ROWS.flatMap((row) => methodRoutes(row).map(({ verb, path }) => [`${verb} ${path}`, row] as const));
const OBJECTS = objectRoutes().map(({ verb, path }) => `${verb} ${path}`);

test("every route but the OpenAPI document is tested here", () => {
  expect(METHODS.length + OBJECTS.length).toBe(ROUTES.length - 1);
});

test.each(METHODS)("%s has the rights of its row", async (request, { rights }) => {
  for (const role of ROLES) {
    const { status, text } = await as(SOMEONE[role], request);
    // An empty request is a dry run of nothing, and names no object of others.
    if (rights[role] === undefined)
      expect(`${status} ${text}`, role).toMatch(new RegExp(`^403 .*"${SOMEONE[role]} may not .+: that needs [a-z]+/`));
    else expect(text, role).not.toContain(`that needs ${role}/<`);
  }
});

test.each(OBJECTS)("%s is closed to hosts and MUXes", async (request) => {
  for (const who of [SOMEONE.host, SOMEONE.mux])
    expect((await as(who, request.replaceAll(/\{\w+\}/g, "shop"))).status).toBe(403);
});

describe("objects", () => {
  /** Statuses of all verbs on a pool of the tenant. */
  async function statuses(who: string, tenant: string, query = ""): Promise<Record<string, number>> {
    const pools = `/v1/tenants/${tenant}/backendpools`;
    const name = `${who.replaceAll("/", "-")}${query.length}`;
    const pool = poolDocument(name, {}, { tenant });
    await as(SOMEONE.operator, `PUT ${pools}/${name}`, pool);
    const status = async (request: string, body?: unknown) => (await as(who, request, body)).status;
    return {
      read: await status(`GET ${pools}/${name}`),
      list: await status(`GET ${pools}`),
      watch: await status(`GET ${pools}?watch`),
      create: await status(`POST ${pools}${query}`, poolDocument(`${name}-new`)),
      replace: await status(`PUT ${pools}/${name}${query}`, pool),
      patch: await status(`PATCH ${pools}/${name}${query}`),
      apply: await status(`POST /v1/apply${query}`, { kind: "List", items: [pool] }),
      remove: await status(`DELETE ${pools}/${name}${query}`),
    };
  }
  const reads = (status: number) => ({ read: status, list: status, watch: status });
  const writes = (status: number) => ({
    create: status,
    replace: status,
    patch: status,
    apply: status,
    remove: status,
  });

  test("are read and checked by a viewer, and not changed", async () => {
    expect(await statuses(SOMEONE.viewer, "shop")).toEqual({ ...reads(200), ...writes(403) });
    expect(await statuses(SOMEONE.viewer, "shop", "?dryRun")).toEqual({ ...reads(200), ...writes(200) });
  });

  test("are open to the operator of their tenant only", async () => {
    expect(await statuses(SOMEONE.tenant, "shop")).toEqual({ ...reads(200), ...writes(200), create: 201 });
    expect(await statuses(SOMEONE.tenant, "bank")).toEqual({ ...reads(403), ...writes(403) });
    const { text } = await as(SOMEONE.tenant, "GET /v1/backendpools");
    expect(new Set(text.match(/"tenant":"\w+"/g))).toEqual(new Set(['"tenant":"shop"']));
    expect((await as(SOMEONE.tenant, "PUT /v1/tenants/shop", { spec: { weight: 1_000 } })).status).toBe(403);
  });
});
