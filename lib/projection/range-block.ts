/** Converts blocks of SNAT port ranges to messages and back. */
import { parseIpAddress } from "../core/address.js";
import type { IpAddress } from "../core/brands.js";
import type { PortProtocol } from "../dataplane/mux-items.js";
import type { ananta } from "../../proto/gen/wire.js";

/** The SNAT ranges of a VIP and protocol are [RANGE_MIN, RANGE_END). Ports below 1024 are never used for SNAT. */
export const RANGE_MIN = 128;
export const RANGE_END = 8_192;

/** Consecutive ranges [range, range + count) of one VIP and protocol. */
interface Block {
  readonly vip: IpAddress;
  readonly protocol: PortProtocol;
  readonly range: number;
  readonly count: number;
}

export const encodeBlock = ({ vip, protocol, range, count }: Block): ananta.v1.RangeBlock.$Properties => ({
  vip,
  protocol,
  range,
  count,
});

/** Returns the ranges of a block, or null when the block violates the schema. */
export function rangesOf(block: ananta.v1.RangeBlock | null | undefined): readonly Omit<Block, "count">[] | null {
  if (!block) return null;
  const vip = parseIpAddress(block.vip);
  const { protocol, range: first, count } = block;
  if (vip === null || (protocol !== 6 && protocol !== 17) || first < RANGE_MIN || first + count > RANGE_END)
    return null;
  return Array.from({ length: count }, (_, offset) => ({ vip, protocol, range: first + offset }));
}
