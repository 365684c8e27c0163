/**
 * Where a VIP is announced, and what a MUX reports about its networks for that choice
 * (docs/how-to/several-networks.md).
 */
import type { AddressFamily } from "../core/address.js";
import type { IpAddress } from "../core/brands.js";
import type { ValueOf } from "../core/field-values.js";
import * as field from "./item-fields.js";

/** How one MUX announces a VIP. */
export type Place = ValueOf<typeof PLACE>;
const PLACE = field.record({
  mux: field.text,
  /** True: the MUX answers ARP and neighbour discovery on one interface. False: it uses its setting `routes`. */
  layer2: field.flag,
  /** Interfaces at which the VIP's packets arrive. Empty: `io.interface`. */
  interfaces: field.texts,
  /** BGP routers that get the route. Empty: all. */
  routers: field.texts,
});

export type Placement = ValueOf<typeof PLACEMENT>;
export const PLACEMENT = field.record({
  /** The MUXes that may announce the VIP, live or not. */
  places: field.list(PLACE),
  /** BGP communities besides those of the MUX's settings. */
  communities: field.texts,
  /** True for a layer-2 VIP outside the subnets of its interfaces. A router needs a route to it. */
  offSubnet: field.flag,
});

export interface MuxInterface {
  readonly name: string;
  /** One address for each of its subnets, as "10.30.0.11/24". */
  readonly addresses: readonly string[];
  /** BGP routers at this interface. */
  readonly routers: readonly IpAddress[];
}

/**
 * - `link`: the VIP's interface is down, or cannot be used.
 * - `router`: none of the VIP's routers has the route.
 * - `path`: the VIP is in no subnet, and the router does not send its packets to the MUXes.
 */
export const FAULT_CAUSES = ["link", "router", "path"] as const;

/** A fault with this address concerns all VIPs of its family that the MUX should announce by BGP. */
export const ALL_ROUTED: Readonly<Record<AddressFamily, IpAddress>> = {
  ipv4: "0.0.0.0" as IpAddress,
  ipv6: "::" as IpAddress,
};

export const isOfAllRouted = ({ address }: AddressFault): boolean => Object.values(ALL_ROUTED).includes(address);

export interface AddressFault {
  readonly address: IpAddress;
  readonly cause: (typeof FAULT_CAUSES)[number];
}

/** Maximum lengths of the lists that a MUX or host reports. They bound a log entry. */
export const REPORTED_MAX = { interfaces: 128, addresses: 16, routers: 16, faults: 1_024, subnets: 256 };
