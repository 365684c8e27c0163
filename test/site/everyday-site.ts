/** A site as `ananta init` and `join` leave it, with an operator at a desk. */
import { expect } from "vitest";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import type { Port } from "../../lib/core/brands.js";
import { parseIdentity } from "../../lib/core/identity.js";
import { type Desk, type Run, startAnanta } from "./desk.js";
import { poolObject, WholeSite, type WholeSiteOptions } from "./whole-site.js";

export interface EverydaySite {
  readonly site: WholeSite;
  /** Starts `ananta LINE`. It runs while the caller advances the time. */
  readonly start: (line: string, desk?: Desk) => Promise<Run>;
  readonly run: (line: string, desk?: Desk) => Promise<Run>;
  /** Runs commands that all read before any of them writes. */
  readonly together: (...lines: readonly string[]) => Promise<readonly Run[]>;
  /** Runs a command that must succeed, and returns its output. */
  readonly ok: (line: string, desk?: Desk) => Promise<string>;
}

/** By default host-1 to host-5 have one backend each, 10.0.0.11 to 10.0.0.15. All serve on ports 80 and 8080. */
export async function everydaySite(
  name: string,
  options: Partial<WholeSiteOptions> = {},
  user = "operator/anna",
): Promise<EverydaySite> {
  const hosts = options.hosts ?? [1, 2, 3, 4, 5].map((n) => [`10.0.0.1${n}`]);
  const site = await WholeSite.start({ name, hosts, muxes: 2, clientsIpv6: 1, ...options }, poolObject("unused", []));
  site.world.env("desk", { identity: parseIdentity(`spiffe://site/${user}`)! });
  for (const [host, backends] of hosts.entries())
    for (const at of backends.keys()) site.backend(host + 1, at + 1).listen(80 as Port, new IdentityServer());
  const start = (line: string, desk?: Desk) => startAnanta(site, site.clients[0]!, line, desk);
  const run = (line: string, desk?: Desk) => site.world.run(start(line, desk), 120_000);
  const ok = async (line: string, desk?: Desk): Promise<string> => {
    const { code, out, err } = await run(line, desk);
    expect(code, `${line}\n${out}${err}`).toBe(0);
    if (line.startsWith("expose "))
      expect(err, `${line} writes no field without effect`).not.toContain("has no effect");
    return out;
  };
  await site.apply({ metadata: { name: "default" }, addressPool: { addresses: ["10.0.0.50-10.0.0.59"] } });
  const together = (...lines: readonly string[]) => {
    const ready: (() => void)[] = [];
    const barrier = () =>
      new Promise<void>((resolve) => {
        if (ready.push(resolve) === lines.length) for (const go of ready) go();
      });
    const runs = lines.map((line) => start(line, { beforeWriting: { method: "Apply", run: barrier } }));
    return site.world.run(Promise.all(runs), 120_000);
  };
  return { site, start, run, together, ok };
}
