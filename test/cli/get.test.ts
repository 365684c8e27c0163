/** `ananta get`: lists, single objects and watches. */
import { describe, expect, it } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { operator } from "../../lib/client/methods.js";
import { type CliSite, siteWithWeb, WEB_VIP } from "./cli-site.js";

describe("get", () => {
  it("selects by labels, in one tenant and in all", async () => {
    const site = await siteWithWeb("labels");
    expect((await site.run("get vips -l app=shop -o name")).out).toBe("vip/web\n");
    expect((await site.run("get vips -A -l !app -o name")).out).toBe("vip/dns\n");
    expect(await site.run("get vips -l app=bank")).toEqual({
      code: 0,
      err: 'no Vip in tenant "default" with labels app=bank\n',
      out: "",
    });
    const refused = async (line: string): Promise<string> => {
      const { code, err } = await site.run(line);
      expect(code).toBe(2);
      return err;
    };
    expect(await refused("get vips -l app>1")).toContain('"app>1" is not a requirement');
    expect(await refused("get vip web -l app")).toContain("give no names with it");
    expect(await refused("get vips -l app -w")).toContain("--selector does not go with --watch");
    expect(await refused("get muxes -l app")).toContain("have no labels");
  });

  it("lists objects of the default tenant in columns", async () => {
    const site = await siteWithWeb("get");
    expect(await site.run("get vips")).toEqual({
      code: 0,
      err: "",
      out: [
        "NAME   ADDRESS        PORTS                        SNAT            STATUS",
        "web    203.0.113.10   80/tcp,443/tcp,8080/tcp +1   64/tcp,64/udp   Ready",
        "",
      ].join("\n"),
    });
    expect((await site.run("get pools")).out).toBe(
      "NAME   MEMBERS   HOSTED   UP    MAX   STATUS\n" + "web    2         2/2      2/2   100   Ready\n",
    );
  });

  it("shows all tenants, and more columns, when asked to", async () => {
    const site = await siteWithWeb("get wide");
    site.amend(operator.list, ({ objects }) => objects.map(({ status }) => (status!.updatedIndex = 10)));
    expect((await site.run("get vips -A -o wide")).out).toBe(
      "TENANT    NAME   ADDRESS        PORTS                              SNAT            STATUS                         POOLS   GENERATION   INDEX   LABELS\n" +
        "bank      dns    203.0.113.11   53/udp                             <none>          NotReady, NoMemberTakesFlows   web     1            10      <none>\n" +
        "default   web    203.0.113.10   80/tcp,443/tcp,8080/tcp,8443/tcp   64/tcp,64/udp   Ready                          web     1            10      app=shop\n",
    );
  });

  it("prints names that delete and describe accept", async () => {
    const site = await siteWithWeb("get name");
    expect((await site.run("get pools -o name")).out).toBe("backendpool/web\n");
    expect((await site.run("get muxes -o name")).out).toBe("mux/mux-1\n");
    expect((await site.run("describe mux/mux-1")).code).toBe(0);
  });

  it("lists several types: one table each, or one document", async () => {
    const site = await siteWithWeb("get several");
    const { out } = await site.run("get vips,pools");
    expect(out.split("\n\n").map((table) => table.split(/ +/).slice(0, 2))).toEqual([
      ["NAME", "ADDRESS"],
      ["NAME", "MEMBERS"],
    ]);
    expect((await site.run("get vips,muxes -o name")).out).toBe("vip/web\nmux/mux-1\n");
    const kindsOf = async (words: string) =>
      (JSON.parse((await site.run(`get ${words} -o json`)).out) as { items: { kind: string }[] }).items.map(
        ({ kind }) => kind,
      );
    expect(await kindsOf("vips,hosts")).toEqual(["Vip", "Host", "Host"]);
    expect(await kindsOf("vip/web pool/web")).toEqual(["Vip", "BackendPool"]);
    expect((await site.run("get tenants,vips")).err).toBe("no Tenant\n");
    await site.whole.apply({ metadata: { name: "bank", tenant: "bank" }, tenant: { weight: 2 } });
    for (const words of ["get tenants -o name", "get tenants -o name --watch"])
      expect((await site.run(words, { interruptAfterMs: 1_000 })).out).toBe("tenant/bank\n");
    for (const words of ["get vip 203.0.113.11 -o name", "get vip dns -t bank -o name"])
      expect((await site.run(words)).out).toBe("vip/dns\n");
    expect((await site.run("describe vip 203.0.113.11")).out).toMatch(/^Name: +dns\n/);
    expect((await site.run("get tenants -t shop")).err).toBe('no Tenant in tenant "shop"\n');
    expect((await site.run("get vip web web -o name")).out).toBe("vip/web\n");
    expect(await site.run("get vips,pools web")).toMatchObject({ code: 2 });
    expect(await site.run("get vips,pods")).toMatchObject({ code: 2 });
  });

  it("writes JSON with apiVersion and kind: one object, or a list", async () => {
    const site = await siteWithWeb("get json");
    const one: unknown = JSON.parse((await site.run("get vip web -o json")).out);
    expect(one).toMatchObject({
      apiVersion: "ananta/v1",
      kind: "Vip",
      metadata: { name: "web", generation: 1 },
      status: { phase: "Ready" },
    });
    const list: unknown = JSON.parse((await site.run("get vips -A -o json")).out);
    expect(list).toMatchObject({
      apiVersion: "ananta/v1",
      kind: "List",
      metadata: { index: site.index },
      items: [{ kind: "Vip" }, { kind: "Vip" }],
    });
    const hosts: unknown = JSON.parse((await site.run("get hosts -o json")).out);
    expect(hosts).toMatchObject({
      kind: "List",
      items: ["host-1", "host-2"].map((name) => ({
        kind: "Host",
        metadata: { name },
        status: { connectedToReplicas: [1] },
      })),
    });
  });

  it("says how old a stale answer is, and which replica gave it", async () => {
    const site = await siteWithWeb("get stale");
    site.amend(operator.list, (list) => Object.assign(list, { index: 10, ageMs: 1_500 }));
    const run = await site.run("get vips --stale");
    expect(run.err).toBe("stale: as manager-1:7400 knows it, at index 10, 1.5 s old\n");
    const list: unknown = JSON.parse((await site.run("get vips --stale -o json")).out);
    expect(list).toMatchObject({ metadata: { index: 10, stale: true, ageMs: 1_500 } });
  });

  it("combines the reports of all replicas about a MUX", async () => {
    const site = await siteWithWeb("get muxes", { managers: 3 });
    const counters = { packets: 500, flows: 7, drops: { drop_no_vip: 3 } };
    site.amend(operator.clusterStatus, ({ muxes }, replica) => {
      const isLeader = replica === site.leader;
      const hasCounters = replica === (site.leader % 3) + 1;
      Object.assign(muxes[0]!, {
        index: 10,
        renewedMsAgo: isLeader ? 40 : null,
        counters: hasCounters ? counters : null,
      });
    });
    expect((await site.run("get muxes")).out).toBe(
      "NAME    STATE   ADDRESS      INDEX   RENEWED     FLOWS   PACKETS   DROPS   NOTE\n" +
        "mux-1   live    10.255.0.1   10      40 ms ago   7       500       3       <none>\n",
    );
  });

  it("shows the first backends of a host with many, and all with -o wide", async () => {
    const site = await siteWithWeb("get hosts", { managers: 2 });
    const dips = Array.from({ length: 300 }, (_, at) => `10.2.${at >> 8}.${at & 255}`);
    site.amend(operator.clusterStatus, ({ hosts }) => Object.assign(hosts[0]!, { dips, connectedHere: true }));
    const short = "host-1   10.2.0.0,10.2.0.1,10.2.0.2 +297   replica 1,replica 2";
    for (const words of ["get hosts", "status"]) expect((await site.run(words)).out, words).toContain(short);
    for (const words of ["get hosts -o wide", "status -o wide", "describe host host-1", "get hosts -o json"])
      expect((await site.run(words)).out, words).toContain("10.2.1.43");
  });

  it("colours states only on a terminal, and not if NO_COLOR is set", async () => {
    const site = await siteWithWeb("get colour");
    expect((await site.run("get pools", { isTty: true })).out).toContain("\x1b[32mReady\x1b[39m");
    expect((await site.run("get pools", { isTty: true, variables: { NO_COLOR: "1" } })).out).not.toContain("\x1b");
    expect((await site.run("get pools")).out).not.toContain("\x1b");
  });

  it("refuses an unknown process", async () => {
    const site = await siteWithWeb("get no mux");
    expect(await site.run("get mux mux-9")).toEqual({
      code: 1,
      out: "",
      err: 'error: mux "mux-9" does not exist (NOT_FOUND)\n',
    });
  });
});

const relabel = (site: CliSite): Promise<void> =>
  site.whole.apply({ ...WEB_VIP, metadata: { name: "web", labels: { app: "other" } } });
const watchedFrom = (site: CliSite) => site.callsOf(operator.watch).map(({ request }) => request.fromIndex);
/** Last event of the nth watch, counted from 0. */
const lastEvent = (site: CliSite, n: number) => site.callsOf(operator.watch)[n]!.answers.at(-1)!;

describe("get --watch", () => {
  it("shows the current state, then each change in the same columns, until Ctrl-C", async () => {
    const site = await siteWithWeb("watch");
    const running = site.begin("get vips -w", { interruptAfterMs: 2_000 });
    await site.world.advance(500);
    await site.whole.apply({ ...WEB_VIP, vip: { ...WEB_VIP.vip, rules: WEB_VIP.vip!.rules!.slice(0, 1) } });
    await site.whole.delete({ kind: "Vip", name: "web" });
    const run = await site.world.run(running);
    expect(run.code).toBe(0);
    expect(run.out.split("\n").map((line) => line.replaceAll(/ {2,}/g, " | "))).toEqual([
      "NAME | ADDRESS | PORTS | SNAT | STATUS",
      "web | 203.0.113.10 | 80/tcp,443/tcp,8080/tcp +1 | 64/tcp,64/udp | Ready",
      "web | 203.0.113.10 | 80/tcp | 64/tcp,64/udp | Pending",
      "web | 203.0.113.10 | 80/tcp | 64/tcp,64/udp | Pending",
      "web | 203.0.113.10 | 80/tcp | 64/tcp,64/udp | Ready",
      "web | 203.0.113.10 | 80/tcp | 64/tcp,64/udp | Deleted",
      "",
    ]);
  });
});

describe("a watch whose stream breaks", () => {
  it.each([
    ["at another replica from the last index, without repetitions", 2_000],
    ["although nothing changes for a long time", 39_000],
  ])("continues %s", async (title, quietMs) => {
    const site = await siteWithWeb(title, { managers: 3, hosts: [] });
    const running = site.begin("get vip web -w -o name", { interruptAfterMs: quietMs + 3_000 });
    await site.world.advance(1_000);
    site.whole.managers.kill(1);
    await site.world.advance(quietMs);
    await relabel(site);
    expect(await site.world.run(running)).toEqual({ code: 0, out: "vip/web\nvip/web\n", err: "" });
    expect(watchedFrom(site)).toEqual([0, lastEvent(site, 0).index]);
  });

  // An entry may change several objects. Only a later event shows that the replica has sent all of them.
  it("resumes before an entry that it may have got partly, and after one that it got completely", async () => {
    const site = await siteWithWeb("watch part", { managers: 3, hosts: [] });
    const running = site.begin("get vip web -w -o name", { interruptAfterMs: 10_000 });
    await site.world.advance(1_000);
    await relabel(site);
    site.whole.managers.kill(1);
    await site.world.advance(7_000);
    site.whole.managers.kill(2);
    expect((await site.world.run(running)).code).toBe(0);
    const [partly, completely] = [lastEvent(site, 0), lastEvent(site, 1)];
    expect([partly.type, completely.type]).toEqual(["modified", "progress"]);
    expect(watchedFrom(site)).toEqual([0, partly.index - 1, completely.index]);
  });

  it("from an index shows only later changes, and says when the index has expired", async () => {
    const site = await siteWithWeb("watch from");
    const index = site.index;
    await relabel(site);
    const { out } = await site.run(`get vips -w --from-index ${index}`, { interruptAfterMs: 1_000 });
    expect(out.split("\n").map((line) => line.slice(0, 3))).toEqual(["NAM", "web", ""]);
    expect(watchedFrom(site)).toEqual([index]);
    site.everywhere(() => {
      throw new AnantaError("FAILED_PRECONDITION", "changes up to index 10 are no longer held");
    });
    expect(await site.run("get vips -w --from-index 9")).toMatchObject({
      code: 1,
      err: "error: changes up to index 10 are no longer held (FAILED_PRECONDITION)\n",
    });
    expect((await site.run("get vips --from-index 9")).code).toBe(2);
    expect((await site.run("get vips -w --from-index x")).code).toBe(2);
  });

  it("starts again with pauses when its index has expired, and gives up after some time", async () => {
    const site = await siteWithWeb("watch over");
    site.everywhere(() => {
      throw new AnantaError("FAILED_PRECONDITION", "index 0 is compacted");
    });
    const startMs = site.world.nowMs;
    const run = await site.run("get vips -w --timeout 2s");
    expect(run.code).toBe(1);
    expect(site.world.nowMs - startMs).toBeLessThan(3_000);
    expect(watchedFrom(site).length).toBeLessThanOrEqual(15);
  });
});
