/** No identity is a short hash, and the objects that releases have named by one are taken over. */
import { readFileSync } from "node:fs";
import { afterEach, expect, test } from "vitest";
import { EGRESS_ADDRESSES } from "../../kubernetes/egress/resources.js";
import type { ApiObject } from "../../lib/client/index.js";
import { BACKEND_PORT, SERVER_PORT } from "../../sandbox/site.js";
import { destination } from "../site/whole-site.js";
import { egressAddress, namespace, NAMESPACES, pod, POD_NETWORK } from "./egress-resources.js";
import { podService, putSlice } from "./pod-scene.js";
import { PODS, service } from "./resources.js";
import { createService, Scene } from "./scene.js";

const POD = { uid: "a", node: "node1", address: "10.0.1.11" };
const ADDRESSES = [10, 11, 12, 13].map((last) => `203.0.113.${last}`);
/** Objects that the controller of release 0.4.0 has written for `workloads`. */
const RELEASED = JSON.parse(readFileSync(new URL("objects-of-0.4.0.json", import.meta.url), "utf8")) as ApiObject[];

let scene: Scene;
afterEach(() => scene.stop());

/** Pods as backends, a pool of some nodes, a shared address with the pool of all nodes, and an EgressAddress. */
async function workloads(name: string): Promise<void> {
  scene = await Scene.start(name, undefined, [[{ dip: POD.address, identity: POD.uid }]]);
  const { api } = scene;
  api.create(NAMESPACES, namespace("default"));
  api.create(PODS, pod("default/a", { addresses: [POD.address] }));
  api.create(EGRESS_ADDRESSES, egressAddress("out", "default"));
  const ports = (port: number) => [{ protocol: "TCP", port, nodePort: BACKEND_PORT }];
  for (const each of ["pods", "local"]) putSlice(scene, each, [POD]);
  createService(api, podService("pods", {}, { "ananta/backends": "pods" }));
  createService(api, service("local", { ports: ports(80), externalTrafficPolicy: "Local" }));
  for (const port of [80, 81])
    createService(api, service(`shared-${port}`, { ports: ports(port) }, { "ananta/sharing-key": "both" }));
}

const startController = () => scene.startController("controller", { podNetworks: [POD_NETWORK] });
const stored = async () => [...(await scene.objects("BackendPool")), ...(await scene.objects("Vip"))];
const specs = async () => (await stored()).map(({ metadata, vip, backendPool }) => [metadata?.name, vip, backendPool]);

test("the objects of release 0.4.0 keep their names, specs and connections, also after a restart", async () => {
  await workloads("take over");
  const { site } = scene;
  await site.apply(...RELEASED);
  await scene.settle();
  const before = await specs();
  const inbound = RELEASED.flatMap(({ vip }) =>
    (vip?.rules ?? []).map(({ port }) => destination(vip!.address!, port!)),
  );
  const outbound = { direction: "outbound", sources: [site.backend(1, 2)] } as const;
  const plan = { flows: 8, requestIntervalMs: 50, destinations: inbound };
  const all = [
    site.flows(plan),
    site.flows({ ...plan, ...outbound, destinations: [destination("192.0.2.1", SERVER_PORT)] }),
    site.flows({ ...plan, opensMax: Infinity, lifetimeMs: 100 }),
  ];
  await site.advance(300);
  for (let starts = 0; starts < 2; starts++) {
    await startController();
    await scene.settle();
    expect(await specs()).toEqual(before);
    await scene.stopController();
  }
  for (const { brokenCount, longestStallMs, answers } of all.map((flows) => flows.statistics()))
    expect([brokenCount, longestStallMs < 100, answers > 50]).toEqual([0, true, true]);
  const statuses = ["pods", "local", "shared-80", "shared-81"].map((name) => scene.statusOf(name));
  const addressOf = (name: string) =>
    RELEASED.find((one) => one.vip && one.metadata?.name?.includes(name))?.vip?.address;
  expect(statuses).toEqual(["pods", "local", "both", "both"].map((name) => `InForce ${addressOf(name)}`));
  // A controller that is rolled back finds its Vips by these labels.
  expect(await stored()).toMatchObject(RELEASED.map(({ metadata }) => ({ metadata })));
});

test.each(["192.0.2.7", "2001:db8:f::7", "dhcp"])(
  "a Service of release 0.4.0 stays ready although kube-vip's annotation names %s",
  async (text) => {
    await workloads("leftover");
    await scene.site.apply(...RELEASED);
    const ip = RELEASED.find((one) => one.vip && one.metadata?.name?.includes("local"))?.vip?.address;
    const metadata = { annotations: { "kube-vip.io/loadbalancerIPs": text } };
    await scene.patch("local", { metadata, status: { loadBalancer: { ingress: [{ ip }] } } });
    await startController();
    expect(scene.statusOf("local")).toBe(`InForce ${ip}`);
    expect(JSON.stringify(scene.api.all("/api/v1/events"))).toContain("kube-vip.io/loadbalancerIPs has no effect");
  },
);

test("a released pool of another namespace is left alone, although a Service has its short name", async () => {
  await workloads("pool of another");
  const moved = RELEASED.map((one) => {
    if (one.backendPool === undefined || one.metadata?.name?.includes("-pods-") !== true) return one;
    return { ...one, metadata: { ...one.metadata, labels: { ...one.metadata.labels, "ananta/namespace": "bank" } } };
  });
  await scene.site.apply(...moved);
  await startController();
  const vip = (await scene.objects("Vip")).find(({ metadata }) => metadata?.name?.includes("-pods-"))?.vip;
  expect(vip?.rules?.[0]?.pool).toMatch(/^default-pods-[0-9a-f]{32}$/);
  expect(await scene.addresses()).toEqual(ADDRESSES);
});

test("two namespaces whose groups have the same short name get an address each", async () => {
  scene = await Scene.start("collision");
  await scene.startController("controller", { cluster: "case" });
  const stem = "checkout-checkout-checkout-checkout-web-a";
  const first = service(`${stem}2029289`);
  const ports = [{ protocol: "TCP", port: 443 }];
  const second = service("other", { ports }, { "ananta/sharing-key": `prod-${stem}7237831` });
  await scene.create({ ...first, metadata: { ...first.metadata, namespace: "shop-prod" } });
  await scene.create({ ...second, metadata: { ...second.metadata, namespace: "shop" } });
  const [one, other] = (await scene.objects("Vip")).map(({ metadata }) => metadata?.labels?.["ananta/group"]);
  expect([one, await scene.addresses()]).toEqual([other, ADDRESSES.slice(0, 2)]);
});
