/**
 * The protocols of health probes, one row each. The choices of `probe.protocol` in a BackendPool, the warnings about
 * its fields and the items that hosts receive follow from this table. `agent/health/exchanges.ts` has their bytes.
 */
import { LEVEL_OF } from "./feature-level.js";

/** Fields of a probe that only some protocols use. */
export interface ProbeSettings {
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

export interface ProbeProtocolRow {
  /** Lowest feature level of a cluster that accepts the protocol. Agents of older builds refuse it. */
  readonly level: number;
  /** "none": the probe sends no packet. */
  readonly transport: "tcp" | "tls" | "udp" | "none";
  /** The fields of `ProbeSettings` that have an effect. */
  readonly uses: readonly (keyof ProbeSettings)[];
  /** Lowest feature level at which `uses` holds, if the protocol used no such field before. */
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
} satisfies Record<string, ProbeProtocolRow>;

export type ProbeProtocol = keyof typeof ROWS;
export const PROBE_PROTOCOLS: Readonly<Record<ProbeProtocol, ProbeProtocolRow>> = ROWS;
export const PROBE_PROTOCOL_NAMES = Object.keys(ROWS) as [ProbeProtocol, ...ProbeProtocol[]];

/** Returns the fields of `ProbeSettings` that have an effect in a cluster of this feature level. */
export function usedSettings(protocol: ProbeProtocol, featureLevel: number): readonly (keyof ProbeSettings)[] {
  const { uses, usesLevel = 1 } = PROBE_PROTOCOLS[protocol];
  return featureLevel < usesLevel ? [] : uses;
}
