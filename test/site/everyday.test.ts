/** The everyday verbs on a whole site, with traffic. */
import { readFileSync } from "node:fs";
import { afterEach, describe, expect, test } from "vitest";
import type { FlowGenerator } from "../../sandbox/flow-generator.js";
import type { Port } from "../../lib/core/brands.js";
import { OPERATOR_GET, operator } from "../../manager/api/methods.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { destination, type WholeSiteOptions } from "./whole-site.js";

const SURVIVES = "and survives the loss of any one server";
const BLUE = ["10.0.0.11", "10.0.0.12", "10.0.0.13"];
const GREEN = ["10.0.0.14", "10.0.0.15"];

let made: EverydaySite;
const begin = async (name: string, options?: Partial<WholeSiteOptions>) => (made = await everydaySite(name, options));
afterEach(() => made.site.stop());

/** Opens 40 connections to the first address, which stay open. */
async function connections(): Promise<FlowGenerator> {
  const flows = made.site.flows({ flows: 40, requestIntervalMs: 500, destinations: [destination("10.0.0.50", 80)] });
  await made.site.untilOpen(flows, 40);
  return flows;
}
const answerers = (flows: FlowGenerator): readonly string[] => [...flows.statistics().spread.keys()].sort();
const lastLines = (text: string, count = 1): readonly string[] => text.trimEnd().split("\n").slice(-count);

test("the everyday verbs print what everyday-examples.txt shows", async () => {
  const { run } = await begin("examples");
  const page = readFileSync(new URL("everyday-examples.txt", import.meta.url), "utf8").replaceAll(
    /web(\d)/g,
    "host-$1",
  );
  const files = { "shop.yaml": /```yaml\n(.*?)```/s.exec(page)?.[1] ?? "" };
  const examples = [...page.matchAll(/^\$ ananta (.*?)( 2>\/dev\/null)?\n((?:[^$`].*\n)*)/gm)];
  expect(examples.length).toBeGreaterThan(12);
  const timeless = (text: string): string => text.replaceAll(/^\S+Z /gm, "TIME ");
  for (const [, line = "", isSilenced, shown = ""] of examples) {
    const { code, out, err } = await run(line, { files });
    expect({ line, code, text: timeless(isSilenced ? out : out + err) }).toEqual({
      line,
      code: 0,
      text: timeless(shown),
    });
  }
});

test("a blue-green switch and its rollback move new connections, and break no open one", async () => {
  const { site, ok, run } = await begin("blue-green");
  await ok("expose web --port 80 --pool blue --to host-1,host-2,host-3");
  const before = await connections();
  await ok("expose web --port 80 --pool green --to host-4,host-5");
  const switched = await connections();
  expect((await run("pool drain blue host-1 --within 2s")).err, "it has connections from before").toMatch(/still open/);
  await ok("pool undrain blue host-1");
  await ok("rollback vip web");
  const back = await connections();
  await site.advance(2_000);
  expect([before, switched, back].map(answerers)).toEqual([BLUE, GREEN, BLUE]);
  for (const flows of [before, switched, back]) expect(flows.statistics()).toMatchObject({ open: 40, brokenCount: 0 });
});

test("every replica has the generations, and rolls back once for a repeated request", async () => {
  const { site, ok } = await begin("generations");
  await ok("expose web --port 80 --to host-1,host-2");
  for (let weight = 1; weight <= 10; weight++) await ok(`pool weight web host-1 ${weight}`);
  const ref = { kind: "BackendPool", name: "web" };
  const request = { origin: { session: "a".repeat(32), sequence: 1 }, ref, toGeneration: 1 };
  const outdated = { origin: { session: "b".repeat(32), sequence: 1 }, ref: { ...ref, generation: 3 } };
  expect((await site.managers.refusal(1, operator.rollback, outdated)).code).toBe("GENERATION_CONFLICT");
  await site.managers.call(1, operator.rollback, { ...request, dryRun: true });
  for (const id of [1, 2, 3]) {
    expect((await site.managers.call(id, operator.rollback, request)).outcomes).toMatchObject([{ generation: 12 }]);
    const { object, kept } = await site.managers.call(id, operator.getGeneration, { ref: { ...ref, generation: 4 } });
    expect([object?.backendPool?.members?.[0]?.weight, kept?.at(0), kept?.at(-1)]).toEqual([3, 12, 2]);
  }
  expect((await site.managers.call(1, OPERATOR_GET, { ref })).object?.backendPool?.members?.[0]?.weight).toBe(100);
  expect(JSON.parse(await ok("history pool/web -o json --limit 1"))).toMatchObject({
    items: [{ fields: [{ path: "spec.members[10.0.0.11].weight", before: 10, after: 100 }], moreFields: 0 }],
  });
});

describe("expose", () => {
  test("adds ports and backends, and keeps what others have set", async () => {
    const { ok } = await begin("twice");
    await ok("expose web --port 80 --to host-1,host-2");
    await ok("pool weight web host-1 7");
    expect(await ok("expose web --port 80 --to host-1,host-2")).toBe(
      `backendpool/web unchanged\nvip/web unchanged\nhttp://10.0.0.50/ is served by 2 of 2 backends, ${SURVIVES}\n`,
    );
    expect(
      lastLines(await ok("expose web --port 443:8080,53:5353/udp --outbound --to host-1,host-2,host-3"), 4),
    ).toEqual([
      `https://10.0.0.50/ is served by 3 of 3 backends, ${SURVIVES}`,
      `udp://10.0.0.50:53 leads to 3 of 3 backends, ${SURVIVES}`,
      "  not checked whether the service runs: 10.0.0.11, 10.0.0.12, 10.0.0.13",
      `10.0.0.50 is the outbound address of 3 of 3 backends, ${SURVIVES}`,
    ]);
    const files = { "web.yaml": await ok("expose web --port 80 -o yaml") };
    expect(files["web.yaml"]).toMatch(/weight: 7\n[^]*address: 10.0.0.50/);
    expect(await ok("diff -f web.yaml", { files }), "the file is what is stored").toBe("");
  });

  test("names the backends that do not serve, when their check has taken them out", async () => {
    const { site, run } = await begin("not served");
    site.backend(2).unlisten(80 as Port);
    const { code, out } = await run("expose web --port 80 --to host-1,host-2,10.0.0.99");
    expect([code, ...lastLines(out, 7)]).toEqual([
      3,
      "http://10.0.0.50/ is served by 1 of 3 backends, but does not survive the loss of host-1, which has all backends that work",
      "  10.0.0.12 on host-2: connection refused",
      "  10.0.0.99: no host has registered it",
      "  Remedy: start the service, or set `backendPort` to its port; it must not listen on localhost alone",
      "  Remedy: start the agent of the backend's host, or remove the member: `ananta get hosts`",
      expect.stringContaining("only if it runs the Host Agent"),
      expect.stringContaining("add --agentless"),
    ]);
    const second = await run("expose web --port 81 --within 1s");
    expect([second.code, ...lastLines(second.out, 9).slice(0, 3)]).toEqual([
      3,
      "tcp://10.0.0.50:81 is served by 0 of 3 backends",
      "  no member is up; it fails open",
      "  10.0.0.11 on host-1: port 81/tcp: connection refused",
    ]);
    const page = await run("expose page --port 80 --to host-3 --probe /healthz --within 5s");
    expect([page.code, lastLines(page.out, 4)[0]], "the port is open, but speaks no HTTP").toEqual([
      3,
      "http://10.0.0.51/ is served by 1 of 1 backend, but only because its pool fails open",
    ]);
  });

  test("says that its change stays after a failed check, and names a command that undoes it", async () => {
    const { ok, run } = await begin("way back");
    await ok("expose web --port 80 --to host-1");
    const before = await ok("expose web --port 80 -o yaml");
    const advice = async (words: string) => lastLines((await run(`expose ${words} --within 2s`)).err)[0];
    expect(await advice("web --port 81")).toBe("the change of vip/web stays; to take it back: ananta rollback vip web");
    expect(await advice("web --port 81")).toBe("the rules of vip/web stay; to remove one: ananta edit vip web");
    await ok("rollback vip web");
    expect(await ok("expose web --port 80 -o yaml")).toBe(before);
    expect(await advice("api --port 81 --to host-1")).toBe("vip/api stays; to take it away: ananta delete vip api");
  });

  test("names the pool's way back if check or backends have changed, and both if the ports have, too", async () => {
    const { ok, run } = await begin("way back of a pool");
    await ok("expose web --port 80 --to host-1");
    const before = await ok("expose web --port 80 -o yaml");
    const advice = async (words: string) =>
      (await run(`expose web ${words} --within 6s`)).err.split("\n").filter((line) => line.includes(" stay"));
    const ofPool = "the change of backendpool/web stays; to take it back: ananta rollback pool web";
    expect(await advice("--port 80 --probe /healthz")).toEqual([ofPool]);
    expect(await advice("--port 80 --probe /healthz")).toEqual([
      "the health check of backendpool/web stays; to change it: ananta edit pool web",
    ]);
    await ok("rollback pool web");
    expect(await ok("expose web --port 80 -o yaml")).toBe(before);
    expect(await advice("--port 80 --to host-1,10.0.0.99")).toEqual([ofPool]);
    expect(await advice("--port 81 --probe /ready")).toEqual([expect.stringMatching(/rollback vip web$/), ofPool]);
  });

  test("below level 9 warns of a port that no check watches, and a pool of its own gives it one", async () => {
    const { site, ok, run } = await begin("unwatched", { featureLevel: 8 });
    const warning = async (words: string) => (await run(`expose ${words}`)).err;
    expect(await warning("web --port 80,81:80 --to host-1,host-2")).toBe("");
    expect(await warning("web --port 443:8080")).toMatch(/^warning: pool web checks only port 80 .* of 443 .*--pool/);
    expect(await warning("web --port 443 --pool tls --to host-1,host-2")).toBe("");
    site.backend(2).unlisten(8_080 as Port);
    await site.advance(4_000);
    expect((await run("pool health tls")).out).toMatch(/10.0.0.12 .*down/);
    expect(await warning("other --port 8080 --pool web"), "a second Vip").toMatch(/checks only port 8080 or 80 /);
    await ok("expose out --outbound --to host-3");
    expect(await warning("out --port 80")).toMatch(/^warning: pool out has no health check.*--probe tcp\n$/);
    expect([await warning("out --port 80 --probe none"), await warning("out --port 80 --probe tcp")]).toEqual(["", ""]);
  });

  test("does not wait for a member that an operator has set down", async () => {
    const { ok } = await begin("set down");
    await ok("expose web --port 80 --to host-1,host-2,host-3");
    const edit = (text: string): string => text.replace("adminState: none", "adminState: down");
    await ok("edit pool web", { edit });
    expect(lastLines(await ok("expose web --port 80"), 2)).toEqual([
      `http://10.0.0.50/ is served by 2 of 3 backends, ${SURVIVES}`,
      "  10.0.0.11 on host-1: adminState is down",
    ]);
  });

  test("waits for a second MUX that is late, before it calls the first the only one", async () => {
    const { site, ok } = await begin("late MUX");
    await ok("expose web --port 80 --to host-1,host-2");
    site.world.pause("mux-2");
    await site.advance(1_200);
    // The MUX misses its next renewals, but keeps its lease.
    const untilMs = site.nowMs + 600;
    site.add({
      tick(nowMs) {
        if (nowMs >= untilMs) site.world.resume("mux-2");
      },
    });
    expect(lastLines(await ok("expose web --port 80"))).toEqual([
      `http://10.0.0.50/ is served by 2 of 2 backends, ${SURVIVES}`,
    ]);
  });

  test("says when one MUX carries everything, and when the address is not announced", async () => {
    const { ok, run } = await begin("one MUX");
    await ok("mux drain mux-2");
    expect(lastLines(await ok("expose web --port 80 --to host-1,host-2 --address 10.0.0.55"))).toEqual([
      "http://10.0.0.55/ is served by 2 of 2 backends, but does not survive the loss of mux-1, which has the only MUX",
    ]);
    await ok("vip withdraw web --reason test");
    const { code, out } = await run("expose web --port 80 --within 1s");
    expect([code, ...lastLines(out)]).toEqual([3, expect.stringMatching(/^http:..10.0.0.55. is not reachable: test/)]);
  });
});

test("pool drain --wait returns when the member's connections have ended, and not before", async () => {
  const { site, ok, run, start } = await begin("drain");
  await ok("expose web --port 80 --to host-1,host-2");
  const flows = await connections();
  const late = await run("pool drain web host-1 --within 3s");
  expect([late.code, late.err]).toEqual([
    3,
    expect.stringMatching(/^host-1 \(10.0.0.11\) is not drained: \d+ connections are/),
  ]);
  expect(answerers(await connections())).toEqual(["10.0.0.12"]);
  const overruled = start("pool drain web host-1 --wait");
  await site.advance(1_500);
  await ok("pool undrain web host-1");
  expect(await site.world.run(overruled)).toMatchObject({
    code: 3,
    err: expect.stringMatching(/weight 100/) as string,
  });
  const waiting = start("pool drain web host-1 --wait");
  flows.finish();
  expect(lastLines((await site.world.run(waiting, 30_000)).out)).toEqual([
    "host-1 (10.0.0.11) is drained: no connection is open",
  ]);
  expect(flows.statistics().brokenCount).toBe(0);
  site.killHost(1);
  expect((await run("pool drain web host-1 --within 3s")).err).toMatch(/its host does not say how many/);
});

test("no verb changes anything with --dry-run", async () => {
  const { ok } = await begin("dry run");
  await ok("expose web --port 80 --to host-1,host-2,host-3");
  await ok("pool drain web host-3");
  const before = await ok("history");
  const edit = (text: string): string => text.replace("hairpin: snat", "hairpin: drop");
  const verbs = [
    "add web host-4",
    "remove web host-1",
    "weight web host-1 5",
    "drain web host-1",
    "undrain web host-3",
  ];
  const lines = ["expose web --port 81", "edit vip web", "rollback pool web", "delete vips,pools -l !kept"];
  for (const line of [...lines, ...verbs.map((words) => `pool ${words}`)]) {
    expect(await ok(`${line} --dry-run`, { edit }), line).toMatch(/would be (configured|deleted) \(dry run\)/);
    expect(JSON.parse(await ok(`${line} --dry-run -o json`, { edit })), line).toMatchObject({ kind: "List" });
  }
  expect(await ok("history")).toBe(before);
});

test("wait returns when the state is reached, or says what is missing", async () => {
  const { site, ok, run, start } = await begin("wait");
  expect(await run("wait vip web --within 1s")).toMatchObject({
    code: 3,
    err: "not ready within 1s: vip/web does not exist\n",
  });
  const created = start("wait vip web --for announced");
  await ok("expose web --port 80 --to host-1");
  expect((await site.world.run(created)).out).toBe("vip/web is announced\n");
  site.backend(1).unlisten(80 as Port);
  await site.advance(4_000);
  expect((await run("wait pool web --for serving --within 1s")).err).toMatch(/backendpool.web: no member is up/);
  expect((await run("wait vips -l app=shop --within 1s")).err).toMatch(/no object has the labels app=shop/);
  expect((await run("wait vips -l !app --for deleted --within 1s")).err).toMatch(/vip.web still exists/);
  const deleted = start("wait vip/web --for deleted -o name");
  await ok("delete vip web");
  expect(await site.world.run(deleted)).toMatchObject({ code: 0, out: "vip/web\n" });
});

test("options reach the objects, also in another tenant", async () => {
  const hosts = [[{ dip: "10.0.0.11", tenant: "bank" }], [{ dip: "10.0.0.12", tenant: "bank" }]];
  const { site, ok } = await begin("options", { hosts });
  await site.apply({ metadata: { name: "inner" }, addressPool: { addresses: ["10.0.2.7"], automatic: false } });
  const file = (line: string) => ok(`${line} -t bank -o yaml`);
  expect(await file("expose web --port 80 --to host-1 --address inner --probe none")).toMatch(
    /^(?![^]*probe)[^]*address: 10.0.2.7/,
  );
  expect(await file("expose web --port 80 --probe tcp")).toMatch(/probe:\s+protocol: tcp/);
  expect(await file("pool add web host-2 --port 8080 --weight 3 --backup")).toMatch(/8080\s+weight: 3\s+role: backup/);
  await file("pool remove web host-1");
  expect(await file("pool weight web host-2 0 --force")).toContain("weight: 0");
  expect(await file("pool undrain web host-2")).toContain("weight: 3");
  expect(await file("pool remove web host-2 --force")).not.toContain("dip");
  expect(await file("rollback pool/web --to 1")).toMatch(
    /members:\n {4}- dip: 10.0.0.11\n {2}balance: leastConnections\n$/,
  );
  expect(await file("edit vip web")).toContain("tenant: bank");
  expect(await file("wait vip web")).toContain("phase: Ready");
  expect(await file("delete vips -l !app")).toContain("name: web");
});
