/** Settings of a MUX as operators write them in file, environment and flags (docs/reference/settings.md). */
import { z } from "zod";
import type { IpAddress } from "../lib/core/brands.js";
import { AnantaError } from "../lib/core/errors.js";
import { given } from "../lib/core/present.js";
import { MUX_HOOKS } from "./kernel/mux-hook.js";
import type { Uplink } from "../lib/linux/network/uplink.js";
import {
  captureMegabytes,
  clusterId,
  folderPath,
  ipAddress,
  ipv4Address,
  ipv6Address,
  managerAddresses,
  processFields,
  processName,
  timingSettings,
  uplinkFields,
} from "../lib/runtime/setting-parts.js";
import { derived, ipPort } from "../lib/runtime/settings.js";
import { MUX_TIMINGS, muxConfig, type MuxConfig, type RoutesConfig } from "./config.js";
import { TUNNEL_SETTINGS } from "./hosts/tunnel-plan.js";
import { isCommunity } from "../lib/core/network-names.js";

const entries = z.number().int().min(1).max(16_777_216);
const asn = z.number().int().min(1).max(4_294_967_294);
const community = z.string().refine(isCommunity, "is not a community; write it as in 65000:100");
/** RFC 2385 allows longer keys, but the kernel accepts 80 bytes. */
const password = z.string().refine((text) => Buffer.byteLength(text) <= 80 && text !== "", "is not 1 to 80 bytes long");

const bgpRouter = z
  .strictObject({
    address: ipAddress.optional(),
    interface: uplinkFields.interface.exactOptional(),
    asn,
    password: password.optional(),
    passwordFile: z.string().min(1).optional(),
  })
  .refine((router) => router.password === undefined || router.passwordFile === undefined, {
    error: "has password and passwordFile; keep one",
  })
  .refine((router) => router.interface === undefined || router.address !== undefined, {
    error: "has an interface and no address; add the router's address",
  });

const routes = z.discriminatedUnion("kind", [
  z.strictObject({
    kind: z.literal("bgp"),
    asn,
    routers: z.array(bgpRouter).min(1).max(16),
    holdTimeSeconds: z.number().int().min(3).max(65_535).default(9),
    staleTimeSeconds: z.number().int().min(0).max(16_777_215).default(600),
    bfd: z
      .strictObject({
        intervalMs: z.number().int().min(50).max(10_000).default(300),
        multiplier: z.number().int().min(2).max(50).default(5),
      })
      .nullable()
      .default(null),
    communities: z.array(community).max(32).default([]),
    localPreference: z.number().int().min(0).max(4_294_967_295).nullable().default(null),
  }),
  z.strictObject({ kind: z.literal("kernel") }),
  z.strictObject({ kind: z.literal("layer2") }),
  z.strictObject({ kind: z.literal("static") }),
]);

const onMove = z.strictObject({
  argv: z
    .array(z.string().refine((word) => !word.includes("\0"), "has a null character"))
    .refine(
      ([program]) => program?.startsWith("/"),
      'does not begin with the full path of a program, as in ["/usr/local/bin/move-ip"]',
    ),
  timeoutSeconds: z.int().min(1).max(600).default(30),
});

export const muxSettings = z.object({
  name: processName,
  clusterId,
  managers: managerAddresses,
  dataFolder: folderPath.nullable().default(null),
  captureMegabytes,
  tableMegabytes: derived(z.int().min(4).max(65_536), "1/8 of the memory"),
  address: derived(ipv4Address, "that of the interface"),
  addressIpv6: derived(ipv6Address.nullable(), "that of the interface"),
  ipv6: z.boolean().default(true),
  tunnel: z.enum(TUNNEL_SETTINGS).default("auto"),
  packetsPerSecondMax: z.number().int().min(0).max(1_000_000_000).default(0),
  io: z.discriminatedUnion("kind", [
    z.strictObject({ kind: z.literal("fabric"), listen: ipPort, router: ipPort }),
    z.strictObject({
      kind: z.literal("xdp"),
      ...uplinkFields,
      hook: z.enum(MUX_HOOKS).default("auto"),
    }),
  ]),
  routes: routes.optional(),
  onMove: onMove.optional(),
  capacity: z.strictObject({ rules: entries, snatRanges: entries }).optional(),
  timings: timingSettings(MUX_TIMINGS, 600_000),
  ...processFields,
});

export type MuxSettings = z.infer<typeof muxSettings>;

/** Access to the system, from which missing settings are completed. */
export interface MuxSystem {
  /** Throws FAILED_PRECONDITION if the interface does not exist or lacks something. */
  uplink(io: Extract<MuxSettings["io"], { kind: "xdp" }>): Uplink;
  /** Returns the text of a file. Throws INVALID_ARGUMENT if it cannot be read. */
  read(file: string): string;
}

/** Throws INVALID_ARGUMENT if required settings are missing and the system does not supply them. */
export function configOf(settings: MuxSettings, system: MuxSystem): MuxConfig {
  const { io, routes: givenRoutes, capacity, timings, address, addressIpv6 } = settings;
  const common = {
    name: settings.name,
    clusterId: settings.clusterId,
    managers: settings.managers,
    ipv6: settings.ipv6,
    tunnel: settings.tunnel,
    packetsPerSecondMax: settings.packetsPerSecondMax,
    dataFolder: settings.dataFolder,
    captureMegabytes: settings.captureMegabytes,
    tableMegabytes: settings.tableMegabytes ?? null,
    opsAddress: settings.opsAddress,
    timings: { ...MUX_TIMINGS, ...given(timings) },
    ...(capacity === undefined ? {} : { capacity }),
  };
  if (io.kind === "fabric") {
    if (address === undefined)
      throw new AnantaError("INVALID_ARGUMENT", "address: missing; io.kind fabric has no interface to take it from");
    if (givenRoutes !== undefined)
      throw new AnantaError("INVALID_ARGUMENT", "routes: leave it out; io.kind fabric announces to its own router");
    if (settings.onMove !== undefined) throw new AnantaError("INVALID_ARGUMENT", "onMove: needs io.kind xdp");
    return muxConfig({ ...common, address, addressIpv6: addressIpv6 ?? null, io });
  }
  if (givenRoutes === undefined)
    throw new AnantaError(
      "INVALID_ARGUMENT",
      'routes: missing; say how routers learn of VIPs, as in {"kind":"bgp","asn":64513,"routers":[{"asn":64512}]}',
    );
  const uplink = system.uplink(io);
  return muxConfig({
    ...common,
    address: address ?? uplink.ownAddress,
    addressIpv6: addressIpv6 === undefined ? uplink.ownAddressIpv6 : addressIpv6,
    io: {
      ...uplink,
      kind: "xdp",
      fast: io.fast,
      hook: io.hook,
      fixed: given({ router: io.router, routerIpv6: io.routerIpv6, mtu: io.mtu }),
    },
    ...given({ onMove: settings.onMove }),
    routes: routesOf(givenRoutes, uplink.router, system),
  });
}

function routesOf(
  given: NonNullable<MuxSettings["routes"]>,
  router: IpAddress | null,
  system: MuxSystem,
): RoutesConfig {
  if (given.kind !== "bgp") return given;
  return {
    ...given,
    routers: given.routers.map(({ address, asn: routerAsn, password: text, passwordFile, ...others }) => ({
      ...others,
      address: address ?? router ?? refuseWithoutRouter(),
      asn: routerAsn,
      password: text ?? (passwordFile === undefined ? null : passwordIn(passwordFile, system)),
    })),
  };
}

function refuseWithoutRouter(): never {
  throw new AnantaError(
    "FAILED_PRECONDITION",
    "routes.routers: no default route leads through io.interface; give each router its address",
  );
}

function passwordIn(file: string, system: MuxSystem): string {
  const checked = password.safeParse(system.read(file).replace(/\r?\n$/, ""));
  if (checked.success) return checked.data;
  throw new AnantaError("INVALID_ARGUMENT", `routes.routers: the password in ${file} is not 1 to 80 bytes long`);
}
