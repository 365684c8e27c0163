/** Reads and writes integers up to 2^53 - 1 as 64-bit big-endian numbers, without BigInt. */
const TWO_TO_32 = 0x1_0000_0000;

export function setLong(view: DataView, at: number, value: number): void {
  view.setUint32(at, Math.floor(value / TWO_TO_32));
  view.setUint32(at + 4, value % TWO_TO_32);
}

/** Inexact above 2^53 - 1, so compare the result of untrusted input with a known value. */
export const getLong = (view: DataView, at: number): number => view.getUint32(at) * TWO_TO_32 + view.getUint32(at + 4);
