/**
 * Looks into the network namespaces at the peers of this server's veth pairs. The kernel gives each such namespace a
 * small number, its nsid, and answers rtnetlink requests about it. No namespace is entered, and no right to a process
 * is needed, only CAP_NET_ADMIN.
 */
import type { IpAddress } from "../../../lib/core/brands.js";
import { joined } from "../../../lib/core/bytes.js";
import {
  attribute,
  attributes,
  type NetlinkMessage,
  NLM_F_DUMP,
  routeMessage,
  RTM_GETADDR,
  RTM_GETLINK,
} from "../../../lib/linux/network/netlink-messages.js";
import { NETLINK_ROUTE, NetlinkSocket } from "../../../lib/linux/network/netlink-socket.js";

const RTM_GETNSID = 90;
const IFLA_LINK = 5;
const IFLA_LINK_NETNSID = 37;
const IFLA_TARGET_NETNSID = 46;
const IFA_TARGET_NETNSID = 10;
const NETNSA_NSID = 1;
const NETNSA_PID = 2;
/** Sizes in bytes of struct ifinfomsg, struct ifaddrmsg, and struct rtgenmsg with its padding. */
const LINK_BYTES = 16;
const ADDRESS_BYTES = 8;
const GENERIC_BYTES = 4;

/** The interface at the other end of a veth pair. */
export interface VethPeer {
  /** The nsid of its namespace. The number is used again when the namespace has ended. */
  readonly namespace: number;
  readonly mac: string;
  /** Addresses that others can reach, in the kernel's order. */
  readonly addresses: readonly IpAddress[];
}

export class VethPeers {
  readonly #socket = new NetlinkSocket(NETLINK_ROUTE);

  constructor() {
    this.#socket.checkStrictly(); // a dump of addresses ignores the namespace otherwise
  }

  /** Returns the peer of the veth with this index; null: it has none, or has just been deleted. */
  of(index: number): VethPeer | null {
    const [near] = this.#socket.tryAsk({ type: RTM_GETLINK, body: header(LINK_BYTES, index) }) ?? [];
    const namespace = numberIn(near, LINK_BYTES, IFLA_LINK_NETNSID);
    const farIndex = numberIn(near, LINK_BYTES, IFLA_LINK);
    if (namespace === null || farIndex === null) return null;
    const about = (bytes: number, type: number): Uint8Array =>
      joined([header(bytes, farIndex), number(type, namespace)]);
    const dump = this.#socket.tryAsk({
      type: RTM_GETADDR,
      flags: NLM_F_DUMP,
      body: about(ADDRESS_BYTES, IFA_TARGET_NETNSID),
    });
    // Query the link last: a dump that failed because the veth was deleted looks like one without addresses.
    const [far] = this.#socket.tryAsk({ type: RTM_GETLINK, body: about(LINK_BYTES, IFLA_TARGET_NETNSID) }) ?? [];
    const link = far === undefined ? null : routeMessage(far);
    if (dump === null || link?.kind !== "link") return null;
    const addresses = dump.flatMap((answer) => {
      const found = routeMessage(answer);
      return found?.kind === "address" && found.address.isGlobal && found.address.isUsable ? found.address.address : [];
    });
    return { namespace, mac: link.link.mac, addresses };
  }

  /** Returns the nsid of a process's network namespace; null: it has none here, or the process has ended. */
  namespaceOf(pid: number): number | null {
    const body = joined([new Uint8Array(GENERIC_BYTES), number(NETNSA_PID, pid)]);
    return numberIn(this.#socket.tryAsk({ type: RTM_GETNSID, body })?.[0], GENERIC_BYTES, NETNSA_NSID);
  }

  close(): void {
    this.#socket.close();
  }
}

/** Returns a `struct ifinfomsg` or `struct ifaddrmsg`. Both have the interface index at byte 4. */
function header(bytes: number, index: number): Uint8Array {
  const view = new DataView(new ArrayBuffer(bytes));
  view.setInt32(4, index, true);
  return new Uint8Array(view.buffer);
}

const number = (type: number, value: number): Uint8Array =>
  attribute(type, new Uint8Array(Int32Array.of(value).buffer));

/** Returns a 32-bit attribute; null if it is absent or -1, which the kernel sends for "none". */
function numberIn(message: NetlinkMessage | undefined, headerBytes: number, type: number): number | null {
  const value = message && attributes(message.body, headerBytes).get(type)?.getInt32(0, true);
  return value === undefined || value < 0 ? null : value;
}
