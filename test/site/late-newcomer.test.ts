/**
 * A member gets its first slots through a change of health, which hosts and MUXes learn at the same time. Its host may
 * be the later one, and must still pass on the segments of the others' connections.
 */
import { afterEach, expect, it } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const [A, B, C] = ["10.0.1.1", "10.0.2.1", "10.0.3.1"] as const;
const FLOWS = 60;
const CHECKED = 9_123 as Port;
const probe = { protocol: "tcp", port: CHECKED, intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1 };

let site: WholeSite;
afterEach(() => site.stop());

const setHealthy = (host: number): void => site.backend(host).listen(CHECKED, new IdentityServer());
const isUpAtHost3 = (): boolean => site.agents[2]!.status().health.some(({ healthy }) => healthy);

function cutOffHost3(): void {
  for (const { nodeId } of site.managers.replicas) site.world.cut(`manager-${nodeId}`, "host-3", "one-way");
}

async function recover(): Promise<void> {
  setHealthy(3);
  await site.world.runUntil(isUpAtHost3, 3_000, "the third member's probe");
  cutOffHost3();
  await site.advance(200);
}

async function failOver(): Promise<void> {
  setHealthy(3);
  await site.advance(3_000);
  cutOffHost3();
  for (const host of [1, 2]) site.backend(host).unlisten(CHECKED);
  await site.advance(4_000);
}

it.each([
  ["passes its first probe", {}, 0, recover],
  ["has only failed so far", {}, 5_000, recover],
  ["is a backup", { role: "backup" }, 0, failOver],
])("connections outlive their MUX beside the late host of a member that %s", async (name, third, waitMs, takeSlots) => {
  site = await WholeSite.start({ name, hosts: [[A], [B], [C]], muxes: 2 });
  for (const host of [1, 2]) setHealthy(host);
  const rules = [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)];
  await site.apply(poolObject("web", [A, B], { probe }), vipObject("web", VIP, { rules }));
  await site.advance(2_000);
  const open = site.flows({ flows: FLOWS, destinations: [destination(VIP, 80)] });
  await site.untilOpen(open, FLOWS);
  await site.apply(poolObject("web", [], { probe, members: [{ dip: A }, { dip: B }, { dip: C, ...third }] }));
  await site.advance(waitMs);
  await takeSlots();
  site.killMux(1);
  await site.advance(4_000);
  expect(open.statistics()).toMatchObject({ open: FLOWS, broken: [] });
  site.world.heal();
});
