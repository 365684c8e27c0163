/** A server with a LAN at eth0 and a DMZ at eth1 loses its ways to clients. Only the clock is virtual. */
import { execFileSync } from "node:child_process";
import { beforeAll, describe, expect, it } from "vitest";
import { HostRoutes } from "../../agent/io/host-routes.js";
import { GRACE_MS } from "../../agent/io/unrouted-subnets.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { eventually } from "../kit/until.js";
import { enterNetwork, isRoot, needsRoot, showNetworkInSys } from "./namespace.js";

const DMZ = ["10.30.0.0/24", "fd00:30::/64"];
const ADDRESSES = "ip addr replace 10.30.0.21/24 dev eth1; ip addr replace fd00:30::21/64 dev eth1 nodad";
const DEFAULT = "ip route replace default via 10.0.0.1";

const sh = (script: string): void => void execFileSync("sh", ["-ec", script]);

describe.skipIf(!isRoot)(`a host reports the networks that it cannot reach (${needsRoot})`, () => {
  const env = createNodeEnv({ name: "routes", logLevel: "error", insecure: true });

  /** Returns a function that lets time pass, and gives the report. */
  function host(vipSubnets = DMZ): (passedMs?: number) => readonly string[] {
    let nowMs = 0;
    const network = HostNetwork.shared;
    const clock = Object.assign(Object.create(env.clock) as typeof env.clock, { nowMs: () => nowMs });
    const routes = new HostRoutes({ config: {}, network, clock, log: env.log, changed: () => undefined });
    const input = { backendInterfaces: new Set<number>(), locators: [], muxes: [], served: [], serverNics: [] };
    return (passedMs = 10_000) => {
      nowMs += passedMs;
      network.refresh();
      const { unrouted } = routes.plan({
        ...input,
        uplink: network.view.linkNamed("eth0")!,
        vipSubnets,
        needsIpv6: true,
      });
      routes.stop();
      return unrouted;
    };
  }

  beforeAll(() => {
    enterNetwork();
    showNetworkInSys();
    sh(`for n in 0 1; do ip link add eth$n up type veth peer name switch$n; ip link set switch$n up; done
        ip addr add 10.0.0.21/24 dev eth0; ${DEFAULT}; ${ADDRESSES}`);
  });

  it.each([
    ["the cable is out", "ip link set switch1 down", "ip link set switch1 up", DMZ],
    ["the link is down", "ip link set eth1 down", `ip link set eth1 up; ${ADDRESSES}`, DMZ],
    ["an address is removed", "ip addr del fd00:30::21/64 dev eth1", ADDRESSES, [DMZ[1]]],
    ["the default route is gone", "ip route del default", DEFAULT, ["0.0.0.0/0"]],
  ])("while %s", async (_, fault, repair, expected) => {
    const report = host();
    await eventually(() => expect(report()).toEqual([]));
    sh(fault);
    await eventually(() => expect(report()).toEqual(expected));
    sh(repair);
    await eventually(() => expect(report()).toEqual([]));
  });

  it("but not a route that is replaced in two steps", () => {
    const report = host();
    expect(report()).toEqual([]);
    sh("ip route del default");
    expect([report(), report(GRACE_MS - 1)]).toEqual([[], []]);
    sh(DEFAULT);
    expect(report(1)).toEqual([]);
  });

  it("and at once a subnet without a NIC, until a router leads there", () => {
    const report = host(["10.40.0.0/24"]);
    expect(report()).toEqual(["10.40.0.0/24"]);
    sh("ip route add 10.32.0.0/12 via 10.0.0.1");
    expect(report()).toEqual([]);
  });
});
