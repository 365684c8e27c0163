/** Requests to netfilter by netlink (linux/netfilter/nfnetlink.h). */
import { NETLINK_NETFILTER, type NetlinkRequest, NetlinkSocket } from "../../../lib/linux/network/netlink-socket.js";
import { SystemError } from "../../../lib/linux/system.js";

export const NETFILTER_HEADER_BYTES = 4;

/** Returns a `struct nfgenmsg`, with which each body begins. */
export const netfilterHeader = (family: number): Uint8Array => Uint8Array.of(family, 0, 0, 0);

/** Returns the bodies of the answers. There are none if the kernel refuses, or has no netfilter. */
export function askNetfilter(request: NetlinkRequest): readonly DataView[] {
  let kernel: NetlinkSocket | undefined;
  try {
    kernel = new NetlinkSocket(NETLINK_NETFILTER);
    return kernel.tryAsk(request)?.map(({ body }) => body) ?? [];
  } catch (caught) {
    if (caught instanceof SystemError && caught.code === "EPROTONOSUPPORT") return [];
    throw caught;
  } finally {
    kernel?.close();
  }
}
