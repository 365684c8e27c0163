/**
 * [pure] Chooses the voters among the Managers of a site's servers (decision 102). Their number is 1, 3 or 5: an even
 * number tolerates no more failures than the odd one below it, and if one of two voters dies, the other cannot remove
 * it.
 */
import type { NodeId } from "../../lib/core/brands.js";
import type { RaftStatus } from "../raft/index.js";
import { MANAGERS_MAX } from "../state/servers/server-table.js";

/** Time in ms within which a replica that works has answered. Heartbeats come every 30 to 400 ms. */
export const ANSWERS_MS = 1_000;
/** Time in ms after which a voter that answers, and stores no entry, counts as not working. */
const STALL_MS = 30_000;

type Cluster = Pick<RaftStatus, "id" | "members" | "peers">;

export interface VoterChoice {
  /** Members that are about to be removed. */
  readonly leaving: ReadonlySet<number>;
  /** Silence in ms up to which a voter counts as working. */
  readonly voterSilenceMs: number;
}

/**
 * Returns the largest odd set of which a majority works, ascending; null: no member that stays works. `cluster` is the
 * status of the leader. A voter that is silent, stalled or without data stays a voter unless a learner can replace it.
 */
export function chooseVoters(cluster: Cluster, { leaving, voterSilenceMs }: VoterChoice): readonly NodeId[] | null {
  const works = ({ id, role }: Cluster["members"][number]): boolean => {
    const peer = cluster.peers.find((one) => one.id === id);
    const silenceMs = peer?.lastHeardMsAgo ?? Infinity;
    const stalledMs = peer?.stalledMs ?? 0;
    if (id === cluster.id) return true;
    if (peer?.counts === false) return false;
    if (role === "voter") return silenceMs <= voterSilenceMs && stalledMs <= STALL_MS;
    return Math.max(silenceMs, stalledMs) <= ANSWERS_MS && peer?.state === "replicate";
  };
  const staying = cluster.members.filter(({ id }) => !leaving.has(id));
  const voters = staying.filter(({ role }) => role === "voter");
  const working = [
    ...voters.filter(({ id }) => id === cluster.id),
    ...voters.filter((one) => one.id !== cluster.id && works(one)),
    ...staying.filter((one) => one.role !== "voter" && works(one)),
  ];
  // If no majority works, the leader may be at fault. Keep the voters, so that it does not become the only one.
  const isVoterLeaving = cluster.members.some(({ id, role }) => role === "voter" && leaving.has(id));
  if (!isVoterLeaving && 2 * voters.filter(works).length <= voters.length) return voters.map(({ id }) => id);
  const candidates = [...working, ...voters.filter((one) => !works(one))];
  const most = Math.min(MANAGERS_MAX, candidates.length, 2 * working.length - 1);
  if (most < 1) return null;
  const chosen = candidates.slice(0, most % 2 === 1 ? most : most - 1);
  return chosen.map(({ id }) => id).sort((a, b) => a - b);
}
