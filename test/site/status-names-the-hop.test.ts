/** If packets to a VIP cannot arrive, `ananta status` is not healthy and says where they are lost. */
import { afterEach, describe, expect, it } from "vitest";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite, type WholeSiteOptions } from "./whole-site.js";

const DIPS = ["10.0.1.1", "10.0.2.1"];
let site: WholeSite;
afterEach(async () => {
  site.world.heal();
  await site.stop();
});

async function start(name: string, options: Partial<WholeSiteOptions> = {}): Promise<void> {
  site = await WholeSite.start(
    { name: `status: ${name}`, hosts: DIPS.map((dip) => [dip]), muxes: 2, ...options },
    poolObject("web", DIPS),
    vipObject("web", "203.0.113.10", { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
  expect(await problemsAfter(3_000)).toEqual([]);
}

async function problemsAfter(ms: number): Promise<readonly string[]> {
  await site.advance(ms);
  return site.problems();
}

describe("status", () => {
  it("names the tunnel when the network drops it for all hosts, which stay in service", async () => {
    await start("all tunnels");
    for (const host of [1, 2]) site.world.cut("fabric", `host-${host}`);
    expect(await problemsAfter(2_000)).toEqual([
      "host-1, host-2: the network drops the tunnel between MUX mux-1 and mux-2 and the host, which answers the " +
        "Managers; let UDP port 4754 or IP-in-IP (IP protocol 4, and 41 for IPv6) pass both ways",
    ]);
    site.world.heal();
    expect(await problemsAfter(2_000)).toEqual([]);
  });

  it("tells a dropped tunnel from a dead host, also after the host was taken out", async () => {
    await start("one tunnel");
    site.world.cut("fabric", "host-2");
    expect(await problemsAfter(10_000)).toEqual([expect.stringMatching(/^host-2: the network drops .* no new conn/)]);
    site.killHost(2);
    expect(await problemsAfter(3_000)).toEqual([expect.stringMatching(/^host-2: host does not answer since/)]);
  });

  it.each([
    { options: { agentLayout: { flows: 64 } }, text: /^host host-\d: its table open-flows of 56 entries is .*full$/ },
    {
      options: { muxLayout: { trustedFlows: 56 } },
      text: /^MUX mux-\d: its table flows-trusted of 56 entries is .*full$/,
    },
  ])("names a table that fills up: $options", async ({ options, text }) => {
    await start("full table", options);
    await site.untilOpen(site.flows({ flows: 140, destinations: [destination("203.0.113.10", 80)] }), 140);
    expect(await problemsAfter(3_000)).toEqual([expect.stringMatching(text), expect.stringMatching(text)]);
  });

  it("does not blame the network for an agent that has stalled", async () => {
    await start("stall");
    site.world.pause("host-2");
    await site.advance(3_000);
    site.world.resume("host-2");
    for (let step = 0; step < 20; step++) expect((await problemsAfter(100)).join()).not.toContain("tunnel");
    expect(await problemsAfter(0)).toEqual([]);
  });

  it("reports hosts that all die at once, at any feature level", async () => {
    await start("all dead");
    for (const host of [1, 2]) site.killHost(host);
    expect((await problemsAfter(2_500)).join()).toMatch(/host-1.*: host does not answer/);
  });

  it("names a VIP whose members all fail their health checks", async () => {
    const probe = { protocol: "tcp", port: 9, intervalSeconds: 1, timeoutSeconds: 1, unhealthyThreshold: 2 };
    await start("members");
    await site.apply(poolObject("web", DIPS, { probe }));
    expect(await problemsAfter(5_000)).toEqual([
      expect.stringMatching(/^VIP default\/web: no member of pool web is up \(10\.0\.1\.1: /),
    ]);
    await site.apply(poolObject("web", DIPS));
    expect(await problemsAfter(1_000)).toEqual([]);
  });
});
