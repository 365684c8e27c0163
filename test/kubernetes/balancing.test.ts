/** Annotations about balancing become fields of the Service's pools. */
import { expect, test } from "vitest";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { A, B, podService, putSlice, startWithPods, VIP } from "./pod-scene.js";
import { node, NODES, service } from "./resources.js";
import { Scene } from "./scene.js";

const ALL = {
  "ananta/balance": "least-connections",
  "ananta/redispatch": "false",
  "ananta/slow-start-seconds": "30",
  "ananta/max-connections": "200",
};
const STATED = "leastConnections false 30 200,200";
const PLAIN = "hash true 0 0,0";

/** For each pool: its balance, redispatch and slow start, and the limits of its members. */
async function pools(scene: Scene): Promise<readonly string[]> {
  const texts = (await scene.objects("BackendPool")).map(({ backendPool }) => {
    const { balance, redispatch, slowStartSeconds, members } = backendPool!;
    const limits = members!.map(({ maxConnections }) => maxConnections ?? 0);
    return [balance || "hash", redispatch ?? true, slowStartSeconds ?? 0, limits.join()].join(" ");
  });
  return texts.sort();
}

test("the TCP pool of pods follows the annotations, and a wrong one counts as the default", async () => {
  const scene = await startWithPods("balancing of pods");
  putSlice(scene, "web", [A, B]);
  const ports = ["TCP", "UDP"].map((protocol) => ({ name: protocol, protocol, port: 80, targetPort: BACKEND_PORT }));
  await scene.create(podService("web", { ports }, ALL));
  expect([scene.statusOf("web"), await pools(scene)]).toEqual([`InForce ${VIP}`, [PLAIN, STATED]]);
  for (const [name, wrong, wanted, pool] of [
    ["ananta/balance", "random", "hash or least-connections", "hash false 30 200,200"],
    ["ananta/redispatch", "no", "true or false", "leastConnections true 30 200,200"],
    ["ananta/slow-start-seconds", "3601", "a number from 0 to 3600", "leastConnections false 0 200,200"],
    ["ananta/max-connections", "-1", "a number from 0 to 1000000", "leastConnections false 30 0,0"],
  ] as const) {
    await scene.patch("web", { metadata: { annotations: { ...ALL, [name]: wrong } } });
    expect(scene.statusOf("web")).toBe(`InvalidBalancing ${VIP}`);
    expect(scene.service("web")?.conditions[0]?.message).toBe(`${name} is ${wanted}, not "${wrong}"`);
    expect(await pools(scene)).toEqual([PLAIN, pool].sort());
  }
  await scene.stop();
});

test("a Service has its own pool of all nodes while it has such annotations", async () => {
  const scene = await Scene.start("balancing of nodes");
  await scene.startController();
  await scene.create(service("web", {}, ALL), service("plain", {}, { "ananta/balance": "hash" }));
  expect(await pools(scene)).toEqual([PLAIN, STATED]);
  scene.api.create(NODES, node("node3", "10.0.3.1"));
  await scene.settle();
  expect(await pools(scene)).toEqual([`${PLAIN},0`, `${STATED},200`]);
  const annotations = Object.fromEntries(Object.keys(ALL).map((name) => [name, null]));
  await scene.patch("web", { metadata: { annotations } });
  expect(await pools(scene)).toEqual([`${PLAIN},0`]);
  await scene.stop();
});
