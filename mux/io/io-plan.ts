/** Decides how a MUX uses its interface. A start and `--check` both run this code. */
import type { MuxHook } from "../kernel/mux-hook.js";
import type { XdpFeatures } from "../../lib/linux/network/interface-driver.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";

/** Largest MTU in bytes at which drivers with 4 KiB pages accept an XDP program without multi-buffer support. */
const NATIVE_MTU_MAX = 3_498;

export interface IoPlan {
  /**
   * Hook of the program that sees packets first. The tc programs are attached in every mode, and get what XDP leaves.
   * "generic" is XDP without support of the driver: the kernel first copies each packet.
   */
  readonly mode: "native" | "generic" | "tc";
  /** Why the mode is not "native"; null: it is. */
  readonly reason: string | null;
}

/** Kinds of interfaces that lie on top of others. Native XDP would run below them, for other interfaces too. */
const STACKED: ReadonlySet<string> = new Set(["vlan", "bond", "team", "macvlan", "ipvlan", "bridge"]);

/** `xdp`: the XDP features of the driver; null: the kernel does not report them. */
export function planIo(hook: MuxHook, link: Pick<Link, "kind" | "mtuBytes">, xdp: XdpFeatures | null): IoPlan {
  const tc = (reason: string): IoPlan => ({ mode: "tc", reason });
  if (hook === "tc") return tc("io.hook is tc");
  const reason = notNative(link, xdp);
  if (hook === "xdp") return { mode: reason === null ? "native" : "generic", reason };
  if (link.kind !== "") return tc(`it is a virtual interface (${link.kind})`);
  return reason === null ? { mode: "native", reason } : tc(reason);
}

function notNative({ kind, mtuBytes }: Pick<Link, "kind" | "mtuBytes">, xdp: XdpFeatures | null): string | null {
  if (STACKED.has(kind)) return `it lies on another interface (${kind})`;
  if (xdp?.isNative === false) return "its driver has no XDP";
  return mtuBytes > NATIVE_MTU_MAX ? `its MTU is above ${NATIVE_MTU_MAX}` : null;
}
