/** Parser of "host:port" text for the operating system. IPv6 hosts are in brackets. */
import { isIP } from "node:net";
import { endpointText } from "../../core/address.js";
import { AnantaError, messageOf } from "../../core/errors.js";

export interface HostPort {
  /** Host without brackets. */
  readonly host: string;
  readonly port: number;
}

/** Throws INVALID_ARGUMENT for anything but "host:port" or "[ipv6]:port". */
export function parseHostPort(address: string): HostPort {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]+)):(\d{1,5})$/.exec(address);
  const host = match?.[1] ?? match?.[2];
  const port = Number(match?.[3]);
  if (host === undefined || port > 65_535) {
    throw new AnantaError("INVALID_ARGUMENT", `"${address}" is not an address of the form host:port`, { address });
  }
  return { host, port };
}

export const formatHostPort = endpointText;

export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || (isIP(host) === 4 && host.startsWith("127."));
}

/** Refuses to listen beyond loopback without TLS, unless the operator has allowed it with `insecure`. */
export function checkListenAddress(address: string, insecure: boolean): HostPort {
  const parsed = parseHostPort(address);
  if (!insecure && !isLoopback(parsed.host)) {
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `${address} is not a loopback address: without TLS anyone who reaches it can command this process (--insecure allows it)`,
      { address },
    );
  }
  return parsed;
}

/** Converts the error of a failed bind. */
export function bindError(address: string, caught: unknown): AnantaError {
  const message = messageOf(caught);
  const problem = message.includes("EADDRINUSE")
    ? `port ${address} is already in use`
    : `cannot listen at ${address}: ${message}`;
  return new AnantaError("FAILED_PRECONDITION", problem, { address }, { cause: caught });
}
