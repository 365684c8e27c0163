/** [pure] The ports of `ananta expose`, and their addresses for people. */
import { endpointText } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { UsageError } from "../terminal/exit-codes.js";

export interface ExposedPort {
  readonly protocol: "tcp" | "udp";
  readonly port: number;
  /** Null: not given. */
  readonly backendPort: number | null;
}

/** Parses PORT[:BACKEND-PORT][/PROTOCOL], such as "80", "80:8080" or "53/udp". */
export function parsePort(text: string): ExposedPort {
  const [, port = "", backendPort, protocol] = /^(\d+)(?::(\d+))?(?:\/(tcp|udp))?$/.exec(text) ?? [];
  if (![port, backendPort ?? port].every((one) => Number(one) >= 1 && Number(one) <= 65_535))
    throw new UsageError(`--port: "${text}" is not a port; write for example 80, 80:8080 or 53/udp`);
  return {
    protocol: protocol === "udp" ? "udp" : "tcp",
    port: Number(port),
    backendPort: backendPort === undefined ? null : Number(backendPort),
  };
}

const SCHEMES: Readonly<Record<string, string>> = { "tcp/80": "http", "tcp/443": "https" };

/** Text such as "http://10.0.0.50/" or "udp://10.0.0.50:53". */
export function urlOf(address: IpAddress, { protocol, port }: ExposedPort): string {
  const scheme = SCHEMES[`${protocol}/${port}`];
  const endpoint = endpointText(address, port);
  return scheme === undefined ? `${protocol}://${endpoint}` : `${scheme}://${endpoint.replace(/:\d+$/, "")}/`;
}
