/**
 * Worlds that once violated an invariant, stored as plans. The same seed gives another world when the sources change; a
 * plan stays the same. README.md describes each of them.
 */
import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { runWorld } from "./run-world.js";
import { drawPoolsPlan, MIXES, type WorldPlan } from "./world-plan.js";

type PlanOnDisk = Omit<WorldPlan, "clockRates"> & { readonly clockRates: readonly (readonly [string, number])[] };

function planOf(name: string): WorldPlan {
  const plan = JSON.parse(readFileSync(new URL(`./${name}.json`, import.meta.url), "utf8")) as PlanOnDisk;
  return { ...plan, clockRates: new Map(plan.clockRates) };
}

describe("worlds that once violated an invariant", () => {
  test("a leader that joined after a replica fell behind: the replica waits for its address", async () => {
    expect((await runWorld(planOf("found-113"))).violation).toBeNull();
  });

  test("a broken link to the leader whose other end sends no close: the next link opens its own connection", async () => {
    expect((await runWorld(planOf("found-1387313742"))).violation).toBeNull();
  });

  test.each([
    ["MUXes that reach different hosts", 840_000_014],
    ["a host that is heard, and gets no packets", 840_000_093],
    ["a MUX that the Managers have just taken out", 840_000_106],
  ])("pools without Managers: %s", async (_, seed) => {
    expect((await runWorld(drawPoolsPlan(seed))).violation).toBeNull();
  });

  test.each([
    ["a backend's health changes while a restarted agent searches for its flow", 86],
    ["a port opens between two copies of a SYN", 286],
    ["a handshake outlasts its agent at a shared locator", 537],
    ["a SYN returns after the connection of its copy has ended", 492],
    ["a second member resets the connection of the first before it answers its own SYN", 918],
  ])("backends: %s", async (_, seed) => {
    expect((await runWorld(MIXES["backends"]!(seed))).violation).toBeNull();
  });
});
