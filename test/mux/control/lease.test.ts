import { describe, expect, it } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { Lease } from "../../../mux/control/lease.js";
import { announces, SITE, startMux, VIP } from "./mux-world.js";

const beat = (confirmedRenewal: number, quorumAgeMs = 10, leadingMs = 60_000) => ({
  confirmedRenewal,
  quorumAgeMs,
  leadingMs,
});

describe("the lease, by itself", () => {
  it("begins when the confirmed renewal was sent, not at its confirmation", () => {
    const lease = new Lease(2_000);
    expect(lease.renew(1_000)).toBe(1);
    expect(lease.renew(1_200)).toBe(2);
    expect(lease.state(1_300)).toBe("none");
    lease.beat(beat(1), 2_500);
    expect(lease.state(2_999)).toBe("held");
    expect(lease.state(3_000)).not.toBe("held");
    lease.beat(beat(2), 2_600);
    expect(lease.leftMs(3_000)).toBe(200);
  });

  it("is lost only when a quorum worked after it had expired", () => {
    const lease = new Lease(2_000);
    lease.renew(0);
    lease.beat(beat(1), 100);
    lease.beat(beat(1, 500), 2_400); // a quorum worked at 1900
    expect(lease.state(5_000)).toBe("over");
    lease.beat(beat(1, 500), 2_600); // a quorum worked at 2100
    expect(lease.state(5_000)).toBe("lost");
  });

  it("is not lost while the leader is too new to have declared a MUX lost: a failure of the Managers must not stop all MUXes", () => {
    const lease = new Lease(2_000);
    lease.renew(0);
    lease.beat(beat(1), 100);
    lease.beat(beat(1, 5, 50), 5_000); // a new leader, 50 ms after its election
    expect(lease.state(5_000)).toBe("over");
    lease.renew(5_001);
    lease.beat(beat(2, 5, 100), 5_050);
    expect(lease.state(5_050)).toBe("held");
    lease.beat(beat(2, 5, 2_500), 7_500);
    expect(lease.state(7_500)).toBe("lost");
  });

  it("ignores confirmations of renewals that were never sent, and older ones", () => {
    const lease = new Lease(2_000);
    lease.renew(0);
    lease.beat(beat(7), 10);
    expect(lease.state(10)).toBe("none");
    lease.renew(1_000);
    lease.beat(beat(2), 1_010);
    lease.beat(beat(1), 1_020);
    expect(lease.leftMs(1_020)).toBe(1_980);
  });

  it("is not renewed by a MUX that has lagged for longer than a lease", () => {
    const lease = new Lease(2_000);
    const at = (index: number) => index as LogIndex;
    lease.compare(at(5), at(9), 0);
    lease.compare(at(8), at(20), 1_500);
    expect(lease.mayRenew(2_000)).toBe(true);
    expect(lease.mayRenew(2_001)).toBe(false);
    lease.compare(at(9), at(21), 2_500);
    expect(lease.mayRenew(2_500)).toBe(true); // the changes that it lacked are in force; it lacks newer ones
  });
});

describe("a MUX whose lease expires", () => {
  // The Managers have lost power, or none reaches a quorum: no new grants are possible.
  it("keeps forwarding as long as nothing proves that a quorum worked since", async () => {
    const setup = await startMux("lease without proof");
    const { world, cluster, routes, mux, replicas } = setup;
    await announces(setup);
    cluster.confirms = false;
    const stoppedMs = world.nowMs;
    for (let passed = 0; passed < 10_000; passed += 50) {
      for (const replica of replicas) replica.quorumAgeMs = world.nowMs - stoppedMs + 200;
      await world.advance(50);
    }
    expect(mux.status().lease).toBe("over");
    expect(routes.announced).toEqual([VIP]);
    for (const replica of replicas) world.crash(replica.machine);
    await world.advance(10_000);
    expect(routes.announced).toEqual([VIP]);
  });

  // With a peer it withdraws: test/site/late-managers.test.ts.
  it("keeps announcing, and stays a member, when a quorum worked since and no peer relieves it", async () => {
    const setup = await startMux("lease with proof");
    const { world, cluster, routes, mux } = setup;
    await announces(setup);
    cluster.confirms = false;
    const lostMs = await world.runUntil(() => mux.status().lease === "lost", 3_000, "the loss");
    expect(lostMs).toBeGreaterThan(1_500);
    expect(lostMs).toBeLessThan(2_200);
    await world.advance(10_000);
    cluster.confirms = true;
    await world.advance(500);
    expect(mux.status()).toMatchObject({ membership: "announcing", lease: "held", incarnation: 1 });
    expect(routes.changes).toHaveLength(1);
  });

  // Grants must not wait for ever for a MUX whose tables are old even without a lost connection.
  it("loses its lease when it has lagged for two leases, and holds it once it has caught up", async () => {
    const setup = await startMux("lagging");
    const { world, cluster, mux, replicas } = setup;
    await announces(setup);
    for (const replica of replicas) replica.projectsTo = cluster.index;
    cluster.commit({ op: "upsert", item: SITE[2]! });
    await world.advance(3_500);
    expect(mux.status().lease, "a lag shorter than a lease does not count").toBe("held");
    await world.runUntil(() => mux.status().lease === "lost", 800, "the loss");
    for (const replica of replicas) replica.projectsTo = Infinity;
    for (const replica of replicas) replica.pump();
    await world.runUntil(() => mux.status().lease === "held", 1_000, "the lease");
  });

  it("announces without a confirmed renewal when it is the only member", async () => {
    const setup = await startMux("no lease yet");
    setup.cluster.confirms = false;
    await setup.world.runUntil(() => setup.routes.announced.length > 0, 5_000);
    expect(setup.mux.status().lease).toBe("none");
  });
});
