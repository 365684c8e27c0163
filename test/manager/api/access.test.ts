/** Calls every gRPC method of a Manager with every kind of identity, on its real servers. */
import { beforeAll, describe, expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import { ROLES, identityPath, parseIdentity, type Identity } from "../../../lib/core/identity.js";
import { methodName } from "../../../manager/api/access/rights.js";
import * as methods from "../../../manager/api/methods.js";
import { ROWS } from "../../../manager/api/services.js";
import { RAFT_ACCESS } from "../../../manager/api/tables/processes.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { Channel, Method } from "../../../lib/runtime/env.js";
import { callsOf } from "../../../lib/rpc/method.js";
import { VirtualWorld, testSeed } from "../../kit/virtual-world.js";
import { provokeAll } from "../messages/document.js";
import { poolObject, ruleObject, vipObject } from "../../site/whole-site.js";
import { CLUSTER_ID, VirtualManagers } from "../../site/virtual-managers.js";

type AnyMethod = Method<unknown, unknown>;

const servicesOf = (wire: Readonly<Record<string, unknown>>, suffix: string): readonly AnyMethod[] =>
  Object.entries(wire).flatMap(([name, service]) =>
    name.endsWith(suffix) ? Object.values(callsOf(service as { readonly prototype: object }, wire)) : [],
  );
const API = servicesOf(ananta.v1, "Service");
const RAFT = servicesOf(ananta.raft.v1, "Transport");
const ACCESS = new Map([...ROWS, ...RAFT_ACCESS].map((access) => [access.name, access]));

const identity = (path: string): Identity => parseIdentity(`spiffe://site/${path}`)!;
const SOMEONE = {
  manager: identity("manager/1"),
  mux: identity("mux/mux-1"),
  host: identity("host/host-1"),
  operator: identity("operator/olga"),
  viewer: identity("viewer/vera"),
  tenant: identity("tenant/shop/anna"),
};

const world = new VirtualWorld({ seed: testSeed("access") });
const managers = new VirtualManagers(world, { count: 2 });

function channelOf(who: Identity | null, port = 7400): Channel {
  const name = who === null ? "plain" : identityPath(who).replaceAll("/", "-");
  return world.env(name, who === null ? {} : { identity: who }).network.connect(`manager-1:${port}`);
}

/** Calls the method, or opens a stream with one message. Returns the error; null: none within a second. */
function attempt(who: Identity | null, method: AnyMethod, request: unknown): Promise<AnantaError | null> {
  const channel = channelOf(who, method.path.includes("raft") ? 7100 : 7400);
  const error = new Promise<AnantaError | null>((resolve) => {
    if (method.kind === "unary") {
      channel.call(method, request, { deadlineMs: 1_000 }).then(
        () => resolve(null),
        (caught: unknown) => resolve(AnantaError.from(caught)),
      );
      return;
    }
    const stream = method.kind === "bidi" ? channel.open(method) : channel.subscribe(method, request);
    stream.listen({ message: () => resolve(null), closed: resolve });
    if (method.kind === "bidi") stream.send(request);
    world.env("clock").clock.setTimer(1_000, () => resolve(null));
  });
  return world.run(error.finally(() => channel.close()));
}

const call = <Request, Response>(who: Identity, method: Method<Request, Response>, request: Request) => {
  const channel = channelOf(who);
  return world.run(channel.call(method, request, { deadlineMs: 5_000 }).finally(() => channel.close()));
};

let sequence = 0;
const origin = () => ({ session: "5".repeat(32), sequence: ++sequence });

beforeAll(async () => {
  for (const id of [1, 2]) world.env(`manager-${id}`, { identity: identity(`manager/${id}`) });
  await managers.startAll();
  const objects = ["shop", "bank"].flatMap((tenant, n) => [
    poolObject("web", [`10.0.${n}.1`], {}, tenant),
    vipObject(
      "web",
      `203.0.113.${n + 1}`,
      { rules: [ruleObject("tcp/80 -> web:80")], outbound: { pools: ["web"] } },
      tenant,
    ),
  ]);
  await call(SOMEONE.operator, methods.OPERATOR_APPLY, { origin: origin(), objects });
});

describe("rights", () => {
  test("have one row for each method that a Manager serves", () => {
    expect([...ACCESS.keys()].sort()).toEqual([...API, ...RAFT].map(({ path }) => methodName(path)).sort());
  });

  test.each([...API, ...RAFT].map((method) => [methodName(method.path), method] as const))(
    "of %s",
    async (name, method) => {
      for (const role of ROLES) {
        const error = await attempt(SOMEONE[role], method, {});
        const refusal = error?.code === "PERMISSION_DENIED" ? error.message : "";
        // An empty request is a dry run of nothing, and names no object of others.
        if (ACCESS.get(name)?.rights[role] === undefined)
          expect(refusal, role).toMatch(new RegExp(`^${identityPath(SOMEONE[role])} may not .+: that needs [a-z]+/`));
        else expect(refusal, role).not.toContain(`that needs ${role}/<`);
      }
      expect((await attempt(null, method, {}))?.message ?? "").not.toContain("may not");
    },
  );
});

describe("a stolen name", () => {
  const hello = (node: string) => ({
    hello: {
      origin: origin(),
      identity: { clusterId: CLUSTER_ID, clusterEpoch: 1, node, bootId: "b".repeat(32) },
      dips: [],
    },
  });
  const register = (host: string) => ({ origin: origin(), host, bootId: "a".repeat(32), dips: [] });

  test.each([
    ["host/host-1", 'act as host "host-2": that needs host/host-2', methods.AGENT_FOLLOW, hello("host-2")],
    ["host/host-1", 'act as host "host-2": that needs host/host-2', methods.SNAT_REGISTER, register("host-2")],
    ["host/host-1", 'act as host "host-2": that needs host/host-2', methods.SNAT_ALLOCATE, { host: "host-2" }],
    ["host/host-1", 'act as host "host-2": that needs host/host-2', methods.SNAT_RELEASE, { host: "host-2" }],
    ["mux/mux-1", 'act as MUX "mux-2": that needs mux/mux-2', methods.MUX_FOLLOW, hello("mux-2")],
    ["manager/1", 'speak as replica "2": that needs manager/2', methods.REPLICA_FORWARD, hello("2")],
  ] as const)("of %s is refused: %s", async (path, reason, method, request) => {
    const error = await attempt(identity(path), method, request);
    expect(error).toMatchObject({ code: "PERMISSION_DENIED", message: `${path} may not ${reason}` });
  });

  test("is logged once", async () => {
    const reason = 'host/host-7 may not act as host "host-8": that needs host/host-8';
    for (let times = 0; times < 3; times++)
      await attempt(identity("host/host-7"), methods.AGENT_FOLLOW, hello("host-8"));
    const logged = world.log.lines.filter(({ event }) => event === "refused a client without the right");
    expect(logged.filter((line) => JSON.stringify(line).includes(JSON.stringify(reason).slice(1, -1)))).toHaveLength(1);
  });

  test("is refused among Raft replicas", async () => {
    const control = RAFT.find(({ path }) => path.endsWith("Control"))!;
    const frame = { hello: { clusterId: CLUSTER_ID, clusterEpoch: 1, from: 2, to: 1, version: 1 } };
    const error = await attempt(identity("manager/3"), control, frame);
    expect(error?.message).toBe('manager/3 may not speak as replica "2": that needs manager/2');
  });

  test("does not prevent a host from using its own", async () => {
    expect(await attempt(SOMEONE.host, methods.AGENT_FOLLOW as AnyMethod, hello("host-1"))).toBeNull();
    expect(await attempt(SOMEONE.host, methods.SNAT_REGISTER as AnyMethod, register("host-3"))).not.toBeNull();
  });
});

describe("a viewer", () => {
  const objects = [poolObject("more", ["10.0.7.1"], {}, "shop")];

  test("checks changes, and makes none", async () => {
    await call(SOMEONE.viewer, methods.OPERATOR_APPLY, { objects, dryRun: true });
    const refused = call(SOMEONE.viewer, methods.OPERATOR_APPLY, { origin: origin(), objects });
    await expect(refused).rejects.toThrow(
      "viewer/vera may not change objects, only check changes: that needs operator/<name> or tenant/<tenant>/<name>",
    );
  });

  test("sees all tenants", async () => {
    const { objects: found } = await call(SOMEONE.viewer, methods.OPERATOR_LIST, { kind: "Vip" });
    expect(found).toHaveLength(2);
  });
});

describe("a tenant's operator", () => {
  const anna = SOMEONE.tenant;
  const denied = (method: AnyMethod, request: unknown) =>
    attempt(anna, method, request).then((error) => error?.message);
  const needsBank = "that needs tenant/bank/<name> or operator/<name>";

  test("changes only objects of the tenant", async () => {
    const own = { origin: origin(), objects: [poolObject("more", ["10.0.7.1"], {}, "shop")] };
    await call(anna, methods.OPERATOR_APPLY, own);
    const deletion = { origin: origin(), refs: [{ kind: "BackendPool", tenant: "shop", name: "more" }] };
    await call(anna, methods.OPERATOR_DELETE, deletion);
    const others = { origin: origin(), objects: [poolObject("more", ["10.0.7.1"], {}, "bank")] };
    expect(await denied(methods.OPERATOR_APPLY as AnyMethod, others)).toBe(
      `tenant/shop/anna may not change objects of tenant "bank": ${needsBank}`,
    );
    const refs = [{ kind: "Vip", tenant: "bank", name: "web" }];
    expect(await denied(methods.OPERATOR_DELETE as AnyMethod, { origin: origin(), refs })).toContain(needsBank);
  });

  test("does not change the limits of the tenant", async () => {
    const objects = [{ metadata: { name: "shop" }, tenant: { weight: 1_000 } }];
    const message = 'tenant/shop/anna may not change or delete Tenant "shop": that needs operator/<name>';
    expect(await denied(methods.OPERATOR_APPLY as AnyMethod, { origin: origin(), objects })).toBe(message);
    const refs = [{ kind: "Tenant", name: "shop" }];
    expect(await denied(methods.OPERATOR_DELETE as AnyMethod, { origin: origin(), refs })).toBe(message);
  });

  test("reads only objects of the tenant", async () => {
    const { objects } = await call(anna, methods.OPERATOR_LIST, { kind: "Vip" });
    expect(objects?.map(({ metadata }) => metadata?.tenant)).toEqual(["shop"]);
    await call(anna, methods.OPERATOR_GET, { ref: { kind: "Vip", tenant: "shop", name: "web" } });
    const ref = { kind: "Vip", tenant: "bank", name: "web" };
    expect(await denied(methods.OPERATOR_GET as AnyMethod, { ref })).toContain(needsBank);
    expect(await denied(methods.OPERATOR_LIST as AnyMethod, { kind: "Vip", tenant: "bank" })).toContain(needsBank);
    expect(await denied(methods.OPERATOR_WATCH as AnyMethod, { kind: "Vip", tenant: "bank" })).toContain(needsBank);
  });

  test("watches only objects of the tenant", async () => {
    const channel = channelOf(anna);
    const seen: string[] = [];
    channel.subscribe(methods.OPERATOR_WATCH, { kind: "Vip" }).listen({
      message: ({ type, object }) => seen.push(`${type ?? ""} ${object?.metadata?.tenant ?? ""}`),
      closed: () => undefined,
    });
    await world.runUntil(() => seen.some((event) => event.startsWith("progress")), 5_000, "the first view");
    channel.close();
    expect(seen).toEqual(["added shop", "progress "]);
  });

  test("sees and ends only flows of the tenant", async () => {
    const flow = { protocol: 6, source: "198.51.100.1", sourcePort: 1_024, destinationPort: 80 };
    const { steps } = await call(anna, methods.OPERATOR_EXPLAIN_FLOW, {
      flow: { ...flow, destination: "203.0.113.1" },
    });
    expect(steps).not.toHaveLength(0);
    const other = { flow: { ...flow, destination: "203.0.113.2" } };
    expect(await denied(methods.OPERATOR_EXPLAIN_FLOW as AnyMethod, other)).toContain(needsBank);
    expect(await denied(methods.OPERATOR_RESET_FLOWS as AnyMethod, { vip: "203.0.113.2" })).toContain(needsBank);
    const dip = { tenant: "bank", dip: "10.0.1.1" };
    expect(await denied(methods.OPERATOR_RESET_FLOWS as AnyMethod, dip)).toContain(needsBank);
  });

  test("sees only hosts, backends and ports of the tenant", async () => {
    const backends = [
      [
        "host-8",
        [
          { tenant: "shop", address: "10.0.0.1" },
          { tenant: "bank", address: "10.0.1.1" },
        ],
      ],
      ["host-9", [{ tenant: "bank", address: "10.0.9.1" }]],
    ] as const;
    for (const [host, dips] of backends)
      await call(identity(`host/${host}`), methods.SNAT_REGISTER, {
        origin: origin(),
        host,
        bootId: "c".repeat(32),
        dips: [...dips],
      });
    const status = await call(anna, methods.OPERATOR_CLUSTER_STATUS, {});
    expect(status.hosts?.map(({ name, dips }) => [name, dips])).toEqual([["host-8", ["10.0.0.1"]]]);
    expect([status.vips, status.stages]).toEqual([1, []]);
    expect((await call(SOMEONE.viewer, methods.OPERATOR_CLUSTER_STATUS, {})).vips).toBe(2);
    const { shares } = await call(anna, methods.SNAT_USAGE, {});
    expect(new Set(shares?.map(({ tenant }) => tenant))).toEqual(new Set(["shop"]));
    const { forecasts } = await call(anna, methods.SNAT_FORECAST, {});
    expect(new Set(forecasts?.map(({ vip }) => vip))).toEqual(new Set(["203.0.113.1"]));
  });
});

describe("docs/reference/messages.md", () => {
  const objects = [poolObject("more", ["10.0.7.1"], {}, "shop")];
  const messages: Readonly<Record<string, readonly [Identity, unknown, unknown]>> = {
    "viewer/vera may not delete objects: that needs operator/<name> or tenant/<tenant>/<name>": [
      SOMEONE.viewer,
      methods.OPERATOR_DELETE,
      {},
    ],
    "viewer/vera may not change objects, only check changes: that needs operator/<name> or tenant/<tenant>/<name>": [
      SOMEONE.viewer,
      methods.OPERATOR_APPLY,
      { objects },
    ],
    'tenant/shop/anna may not read objects of tenant "bank": that needs tenant/bank/<name> or operator/<name>': [
      SOMEONE.tenant,
      methods.OPERATOR_GET,
      { ref: { kind: "Vip", tenant: "bank", name: "web" } },
    ],
    'tenant/shop/anna may not change or delete Tenant "shop": that needs operator/<name>': [
      SOMEONE.tenant,
      methods.OPERATOR_DELETE,
      { refs: [{ kind: "Tenant", name: "shop" }] },
    ],
    'host/host-1 may not act as host "host-2": that needs host/host-2': [
      SOMEONE.host,
      methods.SNAT_ALLOCATE,
      { host: "host-2" },
    ],
    "mux/mux-1 may not request SNAT ports: that needs host/<name>": [SOMEONE.mux, methods.SNAT_ALLOCATE, {}],
  };
  provokeAll("Refused for an identity", messages, async ([who, method, request]) => [
    (await attempt(who, method as AnyMethod, request))?.message ?? "",
  ]);
});
