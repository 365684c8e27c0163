/** The key of a removed server gets nothing from any Manager, whatever that Manager has missed or not yet loaded. */
import { expect, test } from "vitest";
import { cluster, operator, servers } from "../../../lib/client/methods.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Channel } from "../../../lib/runtime/env.js";
import { secretHashOf } from "../../../lib/tls/key-proof.js";
import { JoinedSite } from "./joined-site.js";

const ROBOT = 9;
const TOKEN = { id: "0b0b0b", secretHash: secretHashOf("0b".repeat(16)), roles: ["manager"], lifeSeconds: 3_600 };
const OPTIONS = { deadlineMs: 8_000 };

async function siteWithRobot(salt: string, managers: number): Promise<JoinedSite> {
  const site = await new JoinedSite(salt).found(managers);
  await site.token("0a0a0a", { roles: ["operator"] });
  await site.join(ROBOT, { tokenId: "0a0a0a", roles: ["operator"] });
  return site;
}

const remove = (site: JoinedSite) => site.call(servers.removeServer, { name: `web${ROBOT}` });
const followerOf = (site: JoinedSite): number => [1, 2, 3].find((n) => n !== site.leader)!;
const outcome = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => "accepted",
    (caught: unknown) => AnantaError.from(caught).code,
  );

/** Writes, reads and passes a request on, every ms. Resolves with the different outcomes. */
async function keepAsking(site: JoinedSite, channel: Channel, forMs: number): Promise<string[]> {
  const asked: Promise<string>[] = [];
  for (let ms = 0; ms < forMs; ms++) {
    asked.push(
      outcome(channel.call(servers.createToken, TOKEN, OPTIONS)),
      outcome(channel.call(servers.listServers, { stale: true }, OPTIONS)),
      outcome(channel.call(cluster.transferLeadership, {}, OPTIONS)),
    );
    await site.world.advance(1);
  }
  return [...new Set(await site.world.run(Promise.all(asked), 10_000))];
}

async function expectNoToken(site: JoinedSite): Promise<void> {
  const { tokens } = await site.call(servers.listTokens, {});
  expect(tokens.map(({ id }) => id)).toEqual(["3fa91c", "0a0a0a"]);
  expect(site.failures).toEqual([]);
}

test.each([
  ["had applied the removal", { managers: 1, isOffMeanwhile: false }],
  ["was off during the removal", { managers: 3, isOffMeanwhile: true }],
])("a Manager that restarts and %s accepts no call", async (salt, { managers, isOffMeanwhile }) => {
  const site = await siteWithRobot(salt, managers);
  const at = managers === 1 ? 1 : followerOf(site);
  if (isOffMeanwhile) site.kill(at);
  await remove(site);
  if (!isOffMeanwhile) site.kill(at);
  const starting = site.begin(at);
  const outcomes = await keepAsking(site, site.connectAs(ROBOT, "operator", at), 400);
  await starting;
  expect(outcomes.filter((code) => code !== "UNAVAILABLE")).toEqual(["UNAUTHENTICATED"]);
  await expectNoToken(site);
});

test("an open connection loses its rights with the entry that removes its server", async () => {
  const site = await siteWithRobot("open", 3);
  const channel = site.connectAs(ROBOT, "operator", followerOf(site));
  expect(await site.world.run(outcome(channel.call(servers.listTokens, {}, OPTIONS)))).toBe("accepted");
  await remove(site);
  expect(await keepAsking(site, channel, 5)).toEqual(["UNAUTHENTICATED"]);
  await expectNoToken(site);
});

test("a Manager that was cut off serves reads, and does not pass a waiting write on when it is back", async () => {
  const site = await siteWithRobot("cut off", 3);
  const at = followerOf(site);
  for (const n of [1, 2, 3]) if (n !== at) site.world.cut(`web${at}`, `web${n}`);
  await site.world.advance(3_000);
  await site.world.run(
    site.connectAs(1, "operator", site.leader!).call(servers.removeServer, { name: "web9" }, OPTIONS),
  );
  const channel = site.connectAs(ROBOT, "operator", at);
  expect(await site.world.run(outcome(channel.call(servers.listServers, { stale: true }, OPTIONS)))).toBe("accepted");

  const origin = { session: "0b".repeat(16), sequence: 1 };
  const write = outcome(channel.call(operator.fenceHost, { origin, host: "web1", reason: "robot" }, OPTIONS));
  await site.world.advance(100);
  site.world.heal();
  expect(await site.world.run(write, 10_000)).toBe("UNAUTHENTICATED");
});

test("a Manager that restarts gives no answer from a state that is half loaded", async () => {
  const site = await siteWithRobot("loading", 1);
  await site.token("0c0c0c");
  site.kill(1);
  const channel = site.world.env("reader").network.connect("10.0.0.1:7400", { reconnectMaxMs: 1 });
  const starting = site.begin(1);
  const counts: Promise<number | null>[] = [];
  for (let step = 0; step < 500; step++) {
    counts.push(
      channel.call(servers.listServers, { stale: true }, OPTIONS).then(
        (list) => list.servers.length,
        () => null,
      ),
    );
    await site.world.advance(0.2);
  }
  await starting;
  expect(new Set(await site.world.run(Promise.all(counts)))).toEqual(new Set([null, 2]));
});

test("a call that waits for an election in vain is refused within its deadline", async () => {
  const site = await siteWithRobot("deadline", 3);
  const at = followerOf(site);
  for (const n of [1, 2, 3]) if (n !== at) site.kill(n);
  const request = { origin: { session: "0b".repeat(16), sequence: 1 }, host: "web1", reason: "robot" };
  const write = site.connectAs(ROBOT, "operator", at).call(operator.fenceHost, request, { deadlineMs: 3_000 });
  expect(await site.world.run(outcome(write), 10_000)).toBe("UNAVAILABLE");
});

test("a Manager that is slow to learn the newest state shows its status, and lets other calls wait", async () => {
  const site = await siteWithRobot("slow", 3);
  const at = followerOf(site);
  site.world.links.setOneWay(`web${at}`, `web${site.leader}`, { delayMs: [5_000, 5_000] });
  const channel = site.connectAs(ROBOT, "operator", at);
  const answered: string[] = [];
  const calls = [
    channel.call(servers.listServers, { stale: true }, OPTIONS).finally(() => answered.push("list")),
    channel.call(operator.clusterStatus, {}, OPTIONS).finally(() => answered.push("status")),
  ].map(outcome);
  await site.world.advance(3_000);
  expect(answered).toEqual(["status"]);
  expect(await site.world.run(calls[1]!)).toBe("accepted");
});
