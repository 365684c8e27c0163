/** Schema of the spec of a GlobalEndpoint; see `schema`. */
import { z } from "zod";
import { parseIpAddress, unusableAddress } from "../../../lib/core/address.js";
import { canonicalName } from "../../dns/dns-name.js";
import type { GlobalEndpointSpec } from "../../state/regions/global-endpoint.js";
import { show } from "./schema-messages.js";
import { expectedStatus, requestPath } from "./schema-pool.js";
import {
  always,
  atMost,
  choice,
  error,
  fieldOf,
  findTwins,
  integer,
  isMapping,
  list,
  mapping,
  name,
  port,
  shortText,
} from "./schema-values.js";

const ENDPOINTS_MAX = 16;
const CHECKS_MAX = 4;

const NAME_RIGHT = "write it in full, as in shop.example.com";
const nameOption = error((input) => `${show(input)} is not a DNS name; ${NAME_RIGHT}`, NAME_RIGHT);

/** Canonical form of a complete name; null: it is none. */
function canonicalDnsName(text: string): string | null {
  const name = canonicalName(text);
  return name?.includes(".") === true ? name : null;
}

/** Address or host name. `isChecked`: its own machine may be checked, where the settings allow it. */
function target(isChecked: boolean) {
  const right = "use an IP address or a full host name";
  const say = (input: unknown): string => {
    const why = typeof input === "string" ? unusableAddress(input) : null;
    return why === null
      ? `${show(input)} is not an address or host name; ${right}`
      : `${show(input)} is ${why}; ${right}`;
  };
  const canonical = (text: string): string | null => parseIpAddress(text) ?? canonicalDnsName(text);
  return z
    .string(error(say, right))
    .refine((text) => canonical(text) !== null && (isChecked || unusableAddress(text) === null), error(say, right))
    .transform((text) => canonical(text) ?? text);
}

const check = z.strictObject(
  {
    protocol: choice(["tcp", "http", "https"], "a protocol of a check").describe(
      "Kind of check: a connection, or a GET request. Redirects are not followed; certificates are not verified.",
    ),
    address: target(true)
      .optional()
      .describe("IP address or host name that is checked, such as that of a database. Left out: that of the endpoint."),
    port: port().describe("Port that is checked, 1 to 65535."),
    path: requestPath,
    host: shortText("a host name", 253, /^[A-Za-z0-9.:-]*$/, "use letters, digits, dots and hyphens")
      .default("")
      .describe("http, https: the Host header, and the server name of TLS. Left out: the checked address."),
    expectedStatus,
  },
  mapping("a mapping with protocol and port"),
);

const checks = z.array(check, list("checks")).max(CHECKS_MAX, atMost(CHECKS_MAX, "checks")).default([]);

const endpoint = z.strictObject(
  {
    name: name("name the endpoint, for example after its region").describe("Name, unique in the object."),
    address: target(false).describe(
      "IP address, or host name that is answered as an alias (CNAME). For a Vip of the site itself, the health of its pools counts, too.",
    ),
    priority: integer("a priority", "use 1 to 1000", 1, 1_000)
      .default(100)
      .describe("With routing priority, the lowest number that is up is answered, 1 to 1000."),
    weight: integer("a weight", "use 1 to 1000", 1, 1_000)
      .default(100)
      .describe("With routing weight, the share of the answers, 1 to 1000."),
    adminState: choice(["none", "up", "down"], "a state")
      .default("none")
      .describe("up or down overrides the checks; none: the checks decide."),
    checks: checks.describe(`Further checks of this endpoint, such as one of its database; at most ${CHECKS_MAX}.`),
  },
  mapping("a mapping with name and address"),
);

export const globalEndpointSpec = z
  .strictObject(
    {
      dnsName: z
        .string(nameOption)
        .refine((text) => canonicalDnsName(text) !== null, nameOption)
        .transform((text) => canonicalDnsName(text) ?? text)
        .describe("Full DNS name of the service, unique in the site."),
      ttlSeconds: integer("a time in seconds", "use 1 to 86400", 1, 86_400)
        .default(60)
        .describe("Time for which resolvers may keep an answer, 1 to 86400 seconds."),
      routing: choice(["priority", "weight", "roundTrip"], "a kind of routing")
        .default("priority")
        .describe(
          "Choice among the endpoints that are up: by priority, by weight, or the one with the lowest round trip from this site.",
        ),
      intervalSeconds: z
        .union(
          [z.literal(10), z.literal(30)],
          error((input) => `${show(input)} is not an interval; use 10 or 30`, "use 10 or 30"),
        )
        .default(30)
        .describe("Time between two checks, 10 or 30 seconds. An endpoint changes at most once in this time."),
      toleratedFailures: integer("a count", "use 0 to 9", 0, 9)
        .default(3)
        .describe("Failed checks in a row after which an endpoint is still up, 0 to 9."),
      timeoutSeconds: integer("a time in seconds", "use 1 to 9", 1, 9)
        .default(5)
        .describe("A check that takes longer has failed, 1 to 9 seconds."),
      recoverySeconds: integer("a time in seconds", "use 0 to 86400", 0, 86_400)
        .default(0)
        .describe("Time for which the checks must pass before an endpoint is up again, 0 to 86400 seconds."),
      allDown: choice(["failOpen", "noAnswer"], "an action")
        .default("failOpen")
        .describe("When no endpoint is up: answer as if all were up, or without addresses."),
      checks: checks.describe(`Checks of every endpoint, which must all pass; at most ${CHECKS_MAX}.`),
      endpoints: z
        .array(endpoint, list("endpoints"))
        .min(1, { error: () => "empty; list at least one endpoint" })
        .max(ENDPOINTS_MAX, atMost(ENDPOINTS_MAX, "endpoints"))
        .superRefine((value: unknown, context) => {
          findTwins(
            value,
            (item) => fieldOf(item, "name"),
            ({ at, first, identity }) => {
              const message = `${identity} is the name of spec.endpoints[${first}] already`;
              context.addIssue({ code: "custom", path: [at, "name"], message });
            },
          );
        }, always())
        .describe(`The service in each region; at most ${ENDPOINTS_MAX}.`),
    },
    mapping("a mapping with dnsName and endpoints"),
  )
  .superRefine((value: unknown, context) => {
    if (!isMapping(value) || !Array.isArray(value["endpoints"])) return;
    value["endpoints"].forEach((item: unknown, at) => {
      if (fieldOf(item, "address") !== value["dnsName"]) return;
      const message = "it is dnsName itself; name the endpoint's own address";
      context.addIssue({ code: "custom", path: ["endpoints", at, "address"], message });
    });
  }, always());

export function globalEndpointSpecOf(parsed: z.output<typeof globalEndpointSpec>): GlobalEndpointSpec {
  const ofCheck = (one: z.output<typeof check>) => ({ ...one, address: one.address ?? "" });
  return {
    ...parsed,
    checks: parsed.checks.map(ofCheck),
    endpoints: parsed.endpoints.map((one) => ({ ...one, checks: one.checks.map(ofCheck) })),
  };
}
