/** A backend with one VIP for a partner's server and one for all others, in a whole site on virtual time. */
import { expect, it } from "vitest";
import { SERVER_PORT } from "../../sandbox/site.js";
import { AGENT_FOLLOW } from "../../manager/api/methods.js";
import { Call } from "./call.js";
import { ananta } from "./desk.js";
import { CLUSTER_ID } from "./virtual-managers.js";
import { destination, poolObject, vipObject, WholeSite } from "./whole-site.js";

const [GENERAL, PARTNER] = ["203.0.113.10", "203.0.113.11"];
const SERVERS = ["192.0.2.1", "192.0.2.2"] as const;

async function start(name: string, general: object = {}): Promise<WholeSite> {
  const site = await WholeSite.start(
    { name, hosts: [["10.0.1.1"]], muxes: 1, managers: 1 },
    poolObject("web", ["10.0.1.1"]),
  );
  await site.apply(
    vipObject("general", GENERAL, { outbound: { pools: ["web"], ...general } }),
    vipObject("partner", PARTNER, { outbound: { pools: ["web"], maxPorts: 256, destinations: [`${SERVERS[1]}/32`] } }),
  );
  await site.world.runUntil(() => site.nextHops(GENERAL) + site.nextHops(PARTNER) === 2, 5_000, "the routes");
  return site;
}

it("each server sees the VIP for it, and no first packet waits", async () => {
  const site = await start("destinations");
  const calls = SERVERS.map((server) => new Call(site, site.backend(1), destination(server, SERVER_PORT)));
  await site.world.runUntil(() => calls.every(({ end }) => end === "closed"), 1_000, "both answers");
  expect(calls.map(({ text }) => /203\.0\.113\.\d+/.exec(text)?.[0])).toEqual([GENERAL, PARTNER]);
  expect(site.agents[0]!.status().snatWaited).toBe(0);
  const run = async (line: string) => (await ananta(site, site.clients[0]!, line)).out;
  const seen = /203\.0\.113\.\d+:\d+/.exec(calls[1]!.text)?.[0];
  expect(await run(`flow why tcp ${seen} ${SERVERS[1]}:${SERVER_PORT}`)).toContain(
    "VIP default/partner, which serves 192.0.2.2/32",
  );
  expect(await run("describe vip partner")).toMatch(/Outbound to\W+192\.0\.2\.2\/32/);
  await site.stop();
});

it("a backend gets further ports for one destination while it has reached its limit for the others", async () => {
  const site = await start("destinations and limits", { maxPorts: 8 });
  const flowsTo = (server: string, flows: number) =>
    site.flows({
      direction: "outbound",
      flows,
      opensPerSecond: 5_000,
      requestIntervalMs: 60_000,
      sources: [site.backend(1)],
      destinations: [destination(server, SERVER_PORT)],
    });
  await site.untilOpen(flowsTo(SERVERS[0], 8), 8);
  // Its reserve has 128 ports.
  const partner = flowsTo(SERVERS[1], 250);
  await site.untilOpen(partner, 250);
  await site.stop();
});

it("below the feature level, a request for the ports of a group is refused before it reaches the log", async () => {
  const site = await WholeSite.start(
    { name: "group too early", hosts: [], muxes: 1, managers: 1, featureLevel: 7 },
    poolObject("web", []),
  );
  const channel = site.world.env("early").network.connect(site.managers.apiAddresses[0]!);
  const stream = channel.open(AGENT_FOLLOW);
  const origin = { session: "a".repeat(32), sequence: 1 };
  let code = "";
  stream.listen({
    message: ({ welcome, answers }) => {
      code ||= answers?.answers?.[0]?.code ?? "";
      if (!welcome) return;
      const allocate = { protocol: 6, ports: 8, groupId: 1 };
      const request = { origin: { ...origin, sequence: 2 }, dipId: welcome.dips?.[0]?.dipId ?? 0, allocate };
      stream.send({ requests: { requests: [request] } });
    },
    closed: () => undefined,
  });
  const identity = { clusterId: CLUSTER_ID, clusterEpoch: 1, node: "early", bootId: "b".repeat(32) };
  stream.send({ hello: { identity, dips: [{ address: "10.9.0.1" }], origin } });
  await site.world.runUntil(() => code !== "", 2_000, "the answer");
  expect(code).toBe("FAILED_PRECONDITION");
  channel.close();
  await site.stop();
});
