/** Names of global endpoints, as the DNS server answers them. */
import { expect, it } from "vitest";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import { GlobalNames } from "../../../manager/regions/global-names.js";
import { Site } from "../state/fixture.js";
import { nameSourceContract } from "./name-source-contract.js";
import { ask, dnsServer, text } from "./questions.js";

const WEST = "203.0.113.10";
const EAST = "east.example.net";

function siteWithShop() {
  const site = new Site();
  site.bootstrap();
  site.ok("none", { kind: "raise-level", level: FEATURE_LEVEL_MAX });
  const apply = (name: string, spec: object = {}): void => {
    const endpoints = [
      { name: "west", address: WEST, priority: 50 },
      { name: "east", address: EAST, priority: 1_000 },
    ];
    const document = { apiVersion: "ananta/v1", kind: "GlobalEndpoint", metadata: { name } };
    const dnsName = `${name}.global.example.com`;
    const checked = validateDocument({ ...document, spec: { dnsName, ttlSeconds: 10, endpoints, ...spec } });
    if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
    site.configure(checked.ok);
  };
  apply("shop");
  return { site, source: new GlobalNames(site.machine), apply };
}

nameSourceContract("global endpoints", () => {
  const { source, apply } = siteWithShop();
  return { source, change: () => apply("other") };
});

it("the next answer follows a failed check, and an endpoint that is down has no answer if so configured", () => {
  const { site, source, apply } = siteWithShop();
  const server = dnsServer(source);
  const answers = (): readonly string[] => text(ask(server, "shop.global.example.com").answers);
  const fail = (endpoint: string): void => {
    const result = { tenant: "default", name: "shop", endpoint, passes: false, reason: "refused", roundTripMs: 0 };
    site.ok("none", { kind: "report-endpoints", results: [result] });
  };
  expect(answers()).toEqual([`shop.global.example.com 10 A ${WEST}`]);
  fail("west");
  expect(answers()).toEqual([`shop.global.example.com 10 CNAME ${EAST}`]);
  fail("east");
  expect(answers()).toEqual([`shop.global.example.com 10 A ${WEST}`]); // as if all were up
  apply("shop", { allDown: "noAnswer" });
  const none = ask(server, "shop.global.example.com");
  expect([none.rcode, text(none.authorities)]).toEqual(["NOERROR", ["global.example.com 10 SOA 300"]]);
});
