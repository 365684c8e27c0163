/** Faults of worlds with the workload of `pools.ts`. */
import { assertNever } from "../../lib/core/assert.js";
import type { Fault, PoolKind } from "./fault-script.js";
import type { Pool, Pools, Service } from "./pools.js";
import type { Strike } from "./slow-faults.js";

/** Returns false if the fault has no target. */
export function strikePools(kind: PoolKind, { forMs }: Fault, pools: Pools, { site, random, later }: Strike): boolean {
  const { world } = site;
  const any = <One>(all: readonly One[]): One => all[random.below(all.length)]!; // no list here is empty
  const some = <One>(all: readonly One[]): readonly One[] => all.filter(() => random.below(2) === 0);
  const names = (all: readonly { readonly name: string }[]): readonly string[] => all.map(({ name }) => name);
  const pool = any(pools.all);
  const serving = ({ services, reached }: Pool): Service =>
    services.find(({ endpoint }) => endpoint.address === reached?.dip) ?? any(services);
  const service = any([serving(pool), any(pool.services)]);
  const agent = site.agents.find(({ name }) => name === service.host)!; // each member has a host
  /** Cuts the links between two sets of processes, in a third of the cases in one direction only. */
  const cut = (these: readonly string[], those: readonly string[]): true => {
    const [from, to] = random.below(2) === 0 ? [these, those] : [those, these];
    const directions = any(["both", "both", "one-way"] as const);
    for (const a of from) for (const b of to) world.cut(a, b, directions);
    later(forMs, () => from.forEach((a) => to.forEach((b) => world.mend(a, b))));
    return true;
  };
  switch (kind) {
    case "service stops":
      service.stop();
      later(forMs, () => service.start());
      return true;
    case "role moves": {
      const withRoles = pools.all.filter(({ primary }) => primary !== null);
      for (const one of withRoles) one.primary = any(one.services);
      return withRoles.length > 0;
    }
    case "pool switch":
      pools.switchPool(any(["fenced", "available"] as const), any(["", any(pool.services).endpoint.address] as const));
      return true;
    case "all Managers off":
      site.switchManagersOff(forMs, any(["close", "silent"] as const));
      return true;
    case "active host cut off": {
      // It keeps a MUX that sends it clients, and perhaps a replica that it can ask for leases.
      const { host } = serving(pools.named("fenced"));
      const side = [host, any(site.muxes).name, ...some([any(site.managers).name])];
      const others = names([...site.managers, ...site.muxes, ...site.agents]).filter((name) => !side.includes(name));
      if (random.below(2) === 0) later(random.below(500), () => pools.switchPool("fenced", ""));
      return cut(side, others);
    }
    case "host cut from Managers":
      return cut([agent.name], names(site.managers));
    case "MUX cut from Managers":
      return cut([any(site.muxes).name], names(site.managers));
    case "MUXes cut from hosts":
      for (const { name } of site.muxes) cut([name], names(some(site.agents)));
      return true;
    case "agent pause":
      if (world.process(agent.name).state !== "running") return false;
      world.pause(agent.name);
      later(forMs, () => world.process(agent.name).state === "paused" && world.resume(agent.name));
      return true;
    case "host boot":
      if (agent.unit === null) return false;
      site.bootHost(agent, forMs);
      return true;
    default:
      return assertNever(kind);
  }
}
