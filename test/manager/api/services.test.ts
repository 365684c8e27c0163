import { expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import { parseIdentity, type Identity } from "../../../lib/core/identity.js";
import { CheckMembers } from "../../../manager/api/flows/check-members.js";
import { ExplainFlow } from "../../../manager/api/flows/explain-flow.js";
import { ResetFlows } from "../../../manager/api/flows/reset-flows.js";
import * as methods from "../../../manager/api/methods.js";
import { handlers, type Services } from "../../../manager/api/services.js";
import { ananta } from "../../../proto/gen/wire.js";
import { callsOf } from "../../../lib/runtime/method.js";
import { CALL, edge } from "../edge.js";
import { pool, vip } from "../state/fixture.js";

test("a replica serves every method that proto/ananta defines, and each once", () => {
  const services = Object.entries(ananta.v1).filter(([name]) => name.endsWith("Service"));
  const defined = services.flatMap(([, service]) =>
    Object.values<{ readonly path: string }>(callsOf(service as { readonly prototype: object }, ananta.v1)),
  );
  const served = handlers({} as Services).map(({ method }) => method.path); // nothing is called yet
  expect(services).toHaveLength(6);
  expect(served.toSorted()).toEqual(defined.map(({ path }) => path).sort());
});

test.each([
  ["flow list", methods.OPERATOR_FIND_FLOWS],
  ["capture start", methods.OPERATOR_START_CAPTURE],
  ["dip sockets", methods.OPERATOR_DIP_SOCKETS],
  ["host drain", methods.OPERATOR_HOST_CONNECTIONS],
  ["flow reset", methods.OPERATOR_RESET_FLOWS],
] as const)("%s finds an object that this replica does not know yet", async (_, method) => {
  const scene = edge();
  let isBehind = true;
  const answer = () => {
    if (isBehind) return Promise.reject(new AnantaError("NOT_FOUND", "unknown"));
    return Promise.resolve({});
  };
  const services = {
    replica: scene.replica,
    ...{ findFlows: { find: answer }, captures: { start: answer } },
    ...{ dipSockets: { read: answer }, hostDrains: { connections: answer }, resetFlows: { reset: answer } },
  } as unknown as Services;
  const handler = handlers(services).find((one) => one.method === method);
  if (handler?.kind !== "unary") throw new Error("no such method");
  await expect(handler.handle({}, CALL)).rejects.toMatchObject({ code: "NOT_FOUND" });
  scene.onReadPoint(() => (isBehind = false));
  await expect(handler.handle({}, CALL)).resolves.toEqual({});
});

const VIP = "203.0.113.10";
const FLOW = { protocol: 6, source: "198.51.100.1", sourcePort: 40_000, destination: VIP, destinationPort: 80 };

/** Calls the method at a replica that learns of a VIP when it asks for the newest state. */
function callBehind(method: unknown, request: object, identity: Identity | null): Promise<unknown> {
  const { replica, muxes, agents, site, onReadPoint } = edge();
  onReadPoint(() => site.configure(pool("web", ["10.0.0.1"]), vip("web", VIP, { rules: ["tcp/80 -> web"] })));
  const services = {
    replica,
    resetFlows: new ResetFlows(replica, muxes, agents),
    explainFlow: new ExplainFlow(replica, muxes),
    checkMembers: new CheckMembers(replica, agents),
  } as unknown as Services;
  const handler = handlers(services).find((one) => one.method === method);
  if (handler?.kind !== "unary") throw new Error("no such method");
  return handler.handle({ ...request, onlyHere: true }, { ...CALL, identity });
}

test("flow explain and scope know a VIP that this replica does not know yet", async () => {
  const explained = await callBehind(methods.OPERATOR_EXPLAIN_FLOW, { flow: FLOW }, null);
  expect(JSON.stringify(explained)).toContain(`${VIP} is Vip`);
  expect(await callBehind(methods.OPERATOR_CHECK_MEMBERS, { flow: FLOW }, null)).toMatchObject({ pool: "web" });
});

// Another tenant's VIP is not known here yet when the rights of the caller are checked.
test.each([
  ["end flows of", methods.OPERATOR_RESET_FLOWS, { vip: VIP }],
  ["explain flows to", methods.OPERATOR_EXPLAIN_FLOW, { flow: FLOW }],
  ["check members of", methods.OPERATOR_CHECK_MEMBERS, { flow: FLOW }],
] as const)("a tenant cannot %s a VIP that this replica learns of during the request", async (_, method, request) => {
  const identity = parseIdentity("spiffe://site/tenant/shop/anna");
  await expect(callBehind(method, request, identity)).rejects.toMatchObject({
    code: "PERMISSION_DENIED",
    facts: { identity: "tenant/shop/anna" },
  });
});
