/** Checks port ranges and protocols of requests before they reach the log. */
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import { RANGE_END, RANGE_MIN } from "../../lib/projection/range-block.js";
import type { RangeBlock } from "../state/snat/port-ranges.js";
import { checkAddress } from "./address-wire.js";

export function checkProtocol(protocol: number | null | undefined, where: string): 6 | 17 {
  if (protocol === 6 || protocol === 17) return protocol;
  throw new AnantaError("INVALID_ARGUMENT", `${where}: ${protocol ?? 0} is not supported; use 6 (TCP) or 17 (UDP)`);
}

export function checkBlock(block: ananta.v1.RangeBlock.$Properties | null | undefined, where: string): RangeBlock {
  const vip = checkAddress(block?.vip, `${where}.vip`);
  const protocol = checkProtocol(block?.protocol, `${where}.protocol`);
  const range = block?.range ?? 0;
  const count = block?.count ?? 0;
  if (range < RANGE_MIN || count < 1 || range + count > RANGE_END) {
    throw new AnantaError(
      "INVALID_ARGUMENT",
      `${where}: ranges ${range}..${range + count - 1} are not within ${RANGE_MIN}..${RANGE_END - 1}`,
    );
  }
  return { vip, protocol, range, count };
}
