/**
 * [pure] The argument of `ananta expose --probe`:
 *
 *     PROTOCOL://[HOST][:PORT][/TARGET][?NAME=VALUE&...]      https://:6443/readyz?interval=2
 *
 * `URL` cannot read it: it refuses an empty host, and decodes the "+" of "+PONG" as a space.
 */
import { nearest } from "../../lib/core/nearest.js";
import {
  HEALTH_CHECK_PROTOCOL_NAMES,
  HEALTH_CHECK_PROTOCOLS,
  type HealthCheckProtocol,
} from "../../lib/core/health-check-protocols.js";
import { schemaOf } from "../../lib/documents/field-schemas.js";
import type { Field } from "../../lib/objects/fields.js";
import { type HealthCheck, probe } from "../../lib/objects/health-check.js";
import { alternatives, show } from "../../lib/objects/problems.js";
import { UsageError } from "../terminal/exit-codes.js";

type HealthCheckField = Exclude<keyof HealthCheck, "protocol">;

export interface StatedHealthCheck {
  /** The fields that the command line names. */
  readonly fields: Pick<HealthCheck, "protocol"> & Partial<HealthCheck>;
  /** Fields kept from the stored health check, besides its timing. Empty for a URL, which is a full definition. */
  readonly keeps: readonly HealthCheckField[];
}

/** URL parameter name of each health check field. A new field needs an entry here. */
const PARAMETERS: Readonly<Record<HealthCheckField, string>> = {
  port: "port",
  intervalSeconds: "interval",
  timeoutSeconds: "timeout",
  healthyThreshold: "rise",
  unhealthyThreshold: "fall",
  allPorts: "allPorts",
  path: "path",
  host: "host",
  expectedStatus: "status",
  sendText: "send",
  expectText: "expect",
  send: "sendHex",
  expect: "expectHex",
  service: "service",
  query: "query",
  queryType: "type",
  command: "command",
  login: "login",
};
const FIELDS = Object.keys(PARAMETERS) as readonly HealthCheckField[];

/** Fields that the TARGET part of the URL can set. A protocol has at most one of them. */
const TARGETS: readonly HealthCheckField[] = ["path", "service", "query", "command"];

const URL_PARTS = /^([a-z]+)(?::(?:\/\/([^/?:]*)(?::([^/?]*))?)?(\/[^?]*)?)?(?:\?(.*))?$/is;

const refusal = (why: string): UsageError => new UsageError(`--probe: ${why}`);

/** Throws UsageError. A bare path, including any query string, means an HTTP health check. */
export function parseHealthCheck(text: string): StatedHealthCheck {
  if (text === "tcp") return { fields: { protocol: "tcp" }, keeps: ["port"] };
  if (!text.startsWith("/")) return { fields: parseUrl(text), keeps: [] };
  const path = valueOf("path", text) as string;
  return { fields: { protocol: "http", path }, keeps: ["port", "host", "expectedStatus"] };
}

function parseUrl(text: string): StatedHealthCheck["fields"] {
  const [, scheme = "", host, port, target, query] = URL_PARTS.exec(text.replace(/^command:\/*/, "command:/")) ?? [];
  const protocol = HEALTH_CHECK_PROTOCOL_NAMES.find((name) => name.toLowerCase() === scheme.toLowerCase());
  if (protocol === undefined && text.startsWith(`${scheme}:/`))
    throw refusal(
      `${show(scheme)} is not a protocol of health checks; use ${alternatives(HEALTH_CHECK_PROTOCOL_NAMES)}`,
    );
  if (protocol === undefined)
    throw refusal(`${show(text)} is not a health check; use tcp, none, a path, or a URL as in http://:8008/healthz`);

  const stated = new Map<HealthCheckField, unknown>();
  const state = (field: HealthCheckField, value: string): void => {
    if (!usesField(protocol, field))
      throw refusal(`${protocol} has no ${PARAMETERS[field]}; ${parametersOf(protocol)}`);
    if (stated.has(field)) throw refusal(`${PARAMETERS[field]} is given twice; leave one out`);
    stated.set(field, valueOf(field, value));
  };
  if (host && /^\d+$/.test(host)) throw refusal(`a port needs a colon before it, as in ${scheme}://:${host}`);
  if (host) state("host", host);
  if (port !== undefined) state("port", port);
  const ofPage: string[] = [];
  for (const pair of query?.split("&").filter(Boolean) ?? []) {
    const [, name = "", value = ""] = /^([^=]*)=?(.*)$/s.exec(pair) ?? [];
    const field = fieldNamed(name, protocol);
    if (field === null) ofPage.push(pair);
    else state(field, decoded(field.endsWith("Text") ? withLineEnds(value) : value));
  }
  const field = TARGETS.find((one) => usesField(protocol, one)) ?? "path";
  if (ofPage.length > 0) state("path", `${target ?? "/"}?${ofPage.join("&")}`);
  else if (target && target !== "/") state(field, field === "path" ? target : decoded(target.slice(1)));
  return { protocol, ...Object.fromEntries(stated) };
}

/** Looks up a field by URL parameter or field name. Null: the parameter is part of the checked HTTP URL. */
function fieldNamed(name: string, protocol: HealthCheckProtocol): HealthCheckField | null {
  const field = FIELDS.find((one) => PARAMETERS[one] === name) ?? FIELDS.find((one) => one === name);
  const isPage = usesField(protocol, "path");
  if (field !== undefined && (usesField(protocol, field) || !isPage)) return field;
  const meant = nearest(name, parameterNames(protocol));
  if (meant === null && isPage) return null;
  const hint = meant === null ? parametersOf(protocol) : `did you mean "${meant}"?`;
  throw refusal(
    `${show(name)} is not a parameter; ${hint}${isPage ? " If the page needs it, escape it in path=" : ""}`,
  );
}

/** True if the protocol uses the field. A field that no protocol lists in `uses` is common to all. */
function usesField(protocol: HealthCheckProtocol, field: HealthCheckField): boolean {
  const lists = (one: HealthCheckProtocol): boolean => HEALTH_CHECK_PROTOCOLS[one].uses.some((name) => name === field);
  return lists(protocol) || !HEALTH_CHECK_PROTOCOL_NAMES.some(lists);
}

const parameterNames = (protocol: HealthCheckProtocol): readonly string[] =>
  FIELDS.filter((field) => usesField(protocol, field)).map((field) => PARAMETERS[field]);

const parametersOf = (protocol: HealthCheckProtocol): string =>
  `it takes ${alternatives(parameterNames(protocol), "and")}`;

/** Converts the text to the field's type, and validates it with the schema for manifests. */
function valueOf(name: HealthCheckField, text: string): unknown {
  const field: Field = probe.fields[name];
  const result = schemaOf(field).safeParse(
    typed(field, name.endsWith("Seconds") ? text.replace(/(?<=\d)s$/, "") : text),
  );
  if (result.success) return result.data;
  throw refusal(`${PARAMETERS[name]}: ${result.error.issues[0]?.message ?? ""}`);
}

function typed(field: Field, text: string): unknown {
  if (field.type === "list") return text.split(",");
  if (field.type === "choice") return field.words.find((word) => word.toLowerCase() === text.toLowerCase()) ?? text;
  if (field.type === "flag" && /^(|true|false)$/.test(text)) return text !== "false";
  return (field.type === "integer" || field.type === "port") && /^\d+$/.test(text) ? Number(text) : text;
}

/** Reads \r and \n as HAProxy's `tcp-check send` does. */
const withLineEnds = (text: string): string => text.replaceAll("\\r", "\r").replaceAll("\\n", "\n");

function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw refusal(`${show(text)} is not escaped UTF-8; write "%" as %25, and other bytes with sendHex or expectHex`);
  }
}
