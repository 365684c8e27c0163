/** Schema parts for settings that several processes have: names, addresses, times. */
import { z } from "zod";
import { formatIpv4, formatIpv6, parseIpAddress, parseIpv4, parseIpv6, unusableIpv6 } from "../core/address.js";
import { CONTROL_CHARACTER } from "../core/quoting.js";
import { CAPTURE_MEGABYTES } from "../dataplane/capture/captures.js";
import { tlsSettings } from "./node/tls/settings.js";
import { hostPort } from "./settings.js";

/** Name of a MUX or host: an RFC 1123 label. */
export const processName = z
  .string()
  .regex(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/, 'is not 1 to 63 of a-z, 0-9 and "-"');

export const clusterId = z.string().regex(/^[0-9a-f]{32}$/, "is not 32 hex digits");

/** Path of a process's data folder. Control characters are refused, because it is written into a systemd unit. */
export const folderPath = z
  .string()
  .min(1)
  .refine((path) => !CONTROL_CHARACTER.test(path), "has a line break or another control character");

/** API addresses of the Manager replicas. */
export const managerAddresses = z.array(hostPort).min(1).max(9);

export const logLevel = z.enum(["debug", "info", "warn", "error"]).default("info");

/** Settings of MUX and Host Agent for their HTTP server, connections and log. */
export const processFields = {
  opsAddress: hostPort.nullable().default(null),
  ...tlsSettings,
  insecure: z.boolean().default(false),
  logLevel,
};

/** Name of a Linux network interface: at most 15 bytes, without "/" and spaces. */
const interfaceName = z.string().regex(/^(?!\.{1,2}$)[!-.0-~]{1,15}$/, "is not the name of a network interface");

export const ipAddress = z.string().transform((text, context) => {
  const parsed = parseIpAddress(text);
  if (parsed !== null) return parsed;
  context.addIssue({ code: "custom", message: `"${text}" is not an IP address` });
  return z.NEVER;
});

export const ipv4Address = z.string().transform((text, context) => {
  const parsed = parseIpv4(text);
  if (parsed !== null) return formatIpv4(parsed);
  context.addIssue({ code: "custom", message: `"${text}" is not an IPv4 address` });
  return z.NEVER;
});

/** Unicast address that is not link-local. */
export const ipv6Address = z.string().transform((text, context) => {
  const parsed = parseIpv6(text);
  const why = parsed === null ? "not an IPv6 address" : unusableIpv6(parsed);
  if (parsed !== null && why === null) return formatIpv6(parsed);
  context.addIssue({ code: "custom", message: `"${text}" is ${why ?? ""}` });
  return z.NEVER;
});

/** Fields of the setting `io` for an interface towards the router. Absent values are read from the system. */
export const uplinkFields = {
  interface: interfaceName,
  router: ipAddress.optional(),
  routerIpv6: ipAddress.optional(),
  mtu: z.number().int().min(1_280).max(65_535).optional(),
  /** True if eBPF programs in the kernel forward the packets of offloaded flows. */
  fast: z.boolean().default(true),
};

/** Memory in MiB of a MUX or host for captured packets; 0: captures are refused. */
export const captureMegabytes = z.number().int().min(0).max(16_384).default(CAPTURE_MEGABYTES);

/** Schema of the setting `timings`: any of the times in `defaults`, each from 1 to `maxMs`. */
export function timingSettings<Timings extends object>(defaults: Timings, maxMs: number) {
  const milliseconds = z.number().min(1).max(maxMs).optional();
  const shape = Object.fromEntries(Object.keys(defaults).map((name) => [name, milliseconds]));
  return z.strictObject(shape as Record<keyof Timings & string, typeof milliseconds>).default({} as never);
}
