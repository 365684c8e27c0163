/** `GET /health`: 200 or 503 with the reason, over real HTTP, and nothing else. */
import { afterEach, expect, test } from "vitest";
import type { PoolId, Port } from "../../../lib/core/brands.js";
import { healthPages } from "../../../manager/regions/health-pages.js";
import { HealthServer } from "../../../lib/runtime/health-http.js";
import { pool, type Site, smallSite } from "../state/fixture.js";
import { healthCheckSpec } from "../state/specs.js";

const port = 0 as Port;

let server: HealthServer | null = null;
afterEach(async () => {
  await server?.stop();
  server = null;
});

async function serve(site: Site): Promise<(path: string, method?: string) => Promise<[number, unknown]>> {
  let nowMs = 0;
  const started = new HealthServer(healthPages(site.machine, { nowMs: () => (nowMs += 1_000) }));
  server = started;
  await started.listen("127.0.0.1:0");
  return async (path, method = "GET") => {
    const response = await fetch(`http://127.0.0.1:${started.port}${path}`, { method });
    return [response.status, await response.json()];
  };
}

test("a VIP is up while each of its pools has a member that is up, and says why it is not", async () => {
  const site = smallSite();
  const get = await serve(site);
  const up = {
    status: "up",
    vip: "default/web",
    pools: [{ name: "web", up: 2, needed: 1, members: 2, lastChanges: [] }],
  };
  expect(await get("/health/web")).toEqual([200, up]);
  expect(await get("/health/default/web?verbose")).toEqual([200, up]);
  site.apply({
    kind: "withdraw-vip",
    tenant: "default",
    name: "web",
    reason: "test",
    forSeconds: 60,
    isOverload: false,
  });
  expect(await get("/health/web")).toMatchObject([503, { status: "down", reason: "the VIP is withdrawn: test" }]);
});

test("a page has the last change of each member, also of one that is back", async () => {
  const site = smallSite();
  site.configure(
    pool("web", ["10.0.0.1", "10.0.0.2"], { spec: { probe: healthCheckSpec({ protocol: "tcp", port }) } }),
  );
  const { hostId, incarnation } = site.machine.hostByName("host-1")!; // smallSite has it
  const report = (dip: string, healthy: boolean): void => {
    const transition = { poolId: 1 as PoolId, dipId: site.dipId(dip), healthy, reason: healthy ? "" : "refused" };
    site.ok("none", { kind: "report-health", hostId, incarnation, transitions: [transition] });
    site.elapse(2_000);
  };
  const get = await serve(site);
  report("10.0.0.1", false);
  report("10.0.0.2", false);
  const bothDown = [
    { change: "down", reason: "refused", secondsAgo: 2 },
    { change: "down", reason: "refused", secondsAgo: 4 },
  ];
  expect(await get("/health/web")).toMatchObject([
    503,
    { reason: "pool web has 0 of 2 members up", pools: [{ lastChanges: bothDown }] },
  ]);
  report("10.0.0.1", true);
  const [up, down] = [
    { change: "up", reason: "its health checks pass", secondsAgo: 2 },
    { ...bothDown[0], secondsAgo: 4 },
  ];
  expect(await get("/health/web")).toMatchObject([200, { pools: [{ up: 1, lastChanges: [up, down] }] }]);
});

test("a VIP is down while no MUX announces it", async () => {
  const site = smallSite();
  const get = await serve(site);
  site.ok("mux-drained", { kind: "drain-mux", name: "mux-1", reason: "kernel", force: true });
  expect(await get("/health/web")).toMatchObject([503, { status: "down", reason: "every live MUX is drained" }]);
  site.ok("mux-undrained", { kind: "undrain-mux", name: "mux-1" });
  expect(await get("/health/web")).toMatchObject([200, { status: "up" }]);
});

test("nothing else is shown", async () => {
  const get = await serve(smallSite());
  for (const path of [
    "/",
    "/health",
    "/health/",
    "/metrics",
    "/health/nope",
    "/health/a/default/web",
    "/health/%2e%2e",
  ])
    expect((await get(path))[0], path).toBe(404);
  expect((await get("/health/web", "POST"))[0]).toBe(405);
});
