/** Events that the API server refuses at first. */
import { afterEach, expect, test } from "vitest";
import type { Resource } from "../../kubernetes/api/reflector.js";
import { service } from "./resources.js";
import { Scene } from "./scene.js";

let scene: Scene;
afterEach(() => scene.stop());

test("a refused Event is retried only while it applies, and that of a changed address always does", async () => {
  scene = await Scene.start("refused Events");
  await scene.startController();
  scene.api.forbiddenKinds.add("events");
  const misspelt = { "ananta/adresses": "x" };
  await scene.create(...["kept", "corrected", "deleted"].map((name) => service(name, {}, misspelt)), service("moved"));
  await scene.patch("corrected", { metadata: { annotations: { "ananta/adresses": null } } });
  await scene.patch("moved", { metadata: { annotations: { "ananta/addresses": "203.0.113.20" } } });
  await scene.delete("deleted");
  await scene.site.advance(31_000);
  scene.api.forbiddenKinds.clear();
  await scene.site.advance(31_000);
  const events = scene.api.all<Resource & { reason: string; involvedObject: { name: string } }>("/api/v1/events");
  const posted = events.map(({ involvedObject, reason }) => `${involvedObject.name} ${reason}`);
  expect(posted.sort()).toEqual(["kept UnknownAnnotation", "moved AddressChanged"]);
});
