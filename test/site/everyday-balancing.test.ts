/** Redispatch, least connections and limits on a whole site, as an operator sets them and sees them. */
import { afterEach, describe, expect, test } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import type { BackendPoolSpec } from "../../lib/objects/backend-pool.js";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { address, ruleObject, vipObject, type WholeSiteOptions } from "./whole-site.js";

const VIP = "10.0.0.50";
const PORT = 80 as Port;
const [FIRST, SECOND] = ["10.0.0.11", "10.0.0.12"] as const;
const EXPOSE = "expose web --port 80 --to host-1,host-2 --probe none";

interface Why {
  readonly verdict: { readonly cause: string };
  readonly record: { readonly dip: string };
  readonly returns: readonly { readonly dip: string; readonly firstPacketAt: string }[];
  readonly olderConnections: number;
}

interface Top {
  readonly members: readonly { dip: string; open: number }[];
}

let made: EverydaySite;
const begin = async (name: string, options?: Partial<WholeSiteOptions>) =>
  (made = await everydaySite(name, { hosts: [[FIRST], [SECOND]], managers: 1, ...options }));
afterEach(() => made.site.stop());

async function json<Document = object>(line: string): Promise<Document & { readonly code: number }> {
  const { code, out } = await made.run(`${line} -o json`);
  return { code, ...(JSON.parse(out) as Document) };
}
const specOf = async (pool = "web") => (await json<{ spec: BackendPoolSpec }>(`get pool ${pool}`)).spec;
const members = async () => (await json<Top>("top web")).members.toSorted((a, b) => a.dip.localeCompare(b.dip));

/** Begins connections one after the other, and returns their five-tuples as commands take them. */
async function connect(count: number): Promise<readonly string[]> {
  const { site } = made;
  const flows: string[] = [];
  while (flows.length < count) {
    const { tuple } = site.clients[0]!.connect(address(VIP), PORT, { received: () => {}, ended: () => {} }, site.nowMs);
    flows.push(`tcp:${tuple.source}:${tuple.sourcePort}->${VIP}:80`);
    await site.advance(20);
  }
  return flows;
}

describe("expose", () => {
  test("gives a new TCP pool least connections, so that its members have equal numbers", async () => {
    const { ok } = await begin("least", { muxes: 1 });
    await ok(EXPOSE);
    const flows = await connect(20);
    expect((await members()).map(({ open }) => open)).toEqual([10, 10]);
    for (const flow of flows.slice(0, 8))
      expect(await json(`flow explain ${flow}`)).toMatchObject({
        dip: (await json<Why>(`flow why ${flow}`)).record.dip,
      });
    expect(await ok(`flow explain tcp 192.0.2.1:9 ${VIP}:80`)).toContain(", or a member with fewer connections\n");
  });

  test("accepts the highest limit of connections", async () => {
    const { ok, run } = await begin("highest limit");
    await ok(`${EXPOSE} --max-connections 1000000`);
    expect(await specOf()).toMatchObject({ members: [{ maxConnections: 1_000_000 }, {}] });
    expect((await run(`${EXPOSE} --max-connections 1000001`)).code).toBe(2);
  });

  test("changes only what it names", async () => {
    const { ok } = await begin("options");
    await ok(`${EXPOSE} --balance hash --no-redispatch --slow-start 1m --max-connections 5`);
    await ok("pool add web host-2 --max-connections 9");
    await ok("expose web --port 8080");
    const limits = [{ maxConnections: 5 }, { maxConnections: 9 }];
    expect(await specOf()).toMatchObject({ redispatch: false, slowStartSeconds: 60, members: limits });
    expect(await specOf()).not.toHaveProperty("balance");
    expect(await ok("describe pool web")).toMatch(/WEIGHT +MAX-CONNECTIONS .*\n.* 100 +5 .*\n.* 100 +9 /);
    await ok(`${EXPOSE} --balance least-connections --redispatch --slow-start 0 --max-connections 0`);
    expect((await specOf()).balance).toBe("leastConnections");
    expect(JSON.stringify(await specOf())).not.toMatch(/redispatch|slowStart|maxConnections/);
  });

  test("leaves out least connections where it has no effect, and refuses wrong values", async () => {
    const { site, ok, run } = await begin("void");
    await ok(EXPOSE);
    const rules = [ruleObject("tcp/80 -> web:80", { distribution: "clientIp" })];
    await site.apply(vipObject("sticky", "10.0.0.55", { rules }));
    for (const words of [
      "dns --port 53/udp --to host-1",
      "out --outbound --to host-1",
      "db --port 80 --primary --to host-1",
      "sticky --port 80 --pool green --to host-1",
      "web --port 80 --primary --probe tcp",
    ])
      expect(await ok(`expose ${words} --dry-run -o yaml`), words).not.toContain("balance");
    const { err } = await run("expose dns --port 53/udp --to host-1 --max-connections 5 --dry-run");
    expect(err).toContain("have no effect on UDP ports");
    for (const wrong of ["--balance random", "--slow-start 2h", "--slow-start 500ms", "--max-connections 1.5"])
      expect((await run(`${EXPOSE} ${wrong}`)).code, wrong).toBe(2);
  });

  test("uses the hash below level 9, and refuses the other options", async () => {
    const { ok, run } = await begin("level 8", { featureLevel: 8 });
    await ok(EXPOSE);
    expect(await ok(`${EXPOSE} --balance hash`)).toContain("backendpool/web unchanged");
    for (const option of ["--balance least-connections", "--no-redispatch", "--slow-start 5s", "--max-connections 5"])
      expect((await run(`${EXPOSE} ${option}`)).err).toContain("needs feature level 9");
  });
});

test("top, flow why and scope name a member that does not listen, while another one serves its clients", async () => {
  const { site, ok } = await begin("one closed");
  await ok(`${EXPOSE} --balance hash`);
  site.backend(1).unlisten(PORT);
  await connect(16);
  const { items } = await json<{ items: { flow: string }[] }>("flow list --failed");
  expect(items).toMatchObject([{ dip: FIRST, verdict: { cause: "redispatched" } }]);
  expect(await members()).toMatchObject([
    { open: 0, total: { connections: 0, redispatched: 1, resetsByMember: 0 } },
    { open: 16, total: { connections: 16, redispatched: 0 } },
  ]);
  expect(await ok("top web --once")).toContain("REDISP/S");
  expect(await ok("describe vip web")).toContain("REDISPATCHED");
  const { flow } = items[0]!;
  const story = { verdict: { cause: "open" }, record: { dip: SECOND }, returns: [{ dip: FIRST }] };
  expect(await json(`flow why ${flow}`)).toMatchObject({ code: 0, olderConnections: 0, ledger: null, ...story });
  expect(await ok(`flow why ${flow}`)).toContain(`not taken by ${FIRST} on host-1 (nothing listens on port 80)\n`);
  expect(await json(`flow explain ${flow}`)).toMatchObject({ code: 0, dip: SECOND, host: "host-2" });
  expect(await ok("scope tcp web 80")).toContain(`Also noticed:\n  ${FIRST}: nothing listens on port 80\n`);
});

test("a connection that waits for a restart has failed until a member takes it", async () => {
  const { site, ok } = await begin("restart");
  await ok(EXPOSE);
  await connect(8);
  for (const host of [1, 2]) site.backend(host).unlisten(PORT);
  const [flow = ""] = await connect(1);
  const waiting = await json<Why>(`flow why ${flow}`);
  expect(waiting).toMatchObject({ code: 3, verdict: { cause: "redispatched" }, olderConnections: 0 });
  expect(waiting.returns.map(({ dip }) => dip).sort()).toEqual([FIRST, SECOND]);
  await site.advance(2_500);
  site.backend(2).listen(PORT, new IdentityServer());
  await site.advance(2_000);
  const served = { code: 0, verdict: { cause: "open" }, record: { dip: SECOND }, olderConnections: 0 };
  expect(await json(`flow why ${flow}`)).toMatchObject(served);
  expect(await json(`flow why ${flow} --at ${waiting.returns[0]!.firstPacketAt}`)).toMatchObject(served);
});

test.each([
  ["stay closed", false, "nothing listens on port 80"],
  ["listen again after the last SYN", true, "it has refused a connection, and accepts others now"],
])("scope names members that %s, although its connections get no reset", async (name, isBack, text) => {
  const { site, ok, start } = await begin(name);
  await ok(EXPOSE);
  await connect(8);
  for (const host of [1, 2]) site.backend(host).unlisten(PORT);
  const running = start("scope tcp web 80");
  await site.advance(3_400);
  if (isBack) for (const host of [1, 2]) site.backend(host).listen(PORT, new IdentityServer());
  const { code, out } = await site.world.run(running);
  expect(out).toContain("8 of 8 connections to 10.0.0.50:80 failed (silent)");
  expect(out).toContain(`${FIRST}, ${SECOND}: ${text}\n`);
  expect(code).toBe(1);
});

test("flow why and scope name members that are full", async () => {
  const { ok, run } = await begin("full");
  await ok(`${EXPOSE} --max-connections 2`);
  const flows = await connect(5);
  expect((await members()).map(({ open }) => open)).toEqual([2, 2]);
  const { code, out } = await run(`flow why ${flows[4]!}`);
  expect([code, out]).toEqual([3, expect.stringContaining(`${FIRST} on host-1 (it has reached its maxConnections)`)]);
  const text = `${FIRST}, ${SECOND}: maxConnections is reached`;
  expect(await json("scope tcp web 80")).toMatchObject({ code: 1, cause: "members-full", text, others: [] });
});
