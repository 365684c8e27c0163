/**
 * A pool of eight MUXes behind an ECMP router, twenty members, a thousand open flows, while MUXes die and pools change
 * at the same time. In the paper flows break then, if their map entry changed and they moved to another MUX (Ananta
 * §3.3.4). With the second chance none does: hosts pass on packets without state from owner to owner of the flow's
 * slot.
 *
 * State machine, MUXes, hosts and router are the product's (`pool-site.ts`).
 */
import { afterAll, describe, expect, it } from "vitest";
import { createRandom, type Random } from "../../lib/core/random.js";
import { SEED } from "../packet/packet-kit.js";
import { backends, PoolSite } from "./pool-site.js";

const MEMBERS = 20;
const FLOWS = 1_000;

interface Outcome {
  readonly without: number;
  readonly withChance: number;
}
const table: Record<string, string | number>[] = [];

function scenario(name: string, story: (site: PoolSite, random: Random) => void): Outcome {
  const [without, withChance] = [false, true].map((secondChance) => {
    const random = createRandom(SEED);
    const site = new PoolSite({ secondChance }, backends(1, MEMBERS));
    site.open(FLOWS, random);
    expect(site.talk(), "no connection is broken before the first change").toBe(0);
    story(site, random);
    const broken = site.talk();
    if (secondChance) {
      const row = table.find((known) => known["scenario"] === name)!;
      row["broken with second chance"] = broken;
      row["passes"] = site.passes;
      row["most for one segment"] = site.passesMax;
      expect(site.passesMax).toBeLessThanOrEqual(8);
    } else table.push({ scenario: name, flows: site.flows.length, "broken without": broken });
    return broken;
  }) as [number, number];
  return { without, withChance };
}

describe("a pool that changes while a MUX dies, under 1,000 open flows", () => {
  afterAll(() => {
    console.table(table);
  });

  it("breaks nothing with the second chance when one member is replaced, and some flows without", () => {
    const outcome = scenario("one change", (site) => {
      site.change(backends(2, MEMBERS));
      site.talk();
      site.kill(3);
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  it("breaks nothing after ten successive changes", () => {
    const outcome = scenario("ten changes", (site) => {
      for (let step = 1; step <= 10; step++) {
        site.change(backends(1 + step, MEMBERS));
        site.talk();
      }
      site.kill(3);
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  it("breaks nothing while the changes continue and MUXes die one by one", () => {
    const outcome = scenario("changes and deaths in turn", (site) => {
      for (let step = 1; step <= 5; step++) {
        site.change(backends(1 + step, MEMBERS));
        site.kill(step);
        site.talk();
      }
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  it("breaks nothing when weights change", () => {
    const outcome = scenario("weights", (site, random) => {
      for (let step = 0; step < 5; step++) {
        site.change(backends(1, MEMBERS).map((backend) => `${backend}*${1 + random.below(10)}`));
        site.talk();
      }
      site.kill(3);
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  it("breaks nothing when a member flaps", () => {
    const outcome = scenario("a flapping member", (site) => {
      for (let step = 0; step < 10; step++) {
        site.health(1, step % 2 === 1);
        site.open(60, createRandom(SEED + step));
        site.talk();
      }
      site.kill(3);
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  it("breaks nothing when a MUX lags, and others die once it has caught up", () => {
    const outcome = scenario("a lagging MUX", (site, random) => {
      site.change(backends(2, MEMBERS), { thenLags: 5 });
      site.open(200, random);
      site.talk();
      site.change(backends(3, MEMBERS)); // waits for the MUX that lags
      site.open(200, random);
      site.talk();
      site.catchUp(5);
      site.kill(3);
      site.talk();
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  it("breaks nothing when the others die while a MUX still lags, with flows that began meanwhile, and then it dies itself", () => {
    const outcome = scenario("a MUX that lags on", (site, random) => {
      site.change(backends(2, MEMBERS), { thenLags: 5 });
      for (const mux of [1, 2, 3, 4]) {
        site.open(100, random);
        site.kill(mux);
        site.talk();
      }
      site.kill(5);
      site.talk();
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  // Hosts get nothing that this MUX lacks. If the others already used the new pool, flows would begin at backends whose
  // hosts do not know it.
  it("breaks no flow that begins while a dying MUX lags behind a change", () => {
    const outcome = scenario("a dying MUX lags", (site, random) => {
      site.lag(5);
      site.change(backends(5, MEMBERS));
      site.open(300, random);
      site.talk();
      site.kill(5);
      site.open(300, random);
      site.talk();
      site.kill(3);
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  it("breaks nothing when slots had three owners, and the only remaining MUX is two changes behind", () => {
    const outcome = scenario("a MUX two changes behind", (site, random) => {
      const [first, second, third] = [1, 7, 13].map((from) => backends(from, MEMBERS)) as [
        string[],
        string[],
        string[],
      ];
      site.change(second);
      site.open(300, random);
      site.change(first);
      site.lag(5);
      for (const next of [second, third]) {
        site.change(next); // final owners of a slot: of the third, the second, which has the new flows, the first
        site.goOn();
      }
      for (const mux of [1, 2, 3, 4, 6, 7, 8]) site.kill(mux);
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });

  it("breaks nothing when a member goes down and returns, and MUXes die before the hosts know", () => {
    const outcome = scenario("hosts that hear last", (site, random) => {
      site.health(1, false);
      site.open(300, random); // flows that now move to others return to backend 1 later
      site.lagAgents();
      site.health(1, true);
      site.kill(3);
      site.talk();
      site.kill(4);
      site.talk();
      site.catchUpAgents();
    });
    expect(outcome.withChance).toBe(0);
    expect(outcome.without).toBeGreaterThan(0);
  });
});
