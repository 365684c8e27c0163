/**
 * The interface towards the router, for MUX and Host Agent. Values missing in the settings are read from the system.
 */
import type { IpAddress } from "../../core/brands.js";
import { AnantaError } from "../../core/errors.js";
import { nearest } from "../../core/nearest.js";
import { shellWord } from "../../core/quoting.js";
import type { NetworkView } from "./network-view.js";

export interface Uplink {
  readonly interface: string;
  /** Addresses of this interface. */
  readonly ownAddress: IpAddress;
  readonly ownAddressIpv6: IpAddress | null;
  /**
   * Routers for IPv4 and IPv6, from the settings or else the default routes at start. `router` may be an IPv6 address.
   */
  readonly router: IpAddress | null;
  readonly routerIpv6: IpAddress | null;
  /** Maximum length in bytes of an outgoing packet, with its outer header. */
  readonly mtuBytes: number;
}

/** The corresponding part of the settings `io`. Absent values are read from the system. */
export interface UplinkSettings {
  readonly interface: string;
  readonly router?: IpAddress | undefined;
  readonly routerIpv6?: IpAddress | undefined;
  readonly mtu?: number | undefined;
}

/** Throws FAILED_PRECONDITION, with a remedy, if the interface does not exist or lacks something. */
export function uplinkOf(settings: UplinkSettings, view: NetworkView): Uplink {
  const { interface: name } = settings;
  const refuse = (problem: string): never => {
    throw new AnantaError("FAILED_PRECONDITION", `io.interface: ${problem}`);
  };
  const facts = view.facts(view.linkNamed(name)?.index ?? 0);
  if (facts === null) {
    const names = view.links.map((link) => link.name).filter((other) => other !== "lo");
    const meant = nearest(name, names);
    return refuse(
      `there is no interface ${name}; ${meant === null ? `there are ${names.join(", ") || "none"}` : `did you mean ${meant}?`}`,
    );
  }
  if (!facts.link.isUp) return refuse(`${name} is down; run: ip link set ${shellWord(name)} up`);
  const ownAddress =
    facts.ipv4[0] ?? refuse(`${name} has no IPv4 address; run: ip address add ADDRESS/LENGTH dev ${shellWord(name)}`);
  return {
    interface: name,
    ownAddress,
    ownAddressIpv6: facts.ipv6[0] ?? null,
    router: settings.router ?? facts.router,
    routerIpv6: settings.routerIpv6 ?? facts.routerIpv6,
    mtuBytes: settings.mtu ?? facts.link.mtuBytes,
  };
}
