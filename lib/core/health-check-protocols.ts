/**
 * The protocols of health checks, one row each. The choices of `probe.protocol` in a BackendPool, the warnings about
 * its fields and the items that hosts receive follow from this table. `agent/health/exchanges.ts` has their bytes.
 */
import { LEVEL_OF } from "./feature-level.js";

/** Fields of a health check that only some protocols use. */
export interface HealthCheckSettings {
  readonly path?: string;
  readonly host?: string;
  /** Status codes that count as success, such as "200-299" or "301". */
  readonly expectedStatus?: readonly string[];
  /** Data to send, and the beginning of the expected answer, in hex digits. */
  readonly send?: string;
  readonly expect?: string;
  /** Data to send, and a part of the expected answer, as text. */
  readonly sendText?: string;
  readonly expectText?: string;
  /** Service of the gRPC health protocol. Absent: the whole server. */
  readonly service?: string;
  /** Name and type of a DNS query. */
  readonly query?: string;
  readonly queryType?: string;
  /** Name of a command in the host's settings. */
  readonly command?: string;
  /** Name of a login in the host's settings. */
  readonly login?: string;
}

export interface HealthCheckProtocolRow {
  /** Lowest feature level of a cluster that accepts the protocol. Agents of older builds refuse it. */
  readonly level: number;
  /** "none": the health check sends no packet. */
  readonly transport: "tcp" | "tls" | "udp" | "none";
  /** The fields of `HealthCheckSettings` that have an effect. */
  readonly uses: readonly (keyof HealthCheckSettings)[];
  /** Lowest feature level at which the fields in `uses` have an effect. Default: every level. */
  readonly usesLevel?: number;
}

const { serviceProbes, databaseProbes } = LEVEL_OF;
const PAYLOADS = ["send", "expect", "sendText", "expectText"] as const;
const HTTP = ["path", "host", "expectedStatus", "expectText"] as const;

const ROWS = {
  tcp: { level: 1, transport: "tcp", uses: PAYLOADS, usesLevel: serviceProbes },
  http: { level: 1, transport: "tcp", uses: HTTP },
  https: { level: 1, transport: "tls", uses: HTTP },
  udp: { level: 1, transport: "udp", uses: PAYLOADS },
  tls: { level: serviceProbes, transport: "tls", uses: ["host", ...PAYLOADS] },
  grpc: { level: serviceProbes, transport: "tcp", uses: ["host", "service"] },
  grpcs: { level: serviceProbes, transport: "tls", uses: ["host", "service"] },
  dns: { level: serviceProbes, transport: "udp", uses: ["query", "queryType"] },
  udpPort: { level: serviceProbes, transport: "udp", uses: ["send", "sendText"] },
  command: { level: serviceProbes, transport: "none", uses: ["command"] },
  mysql: { level: databaseProbes, transport: "tcp", uses: ["login"] },
  redis: { level: databaseProbes, transport: "tcp", uses: ["login", "expectText"] },
} satisfies Record<string, HealthCheckProtocolRow>;

export type HealthCheckProtocol = keyof typeof ROWS;
export const HEALTH_CHECK_PROTOCOLS: Readonly<Record<HealthCheckProtocol, HealthCheckProtocolRow>> = ROWS;
export const HEALTH_CHECK_PROTOCOL_NAMES = Object.keys(ROWS) as [HealthCheckProtocol, ...HealthCheckProtocol[]];

/** Returns the fields of `HealthCheckSettings` that have an effect in a cluster of this feature level. */
export function usedSettings(
  protocol: HealthCheckProtocol,
  featureLevel: number,
): readonly (keyof HealthCheckSettings)[] {
  const { uses, usesLevel = 1 } = HEALTH_CHECK_PROTOCOLS[protocol];
  return featureLevel < usesLevel ? [] : uses;
}
