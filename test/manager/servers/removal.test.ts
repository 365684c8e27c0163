/** Servers leave a site or are removed from it, alive or dead. */
import { expect, test } from "vitest";
import { outlookWithout } from "../../../cli/install/outlook.js";
import { survivalText } from "../../../cli/status/survival.js";
import { Client } from "../../../lib/client/client.js";
import { enrolment, operator, servers } from "../../../lib/client/methods.js";
import { proofOf } from "../../../lib/tls/key-proof.js";
import { JoinedSite, newKey, PIN } from "./joined-site.js";
import { startRoles } from "./server-roles.js";

const survives = async (site: JoinedSite): Promise<string | undefined> =>
  /^Survives: +(.*)$/m.exec(await site.ananta("status"))?.[1];

test("the first server dies and is removed: its replica, MUX, host and key go, and its name is free", async () => {
  const site = await new JoinedSite("dead").found();
  const remembered = await startRoles(site, 1);
  expect(await survives(site)).toBe("traffic: not the loss of web1; changes: not the loss of web1");
  await site.add(2);
  await startRoles(site, 2);
  expect(await survives(site)).toBe("traffic: the loss of any one server; changes: not the loss of web1");
  await site.add(3);
  await startRoles(site, 3);
  expect(await survives(site)).toBe("the loss of any one server");
  expect(remembered.at(-1)).toBe("10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400");

  site.kill(1);
  for (const name of ["mux1", "host1"]) site.world.crash(name);
  await site.world.advance(6_000);
  expect(await survives(site)).toBe("traffic: the loss of any one server; changes: not the loss of web2, web3");
  expect(await site.ananta("server list")).toMatch(/web1 +10\.0\.0\.1 +1 +voter, unreachable +lost +not connected/);
  const voters = `voters: web${site.leader}\n`;
  expect(await site.ananta("server remove web1 --dry-run")).toBe(`server/web1 removed (dry run); ${voters}`);
  expect(site.members).toBe("1 2 3");
  expect(await site.ananta("server remove web1")).toContain(`server/web1 removed; ${voters}`);

  const proof = proofOf(newKey(), "join", PIN);
  expect((await site.join(1, { proof, address: "10.0.0.9" })).server).toMatchObject({ name: "web1", nodeId: 4 });
  const { state } = site.managers.get(site.leader!)!;
  expect([...state.muxes(), ...state.hosts()].map(({ name }) => name)).toEqual(["web2", "web3", "web2", "web3"]);
  for (const at of [2, 3]) {
    const asked = site.connectAs(1, "operator", at).call(servers.listServers, {}, { deadlineMs: 1_000 });
    await expect(site.world.run(asked)).rejects.toThrow("server web1 was removed");
  }
  expect(site.failures).toEqual([]);
});

test("a server learns before it leaves what the site will survive, and its removal names its pools", async () => {
  const site = await new JoinedSite("outlook").found(3);
  for (const n of [1, 2, 3]) await startRoles(site, n);
  const pool = (name: string, ...dips: string[]) => ({
    metadata: { name },
    backendPool: { members: dips.map((dip) => ({ dip })) },
  });
  const endpoints = [...site.managers.values()].map(({ address }) => address);
  const client = new Client({ env: site.world.env("desk"), endpoints, timeoutMs: 10_000 });
  const objects = [pool("web", "10.0.0.2", "10.0.0.3"), pool("other", "10.0.0.2")];
  await site.world.run(client.change(operator.apply, { objects }));
  await site.world.advance(1_000);
  const outlook = await site.world.run(outlookWithout(client, "web3"));
  client.close();
  expect(outlook.memberships).toEqual([{ tenant: "default", pool: "web", dip: "10.0.0.3" }]);
  for (const name of ["mux3", "host3"]) site.world.crash(name);
  await site.world.advance(6_000);
  const said = await site.ananta("server remove web3");
  expect(said).toMatch(/Pools still list web3.*\n {2}ananta pool remove web 10.0.0.3\n$/);
  site.kill(3);
  await site.world.advance(2_000);
  const voters = /voters: (.*)/.exec(said)![1]!.split(", ");
  expect(survivalText(outlook.survival(voters))).toBe(await survives(site));
});

test.each([
  [2, "2"],
  [3, "2 (3)"],
  [4, "2 3 4"],
  [5, "2 3 4 (5)"],
])("the leader of %i servers leaves, and the voters are %s", async (count, members) => {
  const site = await new JoinedSite(`leave ${count}`).found(count);
  const proof = proofOf(site.keyOf(1), "leave", PIN);
  await site.call(enrolment.leave, { proof });
  site.kill(1);
  await site.world.advance(4_000);
  expect(site.members).toBe(members);
  expect(await site.ananta("server list -o name")).not.toContain("web1");
  expect((await site.call(enrolment.leave, { proof })).server!.name).toBe("web1");
  expect(site.failures).toEqual([]);
});

// The only voter is the worst case: nothing can be committed without it.
test.each([20, 60, 110, 130, 210, 230, 310, 330, 420])(
  "a removal goes on when the leaving leader restarts after %i ms",
  async (ms) => {
    const site = await new JoinedSite(`restart ${ms}`).found(2);
    const asked = site.ask(servers.removeServer, { name: "web1" });
    await site.world.advance(ms);
    site.kill(1);
    await site.start(1);
    expect((await site.world.run(asked, 11_000)).voters).toEqual(["web2"]);
    await site.world.advance(1_000);
    expect(site.members).toBe("2");
    expect(site.failures).toEqual([]);
  },
);

test("a spare server gets the Manager of a removed one when it joins again", async () => {
  const site = await new JoinedSite("spare").found(6);
  expect(await site.ananta("server list")).toMatch(/web6 +10\.0\.0\.6 +- +spare/);
  await site.call(servers.removeServer, { name: "web3" });
  await site.add(6);
  expect(site.members).toBe("1 2 4 5 6");
});

test("the commands print JSON and YAML, and list servers without a majority if asked to", async () => {
  const site = await new JoinedSite("formats").found(2);
  expect(await site.ananta("token list -o yaml")).toContain("kind: TokenList");
  const removal: unknown = JSON.parse(await site.ananta("server remove web1 --dry-run -o json"));
  expect(removal).toMatchObject({ name: "web1", dryRun: true, voters: ["web2"] });
  site.kill(1);
  expect(await site.ananta("server list")).toContain("the Managers have no majority");
  expect(JSON.parse(await site.ananta("server list --stale -o json"))).toMatchObject({
    items: [{ manager: "voter, unreachable" }, { manager: "learner" }],
  });
});

// These Managers refuse no key, like one that has just started.
test("MUX and host of a removed server cannot register again", async () => {
  const site = await new JoinedSite("ghosts").found(2);
  await site.call(servers.removeServer, { name: "web2" });
  await site.world.advance(4_000);
  await startRoles(site, 2);
  const { state } = site.managers.get(1)!;
  expect([...state.muxes(), ...state.hosts()]).toEqual([]);
});
