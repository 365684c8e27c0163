/** Blocks of SNAT port ranges, whose numbering is in lib/core/ports.ts. */
import type { IpAddress } from "../../../lib/core/brands.js";
import { END_RANGE, FIRST_RANGE, PORTS_PER_RANGE, type SnatProtocol } from "../../../lib/core/ports.js";
import type { RangeBlock } from "../commands/commands.js";

export {
  END_RANGE,
  FIRST_RANGE,
  PORTS_PER_RANGE,
  RANGES_PER_SPACE,
  rangeOfPort,
  SNAT_PROTOCOLS,
  type SnatProtocol,
} from "../../../lib/core/ports.js";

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
