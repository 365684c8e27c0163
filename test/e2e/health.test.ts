/**
 * A failed check in a site of real processes: a backend's service stops, its host's check is refused, the Managers
 * commit that, and both MUXes send new connections elsewhere. The status shows the reason. Then the service starts
 * again. The launcher of `npm start` runs in this process, from the build, so that the test can make its backends stop
 * listening.
 */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { expect, it } from "vitest";
import type { IpAddress, Port } from "../../lib/core/brands.js";
import type * as embedded from "../../sandbox/embedded-site.js";
import type * as identity from "../../sandbox/endpoints/identity-server.js";
import type * as folders from "../../sandbox/launcher/data-folder.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import type * as node from "../../lib/runtime/node/env.js";
import { until } from "../kit/until.js";
import { Call } from "../site/call.js";

const run = promisify(execFile);
const DIST = resolve(import.meta.dirname, "../../dist");
const built = (path: string): Promise<unknown> => import(pathToFileURL(join(DIST, path)).href);

const VIP = "203.0.113.50" as IpAddress;
const HEALTH_CHECK = { protocol: "tcp", port: BACKEND_PORT, intervalSeconds: 1, timeoutSeconds: 1 };

it("a service that stops gets no new connections from either MUX, and gets them again after its restart", async () => {
  const { EmbeddedSite } = (await built("sandbox/embedded-site.js")) as typeof embedded;
  const { DataFolder } = (await built("sandbox/launcher/data-folder.js")) as typeof folders;
  const { IdentityServer } = (await built("sandbox/endpoints/identity-server.js")) as typeof identity;
  const { createNodeEnv } = (await built("lib/runtime/node/env.js")) as typeof node;

  const path = mkdtempSync(join(tmpdir(), "ananta-health-"));
  const folder = new DataFolder(path);
  folder.lock();
  const env = createNodeEnv({ name: "fabric", dataFolder: path, logTo: folder.logPath("fabric") });
  const onEvent = (): void => undefined;
  const site = await EmbeddedSite.start(env, { folder, portBase: 18_400, restart: false, ecmp: "plain", onEvent });
  try {
    await site.whenReady();
    const [backend, ...others] = site.fabric.backends.filter(({ address }) => !address.includes(":")).slice(0, 3);
    const dipOf = ({ address }: { readonly address: IpAddress }): string => address;
    const dip = dipOf(backend!);
    const rules = [{ name: "http", protocol: 6, port: 80, pool: "probed", backendPort: BACKEND_PORT }];
    const members = [backend!, ...others].map((one) => ({ dip: dipOf(one) }));
    await site.apply([
      { metadata: { name: "probed" }, backendPool: { members, probe: HEALTH_CHECK } },
      { metadata: { name: "probed" }, vip: { address: VIP, rules } },
    ]);

    const endpoints = site.plan.managers.map(({ api }) => api).join(",");
    // Asynchronous, because the backends and the router run in this process and must not be blocked.
    const described = async (): Promise<string> => {
      const args = [join(DIST, "cli/main.js"), "describe", "pool", "probed"];
      const variables = { ...process.env, ANANTA_ENDPOINTS: endpoints, NO_COLOR: "1" };
      const { stdout } = await run(process.execPath, args, { env: variables });
      return stdout.split("\n").find((line) => line.includes(`${dip} `)) ?? "";
    };
    /** Makes forty calls, two from each client. Returns the backends that answered. */
    const answers = async (): Promise<readonly string[]> => {
      const now = { nowMs: env.clock.nowMs() };
      const to = { address: VIP, port: 80 as Port };
      const calls = [...site.fabric.clients, ...site.fabric.clients].map((client) => new Call(now, client, to));
      await until("the end of all calls", () => calls.every(({ end }) => end !== null));
      return calls.map(({ text, end }) => (end === "closed" ? (/^by=(\S+)/.exec(text)?.[1] ?? "nobody") : String(end)));
    };

    await until("a member that is up", async () => /\bup\b/.test(await described()));
    const all = [backend!, ...others].map(dipOf).sort();
    expect([...new Set(await answers())].sort()).toEqual(all);

    backend!.unlisten(BACKEND_PORT);
    await until("a member that is down", async () => /\bdown\b/.test(await described()));
    expect(await described()).toContain("connection refused");
    const before = site.fabric.router.routes(env.clock.nowMs()).map(({ packets }) => packets);
    const whileDown = await answers();
    expect([...new Set(whileDown)].sort()).toEqual(others.map(dipOf).sort());
    const after = site.fabric.router.routes(env.clock.nowMs()).map(({ packets }) => packets);
    expect(
      after.map((packets, mux) => packets > before[mux]!),
      "both MUXes had their part",
    ).toEqual([true, true]);

    backend!.listen(BACKEND_PORT, new IdentityServer());
    await until("a member that is up again", async () => /\bup\b/.test(await described()));
    expect([...new Set(await answers())].sort()).toEqual(all);
  } finally {
    await site.stop();
    folder.unlock();
    rmSync(path, { recursive: true, force: true });
  }
});
