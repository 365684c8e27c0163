/** The site operator loses no volume that may have the only state, and waits for none that will never come. */
import { expect, test } from "vitest";
import { ManagerScene } from "./manager-scene.js";

const CLAIMS = "persistentvolumeclaims";

test.each([
  ["a founder", { storageClass: "right" }],
  ["a founder", { volumes: false }],
  ["a joiner", { storageClass: "right" }],
])("%s with a mistyped storage class is mended by %j", async (who, values) => {
  const scene = new ManagerScene(3);
  if (who === "a joiner") await scene.pass(40);
  scene.restartSiteOperator({ volumes: true, storageClass: "missing" });
  await scene.pass(40);
  expect(scene.siteOperator.problem).not.toBeNull();
  scene.restartSiteOperator(values);
  await scene.pass(60);
  expect([scene.siteOperator.problem, scene.serving?.voters.length, scene.epochs.size]).toEqual([null, 3, 1]);
});

test("a rebuild waits for a survivor that reboots, and keeps its claim until the new epoch serves", async () => {
  const scene = new ManagerScene(3, { volumes: true });
  await scene.pass(46);
  scene.serving!.objects.push("late");
  scene.setNode("node1", { isReady: false });
  for (const id of [2, 3]) scene.disks.delete(id);
  await scene.pass(90);
  scene.setNode("node1");
  await scene.pass(45, () => {
    const hasClaim = scene.all(CLAIMS).some(({ metadata }) => metadata.name === "data-ananta-manager-0");
    expect(hasClaim || scene.serving !== undefined).toBe(true);
  });
  expect([scene.serving?.objects, scene.all(CLAIMS).length]).toEqual([["late"], 3]);
});
