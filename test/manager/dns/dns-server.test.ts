import { describe, expect, it } from "vitest";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { NameAnswer } from "../../../manager/dns/name-source.js";
import { FixedNames } from "./fixed-names.js";
import { ask, dnsServer, opt, queryFor, text } from "./questions.js";

const at = (...addresses: readonly string[]): NameAnswer => ({
  ttlSeconds: 60,
  records: addresses.map((address) => ({ address: address as IpAddress })),
});
const alias = (hostName: string): NameAnswer => ({ ttlSeconds: 30, records: [{ hostName }] });

const names = new FixedNames({
  "web.shop.west.example.com": at("203.0.113.10"),
  "both.shop.west.example.com": at("203.0.113.11", "2001:db8::11", "203.0.113.12"),
  "sql.global.example.com": alias("web.shop.west.example.com"),
  "far.global.example.com": alias("sql.east.example.net"),
  "gone.global.example.com": alias("no-such.west.example.com"),
  "loop.global.example.com": alias("loop.global.example.com"),
  "down.global.example.com": at(),
  "outside.example.org": at("203.0.113.99"),
});
const server = dnsServer(names);
const SOA = "west.example.com 60 SOA 300";

describe("answers", () => {
  it("has the addresses of the asked family, and the SOA record where there is none", () => {
    const found = ask(server, "both.shop.west.example.com");
    expect(text(found.answers)).toEqual([
      "both.shop.west.example.com 60 A 203.0.113.11",
      "both.shop.west.example.com 60 A 203.0.113.12",
    ]);
    expect([found.rcode, found.flag_aa, found.id]).toEqual(["NOERROR", true, 4_711]);
    expect(text(ask(server, "both.shop.west.example.com", "AAAA").answers)).toEqual([
      "both.shop.west.example.com 60 AAAA 2001:db8::11",
    ]);
    for (const type of ["AAAA", "MX", "TXT", "DS"]) {
      const none = ask(server, "web.shop.west.example.com", type);
      expect([none.rcode, text(none.answers), text(none.authorities)]).toEqual(["NOERROR", [], [SOA]]);
    }
  });

  it("follows an alias within the zones, and ends at their border", () => {
    expect(text(ask(server, "sql.global.example.com").answers)).toEqual([
      "sql.global.example.com 30 CNAME web.shop.west.example.com",
      "web.shop.west.example.com 60 A 203.0.113.10",
    ]);
    const noAddress = ask(server, "sql.global.example.com", "AAAA");
    expect([noAddress.answers?.length, text(noAddress.authorities)]).toEqual([1, [SOA]]);
    expect(text(ask(server, "sql.global.example.com", "MX").answers)).toHaveLength(1);
    expect(text(ask(server, "far.global.example.com").answers)).toEqual([
      "far.global.example.com 30 CNAME sql.east.example.net",
    ]);
    const gone = ask(server, "gone.global.example.com");
    expect([gone.rcode, gone.answers?.length, gone.authorities?.length]).toEqual(["NXDOMAIN", 1, 1]);
    expect(ask(server, "loop.global.example.com").answers?.length).toBe(8);
  });

  it("says how long resolvers may remember that something does not exist (RFC 2308)", () => {
    const missing = ask(server, "no.shop.west.example.com");
    expect([missing.rcode, missing.flag_aa, text(missing.authorities)]).toEqual([
      "NXDOMAIN",
      true,
      ["west.example.com 300 SOA 300"],
    ]);
    // An endpoint without a living region comes back soon, so its absence is remembered for its own TTL.
    expect(text(ask(server, "down.global.example.com").authorities)).toEqual(["global.example.com 60 SOA 300"]);
  });

  it("knows names that only have names below them (RFC 8020)", () => {
    expect(ask(server, "shop.west.example.com").rcode).toBe("NOERROR");
    expect(ask(server, "hop.west.example.com").rcode).toBe("NXDOMAIN");
  });

  it("has what checkers of a parent zone ask for", () => {
    const servers = ask(server, "west.example.com", "NS");
    expect(text(servers.answers).map((line) => line.split(" ").at(-1))).toEqual([
      "ns1.west.example.com",
      "ns.example.net",
    ]);
    expect(text(servers.additionals)).toEqual([
      "ns1.west.example.com 3600 A 192.0.2.1",
      "ns1.west.example.com 3600 AAAA 2001:db8::1",
    ]);
    expect(text(ask(server, "ns1.west.example.com").answers)).toEqual(["ns1.west.example.com 3600 A 192.0.2.1"]);
    const [soa] = ask(server, "west.example.com", "SOA").answers ?? [];
    expect(soa).toMatchObject({ data: { mname: "ns1.west.example.com", rname: "dns\\.admin.example.com", serial: 1 } });
    expect(text(ask(server, "west.example.com", "A").authorities)).toHaveLength(1);
  });

  it("answers ANY with one record set (RFC 8482)", () => {
    expect(text(ask(server, "both.shop.west.example.com", "ANY").answers)).toHaveLength(2);
    expect(text(ask(server, "west.example.com", "ANY").answers)).toEqual(["west.example.com 3600 SOA 300"]);
    expect(text(ask(server, "sql.global.example.com", "ANY").answers)).toHaveLength(1);
  });

  it("refuses other names, zone transfers and other classes", () => {
    for (const name of ["example.com", "outside.example.org", "xwest.example.com", "."]) {
      const refused = ask(server, name);
      expect([name, refused.rcode, refused.flag_aa, refused.answers?.length]).toEqual([name, "REFUSED", false, 0]);
    }
    expect(ask(server, "west.example.com", "AXFR").rcode).toBe("REFUSED");
    const chaos = queryFor("version.bind", "TXT", { questions: [{ name: "version.bind", type: "TXT", class: "CH" }] });
    expect(server.answer(chaos, "198.51.100.7", "udp")?.readUInt16BE(2)).toBe(0x8005);
  });

  it("keeps the case of the question's letters (0x20)", () => {
    const query = queryFor("wEb.ShOp.WEST.eXample.cOM");
    const response = server.answer(query, "198.51.100.7", "udp");
    expect(response?.subarray(12, query.length)).toEqual(query.subarray(12));
    expect(text(ask(server, "wEb.ShOp.WEST.eXample.cOM").answers)).toEqual([
      "wEb.ShOp.WEST.eXample.cOM 60 A 203.0.113.10",
    ]);
  });
});

describe("changes", () => {
  it("appear in the next answer, and other answers stay", () => {
    const source = new FixedNames({ "a.west.example.com": at("203.0.113.1") });
    const changing = dnsServer(source);
    expect(text(ask(changing, "a.west.example.com").answers)).toEqual(["a.west.example.com 60 A 203.0.113.1"]);
    source.set("a.west.example.com", at("203.0.113.2"));
    source.set("x.y.west.example.com", at("203.0.113.3"));
    expect(text(ask(changing, "a.west.example.com").answers)).toEqual(["a.west.example.com 60 A 203.0.113.2"]);
    expect(ask(changing, "y.west.example.com").rcode).toBe("NOERROR");
    source.set("a.west.example.com", null);
    expect(ask(changing, "a.west.example.com").rcode).toBe("NXDOMAIN");
  });

  it("a replica without the newest state answers SERVFAIL, so that resolvers ask another one", () => {
    let isReady = false;
    const starting = dnsServer(names, { isReady: () => isReady });
    expect(ask(starting, "web.shop.west.example.com").rcode).toBe("SERVFAIL");
    isReady = true;
    expect(ask(starting, "web.shop.west.example.com").rcode).toBe("NOERROR");
  });

  it("weights share out the queries", () => {
    const weighted = (records: NameAnswer["records"], weights: readonly number[]) =>
      dnsServer(new FixedNames({ "w.global.example.com": { ttlSeconds: 10, records, weights } }));
    const count = (asked: ReturnType<typeof dnsServer>, type: string): Record<string, number> => {
      const counts: Record<string, number> = {};
      for (let query = 0; query < 1_000; query++) {
        const [line = "none"] = text(ask(asked, "w.global.example.com", type).answers);
        const value = line.split(" ").at(-1) ?? "";
        counts[value] = (counts[value] ?? 0) + 1;
      }
      return counts;
    };
    const mixed = weighted([...at("203.0.113.1", "2001:db8::1").records, { hostName: "east.example.net" }], [1, 5, 3]);
    const ipv4 = count(mixed, "A");
    expect(Object.keys(ipv4).sort()).toEqual(["203.0.113.1", "east.example.net"]);
    // An alias has its own share of all weights, whichever addresses there are of the type.
    const few = weighted([...at("203.0.113.1").records, { hostName: "east.example.net" }], [2, 1]);
    for (const counts of [ipv4, count(mixed, "AAAA"), count(few, "AAAA")]) {
      expect(counts["east.example.net"]).toBeGreaterThan(250);
      expect(counts["east.example.net"]).toBeLessThan(420);
    }
    const equal = { ttlSeconds: 10, records: [...at("203.0.113.1").records, { hostName: "east.example.net" }] };
    expect(count(dnsServer(new FixedNames({ "w.global.example.com": equal })), "AAAA")).toEqual({ none: 1_000 });
    expect(count(weighted(at("203.0.113.1").records, [1]), "AAAA")).toEqual({ none: 1_000 });
  });
});

describe("EDNS and truncation", () => {
  const many = dnsServer(
    new FixedNames({
      "many.west.example.com": at(...Array.from({ length: 100 }, (_, host) => `203.0.113.${host}`)),
      "some.west.example.com": at(...Array.from({ length: 40 }, (_, host) => `203.0.113.${host}`)),
    }),
  );

  it("has an OPT record only if the query has one, with its DO flag", () => {
    expect(ask(server, "web.shop.west.example.com").additionals).toEqual([]);
    const [found] =
      ask(server, "web.shop.west.example.com", "A", { additionals: [opt({ flags: 0x8000 })] }).additionals ?? [];
    expect(found).toMatchObject({ type: "OPT", udpPayloadSize: 1_232, ednsVersion: 0, flag_do: true, options: [] });
  });

  it("ignores the client's subnet and unknown options", () => {
    const options = [
      { code: "CLIENT_SUBNET", ip: "198.51.100.0", sourcePrefixLength: 24 },
      { code: 65_001, data: Buffer.from("x") },
    ];
    const found = ask(server, "web.shop.west.example.com", "A", { additionals: [opt({ options })] });
    expect([found.rcode, found.answers?.length]).toEqual(["NOERROR", 1]);
    expect(found.additionals).toMatchObject([{ options: [] }]);
  });

  it("refuses other versions of EDNS with BADVERS", () => {
    const found = ask(server, "web.shop.west.example.com", "A", { additionals: [opt({ ednsVersion: 1 })] });
    expect(found.additionals).toMatchObject([{ extendedRcode: 1, ednsVersion: 0 }]);
    expect([found.rcode, found.answers?.length]).toEqual(["NOERROR", 0]);
  });

  it("truncates what the sender cannot receive over UDP, and sends all of it over TCP", () => {
    const isCut = (name: string, udpPayloadSize: number | null): boolean => {
      const more = udpPayloadSize === null ? {} : { additionals: [opt({ udpPayloadSize })] };
      const { flag_tc: isTruncated, answers = [] } = ask(many, name, "A", more);
      expect(answers.length === 0).toBe(isTruncated);
      return isTruncated;
    };
    expect(isCut("some.west.example.com", null)).toBe(true);
    expect(isCut("some.west.example.com", 100)).toBe(true);
    expect(isCut("some.west.example.com", 1_232)).toBe(false);
    expect(isCut("many.west.example.com", 65_535)).toBe(true);
    const whole = many.answer(queryFor("many.west.example.com"), "198.51.100.7", "tcp");
    expect(whole?.readUInt16BE(6)).toBe(100);
  });

  it("leaves out addresses of name servers before it truncates (RFC 2181 §9)", () => {
    const nameServers = Array.from({ length: 8 }, (_, at) => ({
      name: `ns${at}.west.example.com`,
      addresses: [`192.0.2.${at + 1}`, `2001:db8::${at + 1}`],
    }));
    const withMany = dnsServer(names, { settings: { nameServers } });
    const plain = ask(withMany, "west.example.com", "NS");
    expect([plain.flag_tc, plain.answers?.length, plain.additionals?.length]).toEqual([false, 8, 0]);
    const edns = ask(withMany, "west.example.com", "NS", { additionals: [opt()] });
    expect([edns.flag_tc, edns.answers?.length, edns.additionals?.length]).toEqual([false, 8, 17]);
  });
});
