/** Creates the announcer that the settings name, for a MUX on a network interface. */
import { assertNever } from "../../lib/core/assert.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { AddressResponder, type KernelAnswers } from "../../lib/linux/network/address-responder.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { linkOf } from "../../lib/linux/network/uplink-state.js";
import { closeAllOnExec } from "../../lib/linux/system.js";
import { commandRunner } from "../../lib/runtime/node/child-command.js";
import { VIP_INTERFACE, VipInterface } from "../kernel/vip-interface.js";
import type { Env } from "../../lib/runtime/env.js";
import type { MuxConfig, XdpIoConfig } from "../config.js";
import { createSpeaker } from "./bgp-speaker.js";
import { KernelAnnouncer } from "./kernel-announcer.js";
import { MoveCommand } from "./move-command.js";
import { NetworkAnnouncer, type NetworkHooks } from "./network-announcer.js";
import type { RouteAnnouncer, SelfTest } from "./route-announcer.js";
import { StaticAnnouncer } from "./static-announcer.js";

export type AnnouncerEnv = Pick<Env, "clock" | "log" | "random">;

export interface AnnouncerHooks {
  readonly selfTest: SelfTest;
  /** Called before routers learn of these VIPs. Packets for them arrive from then on. */
  readonly willAnnounce: (vips: readonly IpAddress[]) => void;
}

export function createNetworkAnnouncer(
  env: AnnouncerEnv,
  config: MuxConfig,
  io: XdpIoConfig,
  hooks: NetworkHooks & { readonly io: { newHeldVips(): KernelAnswers } },
): NetworkAnnouncer {
  const { name, routes, onMove } = config;
  const common = { clock: env.clock, log: env.log, name };
  const uplinkIndex = HostNetwork.shared.view.linkNamed(io.interface)?.index ?? 0;
  return new NetworkAnnouncer({
    ...common,
    ...hooks,
    routes,
    uplink: io.interface,
    routed: createAnnouncer(env, config, io, { selfTest: hooks.selfTest, willAnnounce: (vips) => hooks.io.take(vips) }),
    onMove: onMove ? new MoveCommand({ ...common, ...onMove, run: commandRunner(closeAllOnExec) }) : null,
    // The uplink may have been renamed since the start.
    openResponder: (at) => {
      const link = linkOf(HostNetwork.shared.view, at, at === io.interface ? uplinkIndex : 0);
      return new AddressResponder(link?.name ?? at, HostNetwork.shared, hooks.io.newHeldVips());
    },
  });
}

/** Returns null if no router gets routes. */
export function createAnnouncer(
  env: AnnouncerEnv,
  config: Pick<MuxConfig, "name" | "address" | "addressIpv6" | "routes">,
  io: Pick<XdpIoConfig, "interface" | "ownAddress" | "ownAddressIpv6">,
  hooks: AnnouncerHooks,
): RouteAnnouncer | null {
  const { routes } = config;
  switch (routes.kind) {
    case "static":
      return new StaticAnnouncer(hooks.willAnnounce);
    case "kernel":
      return new KernelAnnouncer({ ...env, ...hooks, routes: new VipInterface(VIP_INTERFACE) });
    case "layer2":
      return null;
    case "bgp":
      return createSpeaker(env, config, routes, io, hooks);
    default:
      return assertNever(routes);
  }
}
