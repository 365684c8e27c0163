/** Recognizes copies of mirrored packets, which are never copied again. */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { NO_FAULT } from "../../../lib/packet/fault.js";
import { createPacketHeader, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { isLaterFragment, parseIpHeader } from "../../../lib/packet/parse.js";
import { parseUdpPorts } from "../../../lib/packet/udp.js";
import { VXLAN_PORT } from "../../../lib/packet/vxlan.js";
import { HEALTH_CHECK_SOURCES } from "../reserved.js";

const words = (address: IpAddress): Int32Array => addressWords(address)!; // both are addresses
/** Source addresses of copies. */
export const COPY_SOURCES = { ipv4: words(HEALTH_CHECK_SOURCES.ipv4), ipv6: words(HEALTH_CHECK_SOURCES.ipv6) };

const header = createPacketHeader();

/**
 * True for VXLAN from a source address of copies. Only a first fragment has ports, so a later one counts whatever its
 * port is. Health checks, the only other datagrams with these sources, are not fragmented.
 */
export function isCopy(batch: PacketBatch, index: number): boolean {
  const { view } = batch;
  const fault = parseIpHeader(view, batch.offsets[index]!, batch.lengths[index]!, header); // index < count
  if (fault !== NO_FAULT || header.protocol !== PROTOCOL_UDP) return false;
  const source = header.family === 4 ? COPY_SOURCES.ipv4 : COPY_SOURCES.ipv6;
  if (header.source3 !== source[3] || header.source2 !== source[2]) return false;
  if (header.source1 !== source[1] || header.source0 !== source[0]) return false;
  if (isLaterFragment(header.fragment)) return true;
  return parseUdpPorts(view, header) === NO_FAULT && header.destinationPort === VXLAN_PORT;
}
