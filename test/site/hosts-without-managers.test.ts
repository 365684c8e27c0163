/** MUXes avoid dead hosts and members by themselves while no Manager runs. Two of the three judge each host. */
import { afterEach, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { replicaName } from "./virtual-managers.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const DIPS = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
/** The built-in network is patient for 4 s, and the third MUX probes once a second. */
const AVOIDED_MS = 5_500;
const HEALTH_CHECK = {
  protocol: "tcp",
  port: BACKEND_PORT,
  intervalSeconds: 1,
  timeoutSeconds: 1,
  healthyThreshold: 1,
  unhealthyThreshold: 2,
};

let site: WholeSite;
afterEach(async () => {
  site.world.heal();
  await site.stop();
});

async function start(name: string, pool: Record<string, unknown> = {}): Promise<void> {
  site = await WholeSite.start(
    { name: `without Managers: ${name}`, hosts: DIPS.map((dip) => [dip]), muxes: 3 },
    poolObject("web", DIPS, pool),
    vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
  await site.advance(3_000);
  for (const { nodeId } of site.managers.replicas) site.managers.kill(nodeId);
}

/** DIPs that get new connections. All MUXes must choose the same one for each connection. */
function serving(): readonly string[] {
  const flow = { protocol: 6, source: "198.51.100.1" as IpAddress, destination: VIP as IpAddress, destinationPort: 80 };
  const [first = [], ...others] = site.muxes.map(({ dataplane }) =>
    Array.from(
      { length: 100 },
      (_, n) => dataplane.explain({ ...flow, sourcePort: 2_000 + n }, { nowMs: site.nowMs }).locator ?? "dropped",
    ),
  );
  for (const other of others) expect(other).toEqual(first);
  return [...new Set(first)].sort();
}

describe("without any Manager", () => {
  it.each(["failOpen", "drop"])("all MUXes avoid a host that is cut off, until it is back (%s)", async (allDown) => {
    await start(allDown, { allDown });
    site.world.cut("fabric", "host-2");
    await site.advance(AVOIDED_MS);
    expect(serving()).toEqual([DIPS[0], DIPS[2]]);
    site.world.heal();
    await site.advance(2_000);
    expect(serving()).toEqual(DIPS);
  });

  it("a pool whose hosts all fall silent keeps all its members", async () => {
    await start("all silent", { allDown: "drop" });
    for (const host of [1, 2, 3]) site.world.pause(`host-${host}`);
    await site.advance(AVOIDED_MS);
    expect(serving()).toEqual(DIPS);
    site.world.resume("host-3");
    await site.advance(2_000);
    expect(serving()).toEqual([DIPS[2]]);
    for (const host of [1, 2]) site.world.resume(`host-${host}`);
  });

  it("all MUXes avoid a member whose agent finds it down", async () => {
    await start("member", { probe: HEALTH_CHECK });
    site.backend(1).unlisten(BACKEND_PORT);
    await site.advance(5_000);
    expect(serving()).toEqual([DIPS[1], DIPS[2]]);
    site.backend(1).listen(BACKEND_PORT, new IdentityServer());
    await site.advance(6_000);
    expect(serving()).toEqual(DIPS);
  });
});

describe("connections that MUXes sent around a member by themselves survive their MUX", () => {
  /** Opens connections while `leave` is in effect, and kills a MUX after `comeBack`. */
  async function expectSurvival(leave: () => void, comeBack: () => Promise<void> | void): Promise<void> {
    leave();
    await site.advance(AVOIDED_MS);
    const flows = site.flows({ flows: 60, destinations: [destination(VIP, 80)] });
    await site.untilOpen(flows, 60);
    await comeBack();
    await site.advance(6_000);
    expect(serving()).toEqual(DIPS);
    site.killMux(1);
    await site.advance(8_000);
    const { answers } = flows.statistics();
    await site.advance(4_000);
    expect(flows.statistics()).toMatchObject({ open: 60, brokenCount: 0 });
    expect(flows.statistics().answers - answers).toBeGreaterThanOrEqual(60);
  }
  const cutHosts = (...hosts: readonly number[]): void =>
    hosts.forEach((host) => site.world.cut("fabric", `host-${host}`));
  async function restartManagers(): Promise<void> {
    await Promise.all(site.managers.replicas.map(({ nodeId }) => site.managers.restart(nodeId)));
    await site.advance(5_000);
  }

  it.each([[[2]], [[1, 2]]])("if hosts %j return while no Manager runs", async (hosts) => {
    await start(`hosts ${hosts.join()} first`);
    await expectSurvival(
      () => cutHosts(...hosts),
      () => site.world.heal(),
    );
  });

  it("if the Managers return before the host", async () => {
    await start("Managers first");
    await expectSurvival(
      () => cutHosts(2),
      () => restartManagers().then(() => site.world.heal()),
    );
  });

  it("if the host returns with the rules on its disk, and does not hear that it was taken out", async () => {
    await start("old rules");
    await expectSurvival(
      () => site.killHost(2),
      async () => {
        await restartManagers();
        site.world.restart("host-2", { disk: "process" });
        for (const { nodeId } of site.managers.replicas) site.world.cut("host-2", replicaName(nodeId));
        await site.startHost(2);
      },
    );
  });

  it("if the member failed its health checks, and is up again", async () => {
    await start("member is back", { probe: HEALTH_CHECK });
    await expectSurvival(
      () => site.backend(1).unlisten(BACKEND_PORT),
      () => site.backend(1).listen(BACKEND_PORT, new IdentityServer()),
    );
  });
});
