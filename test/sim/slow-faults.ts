/** Faults of slow worlds: a control plane that is slow, away or misused, for many seconds. */
import { assertNever } from "../../lib/core/assert.js";
import type { Random } from "../../lib/core/random.js";
import type { Fault, SlowKind } from "./fault-script.js";
import { SET_BACK, type ManagerProcess, type Process, type SimSite } from "./site.js";

const SYNC_MS = 300;
const DISTANCE_MS = 150;
const LOOK_UP_MS = 5_000;
/** Share of the time in which a starved process runs. */
const CORE_SHARE = 0.02;
const STARVED_MAX_MS = 3_000;

export interface Strike {
  readonly site: SimSite;
  readonly random: Random;
  /** Runs `work` after a delay, unless all faults have ended by then. */
  readonly later: (delayMs: number, work: () => void) => void;
  /** Returns a replica whose durable state may be lost, or null. */
  readonly damageable: () => ManagerProcess | null;
}

/** Returns false if the fault has no target. */
export function strikeSlowly(kind: SlowKind, { forMs }: Fault, strike: Strike): boolean {
  const { site, random, later } = strike;
  const { world } = site;
  const managers = site.managers.filter(({ retired }) => !retired);
  const everybody = [...managers, ...site.muxes, ...site.agents];
  const any = <One>(all: readonly One[]): One => all[random.below(all.length)]!; // a site has processes of each role
  /** Sets something now, and sets it back at the end of the fault. */
  const during = (set: (isOn: boolean) => void): true => {
    set(true);
    later(forMs, () => set(false));
    return true;
  };
  switch (kind) {
    case "2 % of a core":
      for (const one of any([managers, managers, everybody, [any(managers)], [any(site.muxes)], [any(site.agents)]]))
        starve(one, world.nowMs + forMs, strike);
      return true;
    case "300 ms per fsync":
      return during((isOn) => everybody.forEach(({ name }) => world.disk(name).slowSync(isOn ? SYNC_MS : 0)));
    case "150 ms between replicas":
      return during((isOn) => {
        const link = isOn ? { delayMs: [DISTANCE_MS, DISTANCE_MS] as const } : null;
        for (const from of managers) for (const to of managers) world.links.setOneWay(from.name, to.name, link);
      });
    case "slow name look-ups":
      // Only new connections look up a name.
      for (const { name } of managers) for (const other of everybody) world.breakConnections(name, other.name);
      return during((isOn) => world.links.setDefault({ lookUpMs: isOn ? LOOK_UP_MS * random.nextFloat() : 0 }));
    case "all Managers away":
      site.managersAwayUntilMs = Math.max(site.managersAwayUntilMs, world.nowMs + forMs);
      for (const one of managers.filter(({ unit }) => unit !== null)) site.crash(one, { disk: "power-loss" }, forMs);
      for (const one of [any(site.muxes), any(site.agents)])
        later(forMs * random.nextFloat(), () => site.crash(one, { sockets: "silent" }, forMs * random.nextFloat()));
      return true;
    case "replica set back":
      return setBack(forMs, strike);
    case "cloned host":
      return site.cloneHost(any(site.agents), forMs);
    default:
      return assertNever(kind);
  }
}

function starve(one: Process<unknown>, untilMs: number, strike: Strike): void {
  const { site, random, later } = strike;
  const process = site.world.process(one.name);
  if (process.state !== "running" || site.world.nowMs >= untilMs) return;
  const starvedMs = STARVED_MAX_MS * random.nextFloat();
  site.world.pause(one.name);
  later(starvedMs, () => {
    if (process.state === "paused") site.world.resume(one.name);
    later(starvedMs * CORE_SHARE, () => starve(one, untilMs, strike));
  });
}

/** Copies the folder of a replica, and puts the copy back later. */
function setBack(afterMs: number, { site, random, later, damageable }: Strike): boolean {
  // Also beyond the fault budget: a majority that is set back loses entries, and nothing can prevent that.
  const isMinority = 2 * (site.managers.filter(({ damaged }) => damaged === SET_BACK).length + 1) < site.plan.managers;
  const one = isMinority ? damageable() : null;
  if (one === null) return false;
  const restore = site.world.disk(one.name).save();
  const { clusterEpoch } = site;
  one.damaged = SET_BACK;
  later(afterMs, () => {
    if (one.retired || site.clusterEpoch !== clusterEpoch) return;
    site.crash(one, { disk: "power-loss" }, site.drawRestartMs(random.nextFloat()));
    restore("copy");
  });
  return true;
}
