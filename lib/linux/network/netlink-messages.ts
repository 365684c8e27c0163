/**
 * Messages of rtnetlink (rtnetlink(7)) about interfaces, addresses and neighbours. Numbers are in host byte order,
 * which this code assumes to be little-endian.
 *
 *     nlmsghdr   length 4, type 2, flags 2, sequence 4, port 4
 *     body       a struct of the type, then attributes: length 2, type 2, value, padded to 4
 */
import { formatIpv4, formatIpv6, parseIpv4, parseIpv6 } from "../../core/address.js";
import type { IpAddress, Ipv4 } from "../../core/brands.js";
import { joined } from "../../core/bytes.js";

export const NETLINK_HEADER_BYTES = 16;
export const NLMSG_ERROR = 2;
export const NLMSG_DONE = 3;
export const NLM_F_REQUEST = 0x001;
export const NLM_F_ACK = 0x004;
const NLM_F_REPLACE = 0x100;
const NLM_F_CREATE = 0x400;
export const NLM_F_DUMP = 0x300;

export const AF_INET = 2;
export const AF_INET6 = 10;

const RTM_NEWLINK = 16;
const RTM_DELLINK = 17;
export const RTM_GETLINK = 18;
const RTM_NEWADDR = 20;
const RTM_DELADDR = 21;
export const RTM_GETADDR = 22;
const RTM_NEWNEIGH = 28;
const RTM_DELNEIGH = 29;
export const RTM_GETNEIGH = 30;

export interface Link {
  readonly index: number;
  readonly name: string;
  /** Administratively up. */
  readonly isUp: boolean;
  /** True for an interface whose next hops need no hardware address: loopback, tunnels, `arp off`. */
  readonly isWithoutArp?: boolean;
  /** The cable is connected, and the other end is up. */
  readonly hasCarrier: boolean;
  /** Hardware address as text, "02:00:00:00:00:01"; empty if the interface has none. */
  readonly mac: string;
  readonly mtuBytes: number;
  readonly rxQueues: number;
  /** Kind of the interface: "veth", "vlan", "bond", "bridge", "tun" ...; empty for a NIC. */
  readonly kind: string;
  /** True for a veth whose other end is in another network namespace. */
  readonly hasVethPeer: boolean;
  /** Index of the bond or bridge that it belongs to; 0: none. */
  readonly master: number;
  readonly xdp: XdpAttachment | null;
}

export interface XdpAttachment {
  readonly mode: "native" | "generic" | "offloaded" | "several";
  readonly programId: number;
}

export interface LinkAddress {
  readonly link: number;
  readonly address: IpAddress;
  readonly prefixLength: number;
  readonly isGlobal: boolean;
  /** False for an address that is a duplicate, still being checked, deprecated, or temporary (RFC 8981). */
  readonly isUsable: boolean;
}

export interface NeighbourEntry {
  readonly link: number;
  readonly address: IpAddress;
  /** Hardware address. Null: not resolved. */
  readonly mac: string | null;
  /** True if an operator or a routing daemon has set the entry, or if it needs no resolution. */
  readonly isFixed: boolean;
  /** True in NUD_REACHABLE: the neighbour has answered the kernel's last request. */
  readonly isConfirmed: boolean;
  /** True if this product has created the entry, possibly in an earlier process. */
  readonly isOurs: boolean;
}

export type RouteMessage =
  | { readonly kind: "link"; readonly isGone: boolean; readonly link: Link }
  | { readonly kind: "address"; readonly isGone: boolean; readonly address: LinkAddress }
  | { readonly kind: "neighbour"; readonly isGone: boolean; readonly neighbour: NeighbourEntry };

export interface NetlinkMessage {
  readonly type: number;
  readonly flags?: number;
  readonly body: DataView;
}

/** Returns the messages in one read of a netlink socket. An incomplete message is omitted. */
export function* netlinkMessages(bytes: Uint8Array): Generator<NetlinkMessage> {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  for (let at = 0; at + NETLINK_HEADER_BYTES <= view.byteLength;) {
    const length = view.getUint32(at, true);
    if (length < NETLINK_HEADER_BYTES || at + length > view.byteLength) return;
    yield {
      type: view.getUint16(at + 4, true),
      flags: view.getUint16(at + 6, true),
      body: new DataView(view.buffer, view.byteOffset + at + NETLINK_HEADER_BYTES, length - NETLINK_HEADER_BYTES),
    };
    at += (length + 3) & ~3;
  }
}

/** Returns null for messages of another kind, or without relevant content. */
export function routeMessage({ type, body }: NetlinkMessage): RouteMessage | null {
  switch (type) {
    case RTM_NEWLINK:
    case RTM_DELLINK:
      return linkMessage(body, type === RTM_DELLINK);
    case RTM_NEWADDR:
    case RTM_DELADDR:
      return addressMessage(body, type === RTM_DELADDR);
    case RTM_NEWNEIGH:
    case RTM_DELNEIGH:
      return neighbourMessage(body, type === RTM_DELNEIGH);
    default:
      return null;
  }
}

export type Attributes = ReadonlyMap<number, DataView>;

/**
 * Returns the attributes of a body from `at` on. The two high bits of a type describe the format of the value, and are
 * ignored.
 */
export function attributes(body: DataView, at: number): Attributes {
  const found = new Map<number, DataView>();
  while (at + 4 <= body.byteLength) {
    const length = body.getUint16(at, true);
    if (length < 4 || at + length > body.byteLength) break;
    found.set(body.getUint16(at + 2, true) & 0x3fff, new DataView(body.buffer, body.byteOffset + at + 4, length - 4));
    at += (length + 3) & ~3;
  }
  return found;
}

const IFF_UP = 0x1;
const IFF_LOOPBACK = 0x8;
const IFF_NOARP = 0x80;
const IFF_LOWER_UP = 0x10000;
const IFLA = {
  address: 1,
  name: 3,
  mtu: 4,
  master: 10,
  linkInfo: 18,
  rxQueues: 32,
  linkNamespace: 37,
  xdp: 43,
} as const;
const XDP_MODES = ["native", "generic", "offloaded", "several"] as const;

function linkMessage(body: DataView, isGone: boolean): RouteMessage | null {
  const found = attributes(body, 16);
  const name = found.get(IFLA.name);
  // Bridges report their ports with the same type of message and another family.
  if (body.byteLength < 16 || body.getUint8(0) !== 0 || name === undefined) return null;
  const flags = body.getUint32(8, true);
  const info = found.get(IFLA.linkInfo);
  const kindText = info === undefined ? undefined : attributes(info, 0).get(1);
  const kind = kindText === undefined ? "" : text(kindText);
  const mac = found.get(IFLA.address);
  return {
    kind: "link",
    isGone,
    link: {
      index: body.getInt32(4, true),
      name: text(name),
      isUp: (flags & IFF_UP) !== 0,
      isWithoutArp: (flags & (IFF_LOOPBACK | IFF_NOARP)) !== 0,
      hasCarrier: (flags & IFF_LOWER_UP) !== 0,
      mac: mac === undefined ? "" : macText(mac),
      mtuBytes: found.get(IFLA.mtu)?.getUint32(0, true) ?? 0,
      rxQueues: found.get(IFLA.rxQueues)?.getUint32(0, true) ?? 1,
      kind,
      hasVethPeer: kind === "veth" && found.has(IFLA.linkNamespace),
      master: found.get(IFLA.master)?.getUint32(0, true) ?? 0,
      xdp: xdpOf(found.get(IFLA.xdp)),
    },
  };
}

function xdpOf(value: DataView | undefined): XdpAttachment | null {
  if (value === undefined) return null;
  const found = attributes(value, 0);
  const mode = XDP_MODES[(found.get(2)?.getUint8(0) ?? 0) - 1];
  return mode === undefined ? null : { mode, programId: found.get(4)?.getUint32(0, true) ?? 0 };
}

const IFA_FLAGS_UNUSABLE = 0x01 | 0x08 | 0x20 | 0x40; // temporary or secondary, duplicate, deprecated, tentative
const IFA_SECONDARY = 0x01;

function addressMessage(body: DataView, isGone: boolean): RouteMessage | null {
  const found = attributes(body, 8);
  const value = found.get(2) ?? found.get(1); // own address; the other attribute is the peer's on a point-to-point link
  if (body.byteLength < 8 || value === undefined) return null;
  const address = addressText(value);
  if (address === null) return null;
  const flags = found.get(8)?.getUint32(0, true) ?? body.getUint8(2);
  const isIpv4 = body.getUint8(0) === AF_INET;
  return {
    kind: "address",
    isGone,
    address: {
      link: body.getUint32(4, true),
      address,
      prefixLength: body.getUint8(1),
      isGlobal: body.getUint8(3) === 0,
      // For IPv4 this bit marks a secondary address, which is usable. For IPv6 the same bit marks a temporary one.
      isUsable: (flags & (isIpv4 ? IFA_FLAGS_UNUSABLE & ~IFA_SECONDARY : IFA_FLAGS_UNUSABLE)) === 0,
    },
  };
}

/**
 * Marks neighbour entries and routes that this product creates, as `protocol` in iproute2. No routing daemon uses this
 * number.
 */
export const OUR_PROTOCOL = 170;

const NDA_DST = 1;
const NDA_PROTOCOL = 12;
const NTF_EXT_LEARNED = 0x10;
const NUD_INCOMPLETE = 0x01;
const NUD_REACHABLE = 0x02;
const NUD_PROBE = 0x10;
const NUD_FAILED = 0x20;
const NUD_NOARP = 0x40;
const NUD_PERMANENT = 0x80;

function neighbourMessage(body: DataView, isGone: boolean): RouteMessage | null {
  const found = attributes(body, 12);
  const value = found.get(NDA_DST);
  const address = value === undefined ? null : addressText(value);
  if (body.byteLength < 12 || address === null) return null;
  const state = body.getUint16(8, true);
  const isUnresolved = (state & (NUD_INCOMPLETE | NUD_FAILED)) !== 0;
  const mac = found.get(2);
  return {
    kind: "neighbour",
    isGone,
    neighbour: {
      link: body.getInt32(4, true),
      address,
      mac: isUnresolved || mac === undefined ? null : macText(mac),
      isFixed: (state & (NUD_PERMANENT | NUD_NOARP)) !== 0 || (body.getUint8(10) & NTF_EXT_LEARNED) !== 0,
      isConfirmed: (state & NUD_REACHABLE) !== 0,
      isOurs: found.get(NDA_PROTOCOL)?.getUint8(0) === OUR_PROTOCOL,
    },
  };
}

export interface NeighbourRequest {
  readonly link: number;
  readonly address: IpAddress;
  /**
   * "use": the kernel creates the entry, and resolves it by broadcast unless it has a MAC. "probe": the kernel sends a
   * unicast request to the cached MAC. "fail": the kernel discards that MAC.
   */
  readonly how: "use" | "probe" | "fail" | "delete";
}

const NTF_USE = 0x01;

/** Returns the type, flags and body of a request to the kernel about one neighbour. */
export function neighbourRequest({ link, address, how }: NeighbourRequest): {
  readonly type: number;
  readonly flags: number;
  readonly body: Uint8Array;
} {
  const destination = addressBytes(address);
  const header = new DataView(new ArrayBuffer(12)); // struct ndmsg
  header.setUint8(0, destination.length === 4 ? AF_INET : AF_INET6);
  header.setInt32(4, link, true);
  if (how === "use") header.setUint8(10, NTF_USE);
  if (how === "probe" || how === "fail") header.setUint16(8, how === "probe" ? NUD_PROBE : NUD_FAILED, true);
  const parts = [
    new Uint8Array(header.buffer),
    attribute(NDA_DST, destination),
    attribute(NDA_PROTOCOL, Uint8Array.of(OUR_PROTOCOL)),
  ];
  return {
    type: how === "delete" ? RTM_DELNEIGH : RTM_NEWNEIGH,
    flags: how === "delete" ? 0 : NLM_F_REPLACE | (how === "use" ? NLM_F_CREATE : 0),
    body: joined(parts),
  };
}

export function attribute(type: number, value: Uint8Array): Uint8Array {
  const bytes = new Uint8Array((4 + value.length + 3) & ~3);
  const view = new DataView(bytes.buffer);
  view.setUint16(0, 4 + value.length, true);
  view.setUint16(2, type, true);
  bytes.set(value, 4);
  return bytes;
}

const text = (value: DataView): string =>
  new TextDecoder().decode(new Uint8Array(value.buffer, value.byteOffset, value.byteLength)).split("\0")[0] ?? "";

const macText = (value: DataView): string =>
  Array.from({ length: value.byteLength }, (_, at) => value.getUint8(at).toString(16).padStart(2, "0")).join(":");

export function addressText(value: DataView): IpAddress | null {
  if (value.byteLength === 4) return formatIpv4(value.getUint32(0) as Ipv4);
  if (value.byteLength !== 16) return null;
  return formatIpv6(Array.from({ length: 8 }, (_, group) => value.getUint16(group * 2)));
}

export function addressBytes(address: IpAddress): Uint8Array {
  const ipv4 = parseIpv4(address);
  const view = new DataView(new ArrayBuffer(ipv4 === null ? 16 : 4));
  if (ipv4 !== null) view.setUint32(0, ipv4);
  else parseIpv6(address)?.forEach((group, at) => view.setUint16(at * 2, group));
  return new Uint8Array(view.buffer);
}
