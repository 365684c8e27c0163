/** The health probe of a BackendPool. */
import { PROBE_PROTOCOL_NAMES, PROBE_PROTOCOLS } from "../core/probe-protocols.js";
import { choice, integer, port, record, seconds, text, type ValueOf } from "./fields.js";
import { expectedStatus, hostHeader, requestPath } from "./http-request.js";
import type { Complain } from "./problems.js";
import { isMapping } from "./unchecked.js";

const payload = (description: string) =>
  text("a payload", {
    lengthMax: 512,
    pattern: /^([0-9a-f]{2})*$/,
    advice: "write bytes as pairs of hex digits, at most 256 bytes",
    default: "",
    description,
  });

export const probe = record(
  "a mapping with protocol",
  {
    protocol: choice("a probe protocol", PROBE_PROTOCOL_NAMES, {
      levels: Object.fromEntries(PROBE_PROTOCOL_NAMES.map((name) => [name, PROBE_PROTOCOLS[name].level])),
      description: "Kind of probe: a connection, a GET request, or a datagram that must be answered.",
    }),
    port: port({
      min: 0,
      advice: "use 1 to 65535, or 0 for the port that the member serves on",
      default: 0,
      description: "Port that is probed, 1 to 65535; 0: the port that the member serves on.",
    }),
    intervalSeconds: seconds(1, 300, { default: 5, description: "Time between probes, 1 to 300 seconds." }),
    timeoutSeconds: seconds(1, 120, {
      default: 3,
      description: "A probe that takes longer has failed, 1 to 120 seconds; at most the interval.",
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
    host: hostHeader("http, https: the Host header. Left out: the DIP's address."),
    expectedStatus,
    send: payload("udp: payload to send, as hex digits."),
    expect: payload("udp: expected beginning of the answer, as hex digits. Left out: any answer."),
  },
  { check: checkTimeout, description: "Health probe that hosts send to their DIPs. Left out: a DIP is up." },
);

export type HealthProbe = ValueOf<typeof probe>;

function checkTimeout(probe: unknown, complain: Complain): void {
  const { intervalSeconds: interval, timeoutSeconds: timeout } = isMapping(probe) ? probe : {};
  if (typeof interval === "number" && typeof timeout === "number" && timeout > interval)
    complain(["timeoutSeconds"], `${timeout} is longer than intervalSeconds, ${interval}; use at most that`);
}
