import { describe, expect, it } from "vitest";
import { nameServers, networkOf, OwnDestinations } from "../../agent/kernel/network/local-destinations.js";

describe("destinations of a server's own traffic", () => {
  it.each([
    ["10.9.0.2/24", "10.9.0.0/24"],
    ["10.9.3.200/22", "10.9.0.0/22"],
    ["198.51.100.9/32", "198.51.100.9/32"],
    ["10.9.0.2/0", "0.0.0.0/0"],
    ["2001:db8:1:2:3::4/64", "2001:db8:1:2::/64"],
    ["fd00::ffff/121", "fd00::ff80/121"],
    ["10.9.0.2", null],
    ["somewhere/24", null],
  ])("%s is in %s", (address, network) => {
    expect(networkOf(address)).toBe(network);
  });

  it("finds name servers among other lines, and skips comments", () => {
    const text =
      "# nameserver 192.0.2.1\nsearch example.org\nnameserver 192.0.2.53\n nameserver 2001:db8::53\noptions rotate\n";
    expect(nameServers(text)).toEqual(["192.0.2.53", "2001:db8::53"]);
  });

  it("include loopback, links and hosts by address, and no unknown names", async () => {
    const found = await new OwnDestinations(["198.51.100.77", "2001:db8::77", "no such name"]).find();
    expect([...found]).toEqual(
      expect.arrayContaining(["127.0.0.0/8", "169.254.0.0/16", "fe80::/10", "198.51.100.77/32", "2001:db8::77/128"]),
    );
    expect([...found].filter((prefix) => prefix.includes("no such"))).toEqual([]);
  });
});
