/** Requirements of the systems: those of the lab's namespaces, cgroup v2, overlayfs, and the programs below. */
import { existsSync, readFileSync } from "node:fs";
import type { Packages } from "../requirements.js";

export const PACKAGES: Packages = {
  "bind9-dnsutils": ["dig"],
  curl: ["curl"],
  debootstrap: ["debootstrap"],
  "dnsmasq-base": ["dnsmasq"],
  dpkg: ["dpkg-deb"],
  ethtool: ["ethtool"],
  iproute2: ["ip", "tc"],
  "nginx-light": ["nginx"],
  procps: ["sysctl"],
  "systemd-container": ["systemd-nspawn"],
};

/** Mount point of cgroup v2, also on a machine that has v1 beside it. */
export const CGROUPS = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].find((path) => existsSync(`${path}/cgroup.procs`));

/** Returns what this machine's kernel lacks for the systems, or null. */
export function whatKernelLacks(): string | null {
  if (CGROUPS === undefined) return "the systems need cgroup v2, which is not mounted on this machine";
  const hasOverlay = readFileSync("/proc/filesystems", "utf8").includes("overlay") || existsSync("/lib/modules");
  return hasOverlay ? null : "the systems need overlayfs, which this kernel lacks";
}
