/** Requirements of the lab: Linux, root, and programs from the Debian packages below. */
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";

/** Programs by the name of their Debian package. */
export type Packages = Readonly<Record<string, readonly string[]>>;

const PACKAGES: Packages = {
  bird2: ["bird"],
  "bind9-dnsutils": ["dig"],
  "bind9-utils": ["named-checkzone"],
  curl: ["curl"],
  "dnsmasq-base": ["dnsmasq"],
  ethtool: ["ethtool"],
  frr: ["vtysh"],
  gobgpd: ["gobgpd", "gobgp"],
  iperf3: ["iperf3"],
  iproute2: ["ip", "ss"],
  "iputils-ping": ["ping"],
  ldnsutils: ["drill"],
  "netcat-openbsd": ["nc.openbsd"],
  nftables: ["nft"],
  "nginx-light": ["nginx"],
  openssl: ["openssl"],
  procps: ["sysctl"],
  tcpdump: ["tcpdump"],
  tcpreplay: ["tcpreplay"],
  telnet: ["telnet"],
  traceroute: ["traceroute"],
  tshark: ["tshark"],
  unzip: ["unzip"],
  vsftpd: ["vsftpd"],
  wrk: ["wrk"],
};

const PLACES = [...(process.env["PATH"] ?? "").split(":"), "/usr/sbin", "/sbin"];
const isInstalled = (program: string): boolean => PLACES.some((place) => existsSync(join(place, program)));

/** Returns the packages that this machine lacks. */
export const missingPackages = (packages = PACKAGES): readonly string[] =>
  Object.entries(packages).flatMap(([name, programs]) => (programs.every(isInstalled) ? [] : [name]));

/** Returns the reason why the lab cannot run here, or null. `more`: needed beside `usual`. */
export function whyNot(more: Packages = {}, usual = PACKAGES): string | null {
  if (process.platform !== "linux") return "the lab needs Linux: it is made of network namespaces";
  if (process.getuid?.() !== 0) return "the lab makes network namespaces and needs root; run it with sudo";
  if (spawnSync("unshare", ["--net", "--mount", "true"]).status !== 0)
    return "this machine does not allow network namespaces; a container needs more rights for them";
  const missing = missingPackages({ ...usual, ...more });
  return missing.length === 0
    ? null
    : `programs are missing; install them with: apt-get install -y ${missing.join(" ")}`;
}
