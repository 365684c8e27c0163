/** [pure] Chooses the MUX that gets a relayed packet. */

/** The MUXes of the pool by index. All MUXes have the same order. */
interface PeerIndexes {
  readonly count: number;
  muxIdAt(index: number): number;
}

/**
 * Returns the index of a peer, chosen by the flow's hash. Peers that hold their lease are preferred, because grants
 * wait for them. If none is known to hold it, all peers are candidates. -1: there is no peer.
 */
export function relayTarget(
  indexes: PeerIndexes,
  self: number,
  hash: number,
  isLeased: (muxId: number, nowMs: number) => boolean,
  nowMs: number,
): number {
  let leased = 0;
  for (let index = 0; index < indexes.count; index++)
    if (index !== self && isLeased(indexes.muxIdAt(index), nowMs)) leased++;
  const choices = leased > 0 ? leased : indexes.count - 1;
  if (choices < 1) return -1;
  let left = (hash >>> 0) % choices;
  for (let index = 0; index < indexes.count; index++) {
    if (index === self || (leased > 0 && !isLeased(indexes.muxIdAt(index), nowMs))) continue;
    if (left-- === 0) return index;
  }
  return -1;
}
