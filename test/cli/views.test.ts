/** Output of `ananta describe`, `status`, `snat list`, `flow` and `version`. */
import { describe, expect, it } from "vitest";
import { AnantaError } from "../../lib/core/errors.js";
import { VIP_FIELDS } from "../../lib/objects/vip.js";
import { operator, snat } from "../../lib/client/methods.js";
import { anantaAlone } from "../site/desk.js";
import { CliSite, siteWithWeb } from "./cli-site.js";

describe("describe", () => {
  it("shows a VIP with its rules, DIPs and SNAT ports", async () => {
    const site = await siteWithWeb("describe vip");
    const { out } = await site.run("describe vip web");
    expect(out).toContain("Name:        web\nKind:        Vip\nTenant:      default\nLabels:      app=shop\n");
    expect(out).toContain(
      "Rules:\n  NAME    PROTOCOL   PORT   POOL   BACKEND-PORT\n  p80     tcp        80     web    80\n",
    );
    expect(out).toContain(
      "DIPs:\n  POOL   DIP        WEIGHT   HOST     HEALTH\n  web    10.1.0.4   100      host-1   up\n  web    10.1.0.5   50       host-2   up\n",
    );
    expect(out).toContain(
      "  PROTOCOL   OWNED   RESTING   HELD-BY-RULES   FREE\n  tcp        8       0         2               8054\n",
    );
    expect(out).toContain("  10.1.0.4   host-1   tcp        owned   32\n");
  });

  it.each(Object.entries(VIP_FIELDS))("shows %s of a VIP unless it has the default", async (name, field) => {
    const site = await siteWithWeb(`describe ${name}`);
    const value =
      field.type === "choice"
        ? field.words.find((word) => word !== field.default)
        : field.type === "flag"
          ? field.default !== true
          : "for-people";
    const shown = new RegExp(`^${name.replace(/[A-Z]/g, " $&")}: +${value ?? ""}$`, "im");
    expect((await site.run("describe vip web")).out).not.toMatch(shown);
    site.amendObjects(({ vip }) => Object.assign(vip ?? {}, { [name]: value }));
    expect((await site.run("describe vip web")).out).toMatch(shown);
  });

  it("shows a pool with its members and its users", async () => {
    const site = await siteWithWeb("describe pool");
    const { out } = await site.run("describe pool web");
    expect(out).toContain(
      "  10.1.0.4   the rule's   100      host-1   up\n  10.1.0.5   81           50       host-2   up\n",
    );
    expect(out).toContain("rule p80, rule p443, rule p8080, rule p8443, outbound");
  });

  it("shows the backend behind each port of inbound NAT", async () => {
    const site = await siteWithWeb("describe inbound NAT");
    const inboundNat = [{ name: "ssh", protocol: "tcp", ports: "50000-50009", pool: "web", backendPort: 22 }];
    await site.whole.apply({ metadata: { name: "desk" }, vip: { address: "203.0.113.12", inboundNat } });
    const { out } = await site.run("describe vip desk");
    expect(out).toMatch(
      /Inbound NAT:\n {2}NAME +PROTOCOL +PORT +DIP +BACKEND-PORT\n {2}ssh +tcp +50000 +10\.1\.0\.4 +22\n/,
    );
    expect(out).toMatch(/DIPs:\n.*\n {2}web +10\.1\.0\.4/);
    expect((await site.run("describe pool web")).out).toMatch(/desk +203\.0\.113\.12 +inbound NAT ssh\n/);
    expect((await site.run("describe vip web")).out).not.toContain("Inbound NAT");
  });

  it("shows a mirror session also to a tenant, who may not read its counts", async () => {
    const site = await siteWithWeb("describe mirror");
    const mirrorSession = { dip: "10.1.0.4", target: "10.1.0.5", until: "2030-01-02T12:00:00Z" };
    await site.whole.apply({ metadata: { name: "watch" }, mirrorSession });
    site.answer(operator.listCaptures, {});
    expect((await site.run("describe mirrorsession watch")).out).toMatch(/Copied: +unknown: no host answers for it\n/);
    site.everywhere((method) => {
      if (method === "ListCaptures") throw new AnantaError("PERMISSION_DENIED", "tenant/default/tom may not");
    });
    const { code, out, err } = await site.run("describe mirrorsession watch");
    expect({ code, err }).toEqual({ code: 0, err: "" });
    expect(out).toMatch(/Backend: +10\.1\.0\.4\n/);
    expect(out).toMatch(/Copied: +shown only to operators of the site\n/);
  });
});

describe("status", () => {
  const siteWithThree = async (name: string): Promise<CliSite> => {
    const site = await siteWithWeb(name, { managers: 3 });
    await site.run("delete vip dns -t bank"); // its pool is empty, which is a problem
    return site;
  };
  const reportMux = (site: CliSite, mux: object): void =>
    site.amend(operator.clusterStatus, ({ muxes }) => Object.assign(muxes[0]!, mux));
  const followersOf = (site: CliSite): number[] => [1, 2, 3].filter((id) => id !== site.leader);

  it("is healthy when all replicas answer, one leads and a MUX is live", async () => {
    const site = await siteWithThree("status");
    site.amend(operator.clusterStatus, (status) =>
      Object.assign(status, { term: 3, commitIndex: 99, appliedIndex: 98, pid: 4_002, ageMs: 20, digest: "" }),
    );
    const run = await site.run("status");
    const [leader, follower] = [site.leader, followersOf(site)[0]!];
    expect(run.code).toBe(0);
    expect(run.out).toContain(
      `Health:    healthy\nLeader:    replica ${leader} (manager-${leader}:7400), term 3\nReplicas:  3 of 3 answer\n`,
    );
    expect(run.out).toContain(
      "REPLICA   ADDRESS          ROLE       TERM   COMMIT   APPLIED   PID    IN-STEP     NOTE\n",
    );
    expect(run.out).toContain(
      `${follower}         manager-${follower}:7400   follower   3      99       98        4002   20 ms ago\n`,
    );
  });

  it("finds the other replicas from one endpoint", async () => {
    const site = await siteWithThree("status one");
    const run = await site.run("status --endpoints manager-2:7400 -o json");
    expect(JSON.parse(run.out)).toMatchObject({
      kind: "ClusterStatus",
      health: "healthy",
      leader: site.leader,
      replicas: [{ nodeId: 1 }, { nodeId: 2 }, { nodeId: 3 }],
    });
  });

  it("has a column for notes on a terminal only if there are some", async () => {
    const site = await siteWithThree("status notes");
    expect((await site.run("status", { isTty: true })).out).not.toContain("NOTE");
    site.world.crash("manager-3");
    expect((await site.run("status", { isTty: true })).out.match(/NOTE/g)).toHaveLength(1);
  });

  it("is degraded, exit 3, when one replica is gone, and says which and why", async () => {
    const site = await siteWithThree("status degraded");
    site.world.crash("manager-3");
    const run = await site.run("status");
    expect(run.code).toBe(3);
    expect(run.out).toContain("Health:    degraded\n");
    expect(run.out).toMatch(/Problems:\n {2}- replica 3 \(manager-3:7400\) is unreachable: /);
  });

  it("is unhealthy without a majority, and still answers with index and age", async () => {
    const site = await siteWithThree("status unhealthy");
    const [left, gone] = followersOf(site) as [number, number];
    const { index } = site;
    for (const id of [site.leader, gone]) site.whole.managers.kill(id);
    site.amend(operator.clusterStatus, (status) => (status.ageMs = 20));
    const run = await site.run("status");
    expect(run.code).toBe(3);
    expect(run.out).toContain("Health:    unhealthy\nLeader:    none\n");
    const safe = site.callsOf(operator.clusterStatus)[0]!.answers[0]!.muxSafeIndex;
    expect(run.out).toContain(
      `State:     index ${index}, in force on all MUXes up to ${safe}\nAs of:     20 ms, from manager-${left}:7400\n`,
    );
    expect(run.out).toContain(
      "  - no replica leads: nothing can be changed\n  - 1 of 3 voting replicas work: a majority is needed for changes\n",
    );
  });

  it("is unhealthy when no MUX is live", async () => {
    const site = await siteWithWeb("status mux");
    reportMux(site, { state: "lost" });
    const run = await site.run("status");
    expect(run.code).toBe(3);
    expect(run.out).toContain("no MUX is live");
    expect(run.out).toContain("MUX mux-1 is lost; if it will not come back, drain it");
    reportMux(site, { state: "lost", drain: { reason: "sold" } });
    expect((await site.run("status")).out).not.toContain("mux-1 is lost");
  });

  it("is degraded while a MUX does not announce its VIPs, unless an operator has drained it", async () => {
    const site = await siteWithWeb("status mux leaving");
    const counters = { notReady: ["membership is leaving"] };
    reportMux(site, { counters });
    const run = await site.run("status");
    expect(run.out).toContain("Health:    degraded\n");
    expect(run.out).toContain("MUX mux-1 is not ready: membership is leaving");
    reportMux(site, { counters, drain: { reason: "new kernel" } });
    expect((await site.run("status")).out).not.toContain("mux-1 is not ready");
  });

  it("is degraded as soon as a MUX that still holds its lease has no stream, or renews late", async () => {
    const site = await siteWithThree("status mux gone");
    reportMux(site, { connectedHere: false });
    const gone = await site.run("status");
    expect(gone.code).toBe(3);
    expect(gone.out).toContain("Health:    degraded\n");
    expect(gone.out).toContain("MUX mux-1 holds a lease but is connected to no replica");
    reportMux(site, { renewedMsAgo: 1_300 });
    expect((await site.run("status")).out).toContain("MUX mux-1 renewed its lease 1.3 s ago: it is late");
    // The MUX may be connected to the replica that does not answer.
    reportMux(site, { connectedHere: false });
    site.whole.managers.kill(followersOf(site)[0]!);
    expect((await site.run("status")).out).not.toContain("mux-1 holds");
  });

  it("lists hosts by their numbers", async () => {
    const site = await CliSite.start("status hosts", { hosts: Array.from({ length: 10 }, () => []), hostsAtStart: 1 });
    for (const n of [10, 2]) await site.whole.startHost(n);
    await site.world.advance(200);
    const { hosts } = JSON.parse((await site.run("status -o json")).out) as { hosts: { name: string }[] };
    expect(hosts.map(({ name }) => name)).toEqual(["host-1", "host-2", "host-10"]);
  });
});

describe("snat list", () => {
  const block = (range: number, count: number) => ({ vip: "203.0.113.10", protocol: 6, range, count });
  const owned = { block: block(128, 2), tenant: "default", dip: "10.1.0.4", host: "host-1", state: "owned" };
  const resting = { block: block(140, 1), tenant: "default", dip: "10.1.0.5", state: "quarantined", freeInSeconds: 90 };

  async function siteWithTwoPages(name: string): Promise<CliSite> {
    const site = await siteWithWeb(name);
    site.answer(snat.list, ({ page }) => (page ? { blocks: [resting] } : { blocks: [owned], nextPage: "1" }));
    return site;
  }

  it("shows the owners of ports, and quarantined ranges", async () => {
    const site = await siteWithTwoPages("snat");
    expect((await site.run("snat list")).out).toBe(
      "VIP            PROTOCOL   PORTS       COUNT   DIP        HOST     STATE\n" +
        "203.0.113.10   tcp        1024-1039   16      10.1.0.4   host-1   owned\n" +
        "203.0.113.10   tcp        1120-1127   8       10.1.0.5   <none>   quarantined, 90 s left\n",
    );
    expect(JSON.parse((await site.run("snat list -o json")).out)).toMatchObject({
      kind: "List",
      items: [{ kind: "SnatOwnership", firstPort: 1024, lastPort: 1039, dip: "10.1.0.4" }, { freeInSeconds: 90 }],
    });
    expect((await site.run("snat list -o name")).out).toBe("203.0.113.10:1024-1039/tcp\n203.0.113.10:1120-1127/tcp\n");
  });

  it("takes a VIP by address or by name", async () => {
    const site = await siteWithTwoPages("snat vip");
    await site.run("snat list --vip web");
    await site.run("snat list --vip 203.0.113.99 --dip 10.1.0.4 --stale");
    const [web, unknown] = [{ vip: "203.0.113.10" }, { vip: "203.0.113.99", dip: "10.1.0.4", stale: true }];
    // page after page
    expect(site.callsOf(snat.list).map(({ request }) => request)).toMatchObject([
      { ...web, page: "" },
      { ...web, page: "1" },
      { ...unknown, page: "" },
      { ...unknown, page: "1" },
    ]);
  });
});

describe("flow explain", () => {
  it("accepts a flow as several words or one, and shows its path step by step", async () => {
    const site = await siteWithWeb("flow");
    site.answer(operator.explainFlow, {
      steps: [
        { what: "vip", found: "203.0.113.10 is Vip default/web" },
        { what: "dip", found: "10.1.0.4 by hash" },
      ],
      dip: "10.1.0.4",
      host: "host-1",
      muxes: [
        { mux: "mux-1", answered: true, inFlowTable: true, dip: "10.1.0.4", reason: "known flow" },
        { mux: "mux-2", reason: "not connected" },
      ],
    });
    const words = await site.run("flow explain tcp 198.51.100.10:40000 203.0.113.10:80");
    expect(words.out).toBe(
      "Flow:     tcp:198.51.100.10:40000->203.0.113.10:80\n" +
        "Goes to:  10.1.0.4 on host host-1\n\n" +
        "STEP   FOUND\nvip    203.0.113.10 is Vip default/web\ndip    10.1.0.4 by hash\n\n" +
        "MUX     IN-FLOW-TABLE   DIP        WHY\nmux-1   yes             10.1.0.4   known flow\nmux-2   ?               ?          not connected\n",
    );
    expect((await site.run("flow explain tcp:198.51.100.10:40000->203.0.113.10:80")).out).toBe(words.out);
  });

  it("reports dropped packets, and exits 3", async () => {
    const site = await siteWithWeb("flow dropped");
    const run = await site.run("flow explain udp 198.51.100.10:1 203.0.113.10:9");
    expect(run.out).toContain("Goes to:  nowhere: its packets are dropped\n");
    expect(run.code).toBe(3);
    expect((await site.run("flow explain udp 198.51.100.10:1 203.0.113.10:9 -o json")).code).toBe(3);
  });
});

describe("flow reset", () => {
  it("shows how many flows ended and where, and exits 3 when a host did not answer", async () => {
    const site = await siteWithWeb("flow reset");
    const [hosts, muxes] = [
      [{ name: "host-1", flows: 12, answered: true }],
      [{ name: "mux-1", flows: 9, answered: true }],
    ];
    site.answer(operator.resetFlows, { hosts, muxes });
    const resets = () => site.callsOf(operator.resetFlows).map(({ request }) => request);
    const run = await site.run("flow reset --dip 10.1.0.4 --protocol udp");
    expect(run).toMatchObject({
      code: 0,
      out: "ON     NAME     FLOWS\nhost   host-1   12\nmux    mux-1    9\n",
    });
    expect(resets()).toMatchObject([{ tenant: "default", dip: "10.1.0.4", vip: "", protocol: 17 }]);
    site.answer(operator.resetFlows, { hosts: [{ name: "host-1" }] });
    const unanswered = await site.run("flow reset --vip 203.0.113.10");
    expect(unanswered.code).toBe(3);
    expect(unanswered.out).toContain("host   host-1   unknown: no answer\n");
    await site.run("flow reset --vip web");
    expect(resets().at(-1)).toMatchObject({ vip: "203.0.113.10" });
    expect(await site.run("flow reset --vip nope")).toMatchObject({ code: 1 });
    expect(await site.run("flow reset")).toMatchObject({ code: 2 });
  });
});

describe("version and explain", () => {
  it("version prints its own version before it sends a request", async () => {
    const site = await siteWithWeb("version");
    expect((await site.run("version --client")).out).toBe("ananta 1.2.3\n");
    expect((await site.run("--version")).out).toBe("ananta 1.2.3\n");
    expect((await site.run("version")).out).toContain("1         manager-1:7400   test\n");
    site.everywhere(() => {
      throw new AnantaError("UNAVAILABLE", "starting");
    });
    expect(await site.run("version")).toMatchObject({ code: 4, out: "ananta 1.2.3\n" });
  });

  it("explain shows a field with its type, default and meaning", async () => {
    const run = await anantaAlone("explain vip.spec.outbound");
    expect(run.code).toBe(0);
    expect(run.out).toContain("Field:    Vip.spec.outbound\nType:     Object\nDefault:  none\n");
    expect(run.out).toMatch(/maxPorts +integer +1024 +Maximum number of SNAT ports that one DIP may own here/);
  });
});
