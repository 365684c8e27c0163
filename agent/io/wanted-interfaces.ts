/** Selects the interfaces that an agent serves, from its settings. */
import { familyOf } from "../../lib/core/address.js";
import type { DipConfig } from "../config.js";
import { RESERVED_ADDRESSES } from "../dataplane/reserved.js";
import type { WantedInterface } from "./served-interfaces.js";

/** `otherWires`: further NICs on which tunnel packets arrive. Returns the interfaces by name, the uplink first. */
export function wantedInterfaces(
  uplink: string,
  otherWires: readonly { readonly name: string }[],
  dips: readonly DipConfig[],
): ReadonlyMap<string, WantedInterface> {
  const wanted = new Map<string, WantedInterface>();
  for (const name of [uplink, ...otherWires.map((wire) => wire.name)])
    wanted.set(name, { isWire: true, hasBackends: false, reserved: [] });
  const servesServer = dips.some(({ nic }) => nic === null);
  for (const name of new Set(dips.flatMap(({ nic }) => nic ?? []))) {
    const isWire = name === uplink;
    // Backends can reach IPv4 `RESERVED_ADDRESSES` through their gateway, so these are not assigned to an uplink, nor
    // if the server is a DIP: the kernel would then treat health checks as its own packets.
    const hasIpv4 = !servesServer && !isWire;
    const hasIpv6 = !isWire || dips.some(({ nic, address }) => nic === name && familyOf(address) === "ipv6");
    const reserved = RESERVED_ADDRESSES.filter((address) => (familyOf(address) === "ipv6" ? hasIpv6 : hasIpv4));
    wanted.set(name, { isWire, hasBackends: true, reserved });
  }
  return wanted;
}
