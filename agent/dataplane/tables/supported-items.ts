/** Checks items before they enter the tables of a host. */
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { HostLayout } from "../../../lib/dataplane/layouts.js";
import { type Addresses, NO_ADDRESS } from "./addresses.js";
import { parsePrefix } from "./prefix-list.js";

/**
 * True if this version knows the item and its addresses are valid. Both families are allowed, but VIP and DIP of a flow
 * need the same one.
 */
export function isSupported(item: HostItem, addresses: Addresses): boolean {
  const isAddress = (text: string): boolean => {
    const number = addresses.take(text);
    if (number !== NO_ADDRESS) addresses.release(number);
    return number !== NO_ADDRESS;
  };
  switch (item.kind) {
    case "dip":
      return isAddress(item.address) && isAddress(item.locator);
    case "endpoint":
    case "outbound":
    case "range":
    case "recall":
    case "rule":
      return isAddress(item.vip);
    case "owner":
      return isAddress(item.locator);
    case "mux":
      return isAddress(item.address) && (item.addressIpv6 === undefined || isAddress(item.addressIpv6));
    case "internal":
      return parsePrefix(item.prefix) !== null;
    case "site":
      return item.hashKey.length === 8;
    case "probe":
    case "gate":
    case "group":
    case "table":
    case "mirror":
    case "mirror-source":
      return true;
    default:
      return false; // an item of a newer version of the control plane
  }
}

/** True if tables of this layout have room for `count` items of each kind. */
export const fitsLayout = (layout: HostLayout, count: (kind: HostItem["kind"]) => number): boolean =>
  count("dip") <= layout.dips &&
  count("endpoint") <= layout.endpoints &&
  count("outbound") <= layout.outbounds &&
  count("range") <= layout.ranges &&
  count("mux") <= layout.muxes &&
  count("internal") <= layout.internalPrefixes;
