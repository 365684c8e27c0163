/**
 * Distribution of the checks of regional endpoints over the replicas. The leader lists the working replicas in each
 * heartbeat to its followers. Each replica then knows its own share, without further messages: an endpoint belongs to
 * the replica with the highest hash of (replica, endpoint). If a replica fails, only its endpoints move.
 */
import type { NodeId } from "../../lib/core/brands.js";

/** Time in ms after which a silent replica makes no checks any more. Heartbeats come every 30 to 400 ms. */
const SILENT_MS = 2_000;

export interface PeerState {
  readonly id: NodeId;
  readonly lastHeardMsAgo: number | null;
}

export class CheckShares {
  readonly #self: NodeId;
  readonly #changed: () => void;
  #replicas: readonly NodeId[] = [];

  constructor(self: NodeId, changed: () => void) {
    this.#self = self;
    this.#changed = changed;
  }

  /** On the leader: computes, stores and returns the replicas that run checks, which are itself and its live peers. */
  lead(peers: readonly PeerState[]): readonly NodeId[] {
    const working = peers.filter(({ lastHeardMsAgo }) => lastHeardMsAgo !== null && lastHeardMsAgo < SILENT_MS);
    const replicas = [this.#self, ...working.map(({ id }) => id)].sort((a, b) => a - b);
    this.follow(replicas);
    return replicas;
  }

  /** Sets the replicas that run checks, from the leader's list, in ascending order. */
  follow(replicas: readonly NodeId[]): void {
    if (replicas.length === this.#replicas.length && replicas.every((id, at) => id === this.#replicas[at])) return;
    this.#replicas = replicas;
    this.#changed();
  }

  isMine(endpoint: string): boolean {
    const owner = this.#replicas.reduce<NodeId | null>(
      (best, id) => (best === null || hash(id, endpoint) > hash(best, endpoint) ? id : best),
      null,
    );
    return owner === this.#self;
  }
}

/** FNV-1a, followed by the last steps of MurmurHash3, so that similar names spread evenly. */
function hash(replica: NodeId, endpoint: string): number {
  let mixed = (0x811c9dc5 ^ replica) >>> 0;
  for (let at = 0; at < endpoint.length; at++) mixed = Math.imul(mixed ^ endpoint.charCodeAt(at), 0x01000193);
  mixed = Math.imul(mixed ^ (mixed >>> 16), 0x85ebca6b);
  mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
  return (mixed ^ (mixed >>> 16)) >>> 0;
}
