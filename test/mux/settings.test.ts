/** Settings of a MUX as operators write them, and the resulting configuration. */
import { describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Uplink } from "../../lib/linux/network/uplink.js";
import type { MuxConfig } from "../../mux/config.js";
import { configOf, muxSettings } from "../../mux/settings.js";
import { readSettings } from "../../lib/settings/settings.js";

const uplink: Uplink = {
  interface: "eth0",
  ownAddress: "10.0.0.5" as IpAddress,
  ownAddressIpv6: "fd00::5" as IpAddress,
  router: "10.0.0.1" as IpAddress,
  routerIpv6: null,
  mtuBytes: 1_500,
};
const common = { name: "mux-1", clusterId: "0".repeat(32), managers: ["10.0.0.9:7400"] };
const xdp = { ...common, io: { kind: "xdp", interface: "eth0" } };
const bgp = { kind: "bgp", asn: 64_513, routers: [{ asn: 64_512 }] };

function config(settings: object, files: Readonly<Record<string, string>> = {}): MuxConfig {
  const argv = Object.entries(settings).flatMap(([key, value]) => [
    `--${key}`,
    typeof value === "string" ? value : JSON.stringify(value),
  ]);
  return configOf(readSettings(muxSettings, { argv, env: {} }), {
    uplink: () => uplink,
    read: (file) => {
      const text = files[file];
      if (text === undefined) throw new AnantaError("INVALID_ARGUMENT", `cannot read ${file}`);
      return text;
    },
  });
}

describe("settings of a MUX", () => {
  it("need only an interface's name and how routers learn of VIPs", () => {
    expect(config({ ...xdp, routes: bgp })).toMatchObject({
      address: "10.0.0.5",
      addressIpv6: "fd00::5",
      io: { ...uplink, kind: "xdp", fast: true, hook: "auto" },
      routes: {
        kind: "bgp",
        asn: 64_513,
        holdTimeSeconds: 9,
        routers: [{ address: "10.0.0.1", asn: 64_512, password: null }],
      },
    });
  });

  it("override the system's values", () => {
    const settings = { ...xdp, address: "10.7.7.7", addressIpv6: null, routes: { kind: "static" } };
    expect(config(settings)).toMatchObject({ address: "10.7.7.7", addressIpv6: null, routes: { kind: "static" } });
  });

  it("may name a file with the password, without its last line end", () => {
    const routes = { ...bgp, routers: [{ asn: 64_512, passwordFile: "/etc/ananta/bgp" }] };
    expect(config({ ...xdp, routes }, { "/etc/ananta/bgp": "s3cret\n" }).routes).toMatchObject({
      routers: [{ password: "s3cret" }],
    });
    expect(() => config({ ...xdp, routes }, { "/etc/ananta/bgp": "\n" })).toThrow("is not 1 to 80 bytes long");
    expect(() => config({ ...xdp, routes })).toThrow("cannot read /etc/ananta/bgp");
  });

  it("of the embedded fabric are unchanged", () => {
    const io = { kind: "fabric", listen: "127.0.0.1:9001", router: "127.0.0.1:9002" };
    expect(config({ ...common, address: "10.0.0.5", io })).toMatchObject({
      address: "10.0.0.5",
      addressIpv6: null,
      io,
    });
    expect(() => config({ ...common, io })).toThrow("address: missing");
    expect(() => config({ ...common, address: "10.0.0.5", io, routes: bgp })).toThrow("routes: leave it out");
  });

  it.each([
    { wrong: "no routes", settings: xdp, says: "routes: missing; say how routers learn of VIPs" },
    {
      wrong: "two passwords",
      settings: { ...xdp, routes: { ...bgp, routers: [{ asn: 1, password: "a", passwordFile: "b" }] } },
      says: "has password and passwordFile; keep one",
    },
    {
      wrong: "a community that is none",
      settings: { ...xdp, routes: { ...bgp, communities: ["65536:1"] } },
      says: "is not a community; write it as in 65000:100",
    },
    {
      wrong: "an interface that cannot be one",
      settings: { ...common, io: { kind: "xdp", interface: "a name with spaces" }, routes: bgp },
      says: "is not the name of a network interface",
    },
  ])("with $wrong are refused", ({ settings, says }) => {
    expect(() => config(settings)).toThrow(says);
  });
});
