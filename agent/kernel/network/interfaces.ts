/** Facts about network interfaces from the kernel, by name. */
import { readdirSync, readFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import type { IpAddress } from "../../../lib/core/brands.js";
import { orNull } from "../../../lib/core/errors.js";
import { ifNameToIndex } from "../../../lib/linux/system.js";

export const interfaceNames = (): readonly string[] =>
  readdirSync("/sys/class/net").filter((name) => ifNameToIndex(name) > 0);

/** Returns 0 if there is no interface of this name. */
export const interfaceIndex = (name: string): number => ifNameToIndex(name);

/** Returns the addresses of one interface; none if it is down. Examines all interfaces. */
export const addressesOf = (name: string): readonly IpAddress[] =>
  (networkInterfaces()[name] ?? []).map(({ address }) => address as IpAddress);

/** Returns a setting of IPv4 of an interface, or of "all"; 0 if the interface has disappeared. */
export function ipv4Setting(name: string, setting: "rp_filter" | "arp_announce"): number {
  return orNull(() => Number(readFileSync(`/proc/sys/net/ipv4/conf/${name}/${setting}`, "latin1"))) ?? 0;
}

/** True if IPv4 multipath routes skip next hops that do not answer ARP, or if the kernel has no multipath. */
export function avoidsSilentRouters(): boolean {
  return orNull(() => Number(readFileSync("/proc/sys/net/ipv4/fib_multipath_use_neigh", "latin1")) === 1) ?? true;
}
