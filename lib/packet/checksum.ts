/**
 * The Internet checksum (RFC 1071): the 16-bit one's complement of the one's complement sum of 16-bit words. It is
 * computed over a range of bytes, or updated when a few words of a packet change (RFC 1624, equation 3):
 *
 *     HC' = ~(~HC + ~m + m')
 *
 * NAT updates checksums because an update keeps a wrong checksum wrong. A newly computed one would hide earlier damage.
 * Equation 3 replaces that of RFC 1141, which is wrong where a sum is 0xffff.
 *
 * Sums are kept unfolded in doubles (exact to 2^53) or in 32 bits with few terms. `foldSum` reduces them to 16 bits.
 */

/** Folds a sum of 16-bit words into its one's complement sum of 16 bits. */
export function foldSum(sum: number): number {
  // Two folds are enough for any 32-bit sum, thus for up to 65,536 words. Callers add fewer.
  const once = (sum & 0xffff) + (sum >>> 16);
  return (once & 0xffff) + (once >>> 16);
}

/** Unfolded sum of the words in [offset, offset + length). An odd last byte is the high half of a word. */
export function sumWords(view: DataView, offset: number, length: number): number {
  let sum = 0;
  const end = offset + (length & ~1);
  for (let at = offset; at < end; at += 2) sum += view.getUint16(at);
  return length & 1 ? sum + (view.getUint8(end) << 8) : sum;
}

/** Checksum of a range whose checksum field is zero. The result is 0 for a range that contains its correct checksum. */
export const checksum = (view: DataView, offset: number, length: number): number =>
  ~foldSum(sumWords(view, offset, length)) & 0xffff;

/** Unfolded sum of the pseudo header of TCP and UDP over IPv4 (RFC 9293 §3.1, RFC 768). */
export const pseudoHeaderSum = (source: number, destination: number, protocol: number, length: number): number =>
  (source >>> 16) + (source & 0xffff) + (destination >>> 16) + (destination & 0xffff) + protocol + length;

/** Checksum after a 16-bit word changed from `before` to `after`. */
export const updateWord = (sum: number, before: number, after: number): number =>
  ~foldSum((~sum & 0xffff) + (~before & 0xffff) + after) & 0xffff;

/** Checksum after an aligned 32-bit value, for example an address, changed from `before` to `after`. */
export function updateDoubleWord(sum: number, before: number, after: number): number {
  const complement = ~before;
  return (
    ~foldSum((~sum & 0xffff) + (complement >>> 16) + (complement & 0xffff) + (after >>> 16) + (after & 0xffff)) & 0xffff
  );
}
