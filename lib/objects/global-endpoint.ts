/**
 * GlobalEndpoint: one DNS name for a service that runs in several regions. Every region applies the same object and
 * checks all regional endpoints by itself, so a region that is cut off goes on answering.
 */
import { LEVEL_OF } from "../core/feature-level.js";
import type { Definition } from "./definition.js";
import { choice, dnsName, host, integer, list, name, numberChoice, record, seconds, type ValueOf } from "./fields.js";
import { expectedStatus, hostHeader, requestPath } from "./http-request.js";
import type { Complain } from "./problems.js";
import { fieldOf, findTwins, isMapping } from "./unchecked.js";

const ENDPOINTS_MAX = 16;
const CHECKS_MAX = 4;

const check = record(
  "a mapping with protocol and port",
  {
    protocol: choice("a protocol of a check", ["tcp", "http", "https"], {
      description:
        "Kind of check: a connection, or a GET request. Redirects are not followed; certificates are not verified.",
    }),
    address: host({
      mayBeLocal: true, // the Managers' settings allow or forbid local addresses
      absent: "",
      description:
        "IP address or host name that is checked, such as that of a database. Left out: that of the endpoint.",
    }),
    port: integer("a port", 1, 65_535, { description: "Port that is checked, 1 to 65535." }),
    path: requestPath,
    host: hostHeader("http, https: the Host header, and the server name of TLS. Left out: the checked address."),
    expectedStatus,
  },
  {
    needs: (["path", "host", "expectedStatus"] as const).map((field) => ({
      field,
      what: "protocol http or https",
      isMet: ({ protocol }) => protocol !== "tcp",
    })),
  },
);

const checks = (description: string) =>
  list("checks", check, { max: CHECKS_MAX, default: [], description: `${description}; at most ${CHECKS_MAX}.` });

const endpoint = record("a mapping with name and address", {
  name: name("name the endpoint, for example after its region", { description: "Name, unique in the object." }),
  address: host({
    mayBeLocal: false,
    description:
      "IP address, or host name that is answered as an alias (CNAME). For a Vip of the site itself, the health of its pools counts, too.",
  }),
  priority: integer("a priority", 1, 1_000, {
    default: 100,
    description: "With routing priority, the lowest number that is up is answered, 1 to 1000.",
  }),
  weight: integer("a weight", 1, 1_000, {
    default: 100,
    description: "With routing weight, the share of the answers, 1 to 1000.",
  }),
  adminState: choice("a state", ["none", "up", "down"], {
    default: "none",
    description: "up or down overrides the checks; none: the checks decide.",
  }),
  checks: checks("Further checks of this endpoint, such as one of its database"),
});

const spec = record(
  "a mapping with dnsName and endpoints",
  {
    dnsName: dnsName({ description: "Full DNS name of the service, unique in the site." }),
    ttlSeconds: seconds(1, 86_400, {
      default: 60,
      description: "Time for which resolvers may keep an answer, 1 to 86400 seconds.",
    }),
    routing: choice("a kind of routing", ["priority", "weight", "roundTrip"], {
      default: "priority",
      description:
        "Choice among the endpoints that are up: by priority, by weight, or the one with the lowest round trip from this site.",
    }),
    intervalSeconds: numberChoice("an interval", [10, 30], {
      default: 30,
      description: "Time between two checks, 10 or 30 seconds. An endpoint changes at most once in this time.",
    }),
    toleratedFailures: integer("a count", 0, 9, {
      default: 3,
      description: "Failed checks in a row after which an endpoint is still up, 0 to 9.",
    }),
    timeoutSeconds: seconds(1, 9, { default: 5, description: "A check that takes longer has failed, 1 to 9 seconds." }),
    recoverySeconds: seconds(0, 86_400, {
      default: 0,
      description: "Time for which the checks must pass before an endpoint is up again, 0 to 86400 seconds.",
    }),
    allDown: choice("an action", ["failOpen", "noAnswer"], {
      default: "failOpen",
      description: "When no endpoint is up: answer as if all were up, or without addresses.",
    }),
    checks: checks("Checks of every endpoint, which must all pass"),
    endpoints: list("endpoints", endpoint, {
      ifEmpty: "empty; list at least one endpoint",
      max: ENDPOINTS_MAX,
      check: checkNames,
      description: `The service in each region; at most ${ENDPOINTS_MAX}.`,
    }),
  },
  {
    check: checkAliases,
    needs: [
      { field: "endpoints.priority", what: "routing priority", isMet: ({ routing }) => routing === "priority" },
      { field: "endpoints.weight", what: "routing weight", isMet: ({ routing }) => routing === "weight" },
      {
        field: "timeoutSeconds",
        what: "checks",
        isMet: (all) => [all, ...all.endpoints].some(({ checks }) => checks.length > 0),
      },
    ],
  },
);

export type EndpointCheck = ValueOf<typeof check>;
export type RegionalEndpoint = ValueOf<typeof endpoint>;
export type GlobalEndpointSpec = ValueOf<typeof spec>;

export const GLOBAL_ENDPOINT: Definition<GlobalEndpointSpec> = {
  description:
    "One DNS name for a service in several regions, answered with the best endpoint that is up. Needs feature level 4 of the cluster.",
  level: LEVEL_OF.regions,
  aliases: ["ge"],
  spec,
  columns: {
    "DNS-NAME": ({ dnsName }) => dnsName,
    ROUTING: ({ routing }) => routing,
    UP: (_, { endpoints }) => `${endpoints.filter(({ health }) => health === "up").length}/${endpoints.length}`,
    ANSWER: (_, { endpoints }) => {
      const names = endpoints.filter(({ answered }) => answered).map(({ name }) => name);
      return names.length > 0 ? names : "none";
    },
  },
  wideColumns: { ENDPOINTS: (_, { endpoints }) => endpoints.map(({ name, health }) => `${name}:${health}`) },
};

function checkNames(endpoints: unknown, complain: Complain): void {
  findTwins(
    endpoints,
    (endpoint) => fieldOf(endpoint, "name"),
    ({ at, first, identity }) => complain([at, "name"], `${identity} is the name of spec.endpoints[${first}] already`),
  );
}

function checkAliases(service: unknown, complain: Complain): void {
  const { endpoints, dnsName } = isMapping(service) ? service : {};
  if (!Array.isArray(endpoints)) return;
  endpoints.forEach((endpoint: unknown, at) => {
    if (fieldOf(endpoint, "address") === dnsName)
      complain(["endpoints", at, "address"], "it is dnsName itself; name the endpoint's own address");
  });
}
