/** Features and settings of this server's kernel on which MUX and Host Agent depend. */
import { spawnSync } from "node:child_process";
import { closeSync, openSync, readFileSync } from "node:fs";
import { release } from "node:os";
import { orNull } from "../../core/errors.js";
import { libbpfFile } from "../bpf/libbpf.js";
import { type HookKind, hookKind } from "../bpf/tc-hook.js";
import type { DriverFacts } from "../network/interface-driver.js";
import type { Link } from "../network/netlink-messages.js";

export interface Server {
  readonly facts: ServerFacts;
  /** The interface towards the router. */
  readonly link: Link;
  readonly driver: DriverFacts;
  /** True if another process of this role runs here, as may be during `--check`. */
  readonly isRunning: boolean;
  /** Name of the XDP program on `link`. Null: there is none, or this process may not ask for its name. */
  readonly xdpProgram: string | null;
}

export interface ServerFacts {
  /** Release of the kernel, "6.1.0-18-amd64". */
  readonly kernel: string;
  /** Effective capabilities of this process, "CAP_NET_ADMIN". */
  readonly capabilities: ReadonlySet<string>;
  /** File name of libbpf. Null: it is not installed. */
  readonly libbpf: string | null;
  /** The best kind of tc hook that the kernel supports. Null: unknown, because libbpf is missing. */
  readonly hooks: HookKind | null;
  /** Returns the errno with which /dev/net/tun cannot be opened, "ENOENT"; null: it can. */
  readonly tunError: () => string | null;
  /** Returns true if the program `ip` can be started. */
  readonly hasIp: () => boolean;
  /** Returns true if the program `nft` can be started. */
  readonly hasNft: () => boolean;
  /** Returns the value of a sysctl by its path, "net/ipv4/ip_forward"; null: it does not exist. */
  readonly sysctl: (path: string) => string | null;
}

/** Bits of CapEff, see capabilities(7). */
const CAPABILITIES = new Map([
  [12, "CAP_NET_ADMIN"],
  [13, "CAP_NET_RAW"],
  [21, "CAP_SYS_ADMIN"],
  [24, "CAP_SYS_RESOURCE"],
  [38, "CAP_PERFMON"],
  [39, "CAP_BPF"],
]);

export function serverFacts(): ServerFacts {
  return {
    kernel: release(),
    capabilities: capabilitiesIn(readFileSync("/proc/self/status", "latin1")),
    libbpf: libbpfFile,
    hooks: libbpfFile === null ? null : hookKind(),
    tunError,
    hasIp: () => spawnSync("ip", ["-Version"]).error === undefined,
    hasNft: () => spawnSync("nft", ["--version"]).error === undefined,
    sysctl: (path) => orNull(() => readFileSync(`/proc/sys/${path}`, "latin1").trim()),
  };
}

/** `status` is the text of /proc/PID/status. */
export function capabilitiesIn(status: string): ReadonlySet<string> {
  const bits = BigInt(`0x${/^CapEff:\s*([0-9a-f]+)$/m.exec(status)?.[1] ?? "0"}`);
  return new Set([...CAPABILITIES].filter(([bit]) => ((bits >> BigInt(bit)) & 1n) === 1n).map(([, name]) => name));
}

function tunError(): string | null {
  try {
    closeSync(openSync("/dev/net/tun", "r+")); // makes no device
    return null;
  } catch (caught) {
    return (caught as NodeJS.ErrnoException).code ?? "EIO";
  }
}
