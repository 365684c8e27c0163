/** Settings of a Host Agent as operators write them, and the resulting configuration. */
import { describe, expect, it } from "vitest";
import { agentSettings, configOf } from "../../agent/settings.js";
import { type AgentConfig, listedAt } from "../../agent/config.js";
import type { IpAddress } from "../../lib/core/brands.js";
import type { Uplink } from "../../lib/linux/network/uplink.js";

const uplink: Uplink = {
  interface: "eth0",
  ownAddress: "10.0.0.5" as IpAddress,
  ownAddressIpv6: null,
  router: "10.0.0.1" as IpAddress,
  routerIpv6: null,
  mtuBytes: 1_500,
};
const common = { name: "host-1", clusterId: "0".repeat(32), managers: ["10.0.0.9:7400"], dataFolder: "data" };
const config = (settings: object): AgentConfig =>
  configOf(agentSettings.parse({ ...common, ...settings }), { uplink: () => uplink });

describe("settings of a Host Agent", () => {
  it("need only an interface's name: the server itself is the DIP", () => {
    expect(config({ io: { kind: "linux", interface: "eth0" } })).toMatchObject({
      dips: [{ tenant: "default", address: "10.0.0.5", locator: "10.0.0.5", nic: null }],
      io: { ...uplink, kind: "linux", fast: true },
    });
  });

  it("define the commands of health checks by full paths and plain names of users", () => {
    const commands = (check: object) => config({ io: { kind: "linux", interface: "eth0" }, probeCommands: { check } });
    const check = { argv: ["/usr/bin/pg_isready", "-q"], user: "postgres" };
    expect(commands(check).probeCommands).toEqual({ check });
    for (const argv of [[], ["pg_isready"]]) expect(() => commands({ argv })).toThrow("the full path of a program");
    expect(() => commands({ ...check, user: "--help" })).toThrow("is not the name of a user");
  });

  it("identify backends by their interfaces", () => {
    const dips = [{ address: "10.1.0.2", nic: "veth7", locator: "10.0.0.5" }];
    expect(config({ io: { kind: "linux", interface: "eth0" }, dips }).dips).toEqual([
      { tenant: "default", ...dips[0] },
    ]);
  });

  it("give routed backends the server's address as locator, also after it has changed", () => {
    const io = { kind: "linux", interface: "eth0" };
    const listed = { address: "172.17.0.2", routed: true, identity: "7f3a", name: "web", mac: "02:42:ac:11:00:02" };
    const routed = config({ io, dips: [listed, { address: "10.1.0.2", nic: "veth7" }] });
    expect(routed.dips[0]).toEqual({ ...listed, tenant: "default", locator: "10.0.0.5", nic: null });
    expect(listedAt(routed, "10.0.0.6" as IpAddress).map(({ locator }) => locator)).toEqual(["10.0.0.6", "10.1.0.2"]);
    expect(() => config({ io, dips: [{ ...listed, nic: "docker0" }] })).toThrow(
      "dips.0.nic: a routed backend has none",
    );
    expect(() => config({ io, dips: [{ ...listed, name: "two words" }] })).toThrow("is not ASCII without spaces");
  });

  it("keep the server itself beside the backends that are found", () => {
    const io = { kind: "linux", interface: "eth0" };
    expect(config({ io, discovery: {} })).toMatchObject({
      dips: [{ address: "10.0.0.5" }],
      discovery: { tenant: "default", networks: [], roster: null },
    });
    expect(() => config({ io, discovery: { networks: ["10.244.0.1/16"] } })).toThrow("is not a prefix");
  });

  it("of the embedded fabric are unchanged, and need an interface for each backend", () => {
    const io = { kind: "fabric", listen: "127.0.0.1:1", router: "127.0.0.1:2", vmListen: "127.0.0.1:3" };
    const dips = [{ address: "10.1.0.2", nic: "127.0.0.1:4" }];
    expect(config({ io, dips })).toMatchObject({ io, dips: [{ nic: "127.0.0.1:4", locator: "10.1.0.2" }] });
    expect(() => config({ io })).toThrow("dips: missing");
    expect(() => config({ io, dips, discovery: {} })).toThrow("discovery: needs io.kind linux");
    expect(() => config({ io, dips: [...dips, { address: "10.1.0.3" }] })).toThrow("dips.1.nic: missing");
  });
});
