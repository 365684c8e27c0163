/**
 * Selects the MUXes that probe a host: two of the live ones, by hash, so that each of N MUXes probes 2/N of the hosts.
 * MUXes and Managers select the same ones. When a MUX leaves, only the hosts that it probed get another one.
 */
import { mixWords } from "./flow-hash.js";

export const PROBING_MUXES = 2;

/** Returns the ids of two MUXes among `muxIds`, or all if there are fewer. */
export function probingMuxes(hostId: number, muxIds: readonly number[]): readonly number[] {
  if (muxIds.length <= PROBING_MUXES) return muxIds;
  const ranked = muxIds.map((muxId) => ({ muxId, rank: mixWords(hostId, muxId, 0, 0) }));
  ranked.sort((a, b) => a.rank - b.rank || a.muxId - b.muxId);
  return ranked.slice(0, PROBING_MUXES).map(({ muxId }) => muxId);
}
