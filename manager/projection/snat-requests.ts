/** Checks all fields of requests for ports and of releases, which arrive on agents' streams and in unary calls. */
import type { DipId, HostId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { RangeBlock } from "../state/snat/port-ranges.js";
import { checkBlock, checkProtocol } from "./range-wire.js";

const RELEASED_BLOCKS_MAX = 1_024;
const PORTS_MAX = 64_512;

/** Returns the command for one request on the stream of a host. Throws INVALID_ARGUMENT. */
export function snatCommand(
  host: { readonly hostId: HostId; readonly incarnation: number },
  request: ananta.v1.SnatRequest,
): CommandOf<"allocate-snat" | "release-snat"> {
  const dipId = request.dipId as DipId;
  const { hostId, incarnation } = host;
  if (request.allocate) {
    const protocol = checkProtocol(request.allocate.protocol, "allocate.protocol");
    return {
      kind: "allocate-snat",
      hostId,
      incarnation,
      dipId,
      protocol,
      ports: checkPorts(request.allocate.ports, "allocate.ports"),
      ...(request.allocate.groupId ? { groupId: request.allocate.groupId } : {}),
    };
  }
  if (request.release) {
    const blocks = releasedBlocks(request.release.blocks, "release.blocks");
    return { kind: "release-snat", hostId, incarnation, dipId, blocks };
  }
  throw new AnantaError("INVALID_ARGUMENT", "request: neither allocate nor release");
}

/** Returns the blocks that a release names, on a stream or in the unary call. */
export function releasedBlocks(blocks: readonly ananta.v1.RangeBlock[], where: string): readonly RangeBlock[] {
  if (blocks.length === 0)
    throw new AnantaError("INVALID_ARGUMENT", `${where}: none given; name the ranges to release`);
  checkCount(blocks, RELEASED_BLOCKS_MAX, where);
  return blocks.map((block, position) => checkBlock(block, `${where}[${position}]`));
}

/** Returns the number of ports, 1 to 64,512. Throws INVALID_ARGUMENT for others. */
export function checkPorts(ports: number | null | undefined, where: string): number {
  const count = ports ?? 0;
  if (count < 1 || count > PORTS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `${where}: ${count} is not a number of ports; use 1 to ${PORTS_MAX}`);
  return count;
}

/** Throws INVALID_ARGUMENT, with the maximum, if there are more than `max` items. */
export function checkCount(items: readonly unknown[], max: number, where: string): void {
  if (items.length <= max) return;
  throw new AnantaError("INVALID_ARGUMENT", `${where}: ${items.length} in one message; at most ${max}`);
}
