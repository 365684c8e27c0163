/**
 * Packets between the pipeline and routed backends. The server's kernel is a router between them, which needs two
 * changes that the pipeline does not see:
 *
 * - The kernel does not forward link-local IPv6 addresses. The reserved addresses get a routable prefix with the same
 *   one's complement sum, so that no checksum changes (RFC 6296).
 * - The kernel's ICMP errors about packets that it cannot forward get the backend as source. The client then receives
 *   them from the VIP, and learns the MTU of the backend's link.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import type { LocalPort } from "../kernel/ports/local-port.js";
import type { PortLosses, Segmentation } from "../../lib/linux/ports/port.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { ICMP_HEADER_BYTES, isIcmpError, parseIcmp } from "../../lib/packet/icmp.js";
import { createPacketHeader, IPV4_DESTINATION, IPV4_HEADER_BYTES, IPV4_SOURCE } from "../../lib/packet/ipv4.js";
import { IPV6_DESTINATION, IPV6_HEADER_BYTES, IPV6_SOURCE } from "../../lib/packet/ipv6.js";
import { isIcmp, isLaterFragment, parseIpHeader } from "../../lib/packet/parse.js";
import { rewriteSource, translateAddressIpv6 } from "../../lib/packet/translate.js";
import { RESERVED_ADDRESSES } from "../dataplane/reserved.js";
import type { DipsOfPort } from "./dips-of-port.js";

/** First words of the reserved IPv6 addresses, as in host-reply-paths.h. */
const LINK_LOCAL_PREFIX = 0xfe80_0000;
const ROUTABLE_PREFIX = 0xfda9_00d7;
/** Last 32-bit word of the reserved IPv6 addresses, without its last byte. */
const RESERVED_NETWORK = 0xa9_fe64;

/** The reserved addresses in all forms that the server's network stack may see. */
export const LOCAL_ADDRESSES: readonly IpAddress[] = [
  ...new Set(RESERVED_ADDRESSES.flatMap((address) => [address, address.replace(/^fe80:/, "fda9:d7:") as IpAddress])),
];

export class RoutedPackets {
  readonly #port: LocalPort;
  readonly #dips: DipsOfPort;
  readonly #header = createPacketHeader();
  readonly #words = new Int32Array(4);
  #withoutRoute = 0;

  /** `port` leads to the server's network stack, and `dips` are the backends behind it. */
  constructor(port: LocalPort, dips: DipsOfPort) {
    this.#port = port;
    this.#dips = dips;
  }

  /** Sends a packet to a routed backend, and changes it in the batch. */
  send(batch: PacketBatch, index: number, how: Segmentation): void {
    const { view } = batch;
    const offset = batch.offsets[index]!; // index < count
    const isIpv6 = view.getUint8(offset) >>> 4 === 6;
    // The kernel would route a packet to a floating VIP back to the MUXes.
    if (!this.#dips.isRouted(view, offset + (isIpv6 ? IPV6_DESTINATION : IPV4_DESTINATION), isIpv6)) {
      this.#withoutRoute++;
      return;
    }
    if (isIpv6) replacePrefix(view, offset + IPV6_SOURCE, LINK_LOCAL_PREFIX, ROUTABLE_PREFIX);
    this.#port.send(batch, index, how);
  }

  /** Adds the packets lost since the last call to `losses`, including those of the port. */
  takeLost(losses: PortLosses): void {
    this.#port.takeLost(losses);
    losses.no_route += this.#withoutRoute;
    this.#withoutRoute = 0;
  }

  /** As `DipsOfPort.link`, for packets from the server's network stack. */
  link(batch: PacketBatch): number {
    for (let index = 0; index < batch.count; index++)
      this.#restore(batch.view, batch.offsets[index]!, batch.lengths[index]!); // index < count
    return this.#dips.link(batch);
  }

  #restore(view: DataView, offset: number, length: number): void {
    const header = this.#header;
    if (parseIpHeader(view, offset, length, header) !== NO_FAULT) return;
    const isIpv6 = header.family === 6;
    if (isIpv6) replacePrefix(view, offset + IPV6_DESTINATION, ROUTABLE_PREFIX, LINK_LOCAL_PREFIX);
    if (!isIcmp(header) || isLaterFragment(header.fragment)) return;
    if (parseIcmp(view, header) !== NO_FAULT || !isIcmpError(header)) return;
    const transport = offset + header.headerBytes;
    const quoted = transport + ICMP_HEADER_BYTES;
    if (quoted + (isIpv6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES) > offset + header.totalBytes) return;
    if (isIpv6) replacePrefix(view, quoted + IPV6_SOURCE, ROUTABLE_PREFIX, LINK_LOCAL_PREFIX);
    const backend = quoted + (isIpv6 ? IPV6_DESTINATION : IPV4_DESTINATION);
    const isOfServer = !this.#dips.isRouted(view, offset + (isIpv6 ? IPV6_SOURCE : IPV4_SOURCE), isIpv6);
    if (!isOfServer || !this.#dips.isRouted(view, backend, isIpv6)) return;
    if (!isIpv6) {
      rewriteSource(view, offset, view.getInt32(backend));
      return;
    }
    for (let word = 0; word < 4; word++) this.#words[word] = view.getInt32(backend + 4 * word);
    translateAddressIpv6(view, offset, IPV6_SOURCE, transport, header.protocol, this.#words, 0);
  }
}

/** Replaces the first word of the IPv6 address at `at`, if that is a reserved one. */
function replacePrefix(view: DataView, at: number, before: number, after: number): void {
  if (view.getUint32(at) !== before || view.getUint32(at + 4) !== 0 || view.getUint32(at + 8) !== 0) return;
  if (view.getUint32(at + 12) >>> 8 === RESERVED_NETWORK) view.setUint32(at, after);
}
