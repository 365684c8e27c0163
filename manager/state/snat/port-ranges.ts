/** Blocks of SNAT port ranges, whose numbering is in lib/core/ports.ts. */
import type { IpAddress } from "../../../lib/core/brands.js";
import {
  END_RANGE,
  FIRST_RANGE,
  PORTS_PER_RANGE,
  RANGES_PER_SPACE,
  type SnatProtocol,
} from "../../../lib/core/ports.js";
import * as field from "../commands/command-fields.js";

export {
  END_RANGE,
  FIRST_RANGE,
  PORTS_PER_RANGE,
  RANGES_PER_SPACE,
  rangeOfPort,
  SNAT_PROTOCOLS,
  type SnatProtocol,
} from "../../../lib/core/ports.js";

/** `count` ranges of 8 ports from `range` on: ports [range * 8, (range + count) * 8). */
export const RANGE_BLOCK = {
  vip: field.address,
  protocol: field.protocol,
  range: field.integer(FIRST_RANGE, END_RANGE - 1),
  count: field.integer(1, RANGES_PER_SPACE),
};

export type RangeBlock = field.ValuesOf<typeof RANGE_BLOCK>;

/** A block that an agent has on disk for one of its DIPs. */
export const HELD_RANGE = { ...RANGE_BLOCK, dip: field.address, tenant: field.label };

export type HeldRange = field.ValuesOf<typeof HELD_RANGE>;

/** True when all of the block's ranges exist. */
export function isRangeBlock(block: RangeBlock): boolean {
  return (
    (block.protocol === 6 || block.protocol === 17) &&
    Number.isInteger(block.range) &&
    Number.isInteger(block.count) &&
    block.range >= FIRST_RANGE &&
    block.count >= 1 &&
    block.range + block.count <= END_RANGE
  );
}

export const protocolName = (protocol: SnatProtocol): "tcp" | "udp" => (protocol === 6 ? "tcp" : "udp");

/** Text for messages: "198.51.100.1:1024-1087/tcp". */
export function formatBlock(block: RangeBlock): string {
  const first = block.range * PORTS_PER_RANGE;
  return `${formatPorts(block.vip, first, first + block.count * PORTS_PER_RANGE - 1)}/${protocolName(block.protocol)}`;
}

function formatPorts(vip: IpAddress, first: number, last: number): string {
  return `${vip.includes(":") ? `[${vip}]` : vip}:${first}-${last}`;
}
