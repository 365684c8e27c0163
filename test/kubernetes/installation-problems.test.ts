/** Services say why a pod of the chart does not start. The lab has the real Events of Kubernetes. */
import { afterEach, expect, test } from "vitest";
import { EGRESS_ADDRESSES, type RawEgressAddress } from "../../kubernetes/egress/resources.js";
import { ADDRESSES_PROBLEM, MANAGERS_PROBLEM } from "../../kubernetes/pods/installation-problems.js";
import { labelsOf, STATE_MAP } from "../../kubernetes/pods/namespace.js";
import { egressAddress } from "./egress-resources.js";
import { service } from "./resources.js";
import { Scene } from "./scene.js";

let scene: Scene;
afterEach(() => scene.stop());

const pathOf = (kind: string): string => `/api/v1/namespaces/ananta/${kind}`;
const messageOf = (name: string) => scene.service(name)?.conditions[0]?.message;
const LOOKS_MS = 10_000;

async function start(): Promise<void> {
  scene = await Scene.start("installation");
  await scene.startController("controller", { inChart: true, findPods: false });
  await scene.create(service("web"));
}

const SHORT = { spec: {}, status: { desiredNumberScheduled: 2, currentNumberScheduled: 0 } };
const forbidden = (why: string): string => `Error creating: pods "ananta-mux-x1" is forbidden: ${why}`;

test.each([
  [
    "daemonsets",
    SHORT,
    "FailedCreate",
    forbidden('violates PodSecurity "baseline"'),
    "be created: Pod Security forbids",
  ],
  ["daemonsets", SHORT, "FailedCreate", forbidden("exceeded quota: few"), "be created: exceeded quota: few"],
  [
    "replicasets",
    { spec: { replicas: 2 } },
    "FailedCreate",
    forbidden("no PriorityClass"),
    "be created: no PriorityClass",
  ],
  ["pods", { spec: {} }, "FailedScheduling", "0/2 nodes are available", "start: 0/2 nodes are available"],
  ["pods", { spec: {} }, "Failed", "Error: ErrImagePull", "start: Error: ErrImagePull"],
])("%s with %j and the Event %s: %s", async (kind, state, reason, message, text) => {
  await start();
  const { uid } = scene.api.create(pathOf(kind), {
    metadata: { name: "one", labels: labelsOf("mux") },
    ...state,
  }).metadata;
  scene.api.create(pathOf("events"), { metadata: {}, involvedObject: { uid }, reason, message });
  await scene.site.advance(LOOKS_MS);
  expect(messageOf("web")).toContain(`; a pod of ananta-mux cannot ${text}`);
  scene.api.delete(`${pathOf(kind)}/one`);
  await scene.site.advance(LOOKS_MS);
  expect(messageOf("web")).toMatch(/through the nodes$/);
});

test("a problem stays while its cause is worded differently, and the new words follow", async () => {
  await start();
  const { uid } = scene.api.create(pathOf("pods"), { metadata: { name: "one", labels: labelsOf("mux") } }).metadata;
  const fail = (message: string, lastTimestamp: string) =>
    scene.api.create(pathOf("events"), {
      metadata: {},
      involvedObject: { uid },
      reason: "Failed",
      message,
      lastTimestamp,
    });
  fail("Error: ErrImagePull", "1");
  await scene.site.advance(LOOKS_MS);
  fail("Error: ImagePullBackOff", "2");
  for (let waitedMs = 0; waitedMs < LOOKS_MS; waitedMs += 500) {
    await scene.site.advance(500);
    expect(messageOf("web")).toContain("cannot start");
  }
  expect(messageOf("web")).toMatch(/nodes; a pod of ananta-mux cannot start: Error: ImagePullBackOff$/);
});

test("a DaemonSet that fits no node is named", async () => {
  await start();
  const metadata = { name: "one", labels: labelsOf("mux") };
  scene.api.create(pathOf("daemonsets"), { metadata, spec: {}, status: { desiredNumberScheduled: 0 } });
  await scene.site.advance(LOOKS_MS);
  expect(messageOf("web")).toContain("no node fits the DaemonSet ananta-mux");
});

test("the site operator's problems reach the Services, and a refused range only those that are not ready", async () => {
  await start();
  await scene.create(service("pending", {}, { "ananta/address-pool": "new" }));
  const data = { [ADDRESSES_PROBLEM]: "a wrong range", [MANAGERS_PROBLEM]: "a quota" };
  scene.api.create(pathOf("configmaps"), { metadata: { name: STATE_MAP }, data });
  await scene.site.advance(LOOKS_MS);
  expect(messageOf("web")).toMatch(/nodes; a quota$/);
  expect(messageOf("pending")).toMatch(/; a wrong range; a quota$/);
});

test("without findPods the controller reads no pods, and says so to all that need them", async () => {
  scene = await Scene.start("no pods");
  scene.api.forbiddenKinds.add("pods");
  await scene.startController("controller", { findPods: false });
  scene.api.create(EGRESS_ADDRESSES, egressAddress("out", "shop"));
  await scene.create(service("web", {}, { "ananta/backends": "pods" }));
  expect(messageOf("web")).toContain("through the nodes, because the chart's value findPods is off");
  const conditions = [{ status: "False", message: expect.stringContaining("findPods=true") as string }];
  expect(scene.api.all<RawEgressAddress>(EGRESS_ADDRESSES)).toMatchObject([{ status: { conditions } }]);
});
