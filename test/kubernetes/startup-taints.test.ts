/** The startup taint of nodes, with an API server in memory. */
import { afterEach, beforeEach, expect, it } from "vitest";
import type { Resource } from "../../kubernetes/api/reflector.js";
import { removeStartupTaints, STARTUP_TAINT } from "../../kubernetes/reconcile/startup-taints.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { FakeApi } from "./fake-api.js";
import { NODES, PODS } from "./resources.js";

type Node = Resource & { readonly spec: { readonly taints: readonly { readonly key: string }[] } };

let world: VirtualWorld;
let api: FakeApi;
let stop: () => Promise<void>;

beforeEach(() => {
  world = new VirtualWorld({ seed: testSeed("startup taints") });
  api = new FakeApi();
  const [env, end] = [world.env("controller"), new AbortController()];
  const running = removeStartupTaints(env, api.client(env.clock), "ananta", end.signal);
  stop = () => {
    end.abort();
    return world.run(running);
  };
});

afterEach(async () => {
  await stop();
  await finishesCleanly(world);
});

const taints = (...keys: string[]) => ({ spec: { taints: keys.map((key) => ({ key, effect: "NoSchedule" })) } });
const ready = (status: string) => ({ status: { conditions: [{ type: "Ready", status }] } });

const addNode = (name: string) => api.create(NODES, { metadata: { name }, ...taints("gpu", STARTUP_TAINT) });
const labels = { "app.kubernetes.io/component": "agent" };
const addAgent = (nodeName: string, status: string) =>
  api.create(PODS, { metadata: { name: `agent-${nodeName}`, labels }, spec: { nodeName }, ...ready(status) });

async function taintsOfNodes(): Promise<readonly string[]> {
  await world.advance(10_000);
  return api.all<Node>(NODES).map(({ spec }) => spec.taints.map(({ key }) => key).join());
}

it("a node loses the taint when its own agent is ready, and keeps its other taints", async () => {
  for (const name of ["node1", "node2"]) {
    addNode(name);
    addAgent(name, "False");
  }
  expect(await taintsOfNodes()).toEqual([`gpu,${STARTUP_TAINT}`, `gpu,${STARTUP_TAINT}`]);
  api.patch(`${PODS}/agent-node2`, ready("True"));
  expect(await taintsOfNodes()).toEqual([`gpu,${STARTUP_TAINT}`, "gpu"]);
});

it("the agent of a former node with the same name does not count", async () => {
  addAgent("node1", "True");
  addNode("node1");
  expect(await taintsOfNodes()).toEqual([`gpu,${STARTUP_TAINT}`]);
});

it("a taint that others add at the same moment stays", async () => {
  addNode("node1");
  await taintsOfNodes();
  addAgent("node1", "True");
  await world.advance(1.5); // the request is on its way
  api.patch(`${NODES}/node1`, taints("gpu", STARTUP_TAINT, "late"));
  expect(await taintsOfNodes()).toEqual(["gpu,late"]);
});
