/**
 * The header of BGP messages (RFC 4271 §4.1), the message types, and the faults that a NOTIFICATION names (§4.5).
 *
 *     marker (16 bytes, all ones) | length in bytes, with this header (2) | type (1)
 */
import type { IpAddress } from "../../../lib/core/brands.js";
import { addressWords, isIpv4Words } from "../../../lib/packet/address-words.js";

export const OPEN = 1;
export const UPDATE = 2;
export const NOTIFICATION = 3;
export const KEEPALIVE = 4;
export const ROUTE_REFRESH = 5;

export const HEADER_BYTES = 19;
export const MESSAGE_BYTES_MAX = 4_096;

/** Address families of multiprotocol BGP (RFC 4760): the AFI. All routes are unicast. */
export const AFI = { ipv4: 1, ipv6: 2 } as const;
export const SAFI_UNICAST = 1;

/** Reason to end a session, as a NOTIFICATION carries it. */
export interface Fault {
  readonly code: number;
  readonly subcode: number;
  readonly data: readonly number[];
}

export const fault = (code: number, subcode: number, data: readonly number[] = []): Fault => ({ code, subcode, data });

export const u16 = (value: number): number[] => [(value >>> 8) & 0xff, value & 0xff];
export const u32 = (value: number): number[] => [...u16(value >>> 16), ...u16(value)];

/** Returns the 4 or 16 bytes of the address in network order. */
export function addressBytes(address: IpAddress): number[] {
  const words = addressWords(address)!; // an IpAddress always parses
  return isIpv4Words(words[0]!, words[1]!, words[2]!) ? u32(words[3]!) : [...words].flatMap(u32);
}

export function message(type: number, body: readonly number[] = []): Uint8Array {
  return Uint8Array.from([...Array<number>(16).fill(0xff), ...u16(HEADER_BYTES + body.length), type, ...body]);
}
