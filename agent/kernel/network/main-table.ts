/** Reads the kernel's main routing table (rtnetlink(7)). */
import { addressText, AF_INET, AF_INET6, attributes, NLM_F_DUMP } from "../../../lib/linux/network/netlink-messages.js";
import { type Route, routeIn, RTM_GETROUTE, RTMSG_BYTES } from "../../../lib/linux/network/netlink-routes.js";
import { NETLINK_ROUTE, NetlinkSocket } from "../../../lib/linux/network/netlink-socket.js";

export interface TableRoute {
  /** For example "10.0.0.0/8". */
  readonly prefix: string;
  readonly metric: number;
  /** Null: the route discards packets. */
  readonly route: Route | null;
}

// Offsets in `struct rtmsg`.
const FAMILY = 0;
const DESTINATION_BITS = 1;
const SOURCE_BITS = 2;
const TOS = 3;
const TABLE = 4;
const FLAGS = 8;
const RT_TABLE_MAIN = 254;
const RTM_F_CLONED = 0x200;
const RTA_DST = 1;
const RTA_PRIORITY = 6;

/**
 * Returns the routes of both families that depend on the destination alone, without default routes, the lowest metric
 * first. Null: the kernel has `routesMax` routes or more.
 */
export function readMainTable(routesMax: number): readonly TableRoute[] | null {
  const kernel = new NetlinkSocket(NETLINK_ROUTE);
  try {
    const body = new Uint8Array(RTMSG_BYTES);
    const answers = kernel.ask({ type: RTM_GETROUTE, flags: NLM_F_DUMP, body, answersMax: routesMax });
    if (answers.length === routesMax) return null;
    return answers.flatMap((answer) => tableRoute(kernel, answer.body) ?? []).sort((a, b) => a.metric - b.metric);
  } finally {
    kernel.close();
  }
}

function tableRoute(kernel: NetlinkSocket, body: DataView): TableRoute | null {
  const isIp = body.getUint8(FAMILY) === AF_INET || body.getUint8(FAMILY) === AF_INET6;
  if (!isIp || body.getUint8(TABLE) !== RT_TABLE_MAIN || (body.getUint32(FLAGS, true) & RTM_F_CLONED) !== 0)
    return null;
  const found = attributes(body, RTMSG_BYTES);
  const bytes = found.get(RTA_DST);
  const destination = bytes === undefined ? null : addressText(bytes);
  if (destination === null || body.getUint8(SOURCE_BITS) !== 0 || body.getUint8(TOS) !== 0) return null;
  return {
    prefix: `${destination}/${body.getUint8(DESTINATION_BITS)}`,
    metric: found.get(RTA_PRIORITY)?.getUint32(0, true) ?? 0,
    route: routeIn(kernel, body),
  };
}
