/**
 * Completes checksums that a virtual NIC leaves to hardware that does not exist. The checksum field of such a
 * TCP or UDP packet has only the sum of the pseudo header, not complemented (CHECKSUM_PARTIAL). A process that takes
 * the packet from the kernel must complete it.
 *
 * XDP does not report this state, so it is recognised by the value. Completing a correct checksum that happens to have
 * this value does not change it.
 */
import { foldSum, sumWords } from "../../lib/packet/checksum.js";

const TCP = 6;
const UDP = 17;
/** Offset in the TCP header. */
const TCP_CHECKSUM = 16;

/** Returns true if the checksum was unfinished. The packet must be IPv4 or IPv6, and at least as long as its header. */
export function finishChecksum(view: DataView, offset: number, length: number): boolean {
  const isIpv4 = view.getUint8(offset) >>> 4 === 4;
  if (isIpv4 && (view.getUint16(offset + 6) & 0x3fff) !== 0) return false; // a fragment
  const headerBytes = isIpv4 ? (view.getUint8(offset) & 15) * 4 : 40;
  const protocol = view.getUint8(offset + (isIpv4 ? 9 : 6));
  const at = offset + headerBytes + (protocol === TCP ? TCP_CHECKSUM : 6);
  if ((protocol !== TCP && protocol !== UDP) || at + 2 > offset + length) return false;
  const bytes = (isIpv4 ? view.getUint16(offset + 2) : view.getUint16(offset + 4) + 40) - headerBytes;
  if (headerBytes + bytes > length) return false;
  const addresses = isIpv4 ? sumWords(view, offset + 12, 8) : sumWords(view, offset + 8, 32);
  const pseudo = foldSum(addresses + protocol + bytes);
  if (view.getUint16(at) !== pseudo) return false;
  // The field has the pseudo header's sum, so the sum over everything is the correct result.
  const sum = ~foldSum(sumWords(view, offset + headerBytes, bytes)) & 0xffff;
  view.setUint16(at, sum === 0 && protocol === UDP ? 0xffff : sum);
  return true;
}
