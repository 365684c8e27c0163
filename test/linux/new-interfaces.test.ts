/**
 * Backends send by an interface that is new, before the agent hears of it. A client answers a segment from a backend's
 * own address with a reset. The agent runs in this process, so it is late for as long as a test does not wait.
 */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { HookKind } from "../../lib/linux/bpf/tc-hook.js";
import { BareAgent } from "./bare-agent.js";
import { type Call, CONFIG, DIPS, FAMILIES, HostSite, items, type Place, PLACES, SERVICE } from "./host-site.js";
import { ip, isRoot, needsRoot, type Network } from "./namespace.js";
import { resetsSentBy, untilQuarantined } from "./quarantine.js";

const [CONTAINER, , SERVER] = PLACES as readonly [Place, Place, Place];

const run = (where: Network, ...commands: readonly string[]): void =>
  where.run(() => void execFileSync("ip", ["-batch", "-"], { input: commands.join("\n") }));

describe.skipIf(!isRoot)(`an interface that has no programs yet (${needsRoot})`, () => {
  let site: HostSite;
  let agent: BareAgent;

  /** Starts the agent, and opens a connection of each family to the place. */
  async function start(place: Place, hooks: HookKind = "tcx"): Promise<readonly Call[]> {
    agent = await BareAgent.start({ config: CONFIG, dips: DIPS, items: items(), hooks });
    const calls: Call[] = [];
    for (const family of FAMILIES) calls.push(await site.call(site.outside, place.vips[family], 80));
    await untilQuarantined(place.nic ?? "eth0");
    return calls;
  }
  /** Lets the place send while the agent is late. Returns the number of resets with which the client has answered. */
  function sendEarly(place: Place, calls: readonly Call[]): number {
    const before = resetsSentBy(site.outside);
    site.sendUnanswered(site.networkOf(place), calls, "early");
    return resetsSentBy(site.outside) - before;
  }
  async function expectAlive(calls: readonly Call[]): Promise<void> {
    for (const call of calls) expect(await call.echo("again")).toBe("early");
  }
  function remakeUplink(): void {
    ip("link", "del", "eth0");
    site.connectUplink();
  }

  beforeAll(async () => {
    site = new HostSite();
    for (const network of [site.host, site.outside])
      for (const scope of ["all", "default"])
        network.run(() => writeFileSync(`/proc/sys/net/ipv4/conf/${scope}/rp_filter`, "0"));
    for (const place of PLACES) await site.serve(site.networkOf(place), place.dips);
  });
  afterEach(async () => {
    await site.hangUp();
    agent.kill();
    removeFromInterfaces();
  });
  afterAll(() => site.close());

  it.each(["tcx", "classic"] as const)("ends no connection of the server if it is the uplink: %s", async (hooks) => {
    const calls = await start(SERVER, hooks);
    remakeUplink();
    expect(sendEarly(SERVER, calls)).toBeGreaterThan(0);
    await expectAlive(calls);
  });

  it("ends no connection of the server if it is a second NIC with the default route", async () => {
    const calls = await start(SERVER);
    ip("link", "add", "eth1", "type", "veth", "peer", "name", "out1");
    site.outside.take("out1");
    run(site.outside, "addr add 10.7.0.1/24 dev out1", "addr add fd00:7::1/64 dev out1 nodad", "link set out1 up");
    run(site.host, "addr add 10.7.0.2/24 dev eth1", "addr add fd00:7::2/64 dev eth1 nodad", "link set eth1 up");
    run(site.host, "route replace default via 10.7.0.1", "route replace default via fd00:7::1");
    try {
      expect(sendEarly(SERVER, calls)).toBeGreaterThan(0);
      await expectAlive(calls);
    } finally {
      ip("link", "del", "eth1");
      site.raise("eth0");
    }
  });

  it("passes nothing to the client if it is the veth of a container", async () => {
    const calls = await start(CONTAINER);
    ip("link", "del", "con0");
    ip("link", "add", "con0", "type", "veth", "peer", "name", "far1");
    site.connectBackend("container", "far1");
    expect(sendEarly(CONTAINER, calls)).toBe(0);
    await expectAlive(calls);
  });

  it("gets rules of its own while the uplink is missing, because the former ones would drop its packets", async () => {
    await start(CONTAINER);
    ip("link", "del", "eth0");
    try {
      ip("link", "del", "con0");
      ip("link", "add", "con0", "type", "veth", "peer", "name", "far1");
      site.connectBackend("container", "far1");
      await untilQuarantined("con0");
    } finally {
      site.connectUplink();
    }
  });

  it("passes the resets of the server's own connections again once it has the programs", async () => {
    await start(SERVER);
    remakeUplink();
    await untilQuarantined("eth0");
    for (const router of [CONFIG.router!, CONFIG.routerIpv6!]) {
      const refused = once(await site.knock(site.host, router, SERVICE), "connect");
      await expect(refused).rejects.toThrow("ECONNREFUSED");
    }
  });

  it("is in quarantine again after `nft flush ruleset`, and no longer after --remove", async () => {
    await start(SERVER);
    execFileSync("nft", ["flush", "ruleset"]);
    await untilQuarantined("eth0");
    agent.kill();
    expect(removeFromInterfaces()).toContain("nftables table ananta_quarantine");
    expect(execFileSync("nft", ["list", "tables"], { encoding: "utf8" })).toBe("");
  });
});
