/** Managers that were left out of a recovery, servers at other addresses, and what `status` says meanwhile. */
import { describe, expect, test } from "vitest";
import { parse } from "yaml";
import { cluster, enrolment, operator, servers } from "../../../lib/client/methods.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { BACKOFF } from "../../../lib/core/retry.js";
import type { Channel, Method } from "../../../lib/runtime/env.js";
import { origins } from "../edge.js";
import { JoinedSite } from "./joined-site.js";
import { startRoles } from "./server-roles.js";

const LEFT_OUT = "the site was recovered without this Manager, says";

describe("a Manager that was left out of a recovery", () => {
  test.each([
    ["the voter of two servers", 2, [1]],
    ["a majority of three", 3, [1, 2]],
  ])("ends when it returns, and does not start again: %s", async (_, count, lost) => {
    const site = await new JoinedSite("left out").found(count);
    for (const n of lost) site.kill(n);
    await site.recover(count);
    for (const n of lost) await site.start(n);
    await site.world.advance(1_000);
    expect(site.failures).toEqual(
      lost.map((): unknown => expect.stringContaining(`${LEFT_OUT} the Manager at 10.0.0.${count}:7400`)),
    );
    expect(await site.ananta("status")).toMatch(new RegExp(`Leader: +replica ${count} `));
    site.kill(count);
    await expect(site.start(1)).rejects.toMatchObject({ code: "WRONG_CLUSTER", facts: { isFinal: true } });
  });

  test("ends if it has run all the time", async () => {
    const site = await new JoinedSite("running").found(2);
    await site.recover(2);
    await site.world.advance(BACKOFF.refusedRaftStream.maxMs); // it learns of the recovery when it dials again
    expect(site.failures).toEqual([expect.stringContaining(LEFT_OUT)]);
  });

  test("ends when it meets only a MUX or host of the new epoch, which does not follow it", async () => {
    const site = await new JoinedSite("witness").found(2);
    site.kill(2);
    await startRoles(site, 3, { rememberedEpoch: 2 });
    await site.world.advance(3_000);
    const { state } = site.managers.get(1)!;
    expect([state.muxes(), state.hosts(), site.failures]).toEqual([
      [],
      [],
      [expect.stringContaining(`${LEFT_OUT} web3`)],
    ]);
    await expect(site.start(1), "their word is not kept").resolves.toBeUndefined();
  });

  test.each([3, 2])("is none of %i of three that have one epoch, whatever a host says", async (running) => {
    const site = await new JoinedSite("mistaken").found(3);
    if (running === 2) site.kill(3);
    await startRoles(site, 4, { rememberedEpoch: 2 });
    await site.world.advance(6_000);
    expect(site.failures).toEqual([]);
  });
});

// A starved Manager lengthens its election timeout, as the setting does.
describe.each([150, 3_000])("with an election timeout of %i ms, a Manager that is just losing", (electionTimeoutMs) => {
  test.each(["its followers", "its leader"])("%s answers stale reads, and refuses others", async (lost) => {
    const site = await new JoinedSite("alone", { electionTimeoutMs }).found(3);
    await site.world.advance(20_000);
    expect(site.members).toBe("1 2 3");
    const others = [1, 2, 3].filter((n) => n !== site.leader);
    const left = lost === "its leader" ? others[0]! : site.leader!;
    for (const n of [1, 2, 3]) if (n !== left) site.world.freeze(`web${n}`);
    const channel = site.connectAs(left, "operator", left);
    const options = { deadlineMs: 10_000 };
    const calls = Promise.allSettled([
      channel.call(servers.listServers, { stale: true }, options),
      channel.call(operator.list, { kind: "Vip", stale: true }, options),
      channel.call(operator.list, { kind: "Vip" }, options),
    ]);
    const outcomes = await site.world.run(calls, 11_000);
    expect(outcomes.map(({ status }) => status)).toEqual(["fulfilled", "fulfilled", "rejected"]);
  });
});

test("a backup with --stale waits for the first replica to notice that its majority is gone", async () => {
  const site = await new JoinedSite("backup", { electionTimeoutMs: 3_000 }).found(3);
  await site.world.advance(20_000);
  expect([site.members, site.leader]).toEqual(["1 2 3", 1]);
  const identity = { trustDomain: "site", role: "operator", tenant: null, name: "anna" } as const;
  site.world.env("laptop", { identity });
  for (const n of [2, 3]) site.world.crash(`web${n}`, { disk: "process" });
  const words = "cluster snapshot save /backup --stale --timeout 8s";
  expect(await site.ananta(words, "laptop")).toContain("replica 1 last saw a majority");
});

describe("a replica that has missed a removal, and catches up during a call of that server,", () => {
  /** Returns the outcome of `ask`, which begins while the replica is cut off. */
  async function outcomeOf(ask: (channel: Channel) => Promise<unknown>): Promise<unknown> {
    const site = await new JoinedSite("missed").found(3);
    await site.join(4, { roles: ["host"] });
    for (const n of [1, 2]) site.world.cut("web3", `web${n}`);
    await site.call(servers.removeServer, { name: "web4" });
    const objects = [{ metadata: { name: "later" }, vip: { address: "192.0.2.9" } }];
    await site.call(operator.apply, { origin: origins("desk")(), objects });
    await site.world.advance(3_000);
    const outcome = ask(site.connectAs(4, "operator", 3)).catch((caught: unknown) => AnantaError.from(caught).code);
    await site.world.advance(100);
    site.world.heal();
    const result = await site.world.run(outcome, 11_000);
    await site.world.advance(3_000);
    expect(site.members).toBe("1 2 3");
    return result;
  }
  const call =
    <Request>(method: Method<Request, unknown>, request: NoInfer<Request>) =>
    (channel: Channel) =>
      channel.call(method, request, { deadlineMs: 10_000 });

  test("gives it no backup of the newer state", async () => {
    const firstEvent = (channel: Channel) =>
      new Promise((resolve) => {
        channel
          .subscribe(cluster.saveSnapshot, {})
          .listen({ message: resolve, closed: (error) => resolve(error?.code) });
      });
    expect(await outcomeOf(firstEvent)).toBe("UNAUTHENTICATED");
  });

  test("sends its watch no change of the newer state", async () => {
    const firstChange = (channel: Channel) =>
      new Promise((resolve) => {
        channel.subscribe(operator.watch, { kind: "Vip" }).listen({
          message: ({ type }) => {
            if (type !== "progress") resolve(type);
          },
          closed: (error) => resolve(error?.code),
        });
      });
    expect(await outcomeOf(firstChange)).toBe("UNAVAILABLE");
  });

  test.each([
    ["a list of objects", call(operator.list, { kind: "Vip" })],
    ["the list of servers", call(servers.listServers, {})],
    ["the members", call(cluster.members, {})],
    ["a dry run", call(servers.removeServer, { name: "web1", dryRun: true })],
    [
      "a capture of a VIP that it did not know",
      call(operator.startCapture, { name: "new", vip: "192.0.2.1", forSeconds: 9 }),
    ],
    ["to explain a flow to such a VIP", call(operator.explainFlow, { flow: { destination: "192.0.2.1" } })],
  ])("refuses %s", async (_, ask) => {
    expect(await outcomeOf(ask)).toBe("UNAUTHENTICATED");
  });

  test("changes no membership for it", async () => {
    expect(await outcomeOf(call(cluster.removeReplica, { nodeId: 2, passedOn: true }))).toBe("NOT_LEADER");
  });
});

test("an idle site grants SNAT ports again two minutes after a recovery", async () => {
  const site = await new JoinedSite("idle").found();
  await site.recover(1);
  expect(await site.ananta("status")).toContain("began with a restore");
  await site.world.advance(121_000);
  expect(await site.ananta("status")).not.toContain("began with a restore");
});

describe("a server at another address", () => {
  const tell = (site: JoinedSite, n: number, address: string) =>
    site.call(enrolment.join, site.joinRequest(n, { address, moved: true, tokenId: "", tokenSecret: "" }));

  async function expectWhole(site: JoinedSite, addresses: readonly string[]): Promise<void> {
    await site.world.advance(5_000);
    for (const manager of site.managers.values()) {
      expect(manager.raftStatus().members.map(({ service }) => service)).toEqual(addresses.map((one) => `${one}:7400`));
      expect(manager.state.servers.members().map(({ address }) => address)).toEqual(addresses);
      expect(manager.raftStatus().leader).toBe(site.leader);
    }
    expect(site.failures).toEqual([]);
  }

  test.each([1, 2, 3])("is followed, also after restarts: each of %i in turn", async (count) => {
    const site = await new JoinedSite("moves").found(count);
    const remembered = await startRoles(site, 9);
    const all = [...site.managers.keys()];
    for (const n of all) {
      site.setAddress(n, n, `10.0.1.${n}`);
      await site.start(n);
      await tell(site, n, `10.0.1.${n}`);
      await expectWhole(
        site,
        all.map((each) => `10.0.${Number(each <= n)}.${each}`),
      );
    }
    if (count > 1) expect(remembered.at(-1)).toBe(all.map((n) => `10.0.1.${n}:7400`).join());
    for (const n of all) site.kill(n);
    for (const n of all) await site.start(n);
    await site.add(4);
    await expectWhole(site, [...all.map((n) => `10.0.1.${n}`), "10.0.0.4"]);
  });

  test("is found by the settings when all have moved at once", async () => {
    const site = await new JoinedSite("all move").found(3);
    for (const n of [1, 2, 3]) {
      site.kill(n);
      for (let id = 1; id <= n; id++) site.setAddress(n, id, `10.0.1.${id}`);
    }
    for (const n of [1, 2, 3]) await site.start(n);
    for (const n of [1, 2, 3]) await tell(site, n, `10.0.1.${n}`);
    await expectWhole(site, ["10.0.1.1", "10.0.1.2", "10.0.1.3"]);
  });

  test("must be a member, and cannot take the address of another one", async () => {
    const site = await new JoinedSite("refused").found(2);
    await expect(tell(site, 2, "10.0.0.1")).rejects.toThrow("server web1 has the address 10.0.0.1");
    await expect(tell(site, 3, "10.0.0.3")).rejects.toThrow("the site does not know the key");
  });

  test("is named by status until it has told the site", async () => {
    const site = await new JoinedSite("named").found();
    await site.join(2, { roles: ["mux", "host"] });
    await startRoles(site, 2, { at: "10.0.0.22" });
    expect(await site.ananta("status")).toContain("server web2 has joined as 10.0.0.2, and is at 10.0.0.22 now");
    await tell(site, 2, "10.0.0.22");
    expect(await site.ananta("status")).not.toContain("readdress");
  });
});

test("without a majority, status calls only those MUXes live that it hears", async () => {
  const site = await new JoinedSite("unknown").found(3);
  for (const n of [1, 2, 3]) await startRoles(site, n);
  for (const n of [1, 2]) {
    site.kill(n);
    site.world.crash(`mux${n}`);
  }
  await site.world.advance(10_000);
  const said = await site.ananta("status");
  expect(said).toMatch(/MUXes: +1 of 3 live, 2 unknown\n/);
  expect(said).toContain("ananta recover");
  expect(await site.ananta("get muxes")).toMatch(/web1 +unknown /);
  site.world.crash("mux3");
  await site.world.advance(10_000);
  const later = await site.ananta("status");
  expect(later).toContain("traffic: unknown (no MUX reaches a Manager that answers)");
  expect(later).not.toContain("no traffic is forwarded");
});

test("the configuration for Prometheus has each process, and closed ports are named", async () => {
  const site = await new JoinedSite("prometheus").found();
  await site.join(2, { roles: ["host"] });
  const [text = "", warning] = (await site.ananta("server prometheus")).split("warning: ");
  const target = (n: number, port: number) => ({ targets: [`10.0.0.${n}:${port}`], labels: { server: `web${n}` } });
  expect(parse(text)).toEqual({
    scrape_configs: [
      { job_name: "ananta-manager", static_configs: [target(1, 7_500)] },
      { job_name: "ananta-mux", static_configs: [target(1, 7_501)] },
      { job_name: "ananta-agent", static_configs: [target(1, 7_502), target(2, 7_502)] },
    ],
  });
  expect(warning).toContain("nothing answers at 10.0.0.1:7500");
});

describe("a voter that answers heartbeats and does no work", () => {
  const FAULTS: Readonly<Record<string, (site: JoinedSite, n: number) => unknown>> = {
    "has lost its data": async (site, n) => {
      site.kill(n);
      site.world.disk(`web${n}`).wipe();
      await site.start(n);
    },
    "gets no large packets": ({ world }, n) =>
      world.network.setFilter(({ to, bytes }) => to === `web${n}` && bytes > 90),
  };

  test.each(Object.entries(FAULTS))("gives its vote to a learner if it %s, and status names it", async (_, fault) => {
    const site = await new JoinedSite("useless voter").found(4);
    const [broken, other] = [1, 2, 3].filter((n) => n !== site.leader) as [number, number];
    expect(site.members).toBe("1 2 3 (4)");
    await fault(site, broken);
    await site.token("aaaaaa");
    await site.world.advance(35_000);
    expect(site.members).toBe("1 2 3 4".replace(String(broken), `(${broken})`));
    expect(await site.ananta("status")).toMatch(new RegExp(`replica ${broken} .*(does not vote|has stored no)`));
    site.kill(other);
    await expect(site.token("bbbbbb")).resolves.toBeDefined();
  });

  test("keeps it if no follower gets large packets, because that fault may be the leader's", async () => {
    const site = await new JoinedSite("all useless").found(3);
    site.world.network.setFilter(({ bytes, address }) => bytes > 90 && address.endsWith(":7100"));
    await site.token("aaaaaa").catch(() => undefined);
    await site.world.advance(40_000);
    expect(site.members).toBe("1 2 3");
  });

  test("keeps it if the learner has lost its data, too", async () => {
    const site = await new JoinedSite("useless learner").found(4);
    for (const n of [4, site.leader === 1 ? 2 : 1]) await FAULTS["has lost its data"]!(site, n);
    await site.world.advance(35_000);
    expect(site.members).toBe("1 2 3 (4)");
  });
});
