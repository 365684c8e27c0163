/** The present state of the interface that a process was started with. */
import { shellWord } from "../../core/quoting.js";
import type { Link } from "./netlink-messages.js";
import type { NetworkView } from "./network-view.js";
import type { Uplink } from "./uplink.js";

/** Returns the interface of this name, else the one that had it and has been renamed; null: there is neither. */
export const linkOf = (view: NetworkView, name: string, formerIndex: number): Link | null =>
  view.linkNamed(name) ?? view.linkAt(formerIndex);

/** Returns why the interface carries no packets of the process; null: it does. */
export function uplinkProblem(
  uplink: Pick<Uplink, "interface" | "ownAddress">,
  link: Link | null,
  view: NetworkView,
): string | null {
  if (link === null) return `there is no interface ${uplink.interface}`;
  const { name, index, isUp, hasCarrier } = link;
  if (!isUp) return `${name} is down; run: ip link set ${shellWord(name)} up`;
  if (!hasCarrier) return `${name} has no carrier`;
  const hasAddress = view.addresses.some((own) => own.link === index && own.address === uplink.ownAddress);
  return hasAddress ? null : `${name} has lost its address ${uplink.ownAddress}`;
}
