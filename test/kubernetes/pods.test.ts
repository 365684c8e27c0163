/** Pods as DIPs, with real Managers, MUXes and agents. */
import { expect, test } from "vitest";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT, BACKEND_UDP_PORT } from "../../sandbox/site.js";
import type { Port } from "../../lib/core/brands.js";
import { destination } from "../site/whole-site.js";
import { A, A6, answering, B, C, D, podService, putSlice, setEndpoints, startWithPods } from "./pod-scene.js";
import { tryConnection, udpClient, VIP } from "./pod-scene.js";
import { NODES, PODS } from "./resources.js";
import { NODE_ADDRESSES, type Scene } from "./scene.js";

const TCP = { name: "web", protocol: "TCP", port: 80, targetPort: BACKEND_PORT };
const UDP = { name: "dns", protocol: "UDP", port: 53, targetPort: BACKEND_UDP_PORT };
/** The backend of a node answers at this node port, in the place of kube-proxy. */
const WITH_NODE_PORT = { ports: [{ ...TCP, nodePort: BACKEND_PORT }] };

const messageOf = (scene: Scene): string | undefined => scene.service("web")?.conditions[0]?.message;
const annotated = (annotations: Readonly<Record<string, string | null>>) => ({ metadata: { annotations } });

test("ready pods share the connections, and one that terminates gets them only if none is ready", async () => {
  const scene = await startWithPods("states");
  putSlice(scene, "web", [A, B, { ...C, state: "terminating" }, { ...D, state: "starting" }]);
  await scene.create(podService("web"));
  expect([scene.statusOf("web"), messageOf(scene)]).toEqual([`InForce ${VIP}`, `all MUXes send ${VIP} to its pods`]);
  expect(scene.api.patches).toBe(1);
  expect(await answering(scene)).toEqual([A.address, B.address]);
  await setEndpoints(scene, "web", [
    { ...C, state: "terminating" },
    { ...D, state: "starting" },
  ]);
  expect(await answering(scene)).toEqual([C.address]);
  // With publishNotReadyAddresses, Kubernetes calls all endpoints ready.
  const published = { ready: true, serving: false };
  const endpoints = [{ addresses: [D.address], targetRef: { kind: "Pod", uid: D.uid }, conditions: published }];
  putSlice(scene, "web", [], { endpoints });
  await scene.settle();
  expect(await answering(scene)).toEqual([D.address]);
  await scene.delete("web");
  expect([await scene.objects("Vip"), await scene.objects("BackendPool")]).toEqual([[], []]);
  await scene.stop();
});

test("a named port has its own number in each pod, and ports with a number share a pool", async () => {
  const scene = await startWithPods("ports");
  scene.site.backend(2, 2).listen(7_000 as Port, new IdentityServer());
  scene.site.backend(2, 2).unlisten(BACKEND_PORT);
  const named = { name: "admin", protocol: "TCP", port: 90, targetPort: "admin" };
  putSlice(scene, "web", [A], { ports: [{ name: "admin", port: BACKEND_PORT }] });
  putSlice(scene, "web", [B], { ports: [{ name: "admin", port: 7_000 }] }, "newer");
  putSlice(scene, "web", [C], { ports: [] }, "without");
  await scene.create(podService("web", { ports: [TCP, { ...TCP, name: "tls", port: 443 }, named] }));
  expect(await answering(scene, VIP, 90)).toEqual([A.address, B.address]);
  const sizes = (await scene.objects("BackendPool")).map(({ backendPool }) => backendPool?.members?.length);
  expect(sizes.sort()).toEqual([2, 3]);
  await scene.stop();
});

test("TCP and UDP are served in both families, and refused while there is no pod", async () => {
  const scene = await startWithPods("families");
  await scene.create(podService("web", { ports: [TCP, UDP], ipFamilies: ["IPv4", "IPv6"] }));
  const vip6 = scene.service("web")?.ingress[1]?.ip ?? "";
  const clients = [udpClient(scene), udpClient(scene, vip6)] as const;
  const all = async () => [await tryConnection(scene), await clients[0](), await clients[1]()];
  expect(await all()).toEqual(["refused", "refused", "refused"]);
  putSlice(scene, "web", [A6], { addressType: "IPv6" }, "six");
  await setEndpoints(scene, "web", [A]);
  expect(await all()).toEqual(["open", A.address, A6.address]);
  expect(await answering(scene, vip6)).toEqual([A6.address]);
  await setEndpoints(scene, "web", [{ ...A, state: "starting" }]);
  await scene.site.advance(1_500);
  expect([...(await all()), scene.statusOf("web")]).toEqual([
    "refused",
    "refused",
    A6.address,
    `NoEndpoints ${VIP} ${vip6}`,
  ]);
  await scene.stop();
});

test("a UDP client with a fixed port moves to a replacement on another node, and on the same one", async () => {
  const scene = await startWithPods("udp");
  await scene.create(podService("web", { ports: [UDP] }));
  const send = udpClient(scene);
  for (const pod of [A, B, C]) {
    await setEndpoints(scene, "web", [pod]);
    for (let sent = 0; sent < 15; sent++) await send();
    expect(await send()).toBe(pod.address);
  }
  await scene.stop();
});

test("affinity and source ranges hold for each of the Services that share an address", async () => {
  const scene = await startWithPods("sharing");
  const shared = { "ananta/sharing-key": "front" };
  const spec = { sessionAffinity: "ClientIP", loadBalancerSourceRanges: ["198.51.100.10/32"] };
  putSlice(scene, "web", [A, B, C]);
  putSlice(scene, "other", [D]);
  await scene.create(podService("web", spec, shared), podService("other", { ports: [{ ...TCP, port: 81 }] }, shared));
  expect([await tryConnection(scene, 0), await tryConnection(scene, 1)]).toEqual(["open", "silent"]);
  expect(await answering(scene, VIP, 81)).toEqual([D.address]);
  const flows = scene.site.flows({
    flows: 20,
    sources: [scene.site.clients[0]!],
    destinations: [destination(VIP, 80)],
  });
  await scene.site.untilOpen(flows, 20);
  expect(flows.statistics().spread.size).toBe(1);
  await scene.stop();
});

test("a Service that switches between nodes and pods keeps its address and its connections", async () => {
  const scene = await startWithPods("switch");
  putSlice(scene, "web", [A, B]);
  await scene.create(podService("web", WITH_NODE_PORT));
  const open = [];
  const nodes = `all MUXes send ${VIP} through the nodes`;
  const steps = [
    [{ "ananta/backends": "nodes" }, NODE_ADDRESSES, nodes],
    [{ "ananta/backends": "pods" }, [A.address, B.address], `all MUXes send ${VIP} to its pods`],
    [{ "ananta/ip-mode": "Proxy" }, NODE_ADDRESSES, `${nodes}, because its ipMode is Proxy`],
    [
      { "ananta/ip-mode": null, "ananta/backends": "pod" },
      [A.address, B.address],
      'ananta/backends is nodes or pods, not "pod"',
    ],
  ] as const;
  for (const [annotations, dips, message] of steps) {
    const flows = scene.site.flows({ flows: 20, requestIntervalMs: 200, destinations: [destination(VIP, 80)] });
    open.push(flows);
    await scene.site.untilOpen(flows, 20);
    await scene.patch("web", annotated(annotations));
    expect([await answering(scene), messageOf(scene)]).toEqual([dips, message]);
  }
  await scene.site.advance(3_000);
  for (const flows of open) {
    expect(flows.statistics()).toMatchObject({ open: 20, brokenCount: 0 });
    expect(flows.statistics().longestStallMs).toBeLessThan(200);
  }
  expect(await scene.objects("BackendPool")).toHaveLength(1);
  await scene.stop();
});

test("a pod in the network of its node is the node's DIP, and an endpoint that is no pod needs the nodes", async () => {
  const scene = await startWithPods("fallback");
  const labels = { "node.kubernetes.io/exclude-from-external-load-balancers": "" };
  scene.api.patch(`${NODES}/node1`, { metadata: { labels } });
  putSlice(scene, "web", [{ ...A, address: NODE_ADDRESSES[0], uid: "in the host's network" }, B]);
  await scene.create(
    podService("web", { ports: [{ protocol: "TCP", port: 80, nodePort: BACKEND_PORT }], selector: undefined }),
  );
  expect(await answering(scene)).toEqual([NODE_ADDRESSES[0], B.address]);
  await setEndpoints(scene, "web", [B, { node: "", address: "192.0.2.9" }]);
  expect(await answering(scene)).toEqual([NODE_ADDRESSES[1]]);
  expect(messageOf(scene)).toMatch(/through the nodes, because one of its endpoints is neither a pod nor a node$/);
  await scene.stop();
});

test("the condition names the ready pods that no agent has found, also if another pod has the address", async () => {
  const scene = await startWithPods("not found");
  await scene.site.stopHost(2);
  await scene.site.startHost(2, 2); // the node and B
  putSlice(scene, "web", [{ ...B, uid: "deleted" }, C, { ...D, state: "terminating" }]);
  await scene.create(podService("web"));
  expect([scene.statusOf("web"), await tryConnection(scene)]).toEqual([`PodsNotFound ${VIP}`, "refused"]);
  expect(messageOf(scene)).toContain(`at ${B.address}, ${C.address}, so`);
  await setEndpoints(scene, "web", [{ ...B, uid: "deleted", state: "terminating" }, B, C]);
  expect([await answering(scene), messageOf(scene)]).toEqual([
    [B.address],
    expect.stringContaining(`at ${C.address}, so`),
  ]);
  await scene.site.restartAgent(2);
  await scene.settle();
  expect(scene.statusOf("web")).toBe(`InForce ${VIP}`);
  await scene.stop();
});

test("a static pod has the identity under which its kubelet runs it", async () => {
  const scene = await startWithPods("static");
  const hash = "5".repeat(32);
  putSlice(scene, "web", [{ ...A, uid: "mirror" }]);
  await scene.create(podService("web"));
  const annotations = { "kubernetes.io/config.mirror": hash };
  const metadata = { namespace: "default", name: "static", uid: "mirror", labels: { app: "web" }, annotations };
  scene.api.create(PODS, { metadata, spec: {}, status: { startTime: "now" } });
  await scene.settle();
  expect(await scene.objects("BackendPool")).toMatchObject([{ backendPool: { members: [{ identity: hash }] } }]);
  await scene.stop();
});

test("a ready endpoint gets connections within 100 ms, even if the node of another pod is dead", async () => {
  const scene = await startWithPods("latency");
  putSlice(scene, "web", [A]);
  await scene.create(podService("web"));
  scene.site.killHost(1);
  await scene.site.advance(10_000);
  putSlice(scene, "web", [A, B]);
  await scene.site.advance(100);
  expect(await tryConnection(scene)).toBe("open"); // by its first SYN
  await scene.stop();
});
