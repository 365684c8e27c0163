/** [pure] Parses the ports of `ananta expose`, and formats them as URLs. */
import { endpointText } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { given } from "../../lib/core/present.js";
import { isRange, type RulePorts } from "../../lib/core/rule-ports.js";
import type { VipRule } from "../../lib/objects/vip.js";
import { UsageError } from "../terminal/exit-codes.js";

export interface ExposedPort extends RulePorts {
  /** With "all", `port` is 0. */
  readonly protocol: "tcp" | "udp" | "all";
  /** Port on the backends; null: not given. */
  readonly backendPort: number | null;
}

/** Parses PORT[:BACKEND-PORT][/PROTOCOL], FIRST-LAST[/PROTOCOL] or "all", such as "80:8080" or "10000-20000/udp". */
export function parsePort(text: string): ExposedPort {
  if (text === "all") return { protocol: "all", port: 0, backendPort: null };
  const [, port = "", backendPort, last = port, protocol] =
    /^(\d+)(?::(\d+)|-(\d+))?(?:\/(tcp|udp))?$/.exec(text) ?? [];
  const arePorts = [port, last, backendPort ?? port].every((one) => Number(one) >= 1 && Number(one) <= 65_535);
  if (port !== "" && !arePorts) throw new UsageError(`--port: "${text}" is not a port; ports are 1 to 65535`);
  if (Number(last) < Number(port))
    throw new UsageError(`--port: "${text}" is not a port; a range begins with its lower end`);
  if (!arePorts)
    throw new UsageError(`--port: "${text}" is not a port; write for example 80, 80:8080, 53/udp or 30000-30100`);
  return {
    protocol: protocol === "udp" ? "udp" : "tcp",
    port: Number(port),
    ...(Number(last) > Number(port) && { endPort: Number(last) }),
    backendPort: backendPort === undefined ? null : Number(backendPort),
  };
}

export const portsOf = ({ protocol, port, endPort }: VipRule): readonly ExposedPort[] =>
  (protocol === "tcp_udp" ? (["tcp", "udp"] as const) : [protocol]).map((one) => ({
    protocol: one,
    port,
    ...given({ endPort }),
    backendPort: null,
  }));

/** True for a range and for all ports. Services open these on demand, so they cannot be health-checked. */
export const isSeveral = (ports: RulePorts): boolean => isRange(ports) || ports.port === 0;

const SCHEMES: Readonly<Record<string, string>> = { "tcp/80": "http", "tcp/443": "https" };

/** Text such as "http://10.0.0.50/" or "udp://10.0.0.50:53". */
export function urlOf(address: IpAddress, { protocol, port, endPort }: ExposedPort): string {
  if (protocol === "all") return `every port of ${address}`;
  const scheme = SCHEMES[`${protocol}/${port}`];
  const endpoint = endpointText(address, port);
  if (endPort !== undefined) return `${protocol}://${endpoint}-${endPort}`;
  return scheme === undefined ? `${protocol}://${endpoint}` : `${scheme}://${endpoint.replace(/:\d+$/, "")}/`;
}
