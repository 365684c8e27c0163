import { describe, expect, it } from "vitest";
import { OBJECT_TYPE_WORDS } from "../../cli/objects/resource-types.js";
import { AnantaError } from "../../lib/core/errors.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { operator } from "../../lib/client/methods.js";
import { CliSite } from "./cli-site.js";

const WEB = `# what examples/web.yaml looks like
apiVersion: ananta/v1
kind: BackendPool
metadata:
  name: web
spec:
  members:
    - dip: 10.1.0.4
    - dip: 10.1.0.5
---
apiVersion: ananta/v1
kind: Vip
metadata:
  name: web
spec:
  address: 203.0.113.10
  rules:
    - name: http
      protocol: tcp
      port: 80
      pool: web
  outbound:
    pools: [web]
    maxPorts: 64
`;

const committedAt = (site: CliSite): number => site.callsOf(operator.apply).at(-1)!.answers[0]!.index;

describe("apply", () => {
  it("writes all objects of a file through any replica that answers", async () => {
    const site = await CliSite.start("apply");
    const run = await site.run("apply -f web.yaml", { files: { "web.yaml": WEB } });
    expect(run).toEqual({ code: 0, out: "backendpool/web created\nvip/web created\n", err: "" });
    expect(site.stored).toEqual(["BackendPool/default/web", "Vip/default/web"]);
    await finishesCleanly(site.world, ["desk"]);
  });

  it("reads standard input, several files and folders", async () => {
    const site = await CliSite.start("apply many");
    const [pool = "", vip = ""] = WEB.split("---\n");
    const run = await site.run("apply -f - -f dir", { files: { "-": pool, "dir/a.yaml": vip } });
    expect(run.out).toBe("backendpool/web created\nvip/web created\n");
  });

  it("reports all problems of all files with line and column, and applies nothing", async () => {
    const site = await CliSite.start("apply wrong");
    const wrong = WEB.replace("port: 80\n", "port: 70000\n").replace("pool: web\n", "pool: web\n      prot: tcp\n");
    const run = await site.run("apply -f web.yaml -f b.yaml", {
      files: { "web.yaml": wrong, "b.yaml": "kind: Vip\nspec: [\n" },
    });
    expect(run.code).toBe(1);
    expect(run.out).toBe("");
    expect(run.err).toBe(
      "b.yaml:3:1: a ] is missing before this line\n" +
        "web.yaml:20:13: spec.rules[0].port: 70000 is not a port; use 1 to 65535\n" +
        'web.yaml:22:7: spec.rules[0].prot: "prot" is not a field here; did you mean "protocol"?\n' +
        "error: 3 problems in 2 files; nothing was applied\n",
    );
    expect(site.stored).toEqual([]);
  });

  it("says JSON in messages about a JSON file, and reports a truncated file", async () => {
    const site = await CliSite.start("apply json");
    const told = async (file: string, content: string): Promise<string> =>
      (await site.run(`apply -f ${file}`, { files: { [file]: content } })).err.split("\n")[0] ?? "";
    expect(await told("web.json", '{"kind": "Vip", "spec": {')).toBe(
      "web.json:1:26: not JSON: a } is missing; is the file cut off?",
    );
    expect(await told("-", '{"items": [{"kind": "Vip"}')).toMatch(/^<stdin>:1:\d+: not JSON: a \] is missing/);
    expect(await told("web.json", '{"kind" "Vip"}')).toMatch(/^web\.json:1:\d+: not JSON: /);
    expect(site.stored).toEqual([]);
  });

  it("shows problems that only the server finds at their place in the file", async () => {
    const site = await CliSite.start("apply server");
    const files = { "web.yaml": WEB.replace("name: web", "name: api") };
    const run = await site.run("apply -f web.yaml", { files });
    expect(run.code).toBe(1);
    expect(run.err).toBe(
      'web.yaml:21:13: spec.rules[0].pool: VIP default/web: rule "http" names pool "web", which does not exist; tenant default has api\n' +
        'web.yaml:23:13: spec.outbound.pools[0]: VIP default/web: outbound names pool "web", which does not exist; tenant default has api\n' +
        "error: 2 problems in web.yaml; nothing was applied\n",
    );
  });

  it("says how to apply a saved object to a cluster without it", async () => {
    const site = await CliSite.start("apply backup");
    const files = { "web.yaml": WEB.replace("name: web", "name: web\n  generation: 4") };
    const run = await site.run("apply -f web.yaml", { files });
    expect(run.err).toContain("generation 4 was expected; leave out metadata.generation to create it\n");
  });

  it("refuses an object that occurs twice, and says where it was first", async () => {
    const site = await CliSite.start("apply twice");
    const [pool = ""] = WEB.split("---\n");
    const run = await site.run("apply -f a.yaml -f b.yaml", { files: { "a.yaml": pool, "b.yaml": pool } });
    expect(run.err).toBe(
      'b.yaml:5:9: metadata.name: BackendPool "web" is written at a.yaml:5:9 already; write each object once\n' +
        "error: 1 problem in 2 files; nothing was applied\n",
    );
  });

  it("prints warnings of the server, and succeeds", async () => {
    const site = await CliSite.start("apply warned", { hosts: [["10.1.0.5"]] });
    const run = await site.run("apply -f web.yaml", { files: { "web.yaml": WEB } });
    expect(run).toEqual({
      code: 0,
      out: "backendpool/web created\nvip/web created\n",
      err: "warning: BackendPool default/web: no host runs 10.1.0.4: no traffic until one registers with it\n",
    });
    const plan = await site.run("plan -f web.yaml", { files: { "web.yaml": WEB } });
    expect(plan.err).toBe(run.err);
  });

  it("changes nothing with --dry-run", async () => {
    const site = await CliSite.start("apply dry");
    const run = await site.run("apply --dry-run -f web.yaml", { files: { "web.yaml": WEB } });
    expect(run).toEqual({
      code: 0,
      out: "backendpool/web would be accepted (dry run)\nvip/web would be accepted (dry run)\n",
      err: "",
    });
    expect(site.stored).toEqual([]);
  });

  it("accepts the output of get, as a list in YAML or JSON", async () => {
    const site = await CliSite.start("apply again");
    await site.run("apply -f web.yaml", { files: { "web.yaml": WEB } });
    for (const format of ["yaml", "json"]) {
      const { out } = await site.run(`get vips -o ${format}`);
      const run = await site.run("apply -f -", { files: { "-": out } });
      expect(run).toEqual({ code: 0, out: "vip/web unchanged\n", err: "" });
    }
    const { out } = await site.run("get vip web -o yaml");
    expect(out).toMatch(/^apiVersion: ananta\/v1\nkind: Vip\n/);
    const broken = out.replace("port: 80", "port: 0");
    const { out: list } = await site.run("get vips -o yaml");
    expect((await site.run("apply -f -", { files: { "-": broken } })).err).toContain(
      "<stdin>:11:13: spec.rules[0].port: 0 is not a port",
    );
    expect((await site.run("apply -f -", { files: { "-": list.replace("port: 80", "port: 0") } })).err).toMatch(
      /<stdin>:\d+:\d+: spec\.rules\[0\]\.port: 0 is not/,
    );
  });

  it("gives objects without a tenant that of --tenant, and refuses another", async () => {
    const site = await CliSite.start("apply tenant");
    await site.run("apply -t shop -f web.yaml", { files: { "web.yaml": WEB } });
    expect(site.stored).toEqual(["BackendPool/shop/web", "Vip/shop/web"]);
    const other = WEB.replace("name: web\nspec:\n  members", "name: web\n  tenant: bank\nspec:\n  members");
    const run = await site.run("apply -t shop -f web.yaml", { files: { "web.yaml": other } });
    expect(run.err).toContain('web.yaml:6:11: metadata.tenant: "bank" is not the tenant given with --tenant, "shop"');
  });

  it("exits 3 when the MUXes do not use the change in time, and says that it is committed", async () => {
    const site = await CliSite.start("apply slow");
    site.neverInForce();
    const startMs = site.world.nowMs;
    const run = await site.run("apply -f web.yaml --timeout 3s", { files: { "web.yaml": WEB } });
    expect(run.code).toBe(3);
    expect(run.out).toBe("backendpool/web created\nvip/web created\n");
    expect(run.err).toBe(
      `committed at index ${committedAt(site)}, but not in force on all MUXes within 3.0 s: backendpool/web, vip/web. See \`ananta get muxes\`.\n`,
    );
    expect(site.world.nowMs - startMs).toBeLessThan(3_500);
    const again = await site.run("apply -f web.yaml --timeout 3s", { files: { "web.yaml": WEB } });
    expect([again.out, again.code]).toEqual(["backendpool/web unchanged\nvip/web unchanged\n", 3]);
    const hurried = await site.run("apply --no-wait -f web.yaml", { files: { "web.yaml": WEB } });
    expect(hurried.code).toBe(0);
  });

  it("names the first ones of many objects that are not in force", async () => {
    const site = await CliSite.start("apply many");
    site.neverInForce();
    const pools = Array.from({ length: 40 }, (_, at) => {
      return `{apiVersion: ananta/v1, kind: BackendPool, metadata: {name: p${at}}, spec: {members: []}}`;
    });
    const { err } = await site.run("apply -f all.yaml --timeout 1s", { files: { "all.yaml": pools.join("\n---\n") } });
    expect(err).toContain(
      "within 1.0 s: backendpool/p0, backendpool/p1, backendpool/p2, backendpool/p3, backendpool/p4 and 35 more.",
    );
  });

  it("names only the late object of a large file", async () => {
    const site = await CliSite.start("apply one late");
    site.amend(operator.apply, (answer) => (answer.inForce = false));
    site.amendObjects(({ metadata, status }) => (status!.phase = metadata!.name === "p0" ? "Pending" : "Ready"));
    const pools = Array.from({ length: 200 }, (_, at) => {
      return `{apiVersion: ananta/v1, kind: BackendPool, metadata: {name: p${at}}, spec: {members: []}}`;
    });
    const { err } = await site.run("apply -f all.yaml --timeout 1s", { files: { "all.yaml": pools.join("\n---\n") } });
    expect(err).toContain("within 1.0 s: backendpool/p0. See");
  });

  // The change is committed. Only then the replica refuses to report its progress.
  it.each(["FAILED_PRECONDITION", "NOT_LEADER", "BEHIND", "INTERNAL"] as const)(
    "keeps waiting when a check after the commit fails with %s, and exits 3 at the deadline, never as if nothing was done",
    async (code) => {
      const site = await CliSite.start(`apply look ${code}`);
      site.neverInForce();
      site.everywhere((method) => {
        if (method === "Get") throw new AnantaError(code, "not now");
      });
      const startMs = site.world.nowMs;
      const run = await site.run("apply -f web.yaml --timeout 3s", { files: { "web.yaml": WEB } });
      expect(run.code).toBe(3);
      expect(run.err).toContain(`committed at index ${committedAt(site)}, but not in force on all MUXes within 3.0 s`);
      expect(site.world.nowMs - startMs).toBeGreaterThanOrEqual(2_900);
      expect(site.world.nowMs - startMs).toBeLessThan(3_500);
    },
  );

  it("stops waiting for an object that was deleted meanwhile", async () => {
    const site = await CliSite.start("apply and gone");
    site.neverInForce();
    const running = site.begin("apply -f web.yaml --timeout 3s", { files: { "web.yaml": WEB } });
    await site.world.runUntil(() => site.callsOf(operator.get).length > 0, 2_000, "the first check");
    for (const kind of ["Vip", "BackendPool"]) await site.whole.delete({ kind, name: "web" });
    expect((await site.world.run(running)).code).toBe(0);
  });

  it("exits 2 for files that are missing or empty", async () => {
    const site = await CliSite.start("apply nothing");
    expect(await site.run("apply -f no.yaml")).toEqual({ code: 2, out: "", err: "error: no.yaml: no such file\n" });
    expect(await site.run("apply -f e.yaml", { files: { "e.yaml": "# nothing\n---\n" } })).toEqual({
      code: 2,
      out: "",
      err: "error: no objects in e.yaml\n",
    });
    expect((await site.run("apply")).code).toBe(2);
  });
});

describe("delete", () => {
  it("deletes by type and name, by TYPE/NAME, and by file", async () => {
    const site = await CliSite.start("delete");
    const files = { "web.yaml": WEB };
    await site.run("apply -f web.yaml", { files });
    expect((await site.run("delete vip web")).out).toBe("vip/web deleted\n");
    expect((await site.run("delete pool/web")).out).toBe("backendpool/web deleted\n");
    await site.run("apply -f web.yaml", { files });
    expect((await site.run("delete -f web.yaml", { files })).out).toBe("vip/web deleted\nbackendpool/web deleted\n");
    expect(site.stored).toEqual([]);
  });

  it("says which connections end: with --dry-run before it deletes anything, and with its answer", async () => {
    const site = await CliSite.start("delete warnings");
    await site.run("apply -f web.yaml", { files: { "web.yaml": WEB } });
    const err =
      "warning: VIP default/web: open connections to tcp port 80 and from BackendPool web to the outside are cut off\n";
    expect(await site.run("delete vip web --dry-run")).toEqual({
      code: 0,
      out: "vip/web would be deleted (dry run)\n",
      err,
    });
    expect(site.stored.includes("Vip/default/web")).toBe(true);
    expect(await site.run("delete vip web")).toEqual({ code: 0, out: "vip/web deleted\n", err });
    expect((await site.run("delete vip web --dry-run")).code).toBe(1);
  });

  it("deletes all or none: a missing object prevents the deletion of the others", async () => {
    const site = await CliSite.start("delete none");
    const files = { "web.yaml": WEB };
    await site.run("apply -f web.yaml", { files });
    const run = await site.run("delete vip web api");
    expect(run).toEqual({ code: 1, out: "", err: "VIP default/api does not exist\nerror: nothing was deleted\n" });
    expect(site.stored.includes("Vip/default/web")).toBe(true);
    expect(await site.run("delete vip web api --ignore-not-found")).toEqual({
      code: 0,
      out: "vip/web deleted\n",
      err: "warning: VIP default/web: open connections to tcp port 80 and from BackendPool web to the outside are cut off\n",
    });
    expect((await site.run("delete vip web --ignore-not-found")).code).toBe(0);
  });

  it("refuses to delete something that is not an object, or everything", async () => {
    const site = await CliSite.start("delete refuse");
    expect((await site.run("delete mux mux-1")).err).toBe(
      `error: a mux cannot be deleted; only ${OBJECT_TYPE_WORDS} can\n`,
    );
    expect((await site.run("delete vips")).err).toBe("error: name what to delete: ananta delete vip NAME...\n");
    expect((await site.run("delete vips")).code).toBe(2);
  });
});
