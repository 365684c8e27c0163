/**
 * A MUX without Managers stores a pool as the Managers would send it if they knew what the hosts have told that MUX.
 * Its Maglev table therefore does not change when they return.
 */
import { expect, it } from "vitest";
import type { PoolId, Port } from "../../lib/core/brands.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { createRandom } from "../../lib/core/random.js";
import { type HealthVerdict, VERDICTS } from "../../lib/dataplane/member-facts.js";
import type { MuxPoolItem } from "../../lib/dataplane/mux-items.js";
import type { Command } from "../../manager/state/commands/commands.js";
import { type HostHealth, EffectivePools, memberKey } from "../../mux/dataplane/effective-pools.js";
import { member, pool, Site, vip } from "../manager/state/fixture.js";
import { healthCheckSpec } from "../manager/state/specs.js";
import { SEED } from "../packet/packet-kit.js";

const SITES = 20;
const CHANGES = 8;
const POOL_ID = 1 as PoolId;
const HOSTS = { "host-1": ["10.0.1.1", "10.0.1.2"], "host-2": ["10.0.2.1"], "host-3": ["10.0.3.1"] };
const random = createRandom(SEED);
const any = <const T>(...choices: readonly T[]): T => choices[random.below(choices.length)]!;

function anySite(singleActive: "available" | undefined): Site {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
  for (const [name, dips] of Object.entries(HOSTS)) site.register(name, dips);
  const members = Object.values(HOSTS)
    .flat()
    .map((dip) => ({
      ...member(`${dip}*${any(100, 100, 100, 1, 0)}`),
      role: any("primary", "primary", "backup"),
      adminState: any("none", "none", "none", "none", "up", "down"),
    }));
  const spec = {
    members,
    probe: healthCheckSpec({ protocol: "tcp", port: 80 as Port }),
    allDown: any("failOpen", "reject"),
    tcpOnDown: any("persist", "reset"),
    failoverPercent: any(0, 50),
    ...(singleActive && { singleActive }),
  };
  site.configure(vip("web", "198.51.100.1", { rules: ["tcp/80 -> web"] }), pool("web", [], { spec }));
  // A drain hides `adminState: up` from MUXes, which then heed the health check of that member. It serves in neither
  // case.
  const isForcedUp = members.some(({ adminState }) => adminState === "up");
  if (!isForcedUp) site.apply({ kind: "drain-host", name: any(...Object.keys(HOSTS)), reason: "repair" });
  return site;
}

/** Draws the state of each host and member. Returns it as a MUX hears it, and as the Managers do. */
function anyFacts(site: Site): { readonly health: HostHealth; readonly commands: readonly Command[] } {
  const hosts = site.machine.hosts();
  const heard = any(...hosts); // a MUX that hears no host doubts itself
  const silent = hosts.filter((host) => host !== heard && random.below(3) === 0);
  const commands: Command[] = [];
  const reports = hosts.map((host) => {
    const { hostId, incarnation } = host;
    const healthChecks = [...site.hostViews.get(hostId)!.values()].filter((item) => item.kind === "probe");
    const verdictOf = (): HealthVerdict => (silent.includes(host) ? "pending" : any("passing", ...VERDICTS));
    const told = healthChecks.map(({ poolId, dipId }) => ({ poolId, dipId, verdict: verdictOf(), term: null }));
    const transitions = told.map(({ poolId, dipId, verdict }) =>
      verdict === "passing"
        ? { poolId, dipId, healthy: true, reason: "" }
        : { poolId, dipId, healthy: false, reason: verdict, verdict },
    );
    commands.push(
      { kind: "report-health", hostId, incarnation, transitions },
      { kind: silent.includes(host) ? "expire-hosts" : "renew-hosts", hosts: [{ hostId, incarnation }] },
    );
    return [hostId, new Map(told.map((report) => [memberKey(report.poolId, report.dipId), report]))] as const;
  });
  const silentHosts = new Set(silent.map(({ hostId }) => hostId));
  const answeringHosts = new Set(hosts.map(({ hostId }) => hostId).filter((id) => !silentHosts.has(id)));
  return {
    health: {
      hasManagers: false,
      isHealing: false,
      lateAgents: new Map(),
      silentHosts,
      answeringHosts,
      reports: new Map(reports),
    },
    commands,
  };
}

/** The item once a handover has ended. A MUX without Managers waits for none. */
function itemOf(site: Site): MuxPoolItem {
  const handover = site.machine.activeMember(POOL_ID)?.handover;
  if (handover !== undefined) site.apply({ kind: "end-handover", poolId: POOL_ID, sinceIndex: handover.index });
  return site.muxView.get(`pool/${POOL_ID}`) as MuxPoolItem;
}

it.each([undefined, "available"] as const)(
  `a MUX stores the item that the Managers would send (singleActive: %s, seed ${SEED})`,
  (singleActive) => {
    for (let sites = 0; sites < SITES; sites++) {
      const site = anySite(singleActive);
      const hostOf = (dipId: number): number =>
        site.machine.hosts().find(({ dips }) => dips.some((id) => id === dipId))!.hostId;
      const effective = new EffectivePools(hostOf);
      let sent = itemOf(site);
      effective.put(sent);
      for (let changes = 0; changes < CHANGES; changes++) {
        const { health, commands } = anyFacts(site);
        effective.health = health;
        const stored = effective.put(sent);
        site.applyAll(commands);
        expect(stored).toEqual(itemOf(site));
        // Sometimes the Managers return for a moment.
        if (random.below(3) === 0) sent = itemOf(site);
        expect(effective.put(sent)).toEqual(stored);
      }
    }
  },
);
