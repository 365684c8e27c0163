/** An upgrade stops one MUX or agent at a time. */
import { expect, test } from "vitest";
import { labelsOf, Namespace } from "../../kubernetes/pods/namespace.js";
import { LOCK_WAIT_MS, takeUpgradeLock } from "../../kubernetes/pods/upgrade-lock.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { FakeApi } from "./fake-api.js";

/** The agent of node1 has stopped, and its successor is not ready. Two other pods wait. */
async function upgrading() {
  const world = new VirtualWorld({ seed: testSeed("upgrade") });
  const env = world.env("pod");
  const server = new FakeApi();
  const namespace = new Namespace(server.client(env.clock), "ananta");
  server.create("/v1/configmaps", { metadata: { name: "ananta-upgrade" } });
  const annotations = { "deprecated.daemonset.template.generation": "2" };
  for (const name of ["ananta-agent", "ananta-mux"])
    server.create("/v1/daemonsets", { metadata: { name, annotations } });
  const stopped: string[] = [];
  const end = (part: string, node: string, generation = "1"): void => {
    const pod = `${part}-${node}-${generation}`;
    const labels = { ...labelsOf(part), "pod-template-generation": generation };
    const metadata = { name: pod, labels, finalizers: ["kubelet"], deletionTimestamp: "now" };
    server.create("/v1/pods", { metadata, spec: { nodeName: node } });
    void takeUpgradeLock(env, namespace, { part, node, pod }).then(() => stopped.push(pod));
  };
  end("agent", "node1");
  end("mux", "node1");
  end("agent", "node2");
  await world.advance(100);
  server.patch("/v1/pods/agent-node1-1", { metadata: { finalizers: [] } });
  server.create("/v1/pods", { metadata: { name: "next", labels: labelsOf("agent") }, spec: { nodeName: "node1" } });
  await world.advance(120_000);
  expect(stopped).toEqual(["agent-node1-1"]);
  return { world, server, stopped, end };
}

const READY = { status: { conditions: [{ type: "Ready", status: "True" }] } };

test.each<[string, number, (scene: Awaited<ReturnType<typeof upgrading>>) => unknown]>([
  ["the successor is ready", 1, ({ server }) => server.patch("/v1/pods/next", READY)],
  ["no successor comes", 1, ({ server }) => server.delete("/v1/pods/next")],
  ["a broken successor is replaced", 1, ({ end }) => end("agent", "node1", "0")],
  ["a pod is deleted by hand", 1, ({ end }) => end("mux", "node3", "2")],
  ["a DaemonSet is deleted", 1, ({ server }) => server.delete("/v1/daemonsets/ananta-mux")],
  ["the API server is away", 0, ({ server }) => server.breakDown()],
  ["the rights are deleted", 2, ({ server }) => server.forbiddenKinds.add("daemonsets")],
  ["the grace period ends", 2, ({ world }) => world.advance(LOCK_WAIT_MS)],
])("when %s, %i more may stop", async (_, count, happen) => {
  const scene = await upgrading();
  await happen(scene);
  await scene.world.advance(30_000);
  expect(scene.stopped).toHaveLength(1 + count);
});
