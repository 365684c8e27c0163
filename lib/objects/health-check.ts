/** The health check of a BackendPool. */
import { LEVEL_OF } from "../core/feature-level.js";
import {
  HEALTH_CHECK_PROTOCOL_NAMES,
  HEALTH_CHECK_PROTOCOLS,
  type HealthCheckProtocol,
  usedSettings,
} from "../core/health-check-protocols.js";
import {
  choice,
  type Field,
  flag,
  integer,
  name,
  type Need,
  port,
  record,
  seconds,
  since,
  text,
  type ValueOf,
} from "./fields.js";
import { expectedStatus, hostHeader, requestPath } from "./http-request.js";
import { alternatives, type Complain } from "./problems.js";
import { isMapping } from "./unchecked.js";

const payload = (description: string) =>
  text("a payload", {
    lengthMax: 512,
    pattern: /^([0-9a-f]{2})*$/,
    advice: "write bytes as pairs of hex digits, at most 256 bytes",
    default: "",
    description,
  });

const textPayload = (description: string) =>
  text("a text", {
    lengthMax: 256,
    advice: "use at most 256 characters",
    takesNumbers: true,
    description,
    default: "",
  });

/** Marks a field as added at feature level `serviceProbes`, and says so in its description. */
const later = <Of extends Field>(field: Of) =>
  since(LEVEL_OF.serviceProbes, {
    ...field,
    description: `${field.description ?? ""} Needs feature level ${LEVEL_OF.serviceProbes} of the cluster.`,
  });

const QUERY_TYPES = ["A", "AAAA", "CNAME", "MX", "NS", "PTR", "SOA", "SRV", "TXT"] as const;

/** Conditions for the "has no effect" warnings about fields that only some protocols use. */
const PROTOCOL_NEEDS = [
  ...new Set(HEALTH_CHECK_PROTOCOL_NAMES.flatMap((name) => HEALTH_CHECK_PROTOCOLS[name].uses)),
].flatMap((field): Need<{ readonly protocol: HealthCheckProtocol }, typeof field>[] => {
  const users = HEALTH_CHECK_PROTOCOL_NAMES.filter((name) => HEALTH_CHECK_PROTOCOLS[name].uses.includes(field));
  return [
    { field, what: `protocol ${alternatives(users)}`, isMet: ({ protocol }) => users.includes(protocol) },
    {
      field,
      what: `feature level ${LEVEL_OF.serviceProbes} of the cluster with this protocol`,
      isMet: ({ protocol }, { level }) => usedSettings(protocol, level).includes(field),
    },
  ];
});

export const probe = record(
  "a mapping with protocol",
  {
    protocol: choice("a probe protocol", HEALTH_CHECK_PROTOCOL_NAMES, {
      levels: Object.fromEntries(HEALTH_CHECK_PROTOCOL_NAMES.map((name) => [name, HEALTH_CHECK_PROTOCOLS[name].level])),
      description: `Kind of health check. tcp, tls: a connection. http, https: a GET request. grpc, grpcs: the gRPC health protocol. udp: a datagram that must be answered. udpPort: a datagram that must not be refused. dns: a query. command: a program on the host. mysql: a login. redis: PING, or INFO with expectText. All but tcp, http, https and udp need feature level ${LEVEL_OF.serviceProbes} of the cluster, and mysql and redis level ${LEVEL_OF.databaseProbes}.`,
    }),
    port: port({
      min: 0,
      advice: "use 1 to 65535, or 0 for the port that the member serves on",
      default: 0,
      description: "Port that is checked, 1 to 65535; 0: the port that the member serves on.",
    }),
    intervalSeconds: seconds(1, 300, { default: 5, description: "Time between health checks, 1 to 300 seconds." }),
    timeoutSeconds: seconds(1, 120, {
      default: 3,
      description: "A health check that takes longer has failed, 1 to 120 seconds; at most the interval.",
    }),
    healthyThreshold: integer("a count", 1, 10, {
      default: 2,
      description: "Successes in a row after which a DIP is up, 1 to 10.",
    }),
    unhealthyThreshold: integer("a count", 1, 10, {
      default: 2,
      description: "Failures in a row after which a DIP is down, 1 to 10.",
    }),
    path: requestPath,
    host: hostHeader(
      "http, https, grpc, grpcs, tls: the Host header, and the server name in TLS. Left out: the DIP's address.",
    ),
    expectedStatus,
    send: payload(
      `udp, udpPort, tls, and tcp from feature level ${LEVEL_OF.serviceProbes} on: data to send, as hex digits.`,
    ),
    expect: payload(
      `udp, tls, and tcp from feature level ${LEVEL_OF.serviceProbes} on: expected beginning of the answer, as hex digits.`,
    ),
    sendText: later(textPayload("tcp, tls, udp, udpPort: text to send, instead of send.")),
    expectText: later(textPayload("tcp, tls, udp, http, https, redis: text that the answer or its body must contain.")),
    service: later(
      text("a service name", {
        lengthMax: 256,
        pattern: /^[\x21-\x7e]*$/,
        advice: "use at most 256 characters of ASCII, without spaces",
        default: "",
        description: "grpc, grpcs: service that must be SERVING. Left out: the whole server.",
      }),
    ),
    query: later(
      text("a DNS name", {
        lengthMax: 253,
        pattern: /^(\.?|[\w-]{1,63}(\.[\w-]{1,63})*\.?)$/,
        advice: 'write it like "db.example.com"',
        default: "",
        description: "dns: name that must have a record. Left out: any answer of DNS counts, also a refusal.",
      }),
    ),
    queryType: later(choice("a record type", QUERY_TYPES, { default: "A", description: "dns: type of that record." })),
    command: later(
      name("name one of probeCommands in the settings of the hosts", {
        description: "command: name of one of probeCommands in the settings of the member's host.",
      }),
    ),
    login: since(
      LEVEL_OF.databaseProbes,
      name("name one of probeLogins in the settings of the hosts", {
        description: `mysql, redis: name of one of probeLogins in the settings of the member's host. The login must succeed. Needs feature level ${LEVEL_OF.databaseProbes} of the cluster.`,
      }),
    ),
    allPorts: later(
      flag("true also checks every port that the pool's rules lead to", {
        default: false,
        description: "true: besides this check, every port that the pool's rules lead to must be open.",
      }),
    ),
  },
  {
    check: validateHealthCheck,
    needs: [...PROTOCOL_NEEDS, { field: "queryType", what: "a query", isMet: ({ query }) => query !== undefined }],
    description: "Health check that hosts send to their DIPs. Left out: a DIP is up.",
  },
);

export type HealthCheck = ValueOf<typeof probe>;

function validateHealthCheck(probe: unknown, complain: Complain): void {
  if (!isMapping(probe)) return;
  const { protocol, intervalSeconds: interval, timeoutSeconds: timeout, send, sendText, command } = probe;
  if (typeof interval === "number" && typeof timeout === "number" && timeout > interval)
    complain(["timeoutSeconds"], `${timeout} is longer than intervalSeconds, ${interval}; use at most that`);
  if (send && sendText) complain(["sendText"], "send has the data already; use only one of them");
  if (protocol === "command" && command === undefined)
    complain(["command"], "missing; name one of probeCommands in the settings of the hosts");
}
