/**
 * A TUN interface for host routes that must not outlive this process. The kernel removes the interface with its routes
 * when no process has it open. Only a small separate process keeps it open (vip-watchdog.ts), for as long as this one
 * sends data to it:
 *
 *     this event loop --a byte every 250 ms--> watchdog --has open--> interface <--lead to-- routes --> BIRD, FRR
 *
 * The watchdog ends when this process has died, or has sent nothing for 2 s because a signal has stopped it or it hangs
 * in a loop.
 */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { closeSync, existsSync, openSync } from "node:fs";
import { fileURLToPath } from "node:url";
import type { IpAddress } from "../../lib/core/brands.js";
import { checked, ioctl } from "../../lib/linux/system.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";

const WATCHDOG = fileURLToPath(new URL("vip-watchdog.js", import.meta.url));
/** Name of the interface that kernel routes point to. */
export const VIP_INTERFACE = "ananta-vips";
const FEED_MS = 250;
/** Node.js options that keep the watchdog's heap small: it has one file descriptor and one timer. */
const WATCHDOG_OPTIONS = ["--max-old-space-size=16", "--max-semi-space-size=1"];

const TUNSETIFF = 0x4004_54ca;
const IFF_TUN = 0x0001;
const IFF_NO_PI = 0x1000;
const IFREQ_BYTES = 40;
const IFREQ_FLAGS_AT = 16;

export class VipInterface {
  readonly #name: string;
  #watchdog: ChildProcess | null = null;
  #feeding: NodeJS.Timeout | null = null;
  #unwatch: (() => void) | null = null;

  constructor(name: string) {
    this.#name = name;
  }

  /** Throws if the system refuses to create a TUN interface. `lost` is called once if it disappears without `close`. */
  open(lost: (reason: string) => void): void {
    const tun = openTun(this.#name);
    const watchdog = spawn(process.execPath, [...WATCHDOG_OPTIONS, WATCHDOG, this.#name], {
      stdio: ["pipe", "ignore", "inherit", tun],
      detached: true, // Ctrl-C must reach only this process, which then withdraws its routes cleanly
    });
    closeSync(tun);
    this.#watchdog = watchdog;
    const feed = watchdog.stdin!; // a pipe, see above
    feed.on("error", () => undefined); // the watchdog has ended: `exit` follows
    this.#feeding = setInterval(() => feed.write("."), FEED_MS);
    const ended = (reason: string): void => {
      if (this.#watchdog !== watchdog) return;
      this.#forget();
      lost(reason);
    };
    watchdog.on("error", ({ message }) => ended(`the keeper of interface ${this.#name} does not start: ${message}`));
    watchdog.on("exit", () =>
      ended(`the keeper of interface ${this.#name} has ended; this process may have been silent`),
    );
    const network = HostNetwork.shared;
    let wasUp = false;
    this.#unwatch = network.watch(() => {
      const isUp = network.view.linkNamed(this.#name)?.isUp === true;
      if (wasUp && !isUp) {
        feed.end();
        ended(`other software has removed interface ${this.#name}, or set it down`);
      }
      wasUp = isUp;
    });
  }

  change(
    { added, removed }: { readonly added: readonly IpAddress[]; readonly removed: readonly IpAddress[] },
    done: (problem: string | null) => void,
  ): void {
    const host = (vip: IpAddress): string => `${vip}/${vip.includes(":") ? 128 : 32} dev ${this.#name}`;
    const hasIpv6 = existsSync("/proc/net/if_inet6"); // without IPv6, `addrgenmode` fails
    const lines = [
      ...(hasIpv6 ? [`link set dev ${this.#name} addrgenmode none`] : []),
      `link set dev ${this.#name} up`,
      ...removed.map((vip) => `route del ${host(vip)}`),
      ...added.map((vip) => `route replace ${host(vip)} proto static`),
    ];
    // -force: the other routes are changed even if someone has removed one of them.
    const ip = execFile("ip", ["-force", "-batch", "-"], (error, _output, errors) =>
      done(error === null ? null : problemIn(errors.trim() || error.message)),
    );
    ip.stdin?.on("error", () => undefined); // reported by the callback
    ip.stdin?.end(`${lines.join("\n")}\n`);
  }

  close(): void {
    this.#watchdog?.stdin?.end();
    this.#forget();
  }

  #forget(): void {
    if (this.#feeding !== null) clearInterval(this.#feeding);
    this.#feeding = null;
    this.#unwatch?.();
    this.#watchdog = null;
  }
}

function openTun(name: string): number {
  const fd = openSync("/dev/net/tun", "r+");
  try {
    const request = new DataView(new ArrayBuffer(IFREQ_BYTES));
    new TextEncoder().encodeInto(name, new Uint8Array(request.buffer));
    request.setUint16(IFREQ_FLAGS_AT, IFF_TUN | IFF_NO_PI, true);
    checked(`make interface ${name}`, ioctl(fd, TUNSETIFF, request));
    return fd;
  } catch (error) {
    closeSync(fd);
    throw error;
  }
}

/** Returns the problem in the error output of `ip`; null if it only failed to remove routes that were gone already. */
function problemIn(errors: string): string | null {
  const lines = errors.split("\n").filter((line) => !/^Command failed|No such process/.test(line));
  return lines.length === 0 ? null : `ip route: ${lines.join("; ")}`;
}
