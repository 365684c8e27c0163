import { expect, expectTypeOf, test } from "vitest";
import { parseIdentity, type Identity } from "../../../lib/core/identity.js";
import { callsOf } from "../../../lib/rpc/method.js";
import { ROWS } from "../../../manager/api/services.js";
import type { Table } from "../../../manager/api/tables/table.js";
import { ananta } from "../../../proto/gen/wire.js";
import { apiOf } from "../edge-api.js";
import { CALL, edge } from "../edge.js";
import { pool, vip } from "../state/fixture.js";

const VIP = "203.0.113.10";
const FLOW = { protocol: 6, source: "198.51.100.1", sourcePort: 40_000, destination: VIP, destinationPort: 80 };

test("a replica serves every method that proto/ananta defines, and each once", () => {
  const services = Object.entries(ananta.v1).filter(([name]) => name.endsWith("Service"));
  const defined = services.flatMap(([, service]) =>
    Object.values<{ readonly path: string }>(callsOf(service as { readonly prototype: object }, ananta.v1)),
  );
  expect(services).toHaveLength(8);
  expect(ROWS.map(({ method }) => method.path).sort()).toEqual(defined.map(({ path }) => path).sort());
});

// The compiler checks these.
test("a table needs every row, and a row its rights", () => {
  type Rows = Table<ananta.v1.OperatorService>;
  type Row = Rows["dnsZone"];
  type Without = Pick<Row, "does" | "handle">;
  expectTypeOf<Without & { rights: { viewer: "all" } }>().toExtend<Row>();
  expectTypeOf<Without & { rights: { tenant: "own" }; own: () => void }>().toExtend<Row>();
  expectTypeOf<Omit<Rows, "dnsZone">>().not.toExtend<Rows>();
  expectTypeOf<Without>().not.toExtend<Row>();
  expectTypeOf<Without & { rights: { tenant: "own" } }>().not.toExtend<Row>();
  expectTypeOf<Without & { rights: { viewer: "dry run" } }>().not.toExtend<Row>();
  expectTypeOf<Rows["get"]>().not.toExtend<Row>();
});

type Operator = ReturnType<typeof apiOf>["operator"];

/** Calls the method at a replica that learns of a host and a VIP when it asks for the newest state. */
function callBehind(name: keyof Operator, request: object, identity: Identity | null = null): Promise<unknown> {
  const scene = edge();
  scene.onReadPoint(() => {
    scene.site.register("host-1", ["10.0.0.1"]);
    scene.site.configure(pool("web", ["10.0.0.1"]), vip("web", VIP, { rules: ["tcp/80 -> web"] }));
  });
  return apiOf(scene).operator[name](request, { ...CALL, identity });
}

test.each([
  ["findFlows", { vip: VIP }, "host-1"],
  ["startCapture", { name: "look", vip: VIP, forSeconds: 1 }, "host-1"],
  ["dipSockets", { dip: "10.0.0.1" }, "host-1"],
  ["hostConnections", { host: "host-1" }, '"open":0'],
  ["resetFlows", { vip: VIP }, "host-1"],
  ["explainFlow", { flow: FLOW }, `${VIP} is Vip`],
  ["checkMembers", { flow: FLOW }, '"pool":"web"'],
] as const)("%s finds an object that this replica does not know yet", async (name, request, found) => {
  expect(JSON.stringify(await callBehind(name, request))).toContain(found);
});

// Another tenant's VIP is not known here yet when the request arrives.
test.each([
  ["end flows of", "resetFlows", { vip: VIP }],
  ["explain flows to", "explainFlow", { flow: FLOW }],
  ["check members of", "checkMembers", { flow: FLOW }],
] as const)("a tenant cannot %s a VIP that this replica learns of during the request", async (_, name, request) => {
  await expect(callBehind(name, request, parseIdentity("spiffe://site/tenant/shop/anna"))).rejects.toMatchObject({
    code: "PERMISSION_DENIED",
    facts: { identity: "tenant/shop/anna" },
  });
});

test("a tenant sees its flows without the names of captures, which it may not list", async () => {
  const scene = edge();
  scene.site.register("host-1", ["10.0.0.1"]);
  const found = ananta.v1.FoundFlows.create({ flows: [ananta.v1.FlowRecord.create({ captures: ["incident"] })] });
  const hostId = scene.site.machine.hostByName("host-1")!.hostId;
  const { operator } = apiOf(scene, { agentStreams: { findFlows: () => Promise.resolve(new Map([[hostId, found]])) } });
  const identity = parseIdentity("spiffe://site/tenant/default/anna");
  expect((await operator.findFlows({})).flows).toMatchObject([{ captures: ["incident"] }]);
  expect((await operator.findFlows({}, { ...CALL, identity })).flows).toMatchObject([{ captures: [] }]);
});
