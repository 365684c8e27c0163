import { describe, expect, it } from "vitest";
import { canonicalName } from "../../../lib/documents/dns-name.js";
import { dnsConfigOf, dnsSettings } from "../../../manager/dns/settings.js";
import { SETTINGS } from "./questions.js";

describe("names of zones", () => {
  it.each([
    ["LB.Example.COM.", "lb.example.com"],
    ["Español.example.com", "xn--espaol-zwa.example.com"],
    ["例え。jp", "xn--r8jz45g.jp"],
    ["_sip.example.com", "_sip.example.com"],
    ["xn--espaol-zwa.example.com", "xn--espaol-zwa.example.com"],
  ])("%s is %s", (text, name) => expect(canonicalName(text)).toBe(name));

  it.each(["", ".", "a..com", "-a.com", "a-.com", "a b.com", "%41.com", "192.0.2.1", `${"a".repeat(64)}.com`, "*.com"])(
    "%j is no name",
    (text) => expect(canonicalName(text)).toBeNull(),
  );

  it("has at most 253 characters", () => {
    const labels = Array.from({ length: 4 }, () => "a".repeat(62)).join(".");
    expect(canonicalName(`${labels}.b`)).not.toBeNull();
    expect(canonicalName(`${labels}.bcd`)).toBeNull();
  });
});

describe("the setting dns", () => {
  const problems = (changes: object): readonly string[] => {
    const { error } = dnsSettings.safeParse({ ...SETTINGS, ...changes });
    return (error?.issues ?? []).map(({ path, message }) => `${path.join(".")}: ${message}`);
  };
  const here = { name: "ns1.west.example.com", addresses: ["192.0.2.1"] };

  it("gives the zones, with the contact as a name", () => {
    const config = dnsConfigOf(dnsSettings.parse({ ...SETTINGS, zone: "West.Example.com." }));
    expect(config.zones.map(({ name }) => name)).toEqual(["west.example.com", "global.example.com"]);
    expect(config.zones[0]?.contact).toBe("dns\\.admin.example.com");
    expect(problems({})).toEqual([]);
  });

  it("says what is wrong", () => {
    expect(problems({ zone: "example" })).toEqual([
      'zone: "example" is not a complete domain name, as in lb.example.com',
    ]);
    expect(problems({ zone: `${"a.".repeat(62)}com` })).toContain("zone: is longer than 125 characters");
    expect(problems({ nameServers: [] })).toHaveLength(1);
    expect(problems({ nameServers: [{ name: here.name }] })).toEqual([
      "nameServers.0.addresses: ns1.west.example.com is in the zone itself, and needs its addresses",
    ]);
    expect(problems({ nameServers: [here, { name: "ns.example.net", addresses: ["192.0.2.1"] }] })).toEqual([
      "nameServers.1.addresses: ns.example.net is outside the zone west.example.com; leave its addresses out",
    ]);
    expect(problems({ global: { zone: "a.west.example.com", nameServers: [{ name: "ns.example.net" }] } })).toEqual([
      "global.zone: a.west.example.com and west.example.com must not lie in each other",
    ]);
    expect(problems({ contact: "nobody" })).toEqual(["contact: is not an email address"]);
    expect(problems({ recursion: true })).toHaveLength(1);
  });
});
