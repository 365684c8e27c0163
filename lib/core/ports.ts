/**
 * Ports as operators write them, and the numbering of SNAT port ranges. A range is 8 contiguous, aligned ports,
 * identified by `port >> 3`. Ports below 1024 are never granted, so ranges run from 128 to 8191: 8,064 per VIP address
 * and protocol.
 */

/** Ports in a range, as in the paper. MUX entries and the wire format depend on it. */
export const PORTS_PER_RANGE = 8;
/** Number of the first range that can be granted, 1024 >> 3. */
export const FIRST_RANGE = 128;
/** One more than the last range, 65536 >> 3. */
export const END_RANGE = 8192;
/** Number of ranges of one VIP address and protocol. */
export const RANGES_PER_SPACE = END_RANGE - FIRST_RANGE;
export const PORTS_PER_SPACE = RANGES_PER_SPACE * PORTS_PER_RANGE;

export type SnatProtocol = 6 | 17;

export const SNAT_PROTOCOLS: readonly SnatProtocol[] = [6, 17];

export const rangeOfPort = (port: number): number => port >> 3;

/** Ports such as "8080", or "50000-50099" with both ends included. */
export interface PortSpan {
  readonly first: number;
  readonly last: number;
  readonly count: number;
}

/** Returns null when `text` is not a port or range of ports in 1..65535. */
export function parsePorts(text: string): PortSpan | null {
  const match = /^([1-9][0-9]{0,4})(?:-([1-9][0-9]{0,4}))?$/.exec(text);
  if (match === null) return null;
  const first = Number(match[1]);
  const last = Number(match[2] ?? match[1]);
  return last > 65_535 || first > last ? null : { first, last, count: last - first + 1 };
}

/** Parses text that was validated before it was stored. */
export function portsIn(text: string): PortSpan {
  return parsePorts(text) ?? { first: 0, last: -1, count: 0 };
}

/** RFC 4787 REQ-5: a NAT keeps a UDP mapping for at least two minutes. Shorter settings are raised to this. */
export const UDP_IDLE_SECONDS_MIN = 120;
