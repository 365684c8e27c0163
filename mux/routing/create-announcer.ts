/** Creates the announcer that the settings name, for a MUX on a network interface. */
import { assertNever } from "../../lib/core/assert.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { AddressResponder } from "../../lib/linux/network/address-responder.js";
import { VIP_INTERFACE, VipInterface } from "../kernel/vip-interface.js";
import type { Env } from "../../lib/runtime/env.js";
import type { MuxConfig, XdpIoConfig } from "../config.js";
import { createSpeaker } from "./bgp-speaker.js";
import { KernelAnnouncer } from "./kernel-announcer.js";
import { Layer2Announcer } from "./layer2-announcer.js";
import type { RouteAnnouncer, SelfTest } from "./route-announcer.js";
import { StaticAnnouncer } from "./static-announcer.js";

export type AnnouncerEnv = Pick<Env, "clock" | "log" | "random">;

export interface AnnouncerHooks {
  readonly selfTest: SelfTest;
  /** Names of the other MUXes that announce VIPs, as far as this MUX has heard lately. */
  readonly others: () => readonly string[];
  /** Called before routers learn of these VIPs. Packets for them arrive from then on. */
  readonly willAnnounce: (vips: readonly IpAddress[]) => void;
}

export function createAnnouncer(
  env: AnnouncerEnv,
  config: Pick<MuxConfig, "name" | "address" | "addressIpv6" | "routes">,
  io: Pick<XdpIoConfig, "interface" | "ownAddress" | "ownAddressIpv6">,
  hooks: AnnouncerHooks,
): RouteAnnouncer {
  const { routes } = config;
  switch (routes.kind) {
    case "static":
      return new StaticAnnouncer(hooks.willAnnounce);
    case "kernel":
      return new KernelAnnouncer({ ...env, ...hooks, routes: new VipInterface(VIP_INTERFACE) });
    case "layer2":
      return new Layer2Announcer({
        ...env,
        ...hooks,
        name: config.name,
        openResponder: () => new AddressResponder(io.interface),
      });
    case "bgp":
      return createSpeaker(env, config, routes, io, hooks);
    default:
      return assertNever(routes);
  }
}
