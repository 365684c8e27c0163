/** Turns the settings that an operator has written for a MUX into its configuration. `config.ts` defines both. */
import type { IpAddress } from "../lib/core/brands.js";
import { AnantaError } from "../lib/core/errors.js";
import { given } from "../lib/core/present.js";
import type { Uplink } from "../lib/linux/network/uplink.js";
import { bgpPassword, type MuxConfig, muxConfig, type MuxSettings, type RoutesConfig } from "./config.js";

export { type MuxSettings, muxSettings } from "./config.js";

/** Access to the system, from which missing settings are completed. */
export interface MuxSystem {
  /** Throws FAILED_PRECONDITION if the interface does not exist or lacks something. */
  uplink(io: Extract<MuxSettings["io"], { kind: "xdp" }>): Uplink;
  /** Returns the text of a file. Throws INVALID_ARGUMENT if it cannot be read. */
  read(file: string): string;
}

/** Throws INVALID_ARGUMENT if required settings are missing and the system does not supply them. */
export function configOf(settings: MuxSettings, system: MuxSystem): MuxConfig {
  const { io, routes, address, addressIpv6, tableMegabytes, capacity, timings, ...others } = settings;
  const common = { ...others, ...given({ tableMegabytes, capacity }), timings: given(timings) };
  if (io.kind === "fabric") {
    if (address === undefined)
      throw new AnantaError("INVALID_ARGUMENT", "address: missing; io.kind fabric has no interface to take it from");
    if (routes !== undefined)
      throw new AnantaError("INVALID_ARGUMENT", "routes: leave it out; io.kind fabric announces to its own router");
    if (settings.onMove !== undefined) throw new AnantaError("INVALID_ARGUMENT", "onMove: needs io.kind xdp");
    return muxConfig({ ...common, address, addressIpv6: addressIpv6 ?? null, io });
  }
  if (routes === undefined)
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
    routes: routesOf(routes, uplink.router, system),
  });
}

function routesOf(
  routes: NonNullable<MuxSettings["routes"]>,
  router: IpAddress | null,
  system: MuxSystem,
): RoutesConfig {
  if (routes.kind !== "bgp") return routes;
  const routers = routes.routers.map(({ address, password, passwordFile, ...others }) => ({
    ...others,
    address: address ?? router ?? refuseWithoutRouter(),
    password: password ?? (passwordFile === undefined ? null : passwordIn(passwordFile, system)),
  }));
  return { ...routes, routers };
}

function refuseWithoutRouter(): never {
  throw new AnantaError(
    "FAILED_PRECONDITION",
    "routes.routers: no default route leads through io.interface; give each router its address",
  );
}

function passwordIn(file: string, system: MuxSystem): string {
  const checked = bgpPassword.safeParse(system.read(file).replace(/\r?\n$/, ""));
  if (checked.success) return checked.data;
  throw new AnantaError("INVALID_ARGUMENT", `routes.routers: the password in ${file} is not 1 to 80 bytes long`);
}
