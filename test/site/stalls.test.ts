/**
 * Connections that begin while backends, MUXes and hosts stall, as on servers that are short of processors. SYNs are
 * then redispatched while their clients repeat them, and two backends may answer.
 */
import { afterEach, expect, it, vi } from "vitest";
import { createRandom, type Random } from "../../lib/core/random.js";
import { BulkTransfer } from "../../sandbox/bulk-transfer.js";
import type { Endpoint } from "../../sandbox/endpoints/endpoint.js";
import { BULK_PORT } from "../../sandbox/site.js";
import { testSeed } from "../kit/virtual-world.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const STEP_MS = 20;
const STALL_STEPS_MAX = 20;
/** Few steps, because hosts soon grow patient with a backend that stalls. */
const STEPS = 25;

let site: WholeSite;
afterEach(() => site.stop());

/** Begins a stall, and returns the function that ends it. */
type Stall = () => () => void;

const stallOfProcess =
  (name: string): Stall =>
  () => {
    site.world.pause(name);
    return () => site.world.resume(name);
  };

const stallOfBackend =
  (backend: Endpoint): Stall =>
  () => {
    const queue: Uint8Array[] = [];
    const spy = vi.spyOn(backend, "receive").mockImplementation((packet) => void queue.push(packet.slice()));
    return () => {
      spy.mockRestore();
      for (const packet of queue) backend.receive(packet, site.nowMs);
    };
  };

async function uploadDuring(stalls: readonly Stall[], random: Random): Promise<readonly BulkTransfer[]> {
  const uploads: BulkTransfer[] = [];
  const running = new Map<Stall, { readonly end: () => void; readonly untilStep: number }>();
  for (let step = 0; step < STEPS + STALL_STEPS_MAX; step++) {
    for (const [stall, { end, untilStep }] of running) if (step >= untilStep && running.delete(stall)) end();
    if (step < STEPS) {
      for (const stall of stalls.filter((one) => !running.has(one) && random.below(5) === 0))
        running.set(stall, { end: stall(), untilStep: step + 1 + random.below(STALL_STEPS_MAX) });
      for (const source of site.clients)
        uploads.push(
          new BulkTransfer({ source, destination: destination(VIP, 80), bytes: 500 }, random, () => site.nowMs),
        );
    }
    await site.advance(STEP_MS);
  }
  return uploads;
}

it.each([
  [2, 1],
  [3, 2],
  [4, 3],
])("completes every upload with %i hosts of %i backends", async (hostCount, perHost) => {
  const name = `stalls ${hostCount}`;
  const hosts = Array.from({ length: hostCount }, (_, host) =>
    Array.from({ length: perHost }, (_, n) => `10.0.${host + 1}.${n + 1}`),
  );
  site = await WholeSite.start(
    { name, hosts, muxes: 2, managers: 1 },
    poolObject("bulk", hosts.flat()),
    vipObject("bulk", VIP, { rules: [ruleObject(`tcp/80 -> bulk:${BULK_PORT}`)] }),
  );
  const stalls = [
    ...["mux-1", "mux-2", ...site.plan.hosts.map((host) => host.name)].map(stallOfProcess),
    ...hosts.flatMap((dips, host) => dips.map((_, n) => stallOfBackend(site.backend(host + 1, n + 1)))),
  ];
  const uploads = await uploadDuring(stalls, createRandom(testSeed(name)));
  await site.advance(12_000);
  expect(site.hostDrops()["redispatched"], "answers that came too late").toBeGreaterThan(0);
  expect(uploads.filter(({ result }) => result?.isWhole !== true).map(({ failure }) => failure ?? "hangs")).toEqual([]);
});
