/** A MUX of a large site: its probes do not fit one batch of packets. */
import { expect, it } from "vitest";
import type { HostId } from "../../../lib/core/brands.js";
import { announces, dipItem, startMux } from "../control/mux-world.js";

const HOSTS = 2_500;
const ROUNDS = 5;
const ROUND_MS = 200;

it("probes every host in each round, also when there are thousands", async () => {
  const setup = await startMux("many hosts");
  await announces(setup);
  const { cluster, mux, world } = setup;
  const hosts = Array.from({ length: HOSTS }, (_, at) => ({
    ...dipItem(at + 2, `10.2.${at >> 8}.${at & 255}`),
    hostId: (at + 1) as HostId,
  }));
  cluster.commit(...hosts.map((item) => ({ op: "upsert", item }) as const));
  await world.runUntil(() => mux.status().hostProbes.hosts === HOSTS, 5_000, "the hosts");
  const before = mux.status().hostProbes.sent;
  await world.advance(ROUNDS * ROUND_MS);
  expect(mux.status().hostProbes.sent - before, "in both formats, until a host answers").toBe(2 * ROUNDS * HOSTS);
});
