/** The site operator looks after the Managers. */
import { expect, test, vi } from "vitest";
import type { Resource } from "../../kubernetes/api/reflector.js";
import { timestampOf } from "../../kubernetes/pause.js";
import { eligibleNodesOf } from "../../kubernetes/pods/managers/places.js";
import { labelsOf } from "../../kubernetes/pods/namespace.js";
import { createRandom } from "../../lib/core/random.js";
import { testSeed } from "../kit/virtual-world.js";
import { ManagerScene } from "./manager-scene.js";

const CLAIMS = "persistentvolumeclaims";

async function siteOn(...given: ConstructorParameters<typeof ManagerScene>): Promise<ManagerScene> {
  const scene = new ManagerScene(...given);
  await scene.pass(40);
  scene.apply("web");
  await scene.pass(6);
  return scene;
}

function expectSettled(scene: ManagerScene, replicas: number, epochs: number, objects = ["web"]): void {
  expect(scene.siteOperator.problem).toBeNull();
  expect(scene.serving).toMatchObject({ voters: { length: replicas }, learners: [], objects });
  expect([scene.pods.length, scene.all("services").length, scene.epochs.size]).toEqual([replicas, replicas, epochs]);
}

/** Returns the spy that refuses the creation of Secrets whose name has the `ending`. */
function refuseSecrets({ namespace }: ManagerScene, ending = "") {
  const create = namespace.create.bind(namespace);
  return vi.spyOn(namespace, "create").mockImplementation((kind, resource) => {
    const { name } = (resource as Resource).metadata;
    if (kind !== "secrets" || !name.endsWith(ending)) return create(kind, resource);
    return Promise.reject(new Error(`secrets "${name}" is forbidden: exceeded quota`));
  });
}

const alwaysServes = (scene: ManagerScene) => () => expect(scene.serving).toBeDefined();

test.each([
  [1, 3],
  [3, 1],
  [1, 5],
  [5, 3],
])("%i Managers become %i of the same site", async (from, to) => {
  const scene = await siteOn(3, { replicas: from });
  scene.restartSiteOperator({ replicas: to });
  await scene.pass(40, alwaysServes(scene));
  expectSettled(scene, to, 1);
  expect(new Set(scene.placement.split(" ")).size).toBe(Math.min(3, to));
});

test.each<[string, boolean, (scene: ManagerScene) => unknown]>([
  ["pod", false, (scene) => scene.delete("pods", scene.pods.slice(0, 1))],
  ["node", false, (scene) => scene.nodes.delete("node2")],
  ["files", true, (scene) => scene.disks.delete(1)],
  ["claim", true, (scene) => scene.delete(CLAIMS, scene.all(CLAIMS).slice(2))],
])("a Manager that loses its %s is replaced by a new member", async (_, volumes, lose) => {
  const scene = await siteOn(3, { volumes });
  lose(scene);
  await scene.pass(15, alwaysServes(scene));
  expectSettled(scene, 3, 1);
  expect(scene.serving!.voters).toContain(4);
  expect(scene.all(CLAIMS)).toHaveLength(volumes ? 3 : 0);
});

test.each([
  [1, false],
  [3, false],
  [3, true],
])("an upgrade of %i Managers (volumes: %s) keeps a majority, also with a broken image", async (replicas, volumes) => {
  const scene = await siteOn(3, { replicas, volumes });
  for (const image of ["broken", "new"]) {
    scene.setImage(image);
    await scene.pass(80, alwaysServes(scene));
  }
  expectSettled(scene, replicas, 1);
  expect(scene.pods.every(({ spec }) => spec.image === "new")).toBe(true);
  expect(scene.events("ManagersWaiting").join()).toMatch(volumes ? "Manager 3 is not ready" : "has not started yet");
});

test("a first installation with a wrong image is mended by the right one", async () => {
  const scene = new ManagerScene(1);
  for (const image of ["broken", "right"]) {
    scene.setImage(image);
    await scene.pass(30);
  }
  expectSettled(scene, 3, 1, []);
});

test("silence never leads to a rebuild", async () => {
  const scene = await siteOn(3);
  for (const node of ["node1", "node2"]) scene.setNode(node, { isReady: false });
  await scene.pass(900);
  expect(scene.events("ManagersWaiting")).toEqual(["no majority of the Managers answers"]);
  for (const node of ["node1", "node2"]) scene.setNode(node);
  await scene.pass(5);
  expectSettled(scene, 3, 1);
  expect(scene.serving!.voters).toEqual([1, 2, 3]);
});

test.each([
  [2, "from a survivor", ["web", "late"]],
  [3, "from the backup of", ["web"]],
])("after the loss of %i disks the site is rebuilt %s", async (count, source, objects) => {
  const scene = await siteOn(3);
  scene.serving!.objects.push("late");
  scene.delete("pods", scene.pods.slice(0, count));
  await scene.pass(45);
  expectSettled(scene, 3, 2, objects);
  expect(scene.events("SiteRebuilt")).toEqual([expect.stringContaining(`Epoch 2 begins ${source}`)]);
});

test("no new site starts beside a deleted pod whose node is only cut off", async () => {
  const scene = await siteOn(2, { replicas: 1 });
  scene.setNode("node1", { isReady: false });
  scene.cutOff.add("node1");
  scene.delete("pods");
  await scene.pass(60);
  expect(scene.siteOperator.problem).toMatch("start or delete their nodes");
  scene.nodes.delete("node1");
  await scene.pass(10);
  expectSettled(scene, 1, 2);
});

test.each([
  [["configmaps"], 1, ["web"]],
  [["configmaps", "pods"], 2, ["web"]],
  [["secrets", "pods"], 2, []],
  [["services", "poddisruptionbudgets"], 1, ["web"]],
])("the site works again after the deletion of its %j", async (kinds, epochs, objects) => {
  const scene = await siteOn(3);
  for (const kind of kinds) scene.delete(kind);
  scene.restartSiteOperator();
  await scene.pass(45);
  expectSettled(scene, 3, epochs, objects);
});

test("a backup that needs several Secrets is restored, and one that lacks a part is not", async () => {
  const scene = await siteOn(1, { replicas: 1 });
  const large = "x".repeat(1_000_000);
  scene.apply(large);
  await scene.pass(6);
  expect(scene.all("secrets")).toHaveLength(2);
  const facts = { name: "cut", partCount: 2, epoch: 1, index: 9, nextId: 2, savedAt: "" };
  const metadata = {
    name: "cut-000",
    labels: labelsOf("backup"),
    annotations: { "ananta/backup": JSON.stringify(facts) },
  };
  scene.server.create("/api/v1/secrets", { metadata });
  scene.delete("pods");
  await scene.pass(10);
  expectSettled(scene, 1, 2, ["web", large]);
});

test("backups that fail are a problem until one succeeds", async () => {
  const scene = await siteOn(3);
  const refusal = refuseSecrets(scene);
  scene.apply("mail");
  await scene.pass(10);
  expect(scene.published).toBeNull();
  const text = 'the site cannot be backed up: secrets "ananta-backup-*" is forbidden: exceeded quota';
  await scene.pass(40, () => expect(scene.siteOperator.problem).toBe(text));
  expect([scene.events("ManagersWaiting"), scene.published]).toEqual([[text], text]);
  refusal.mockRestore();
  await scene.pass(7);
  expect([scene.siteOperator.problem, scene.published]).toEqual([null, null]);
});

test("a backup that fails leaves no parts, and a new keeper waits before it tries again", async () => {
  const scene = await siteOn(1, { replicas: 1 });
  const before = scene.all("secrets");
  const refusal = refuseSecrets(scene, "-001");
  scene.restartSiteOperator();
  scene.apply("x".repeat(1_000_000));
  await scene.pass(8);
  expect.soft(refusal).toHaveBeenCalledTimes(4);
  expect(scene.all("secrets").map(({ metadata }) => metadata)).toEqual(before.map(({ metadata }) => metadata));
});

test("the parts that a killed keeper has left are deleted once no keeper can be writing them", async () => {
  const scene = await siteOn(1, { replicas: 1 });
  const facts = { name: "cut", partCount: 2, epoch: 1, index: 9, nextId: 2, savedAt: timestampOf(scene.env.clock) };
  const annotations = { "ananta/backup": JSON.stringify(facts) };
  scene.server.create("/api/v1/secrets", { metadata: { name: "cut-000", labels: labelsOf("backup"), annotations } });
  refuseSecrets(scene);
  scene.apply("mail");
  await scene.pass(6);
  expect(scene.all("secrets")).toHaveLength(2);
  await scene.world.advance(300_000);
  await scene.pass(6);
  expect(scene.all("secrets").map(({ metadata }) => metadata.name)).toEqual([expect.stringMatching(/^ananta-backup/)]);
});

test.each<[string, (scene: ManagerScene) => unknown]>([
  ["is damaged", ({ server }) => server.patch("/api/v1/configmaps/ananta-managers", { data: { record: "{" } })],
  ["is missing", (scene) => scene.delete("podtemplates")],
  ["forbidden", ({ server }) => server.forbiddenKinds.add("services")],
])("a keeper that cannot read the cluster says so: %s", async (text, harm) => {
  const scene = await siteOn(1, { replicas: 1 });
  harm(scene);
  for (const published of [null, expect.stringContaining(text) as string]) {
    await Promise.allSettled([scene.siteOperator.round(), scene.world.advance(31_000)]);
    expect([scene.siteOperator.problem, scene.published]).toEqual([expect.stringContaining(text), published]);
  }
});

test("a new backup replaces the former one, but not one whose description cannot be read", async () => {
  const scene = await siteOn(1, { replicas: 1 });
  const names = () => scene.all("secrets").map(({ metadata }) => metadata.name);
  await scene.pass(6);
  const [former] = names();
  const metadata = { name: "unread-000", labels: labelsOf("backup"), annotations: { "ananta/backup": "{" } };
  scene.server.create("/api/v1/secrets", { metadata });
  scene.apply("mail");
  await scene.pass(6);
  expect([names().length, names().includes("unread-000"), names().includes(former!)]).toEqual([2, true, false]);
});

test.each([
  [1, 1],
  [3, 2],
])("%i Managers leave a cordoned node, and may be evicted only from the last one", async (replicas, least) => {
  const scene = await siteOn(2, { replicas });
  expect(scene.minAvailable).toBe(least);
  scene.setNode("node1", { isCordoned: true });
  await scene.pass(20, alwaysServes(scene));
  expectSettled(scene, replicas, 1);
  expect(scene.placement).not.toMatch("node1");
  expect(scene.minAvailable).toBe(0);
});

test.each([{ isCordoned: true }, { isReady: false }])(
  "a Manager that tolerates every taint gets its successor on another node than one with %j",
  async (facts) => {
    const scene = await siteOn(3);
    scene.toleratesAll = true;
    scene.setNode("node1", facts);
    await scene.pass(60, alwaysServes(scene));
    expect([scene.siteOperator.problem, scene.serving?.voters]).toEqual([null, [2, 3, 4]]);
  },
);

test("an urgent change is saved without the pause that a large backup earns", async () => {
  const scene = await siteOn(1, { replicas: 1 });
  scene.apply("x".repeat(1_000_000));
  await scene.pass(6);
  const isSaved = scene.siteOperator.backups.request();
  expect(isSaved()).toBe(false);
  await scene.pass(6);
  expect(isSaved()).toBe(true);
});

test("a drain does not wait for good for a successor that never starts", async () => {
  const scene = await siteOn(2, { replicas: 1 });
  scene.setImage("broken");
  await scene.pass(130);
  expect(scene.minAvailable).toBe(2);
  scene.setNode("node1", { isCordoned: true });
  await scene.pass(130);
  expect(scene.minAvailable).toBe(0);
});

test("Managers spread over new nodes", async () => {
  const scene = await siteOn(1);
  for (const node of ["node2", "node3"]) scene.setNode(node);
  await scene.pass(20, alwaysServes(scene));
  expect(scene.placement).toBe("node1 node2 node3");
});

test.each([
  [[1], 1],
  [[1, 2, 3], 3],
  [[1, 2], 3],
])("the claims %j of a site of release 0.3.0 with %i Managers are taken over", async (ids, founders) => {
  const scene = new ManagerScene(3);
  scene.epochs.set(1, { voters: [1, 2, 3].slice(0, founders), learners: [], objects: ["web"] });
  for (const id of ids) {
    scene.disks.set(id, 1);
    const metadata = { name: `data-ananta-manager-${id - 1}`, labels: labelsOf("manager") };
    scene.server.create(`/api/v1/${CLAIMS}`, { metadata, status: { phase: "Bound" } });
  }
  await scene.pass(30);
  expectSettled(scene, 3, 1);
  expect(scene.all(CLAIMS)).toHaveLength(ids.length);
});

test("an installation of release 0.3.0 that has never got its volumes becomes a site without any", async () => {
  const scene = new ManagerScene(2);
  scene.server.create("/api/v1/statefulsets", { metadata: { name: "ananta-manager" }, spec: { replicas: 3 } });
  for (const n of [0, 1, 2]) {
    const metadata = { name: `data-ananta-manager-${n}`, labels: labelsOf("manager") };
    scene.server.create(`/api/v1/${CLAIMS}`, { metadata, status: { phase: "Pending" } });
  }
  await scene.pass(30);
  expectSettled(scene, 3, 1, []);
  expect([scene.all(CLAIMS), scene.all("statefulsets")]).toMatchObject([[], [{ spec: { replicas: 0 } }]]);
});

test("eligible nodes follow labels, taints and cordons", () => {
  const scene = new ManagerScene(1);
  scene.setNode("tainted", { taints: [{ key: "role", value: "db", effect: "NoSchedule" }], labels: { disk: "ssd" } });
  scene.setNode("cordoned", { isCordoned: true });
  expect(eligibleNodesOf({ tolerations: [{ key: "role", value: "web" }] }, scene.nodes)).toEqual(["node1"]);
  expect(eligibleNodesOf({ tolerations: [{ operator: "Exists" }] }, scene.nodes)).toEqual(["node1", "tainted"]);
  const matchFields = [{ key: "metadata.name", operator: "NotIn", values: ["node1"] }] as const;
  const nodeAffinity = { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [{ matchFields }] } };
  expect(eligibleNodesOf({ tolerations: [{ operator: "Exists" }], affinity: { nodeAffinity } }, scene.nodes)).toEqual([
    "tainted",
  ]);
  const chosen = { tolerations: [{ key: "role", value: "db" }], nodeSelector: { disk: "ssd" } };
  expect(eligibleNodesOf(chosen, scene.nodes)).toEqual(["tainted"]);
});

test.each(Array.from({ length: 12 }, (_, run) => run))(
  "faults in the middle of changes end in one site with its objects (run %i)",
  async (run) => {
    const random = createRandom(testSeed("faults of Managers") * 100 + run);
    const scene = await siteOn(3, { volumes: run % 3 === 0 });
    const node = (): string => `node${1 + random.below(3)}`;
    const faults = [
      () => scene.restartSiteOperator({ replicas: 1 + 2 * random.below(3) }),
      () =>
        scene.delete(
          "pods",
          scene.pods.filter(() => random.below(3) === 0),
        ),
      () => scene.disks.delete([...scene.disks.keys()].at(-1 - random.below(3)) ?? 0),
      () => scene.setNode(node(), { isReady: false }),
      () => scene.setNode(node(), { isCordoned: true }),
      () => scene.cutOff.add(node()),
      () => scene.nodes.delete(node()),
      () => scene.setImage(`image${random.below(9)}`),
      () => (scene.losesAnswers = !scene.losesAnswers),
      ...Array.from({ length: 4 }, () => () => scene.setNode(node())),
    ];
    for (let step = 0; step < 50; step++) {
      faults[random.below(faults.length)]!();
      await scene.pass(1 + random.below(12));
    }
    for (const name of ["node1", "node2", "node3"]) scene.setNode(name);
    scene.restartSiteOperator({ replicas: 3 });
    await scene.pass(90);
    expectSettled(scene, 3, scene.epochs.size);
  },
);
