/** Requirements of the guests: Debian on x86-64, root, and files of the packages below. */
import { spawnSync } from "node:child_process";
import { existsSync, realpathSync } from "node:fs";

export const BUSYBOX = "/bin/busybox";

/** One file of each package. Guests run the programs of this machine's /usr. */
const PACKAGES: Readonly<Record<string, string>> = {
  "bind9-dnsutils": "/usr/bin/dig",
  bird2: "/usr/sbin/bird",
  cpio: "/bin/cpio",
  curl: "/usr/bin/curl",
  "dnsmasq-base": "/usr/sbin/dnsmasq",
  ethtool: "/sbin/ethtool",
  iproute2: "/sbin/tc",
  kmod: "/sbin/depmod",
  nftables: "/usr/sbin/nft",
  "nginx-light": "/usr/sbin/nginx",
  procps: "/sbin/sysctl",
  "qemu-system-x86": "/usr/bin/qemu-system-x86_64",
  systemd: "/lib/systemd/systemd",
  "xz-utils": "/usr/bin/xz",
};

/** Further packages for the guest with arm64. */
const ARM64_PACKAGES: Readonly<Record<string, string>> = {
  e2fsprogs: "/sbin/mke2fs",
  "qemu-system-arm": "/usr/bin/qemu-system-aarch64",
};

/** The package busybox has the same file, but needs libraries that a guest's first file system lacks. */
const hasStaticBusybox = (): boolean => existsSync(BUSYBOX) && spawnSync("ldd", [BUSYBOX]).status !== 0;

/** Returns the packages that this machine lacks. */
export const missingPackages = (withArm64: boolean): readonly string[] => [
  ...Object.entries({ ...PACKAGES, ...(withArm64 ? ARM64_PACKAGES : {}) }).flatMap(([name, file]) =>
    existsSync(file) ? [] : [name],
  ),
  ...(hasStaticBusybox() ? [] : ["busybox-static"]),
];

/** Returns the reason why guests cannot run here, or null. */
export function whyNot(withArm64: boolean): string | null {
  if (process.arch !== "x64" || !existsSync("/usr/bin/apt-get") || realpathSync("/bin") !== "/usr/bin")
    return "the guests run programs of this machine, and need Debian 12 on x86-64";
  if (process.getuid?.() !== 0) return "the guests' network is made of namespaces and needs root; run it with sudo";
  if (spawnSync("unshare", ["--net", "--mount", "true"]).status !== 0)
    return "this machine does not allow network namespaces; a container needs more rights for them";
  const missing = missingPackages(withArm64);
  return missing.length === 0
    ? null
    : `programs are missing; install them with: apt-get install -y ${missing.join(" ")}`;
}
