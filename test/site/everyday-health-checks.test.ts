/** The checks of `ananta expose` on a whole site, with traffic. */
import { afterEach, describe, expect, test } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { identityEcho, line } from "../../sandbox/endpoints/identity-server.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { destination, type WholeSiteOptions } from "./whole-site.js";

let made: EverydaySite;
const begin = async (name: string, options?: Partial<WholeSiteOptions>) => (made = await everydaySite(name, options));
afterEach(() => made.site.stop());

/** Backends that get new connections to port 80 of the first address. */
async function answerers(): Promise<readonly string[]> {
  const flows = made.site.flows({ flows: 20, requestIntervalMs: 500, destinations: [destination("10.0.0.50", 80)] });
  await made.site.untilOpen(flows, 20);
  flows.finish();
  return [...flows.statistics().spread.keys()].sort();
}

/** Lets the first three backends answer on port 8008 as Patroni does. Only `primary` passes; 0: none. */
function cluster(primary: number): { primary: number } {
  const roles = { primary };
  for (const host of [1, 2, 3])
    made.site.backend(host).listen(8_008 as Port, {
      received: (connection) => connection.send(line(`HTTP/1.0 ${roles.primary === host ? 200 : 503} Role\r\n\r`)),
      peerClosed: (connection) => connection.close(),
      ended: () => {},
    });
  return roles;
}

const report = (out: string): readonly string[] => out.slice(out.indexOf("http://")).trimEnd().split("\n");

describe("--primary", () => {
  const EXPOSE = "expose db --port 80 --to host-1,host-2,host-3 --primary --probe http://:8008/primary";

  test("succeeds when one backend is the primary, and the address follows the role", async () => {
    const { site, ok } = await begin("primary");
    const roles = cluster(2);
    expect(report(await ok(EXPOSE))).toEqual([
      "http://10.0.0.50/ is served by 1 of 3 backends, and survives the loss of any one server if a standby takes over",
      "  10.0.0.12 on host-2: serves",
      expect.stringMatching(/^ {2}10.0.0.11 on host-1: stands by \(.*503\)$/),
      expect.stringMatching(/^ {2}10.0.0.13 on host-3: stands by \(.*503\)$/),
    ]);
    expect(await answerers()).toEqual(["10.0.0.12"]);
    roles.primary = 3;
    await site.advance(2_000);
    expect(await answerers()).toEqual(["10.0.0.13"]);
    expect(await ok(EXPOSE)).toMatch(/^backendpool.db unchanged\n[^]*10.0.0.13 on host-3: serves/);
  });

  test("fails when nobody is the primary, or a replica does not run", async () => {
    const { site, run } = await begin("no primary");
    const roles = cluster(0);
    const none = await run(`${EXPOSE} --within 4s`);
    expect([none.code, report(none.out)[0]]).toEqual([3, "http://10.0.0.50/ is served by 0 of 3 backends"]);
    roles.primary = 1;
    site.backend(3).unlisten(80 as Port);
    const stopped = await run(EXPOSE);
    expect([stopped.code, report(stopped.out)[1]]).toEqual([3, "  10.0.0.11 on host-1: serves"]);
    expect(report(stopped.out).at(-2)).toMatch(/10.0.0.13 on host-3: (?!stands by)/);
  });

  test.each(["available", "fenced"])("=%s lets one of several backends that are up serve", async (promise) => {
    const { ok } = await begin(`several ${promise}`);
    expect(report(await ok(`expose db --port 80 --to host-2,host-1 --primary=${promise}`)).slice(1)).toEqual([
      "  10.0.0.12 on host-2: serves",
      "  10.0.0.11 on host-1: stands by",
    ]);
    expect(await ok("get pool db -o yaml")).toContain(`singleActive: ${promise}`);
    expect(await answerers()).toEqual(["10.0.0.12"]);
  });

  test("changes nothing below level 9", async () => {
    const { ok, run } = await begin("level 8", { featureLevel: 8 });
    const before = await ok("history");
    expect((await run(EXPOSE)).err).toMatch(/singleActive: needs feature level 9/);
    expect(await ok("history")).toBe(before);
  });
});

test("without --primary, a backend that fails its check is a failure, also after a change of the check", async () => {
  const { ok, run } = await begin("changed probe");
  cluster(1);
  await ok("expose web --port 80 --to host-1,host-2");
  const { code, out } = await run("expose web --port 80 --probe http://:8008/primary --within 6s");
  expect([code, report(out)[1]]).toEqual([3, expect.stringMatching(/^ {2}10.0.0.12 on host-2: .*503$/)]);
});

test("a pool that fails open is reported with the cause, and with the backends that serve", async () => {
  const { site, ok, run } = await begin("fails open");
  cluster(0);
  site.backend(3).unlisten(80 as Port);
  const { code, out } = await run("expose web --port 80 --to host-1,host-2,host-3 --probe http://:8008/ --within 6s");
  expect([code, ...report(out).slice(0, 3)]).toEqual([
    3,
    "http://10.0.0.50/ is served by 2 of 3 backends, but only because its pool fails open",
    "  no member is up; it fails open, to 2 of 3 members: the service runs, so check what the health check asks and expects",
    "  10.0.0.11 on host-1: status 503",
  ]);
  expect(await answerers()).toEqual(["10.0.0.11", "10.0.0.12"]);
  expect(await ok("describe pool web")).toMatch(/host-1 +down: status 503; serves anyway\n/);
});

test("a backend gets no new connections when another port of its address closes", async () => {
  const { site, ok, run } = await begin("second port");
  await ok("expose web --port 80 --to host-1,host-2");
  expect(await run("expose web --port 443:8080")).toMatchObject({ code: 0, err: "" });
  site.backend(2).unlisten(8_080 as Port);
  await site.advance(4_000);
  expect(await answerers()).toEqual(["10.0.0.11"]);
});

test("a stored check that watches one port stays, with a warning about the next port", async () => {
  const { ok, run } = await begin("one port");
  expect((await run("expose web --port 80,443:8080 --to host-1 --probe tcp?allPorts=false")).err).toBe("");
  expect((await run("expose web --port 443")).err).toMatch(/only port 80 .* set probe.allPorts with ananta edit pool/);
  await ok("expose web --port 443 --probe tcp");
  expect((await run("expose web --port 443")).err).toBe("");
});

test.each([8, 9])("a new UDP pool is checked from level 9 on: level %i", async (featureLevel) => {
  const { site, ok } = await begin("UDP", { featureLevel });
  site.backend(1).listenUdp(53 as Port, identityEcho);
  await ok("expose dns --port 53/udp --to host-1");
  expect((await ok("get pool dns -o yaml")).includes("protocol: udpPort")).toBe(featureLevel === 9);
});

test("every way to write an object reports its field without effect, and stores it", async () => {
  const { ok, run } = await begin("no effect");
  const spec = "{members: [{dip: 10.0.0.11}], probe: {protocol: tcp, port: 80, path: /up}}";
  const files = { "a.yaml": `{apiVersion: ananta/v1, kind: BackendPool, metadata: {name: web}, spec: ${spec}}` };
  const edit = (text: string): string => text.replace("/up", "/ready");
  const err = "warning: BackendPool default/web: spec.probe.path has no effect; it needs protocol http or https\n";
  const ofFile = ["plan -f a.yaml", "apply -f a.yaml --dry-run", "apply -f a.yaml", "diff -f a.yaml"];
  for (const words of [...ofFile, "edit pool web", "pool add web host-2", "rollback pool web"])
    expect(await run(words, { files, edit }), words).toMatchObject({ code: 0, err });
  expect(await ok("get pool web -o yaml")).toContain("path: /ready");
  expect(await ok("expose web --port 80 --probe tcp -o yaml")).not.toContain("path");
});
