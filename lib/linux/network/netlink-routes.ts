/** Asks the kernel for its route to one destination, as `ip route get fibmatch` does (rtnetlink(7)). */
import type { IpAddress } from "../../core/brands.js";
import { joined } from "../../core/bytes.js";
import { addressBytes, addressText, AF_INET, AF_INET6, attribute, attributes } from "./netlink-messages.js";
import type { NetlinkRequest, NetlinkSocket } from "./netlink-socket.js";

export interface RouteQuery {
  readonly destination: IpAddress;
  /** An address of this server, for policy rules that select by source. */
  readonly source?: IpAddress | undefined;
  /** Index of an interface. Only routes through it count. */
  readonly link?: number | undefined;
}

export interface RouteHop {
  readonly link: number;
  /** Null: the destination is on the link. The family may differ from the destination's (RFC 8950). */
  readonly gateway: IpAddress | null;
  /** Share in a multipath route, from 1. */
  readonly weight: number;
  /** True if the kernel does not use this hop. */
  readonly isDead: boolean;
}

export interface Route {
  /** True if the destination is an address of this server. */
  readonly isLocal: boolean;
  /** True for a route to all destinations. */
  readonly isDefault?: boolean;
  readonly hops: readonly RouteHop[];
  /** MTU in bytes that is set on the route; null: the interface's applies. */
  readonly mtuBytes: number | null;
}

type Kernel = Pick<NetlinkSocket, "tryAsk">;

export const RTM_GETROUTE = 26;
const RTM_GETNEXTHOP = 106;
const RTM_F_FIB_MATCH = 0x2000;
export const RTMSG_BYTES = 12;
const NHMSG_BYTES = 8;
const RTN_UNICAST = 1;
const RTN_LOCAL = 2;
const RTNH_F_DEAD = 0x01;
const RTAX_MTU = 2;
const RTA = {
  destination: 1,
  source: 2,
  link: 4,
  gateway: 5,
  metrics: 8,
  multipath: 9,
  via: 18,
  nexthopId: 30,
} as const;
const NHA = { id: 1, group: 2, link: 5, gateway: 6 } as const;

/** Returns null if there is no route, or one that discards packets. */
export function askRoute(kernel: Kernel, query: RouteQuery): Route | null {
  const body = kernel.tryAsk(routeRequest(query))?.[0]?.body;
  return body === undefined ? null : routeIn(kernel, body);
}

/** Reads the body of a message about a route. Returns null for a route that discards packets. */
export function routeIn(kernel: Kernel, body: DataView): Route | null {
  const type = body.getUint8(7);
  if (type === RTN_LOCAL) return { isLocal: true, hops: [], mtuBytes: null };
  if (type !== RTN_UNICAST) return null;
  const found = attributes(body, RTMSG_BYTES);
  const [metrics, multipath] = [found.get(RTA.metrics), found.get(RTA.multipath)];
  const mtuBytes = metrics === undefined ? null : (numberOf(attributes(metrics, 0).get(RTAX_MTU)) ?? null);
  const isDefault = body.getUint8(1) === 0; // length of the prefix
  if (multipath !== undefined) return { isLocal: false, isDefault, hops: multipathHops(multipath), mtuBytes };
  const link = numberOf(found.get(RTA.link));
  // With net.ipv4.nexthop_compat_mode=0 a route has only the number of its nexthop object.
  const hops =
    link === undefined
      ? objectHops(kernel, numberOf(found.get(RTA.nexthopId)) ?? 0, 1)
      : [{ link, gateway: gatewayOf(found), weight: 1, isDead: (body.getUint32(8, true) & RTNH_F_DEAD) !== 0 }];
  return { isLocal: false, isDefault, hops, mtuBytes };
}

function routeRequest({ destination, source, link }: RouteQuery): NetlinkRequest {
  const to = addressBytes(destination);
  const header = new DataView(new ArrayBuffer(RTMSG_BYTES));
  header.setUint8(0, to.length === 4 ? AF_INET : AF_INET6);
  header.setUint8(1, to.length * 8);
  header.setUint32(8, RTM_F_FIB_MATCH, true);
  const parts = [new Uint8Array(header.buffer), attribute(RTA.destination, to)];
  if (source !== undefined) {
    header.setUint8(2, to.length * 8);
    parts.push(attribute(RTA.source, addressBytes(source)));
  }
  if (link !== undefined) parts.push(numberAttribute(RTA.link, link));
  return { type: RTM_GETROUTE, body: joined(parts) };
}

function multipathHops(list: DataView): RouteHop[] {
  const hops: RouteHop[] = [];
  for (let at = 0; at + 8 <= list.byteLength;) {
    const length = list.getUint16(at, true); // struct rtnexthop: length 2, flags 1, weight - 1 in 1, interface 4
    if (length < 8 || at + length > list.byteLength) break;
    const hop = new DataView(list.buffer, list.byteOffset + at, length);
    hops.push({
      link: hop.getUint32(4, true),
      gateway: gatewayOf(attributes(hop, 8)),
      weight: hop.getUint8(3) + 1,
      isDead: (hop.getUint8(2) & RTNH_F_DEAD) !== 0,
    });
    at += (length + 3) & ~3;
  }
  // Sort for a stable order: for IPv6 the kernel lists first the hop that it would choose for this destination.
  return hops.sort((a, b) => a.link - b.link || (a.gateway ?? "").localeCompare(b.gateway ?? ""));
}

/** Returns the hops of a nexthop object, which is one hop or a group of single hops. */
function objectHops(kernel: Kernel, id: number, weight: number): RouteHop[] {
  const request = { type: RTM_GETNEXTHOP, body: joined([new Uint8Array(NHMSG_BYTES), numberAttribute(NHA.id, id)]) };
  const body = kernel.tryAsk(request)?.[0]?.body;
  if (body === undefined) return [];
  const found = attributes(body, NHMSG_BYTES);
  const group = found.get(NHA.group); // struct nexthop_grp: id 4, weight - 1 in 2, reserved 2
  if (group !== undefined)
    return Array.from({ length: group.byteLength >> 3 }, (_, index) =>
      objectHops(kernel, group.getUint32(index * 8, true), group.getUint16(index * 8 + 4, true) + 1),
    ).flat();
  const [link, gateway] = [numberOf(found.get(NHA.link)), found.get(NHA.gateway)];
  if (link === undefined) return [];
  const isDead = (body.getUint32(4, true) & RTNH_F_DEAD) !== 0;
  return [{ link, gateway: gateway === undefined ? null : addressText(gateway), weight, isDead }];
}

function gatewayOf(found: ReadonlyMap<number, DataView>): IpAddress | null {
  const via = found.get(RTA.via); // struct rtvia: family 2, address
  if (via !== undefined) return addressText(new DataView(via.buffer, via.byteOffset + 2, via.byteLength - 2));
  const gateway = found.get(RTA.gateway);
  return gateway === undefined ? null : addressText(gateway);
}

const numberOf = (value: DataView | undefined): number | undefined => value?.getUint32(0, true);

const numberAttribute = (type: number, value: number): Uint8Array =>
  attribute(type, new Uint8Array(Uint32Array.of(value).buffer));
