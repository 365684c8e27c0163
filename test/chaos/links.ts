/** Links from every process of the site to the Managers, and the module that leads them over the proxies. */
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { childPlans, type SitePlan } from "../../sandbox/site.js";
import type { Link } from "./proxy-mesh.js";
import type { Routes } from "./reroute.js";
import type { DELAYS_MS } from "./slow-calls.js";

/** Maximum number of links: ten processes, each with two ports of five Managers. */
export const LINKS_MAX = 100;

export const portOf = (address: string): number => Number(address.slice(address.lastIndexOf(":") + 1));

export function linksOf(plan: SitePlan, firstPort: number): readonly Link[] {
  const callers = [...plan.managers, ...plan.muxes, ...plan.hosts].map(({ name }) => name);
  return callers.flatMap((from, at) =>
    plan.managers.flatMap(({ name, api, raft }, to) =>
      [api, raft].map((address, which) => ({
        from,
        to: name,
        listenPort: firstPort + at * 2 * plan.managers.length + to * 2 + which,
        targetPort: portOf(address),
      })),
    ),
  );
}

/** Sets this process's environment, which the children inherit. Returns the folder for the flags of full disks. */
export function preload(folder: string, links: readonly Link[]): string {
  const routes: Record<string, Record<string, number>> = {};
  for (const { from, to, listenPort, targetPort } of links)
    (routes[from] ??= {})[String(targetPort)] = from === to ? targetPort : listenPort;
  const file = join(folder, "routes.json");
  writeFileSync(file, JSON.stringify(routes satisfies Routes));
  const flags = join(folder, "full");
  if (!existsSync(flags)) mkdirSync(flags);
  process.env["ANANTA_CHAOS_ROUTES"] = file;
  process.env["ANANTA_CHAOS_FULL"] = flags;
  process.env["NODE_OPTIONS"] = `--import=${new URL("./reroute.js", import.meta.url).href}`;
  return flags;
}

const inFlags = (name: string): string => join(process.env["ANANTA_CHAOS_FULL"] ?? "", name);

/** While this file exists, calls of this kind take longer in every child (slow-calls.ts). */
export const slowFlag = (kind: keyof typeof DELAYS_MS): string => inFlags(kind);

/** File with the step in ms of a child's wall clock (stepped-clock.ts). */
export const clockFile = (name: string): string => inFlags(`${name}.clock`);

/** Settings in which Managers have a host name instead of an address, so that the children must look it up. */
export const withHostNames: typeof childPlans = (plan, site) => {
  const addresses = new Set(plan.managers.flatMap(({ api, raft }) => [api, raft]));
  const named = (_: string, value: unknown): unknown =>
    typeof value === "string" && addresses.has(value) ? value.replace("127.0.0.1", "localhost") : value;
  return JSON.parse(JSON.stringify(childPlans(plan, site), named)) as ReturnType<typeof childPlans>;
};

/** File with the child's `Memory` after its latest garbage collection, in a soak run. */
export const memoryFile = (name: string): string => inFlags(`${name}.memory`);
