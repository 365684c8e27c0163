/**
 * FastPath in a whole site with eight MUXes: services reach each other by their VIPs, and after the handshake their
 * packets go from host to host. A change of the rule returns the traffic to the MUXes. Open connections continue, also
 * when the pool has changed and MUXes have died since they began.
 */
import { describe, expect, it } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { BulkTransfer } from "../../sandbox/bulk-transfer.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { BACKEND_PORT, BULK_PORT } from "../../sandbox/site.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const CALLER_VIP = "203.0.113.20";
const SERVER_VIP = "203.0.113.10";
const BYTES = 10_000_000;
/** MSS to which the agents clamp it. */
const MSS = 1_428;

const callers = (dips: readonly string[]): readonly ApiObject[] => [
  poolObject("callers", dips),
  vipObject("caller", CALLER_VIP, { outbound: { pools: ["callers"], maxPorts: 1_024 } }),
];
const server = (target: string, fastpath: boolean): ApiObject =>
  vipObject("server", SERVER_VIP, { rules: [ruleObject(`tcp/80 -> servers:${target}`, { fastpath })] });

/** Number of segments that hosts sent directly to another host, by host. */
const sentDirectly = (site: WholeSite): readonly number[] =>
  site.agents.map((agent) => agent.dataplane.fastpath().sent);
const sum = (numbers: readonly number[]): number => numbers.reduce((total, one) => total + one, 0);

describe("services that reach each other by their VIPs", () => {
  it("send less than 1 % of their bytes through MUXes, and all of them once FastPath is off", async () => {
    const site = await WholeSite.start(
      { name: "fastpath", hosts: [["10.0.1.1"], ["10.0.2.1"]] },
      ...callers(["10.0.1.1"]),
      poolObject("servers", ["10.0.2.1"]),
      server(String(BULK_PORT), true),
    );
    /** Number of bytes that MUXes received during an upload. */
    const upload = async (): Promise<number> => {
      const before = site.muxTraffic().bytes;
      const transfer = new BulkTransfer(
        { source: site.backend(1), destination: destination(SERVER_VIP, 80), bytes: BYTES },
        createRandom(site.world.seed),
        () => site.nowMs,
      );
      await site.world.runUntil(() => transfer.result !== null || transfer.failure !== null, 60_000, "the upload");
      expect(transfer.failure).toBeNull();
      expect(transfer.result).toMatchObject({ isWhole: true, bytes: BYTES });
      return site.muxTraffic().bytes - before;
    };

    const withFastpath = await upload();
    await site.advance(500); // both FINs
    const [fromCaller = 0, fromServer = 0] = sentDirectly(site);
    expect(withFastpath / BYTES, "of all bytes").toBeLessThan(0.01);
    expect(fromCaller * MSS, "data").toBeGreaterThan(BYTES * 0.99);
    expect(fromServer, "and acknowledgements").toBeGreaterThan(100);
    expect(site.agents.map((agent) => agent.dataplane.fastpath().fellBack)).toEqual([0, 0]);

    // The traffic moves from the hosts back to the MUXes, as their counters show.
    await site.apply(server(String(BULK_PORT), false));
    expect(await upload()).toBeGreaterThan(BYTES);
    expect(sentDirectly(site)).toEqual([fromCaller, fromServer]);
    await site.stop();
  });

  it("keep their connections when FastPath ends for them on a MUX that never saw them, in a pool that has changed", async () => {
    const hosts = [["10.0.1.1", "10.0.1.2"], ["10.0.2.1"], ["10.0.3.1"], ["10.0.4.1"], ["10.0.5.1"]];
    const servers = hosts.slice(1).flat();
    const site = await WholeSite.start(
      { name: "fastpath and second chance", hosts },
      ...callers(hosts[0]!),
      poolObject("servers", servers.slice(0, 2)),
      server(String(BACKEND_PORT), true),
    );
    const flows = site.flows({
      direction: "outbound",
      flows: 100,
      requestIntervalMs: 1_000,
      sources: [site.backend(1, 1), site.backend(1, 2)],
      destinations: [destination(SERVER_VIP, 80)],
    });
    await site.untilOpen(flows, 100);
    await site.advance(3_000);
    const direct = sum(sentDirectly(site));
    expect(direct, "they go from host to host").toBeGreaterThan(200);

    // Other members now own most slots, and half of the MUXes that had the flows are dead.
    await site.apply(poolObject("servers", servers.slice(1)));
    for (const mux of [1, 2, 3, 4]) site.killMux(mux);
    await site.advance(3_000);
    await site.apply(server(String(BACKEND_PORT), false));
    // Redirects of a dead MUX stay valid until they expire.
    await site.advance(35_000);
    expect(flows.statistics()).toMatchObject({ open: 100, broken: [] });
    const passed = sum(site.agents.map((agent) => agent.dataplane.secondChance().passed));
    expect(passed, "segments went from owner to owner").toBeGreaterThan(0);
    const after = sum(sentDirectly(site));
    await site.advance(3_000);
    expect(sum(sentDirectly(site)), "FastPath is over").toBe(after);
    await site.stop();
  });
});
