/** Settings that several processes have, and their parts. The comments of rows go into docs/reference/settings.md. */
import { z } from "zod";
import { formatIpv4, formatIpv6, parseIpAddress, parseIpv4, parseIpv6, unusableIpv6 } from "../core/address.js";
import { CONTROL_CHARACTER } from "../core/quoting.js";
import { CAPTURE_MEGABYTES } from "../dataplane/capture/captures.js";
import { tlsSettings } from "../tls/settings.js";
import { hostPort, integer, ipPort } from "./settings.js";

/** Name of a MUX or host: an RFC 1123 label. */
export const processName = z
  .string()
  .regex(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/, 'is not 1 to 63 of a-z, 0-9 and "-"');

/** 32 hex digits, equal on all processes of a site. Make it once, with `openssl rand -hex 16`. */
export const clusterId = z.string().regex(/^[0-9a-f]{32}$/, "is not 32 hex digits");

/** Path of a process's data folder. Control characters are refused, because it is written into a systemd unit. */
export const folderPath = z
  .string()
  .min(1)
  .refine((path) => !CONTROL_CHARACTER.test(path), "has a line break or another control character");

/** API addresses "host:port" of all Managers. */
export const managerAddresses = z.array(hostPort).min(1).max(9);

/** Address "host:port" that serves metrics and health over HTTP. */
export const opsAddress = hostPort.nullable().default(null);

/** Permits listening beyond loopback without `tls: required`. Each start logs a warning. */
export const insecure = z.boolean().default(false);

/** Lowest level of the lines in the log. */
export const logLevel = z.enum(["debug", "info", "warn", "error"]).default("info");

/** Settings of MUX and Host Agent for their HTTP server, connections and log. */
export const processFields = { opsAddress, ...tlsSettings, insecure, logLevel };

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

/** Fields of the setting `io` for a site without real interfaces. */
export const fabricFields = {
  /** Packets are the payload of UDP datagrams on loopback (`lib/dataplane/fabric-frame.ts`). */
  kind: z.literal("fabric"),
  /** Address "IP:port" that receives the router's packets. */
  listen: ipPort,
  /** Address "IP:port" of the router. */
  router: ipPort,
};

/** Fields of the setting `io` for an interface towards the router. Absent values are read from the system. */
export const uplinkFields = {
  /** Interface towards the router. */
  interface: interfaceName,
  /** Next hop of all IPv4 packets that leave the interface's subnet. Default: that of the routing table. */
  router: ipAddress.optional(),
  /** Next hop of all IPv6 packets that leave the interface's subnet. Default: that of the routing table. */
  routerIpv6: ipAddress.optional(),
  /** Maximum packet length in bytes on the interface, with the tunnel's header. Default: that of the interface. */
  mtu: integer(1_280, 65_535).optional(),
  /** Whether eBPF programs in the kernel forward most packets, such as those of offloaded flows. */
  fast: z.boolean().default(true),
};

/** Memory in MiB for [captured packets](diagnostics.md); 0: captures are refused. */
export const captureMegabytes = integer(0, 16_384).default(CAPTURE_MEGABYTES);

/** Schema of a program and its arguments. `example` is for the error message. */
export const commandLine = (example: string) =>
  z
    .array(z.string().refine((word) => !word.includes("\0"), "has a null character"))
    .refine(
      ([program]) => program?.startsWith("/"),
      `does not begin with the full path of a program, as in ${example}`,
    );

/** Schema of the setting `timings`: any of the times in `defaults`, each from 1 to `maxMs`. */
export function timingSettings<Timings extends object>(defaults: Timings, maxMs: number) {
  const milliseconds = z.number().min(1).max(maxMs).optional();
  const shape = Object.fromEntries(Object.keys(defaults).map((name) => [name, milliseconds]));
  return z.strictObject(shape as Record<keyof Timings & string, typeof milliseconds>).default({} as never);
}
