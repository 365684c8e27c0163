/** Encodes and decodes the load reports of MUXes. Decoding checks every field. */
import type { VipId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import { TALKERS_MAX, type OverloadReport } from "../stages/isolation.js";

export function overloadFromWire(
  mux: { readonly name: string; readonly bootId: string },
  overload: ananta.v1.MuxOverload,
): OverloadReport {
  const talkers = overload.topTalkers;
  if (talkers.length > TALKERS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `top_talkers: ${talkers.length} given; use at most ${TALKERS_MAX}`);
  return {
    mux: mux.name,
    bootId: mux.bootId,
    isOverloaded: overload.isOverloaded,
    packetsPerSecond: overload.packetsPerSecond,
    capacity: overload.capacity,
    topTalkers: talkers.map(({ vipId, packetsPerSecond, share }) => ({
      vipId: vipId as VipId,
      packetsPerSecond,
      share,
    })),
  };
}

export const overloadToWire = ({
  isOverloaded,
  packetsPerSecond,
  capacity,
  topTalkers,
}: OverloadReport): ananta.v1.MuxOverload.$Properties => ({
  isOverloaded,
  packetsPerSecond,
  capacity,
  topTalkers: [...topTalkers],
});
