/** The readiness gate. The tests act as the kubelet, and as the controller of EndpointSlices. */
import { expect, test } from "vitest";
import type { RawPod } from "../../kubernetes/translate/pod.js";
import { A, A6, answering, B, C, podService, putSlice, setEndpoints, startWithPods, VIP } from "./pod-scene.js";
import { PODS } from "./resources.js";
import type { Scene } from "./scene.js";

const GATE = "ananta/in-force";
const WAITS = { type: "Ready", status: "False", reason: "ReadinessGatesNotReady" };
const starting = (pod: typeof A) => ({ ...pod, state: "starting" as const });

interface PodPlan {
  readonly app?: string;
  readonly gates?: readonly string[];
  readonly ready?: object;
  readonly addresses?: readonly string[];
}

/** By default its containers are ready, and it waits for the gate. */
async function createPod(scene: Scene, { uid, address }: typeof A, plan: PodPlan = {}): Promise<void> {
  const { app = "web", gates = [GATE], ready = WAITS, addresses = [address] } = plan;
  const pod = {
    metadata: { namespace: "default", name: uid, uid, labels: { app } },
    spec: { readinessGates: gates.map((conditionType) => ({ conditionType })) },
    status: { podIPs: addresses.map((ip) => ({ ip })), conditions: [ready] },
  };
  scene.api.create(PODS, pod);
  await scene.settle();
}

async function setConditions(scene: Scene, { uid }: typeof A, ...conditions: readonly object[]): Promise<void> {
  scene.api.patch(`${PODS}/${uid}`, { status: { conditions } });
  await scene.settle();
}

/** Names of the pods whose gate is open. */
const passed = (scene: Scene): readonly string[] =>
  scene.api
    .all<RawPod>(PODS)
    .filter(({ status }) => status?.conditions?.some(({ type, status }) => type === GATE && status === "True"))
    .map(({ metadata }) => metadata.name);

test("a pod gets traffic when only its gate keeps it from being ready, and then passes", async () => {
  const scene = await startWithPods("gate");
  await scene.create(podService("web"));
  await createPod(scene, B, { ready: { ...WAITS, reason: "ContainersNotReady" } });
  await setEndpoints(scene, "web", [A, starting(B)]);
  expect([passed(scene), await answering(scene)]).toEqual([[], [A.address]]);
  await setConditions(scene, B, WAITS);
  expect([passed(scene), await answering(scene)]).toEqual([["b"], [A.address, B.address]]);
  expect(scene.api.all<RawPod>(PODS)[0]?.status?.conditions).toMatchObject([WAITS, { type: GATE }]);
  const open = { type: GATE, status: "True" };
  await setConditions(scene, B, { type: "Ready", status: "True" }, open); // its slice is late
  expect(await answering(scene)).toEqual([A.address, B.address]);
  await setConditions(scene, B, { type: "Ready", status: "False" }, open); // its node is lost
  expect([passed(scene), await answering(scene)]).toEqual([["b"], [A.address]]);
  await scene.stop();
});

test("a gate waits for each family of each Service that selects the pod, even before it has a slice", async () => {
  const scene = await startWithPods("several");
  await scene.create(podService("web"), podService("dual", { selector: { app: "web" }, ipFamilies: ["IPv4", "IPv6"] }));
  await createPod(scene, A, { addresses: [A.address, A6.address] });
  for (const name of ["web", "dual"]) await setEndpoints(scene, name, [starting(A)]);
  expect(passed(scene)).toEqual([]);
  putSlice(scene, "dual", [starting(A6)], { addressType: "IPv6" }, "six");
  await scene.settle();
  expect(passed(scene)).toEqual(["a"]);
  await scene.stop();
});

test("a gate stays closed until an agent has found the pod and a MUX is live, also after a restart", async () => {
  const scene = await startWithPods("held");
  await scene.site.stopHost(2);
  await scene.site.startHost(2, 2); // the node and B
  putSlice(scene, "web", [starting(B), starting(C)]);
  await scene.create(podService("web"));
  await createPod(scene, C);
  await scene.stopController();
  await scene.site.stopMux(1);
  await createPod(scene, B);
  await scene.startController("second", { backends: "pods" });
  await scene.site.advance(6_000);
  expect(passed(scene)).toEqual([]);
  await scene.site.restartMux(1);
  await scene.site.advance(10_000);
  expect(passed(scene)).toEqual(["b"]);
  await scene.site.restartAgent(2);
  await scene.settle();
  expect(passed(scene)).toEqual(["c", "b"]);
  await scene.stop();
});

test("no gate waits for a Service that cannot send to the pod, or that is deleted", async () => {
  const scene = await startWithPods("no Service");
  const selector = { app: "others" };
  await scene.create(
    podService("nodes", { selector }, { "ananta/backends": "nodes" }),
    podService("wrong", { selector }, { "ananta/addresses": "none" }),
    podService("foreign", { selector, loadBalancerClass: "example.com/other" }),
    podService("narrow", { selector: { ...selector, tier: "front" } }),
    podService("web"),
  );
  await createPod(scene, A, { app: "others" });
  await createPod(scene, B);
  await createPod(scene, C, { app: "others", gates: [] });
  expect(passed(scene)).toEqual(["a"]);
  await scene.delete("web");
  expect(passed(scene)).toEqual(["a", "b"]);
  await scene.stop();
});

test.each([
  ["in no pool", "192.0.2.7"],
  ["that of another Service", VIP],
  ["that of a node", "10.0.1.1"],
])("no gate waits for a Service whose address is %s", async (_, ip) => {
  const scene = await startWithPods("not served");
  await scene.run(scene.operator.apply([{ metadata: { name: "nodes" }, addressPool: { addresses: ["10.0.1.1"] } }]));
  await scene.create(podService("other", { loadBalancerIP: VIP }));
  const ingress = [{ ip, ports: [{ protocol: "TCP", port: 80 }] }];
  const web = { ...podService("web"), status: { loadBalancer: { ingress } } };
  await scene.create(web);
  await createPod(scene, A);
  await setEndpoints(scene, "web", [starting(A)]);
  expect(passed(scene)).toEqual(["a"]);
  await scene.stop();
});

test("a pod gets no traffic while a foreign gate is closed, but waits for no other class of Ananta", async () => {
  const scene = await startWithPods("other gates");
  putSlice(scene, "web", [starting(A), starting(B)]);
  await scene.create(podService("web"));
  await createPod(scene, A, { gates: [GATE, "example.com.inner/in-force"] });
  await createPod(scene, B, { gates: [GATE, "example.com/warm"] });
  expect([passed(scene), await answering(scene)]).toEqual([["a"], [A.address]]);
  await setConditions(scene, B, WAITS, { type: "example.com/warm", status: "True" });
  expect(passed(scene)).toEqual(["a", "b"]);
  await scene.stop();
});
