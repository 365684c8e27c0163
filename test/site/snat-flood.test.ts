/**
 * A host sends thousands of SNAT requests at once and ignores its window, in a whole site with real Managers. The
 * replica reads its stream slowly, and serves everybody else as before.
 */
import { expect, it } from "vitest";
import { SERVER_PORT } from "../../sandbox/site.js";
import { AGENT_FOLLOW } from "../../manager/api/methods.js";
import { Call } from "./call.js";
import { CLUSTER_ID } from "./virtual-managers.js";
import { destination, poolObject, vipObject, WholeSite } from "./whole-site.js";

const FLOOD_DIP = "10.9.0.1";
const MESSAGES = 4;
const PER_MESSAGE = 1_024;

it.each(["leader", "follower"])("a flood at a %s waits in its own stream, and is answered in the end", async (role) => {
  const site = await WholeSite.start(
    { name: `SNAT flood at a ${role}`, hosts: [["10.0.1.1"]], muxes: 2 },
    poolObject("web", ["10.0.1.1"]),
    vipObject("web", "203.0.113.10", { outbound: { pools: ["web"] } }),
    poolObject("flood", [FLOOD_DIP], {}, "flood"),
    vipObject("flood", "203.0.113.11", { outbound: { pools: ["flood"] } }, "flood"),
  );
  const { world, managers } = site;
  const replica = managers.running.find((manager) => manager.raftStatus().role === role)!;
  const channel = world.env("flooder").network.connect(replica.address);
  const stream = channel.open(AGENT_FOLLOW);
  const answered: number[] = [];
  let dipId = 0;
  stream.listen({
    message: ({ welcome, answers }) => {
      dipId = welcome?.dips?.[0]?.dipId ?? dipId;
      for (const { sequence } of answers?.answers ?? []) answered.push(sequence ?? 0);
    },
    closed: () => undefined,
  });
  const identity = { clusterId: CLUSTER_ID, clusterEpoch: 1, node: "flooder", bootId: "b".repeat(32) };
  const origin = { session: "a".repeat(32), sequence: 1 };
  stream.send({ hello: { identity, dips: [{ tenant: "flood", address: FLOOD_DIP }], origin } });
  await world.runUntil(() => dipId > 0, 2_000, "the welcome");

  for (let first = 1; first < MESSAGES * PER_MESSAGE; first += PER_MESSAGE) {
    const requests = Array.from({ length: PER_MESSAGE }, (_, at) => ({
      origin: { session: "f".repeat(32), sequence: first + at },
      dipId,
      allocate: { protocol: 6, ports: 8 },
    }));
    stream.send({ requests: { requests } });
  }
  const sinceMs = site.nowMs;
  await site.apply(vipObject("other", "203.0.113.12", {}));
  const server = destination(site.servers[0]!.address, SERVER_PORT);
  const calls = Array.from({ length: 100 }, () => new Call(site, site.backend(1), server));
  await world.runUntil(() => calls.every(({ end }) => end === "closed"), 500, "connections that need new ports");
  await world.advance(sinceMs + 1_100 - site.nowMs);
  expect(answered.length).toBeLessThan(2 * PER_MESSAGE);

  await world.runUntil(() => answered.length >= MESSAGES * PER_MESSAGE, 3_000, "all answers");
  await world.advance(500);
  expect([answered.length, new Set(answered).size]).toEqual([MESSAGES * PER_MESSAGE, MESSAGES * PER_MESSAGE]);
  expect(replica.tenantTurns.tenantCount).toBe(0);
  channel.close();
  await site.stop();
});
