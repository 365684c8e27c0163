/** The Managers' setting `deltaEntries`: how far a MUX or agent may be behind, and still get only the changes. */
import { expect, test, vi } from "vitest";
import { poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const DIPS = ["10.0.1.1", "10.0.1.2"];
const MISSED_ENTRIES = 120;

test.each([
  [{}, "changes"],
  [{ deltaEntries: 100 }, "snapshot"],
])("with the settings %j, a MUX that has missed 120 entries gets %s", async (settings, kind) => {
  const webAt = (port: number) => vipObject("web", "203.0.113.10", { rules: [ruleObject(`tcp/${port} -> web:80`)] });
  const options = { name: "missed entries", hosts: [DIPS], muxes: 2, managers: 1, ...settings };
  const site = await WholeSite.start(options, poolObject("web", DIPS), webAt(1_000));
  const [current, behind] = site.muxes.map(({ dataplane }) => dataplane.tables);
  site.world.cut("mux-2", "manager-1");
  await site.advance(15_000); // the Manager no longer waits for it
  for (let entry = 1; entry <= MISSED_ENTRIES; entry++) await site.apply(webAt(1_000 + entry));
  const apply = vi.spyOn(behind!, "apply");
  site.world.heal();
  await site.world.runUntil(() => behind!.digest() === current!.digest(), 15_000, "the MUX catches up");
  expect(apply.mock.calls[0]?.[0].kind).toBe(kind);
  await site.stop();
});
