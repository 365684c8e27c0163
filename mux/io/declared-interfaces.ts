/** Lists the interfaces at which a MUX could serve VIPs, for the Managers. */
import type { IpAddress } from "../../lib/core/brands.js";
import { groupBy } from "../../lib/core/group-by.js";
import { INTERFACE_NAME } from "../../lib/core/network-names.js";
import { formatPrefix, hostPrefix, parsePrefix } from "../../lib/core/prefix.js";
import { REPORTED_MAX } from "../../lib/dataplane/placement.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import type { BgpRouterConfig } from "../config.js";

/** Link kinds that are listed only if they have a subnet. Without one they are backends' links, and short-lived. */
const VIRTUAL_KINDS: ReadonlySet<string> = new Set(["veth", "tun", "netkit"]);

export interface DeclaredInterface {
  readonly name: string;
  readonly addresses: string[];
  readonly routers: IpAddress[];
}

/** Lists the uplink first, under its name in the settings, then the interfaces with subnets, then the rest. */
export function declaredInterfaces(
  view: NetworkView,
  uplink: Pick<Link, "name" | "index">,
  routers: readonly BgpRouterConfig[],
): DeclaredInterface[] {
  // Omit the subnets of a bridge without a NIC: it has no clients, but the Managers would place their VIPs there.
  const withNic = new Set(view.links.filter(({ kind }) => !VIRTUAL_KINDS.has(kind)).map(({ master }) => master));
  const isInner = (index: number): boolean =>
    index !== uplink.index && view.linkAt(index)?.kind === "bridge" && !withNic.has(index);
  const declare = ({ name, index }: Pick<Link, "name" | "index">): DeclaredInterface => ({
    name,
    addresses: isInner(index) ? [] : subnetAddresses(view, index),
    routers: routers.filter((router) => (router.interface ?? uplink.name) === name).map(({ address }) => address),
  });
  const others = view.links
    .filter((link) => link.index !== uplink.index && isEthernet(link))
    .flatMap((link) => {
      const declared = declare(link);
      return declared.addresses.length + declared.routers.length > 0 ||
        (link.master === 0 && !VIRTUAL_KINDS.has(link.kind))
        ? declared
        : [];
    })
    .sort((a, b) => Math.sign(b.addresses.length) - Math.sign(a.addresses.length) || (a.name < b.name ? -1 : 1));
  return [declare(uplink), ...others].slice(0, REPORTED_MAX.interfaces);
}

const isEthernet = ({ name, mac, isWithoutArp }: Link): boolean =>
  mac.length === 17 && isWithoutArp !== true && !name.startsWith("ananta-") && INTERFACE_NAME.test(name);

/** Returns one address for each subnet of the interface, if possible one that is not temporary or deprecated. */
function subnetAddresses(view: NetworkView, index: number): string[] {
  const all = view
    .addressesAt(index)
    .filter(({ isGlobal, address, prefixLength }) => isGlobal && `${address}/${prefixLength}` !== hostPrefix(address))
    .sort((a, b) => Number(b.isUsable) - Number(a.isUsable))
    .map(({ address, prefixLength }) => `${address}/${prefixLength}`);
  const bySubnet = groupBy(all, (text) => formatPrefix(parsePrefix(text)!)); // the kernel's addresses parse
  return [...bySubnet.values()]
    .map(([first]) => first)
    .sort()
    .slice(0, REPORTED_MAX.addresses);
}
