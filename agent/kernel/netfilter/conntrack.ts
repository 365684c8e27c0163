/** Deletes entries of the kernel's connection tracking (linux/netfilter/nfnetlink_conntrack.h). */
import type { IpAddress } from "../../../lib/core/brands.js";
import { joined } from "../../../lib/core/bytes.js";
import {
  addressBytes,
  addressText,
  AF_INET,
  AF_INET6,
  attribute,
  attributes,
  NLM_F_DUMP,
} from "../../../lib/linux/network/netlink-messages.js";
import { askNetfilter, NETFILTER_HEADER_BYTES, netfilterHeader } from "./netfilter-socket.js";

const IPCTNL_MSG_CT_GET = 0x101;
const IPCTNL_MSG_CT_DELETE = 0x102;
const NESTED = 0x8000;
const CTA = { original: 1, status: 3, id: 12, zone: 18, filter: 25 } as const;
const CTA_TUPLE = { addresses: 1, transport: 2 } as const;
const CTA_IP = { ipv4: { source: 1, destination: 2 }, ipv6: { source: 3, destination: 4 } } as const;
const CTA_PROTO_NUM = 1;
const CTA_FILTER_ORIG_FLAGS = 1;
const FILTER_BY_SOURCE = 1;
const IPS_SRC_NAT = 1 << 4;
const IPS_DST_NAT = 1 << 5;

/** A connection, as its first packet was before any NAT. */
export interface TrackedConnection {
  readonly source: IpAddress;
  readonly destination: IpAddress;
  readonly protocol: number;
  readonly hasSourceNat: boolean;
  readonly hasDestinationNat: boolean;
}

/**
 * Deletes the conntrack entries for which `isMeant` is true. It is called for all connections that `from` opened, and
 * for the others of that address family if the kernel cannot filter them out, as with IPv6.
 */
export function forgetConnections(from: IpAddress, isMeant: (connection: TrackedConnection) => boolean): void {
  const isIpv6 = from.includes(":");
  const header = netfilterHeader(isIpv6 ? AF_INET6 : AF_INET);
  const types = isIpv6 ? CTA_IP.ipv6 : CTA_IP.ipv4;
  const tuple = attribute(CTA_TUPLE.addresses | NESTED, attribute(types.source, addressBytes(from)));
  const filter = attribute(CTA_FILTER_ORIG_FLAGS, new Uint8Array(Uint32Array.of(FILTER_BY_SOURCE).buffer));
  const query = [attribute(CTA.original | NESTED, tuple), attribute(CTA.filter | NESTED, filter)];
  // In many kernels the filter inverts its comparison of IPv6 addresses.
  const body = joined(isIpv6 ? [header] : [header, ...query]);
  for (const entry of askNetfilter({ type: IPCTNL_MSG_CT_GET, flags: NLM_F_DUMP, body })) {
    const found = attributes(entry, NETFILTER_HEADER_BYTES);
    const original = partsOf(found.get(CTA.original));
    const addresses = partsOf(original.get(CTA_TUPLE.addresses));
    const textOf = (type: number): IpAddress | null => (addresses.has(type) ? addressText(addresses.get(type)!) : null);
    const [source, destination] = [textOf(types.source), textOf(types.destination)];
    if (source === null || destination === null) continue;
    const protocol = partsOf(original.get(CTA_TUPLE.transport)).get(CTA_PROTO_NUM)?.getUint8(0) ?? 0;
    const status = found.get(CTA.status)?.getUint32(0) ?? 0;
    const [hasSourceNat, hasDestinationNat] = [(status & IPS_SRC_NAT) !== 0, (status & IPS_DST_NAT) !== 0];
    if (!isMeant({ source, destination, protocol, hasSourceNat, hasDestinationNat })) continue;
    // A delete without a tuple would flush the table. This entry has a tuple, since its addresses were read from it.
    const key = [CTA.original | NESTED, CTA.zone, CTA.id].flatMap((type) => {
      const value = found.get(type & ~NESTED);
      return value ? [attribute(type, new Uint8Array(value.buffer, value.byteOffset, value.byteLength))] : [];
    });
    askNetfilter({ type: IPCTNL_MSG_CT_DELETE, body: joined([header, ...key]) });
  }
}

const partsOf = (nested: DataView | undefined): ReadonlyMap<number, DataView> =>
  nested === undefined ? new Map() : attributes(nested, 0);
