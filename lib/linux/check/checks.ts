/** Checks on facts about a server. Each function returns one finding and has no side effects. */
import { shellWord } from "../../core/quoting.js";
import { GRE_IN_UDP, overheadBytes } from "../../packet/tunnel.js";
import { NO_LIBBPF } from "../bpf/load-refusal.js";
import type { DriverFacts } from "../network/interface-driver.js";
import type { Link } from "../network/netlink-messages.js";
import { type Finding, obstacle, ok, problem, warning } from "./finding.js";
import type { ServerFacts, Server } from "./server-facts.js";

/**
 * Accepts every kernel version, because distributions backport features. Loading the programs shows whether the kernel
 * has what they need.
 */
export function kernelFinding({ kernel, hooks }: ServerFacts): Finding {
  const features = hooks === null ? [] : [hooks === "tcx" ? "tcx hooks" : "classic tc hooks"];
  return ok("kernel", [`Linux ${kernel}`, ...features].join(", "));
}

export function libraryFinding({ libbpf }: ServerFacts): Finding {
  return libbpf === null ? obstacle("libbpf", NO_LIBBPF) : ok("libbpf", `${libbpf} is installed`);
}

/** Checks access to /dev/net/tun, for a process that creates a tap or tun device. */
export function tunFinding({ tunError }: ServerFacts): Finding {
  const code = tunError();
  if (code === null) return ok("tun", "/dev/net/tun can be opened");
  if (code === "EACCES")
    return obstacle(
      "tun",
      `/dev/net/tun cannot be opened (${code}); this user needs the right to write it, which udev gives to all`,
      "chmod 666 /dev/net/tun",
    );
  return obstacle(
    "tun",
    `/dev/net/tun cannot be opened (${code}); give a container --device /dev/net/tun, and on a server load the module`,
    "modprobe tun",
  );
}

export function ipFinding({ hasIp }: ServerFacts): Finding {
  return hasIp()
    ? ok("ip", "the program ip is installed")
    : obstacle("ip", "the program ip is not in PATH; install the package iproute2 (Debian, Ubuntu) or iproute");
}

/** Checks for `nft`, which routed backends need. Only a warning: their inbound flows work without it. */
export function nftFinding({ hasNft }: ServerFacts): Finding {
  return hasNft()
    ? ok("nft", "the program nft is installed")
    : warning(
        "nft",
        "the program nft is not in PATH, so routed backends get no outbound NAT, " +
          "and an interface that is made again may end connections; install nftables",
      );
}

/** Capabilities that CAP_SYS_ADMIN includes. */
const OF_SYS_ADMIN: ReadonlySet<string> = new Set(["CAP_BPF", "CAP_PERFMON"]);

/** `program` is the name of the systemd unit that lacks a capability. */
export function capabilityFinding(
  { capabilities }: ServerFacts,
  { needed, program }: { readonly needed: readonly string[]; readonly program: string },
): Finding {
  const isAdmin = capabilities.has("CAP_SYS_ADMIN");
  const missing = needed.filter((name) => !capabilities.has(name) && !(isAdmin && OF_SYS_ADMIN.has(name)));
  if (missing.length === 0) return ok("capabilities", needed.join(", "));
  return obstacle(
    "capabilities",
    `${missing.join(", ")} missing; run ${program} as root, or with AmbientCapabilities=${needed.join(" ")} in its systemd unit`,
  );
}

export function interfaceFinding(link: Link, driver: DriverFacts): Finding {
  const { name, kind } = link;
  const queues = `${link.rxQueues} ${link.rxQueues === 1 ? "queue" : "queues"}`;
  const what = `${name}: ${driver.driver === "" ? kind || "no driver name" : driver.driver}, ${queues}`;
  if (!link.isUp) return obstacle("interface", `${name} is down`, `ip link set ${shellWord(name)} up`);
  if (!link.hasCarrier) return problem("interface", `${name} is up, but has no carrier`);
  return ok("interface", what);
}

/**
 * An interface runs only one XDP program. `own` is the name of Ananta's program, which ends with its process. The
 * suggested `ip` command cannot remove a program that belongs to a running process of other software.
 */
export function xdpProgramFinding(
  { link: { name, xdp }, xdpProgram, isRunning }: Pick<Server, "link" | "xdpProgram" | "isRunning">,
  own: string,
): Finding {
  if (xdp === null || (isRunning && (xdpProgram ?? own) === own)) return ok("xdp", "no other program on the interface");
  const modes = xdp.mode === "several" ? Object.values(XDP_WORDS) : [XDP_WORDS[xdp.mode]];
  return obstacle(
    "xdp",
    `${name} has ${xdpProgram === null ? "an XDP program" : `the XDP program "${xdpProgram}"`} already; ` +
      "set io.hook to tc, end the process that the program belongs to, or remove it",
    modes.map((mode) => `ip link set ${shellWord(name)} ${mode} off`).join("; "),
  );
}

/** Keywords of `ip link` for the XDP modes. */
const XDP_WORDS = { native: "xdp", generic: "xdpgeneric", offloaded: "xdpoffload" } as const;

/** Length in bytes of the outer headers of the usual tunnel. */
const TUNNEL_BYTES = overheadBytes(GRE_IN_UDP, false);
const ETHERNET_MTU = 1_500;

/**
 * `mtuBytes` is the length of the longest packet that the process sends: the interface's MTU, unless the settings say
 * less.
 */
export function mtuFinding(link: Link, mtuBytes: number): Finding {
  if (mtuBytes > link.mtuBytes)
    return obstacle(
      "mtu",
      `io.mtu is ${mtuBytes}, and ${link.name} drops what is longer than ${link.mtuBytes}; lower io.mtu, or raise the MTU if the network allows it`,
      `ip link set ${shellWord(link.name)} mtu ${mtuBytes}`,
    );
  const inner = mtuBytes - TUNNEL_BYTES;
  if (inner >= ETHERNET_MTU) return ok("mtu", `${mtuBytes} bytes: packets of ${ETHERNET_MTU} fit into the tunnel`);
  const text = `${mtuBytes} bytes: packets of up to ${inner} fit into the tunnel, longer ones are refused with "fragmentation needed"`;
  if (mtuBytes >= ETHERNET_MTU) return ok("mtu", text);
  if (mtuBytes < link.mtuBytes) return warning("mtu", `${text}; raise io.mtu if the network allows it`);
  return warning(
    "mtu",
    `${text}; raise the MTU if the network allows it`,
    `ip link set ${shellWord(link.name)} mtu ${ETHERNET_MTU}`,
  );
}

/** Checks offloads. With LRO, a NIC merges received segments into packets that are too long to forward. */
export function offloadFinding({ name, kind }: Link, driver: DriverFacts, usesXdp: boolean): Finding {
  if (driver.hasLargeReceive)
    return obstacle(
      "offloads",
      `${name} joins received segments (LRO): they are too long to be sent on`,
      `ethtool -K ${shellWord(name)} lro off`,
    );
  if (usesXdp && (kind === "veth" || driver.driver === "veth"))
    return warning(
      "offloads",
      `${name} is a veth: packets are lost unless its other end has been set by: ethtool -K INTERFACE tx off gro on`,
    );
  return ok("offloads", "no large receive offload");
}

/**
 * For a MUX whose VIPs are routes of its own kernel. A strict reverse-path filter drops answers from a VIP that arrive
 * at the interface, because the route to the VIP leads elsewhere.
 */
export function reversePathFinding({ sysctl }: ServerFacts, name: string): Finding {
  const mode = Math.max(
    ...["all", name].map((scope) => Number(sysctl(`net/ipv4/conf/${scope}/rp_filter`) ?? "0")), // the maximum applies
  );
  if (mode !== 1) return ok("rp_filter", "not strict");
  return warning(
    "rp_filter",
    `strict on ${name}: clients on this server cannot connect to VIPs`,
    `sysctl -w net.ipv4.conf.${shellWord(name.replaceAll(".", "/"))}.rp_filter=2`, // sysctl writes "eth0.7" as "eth0/7"
  );
}

export function forwardingFinding({ sysctl }: ServerFacts): Finding {
  return sysctl("net/ipv4/ip_forward") === "1"
    ? warning(
        "forwarding",
        "on: while the MUX is not running, this server sends packets for VIPs back to the router until their time to live is over; " +
          "turn it off unless the server routes for containers or others",
        "sysctl -w net.ipv4.ip_forward=0",
      )
    : ok("forwarding", "off");
}

export function routerFinding(router: string, mac: string | null, interfaceName: string): Finding {
  return mac === null
    ? problem("router", `${router} does not answer on ${interfaceName}: check the cable, the address and the VLAN`)
    : ok("router", `${router} is ${mac}`);
}

const CLOCK_MAX_MS = 2_000;

/** `aheadMs` is this server's wall clock minus that of a Manager, with an accuracy of 1 s. Null: no Manager answers. */
export function clockFinding(aheadMs: number | null, managers: readonly string[]): Finding {
  if (aheadMs === null)
    return problem(
      "managers",
      `none answers at ${managers.join(", ")}: check that they run, and the firewalls between`,
    );
  if (Math.abs(aheadMs) <= CLOCK_MAX_MS) return ok("clock", "as on the Managers");
  const seconds = Math.round(Math.abs(aheadMs) / 1_000);
  return warning(
    "clock",
    `${seconds} s ${aheadMs > 0 ? "ahead of" : "behind"} the Managers: times in logs do not fit together`,
    "timedatectl set-ntp true",
  );
}
