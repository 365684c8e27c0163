/**
 * [pure] Chooses the voters among the Managers of a site's servers (decision 102). Their number is 1, 3 or 5: an even
 * number survives no more than the odd one below it, and of two voters neither could remove the other after its death.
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
 * status of the leader. A voter that is silent, stalled or without data keeps its vote unless a learner can take it.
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
  // Without a majority that works, the fault may be the leader's. It must not end up as the only voter.
  const isVoterLeaving = cluster.members.some(({ id, role }) => role === "voter" && leaving.has(id));
  if (!isVoterLeaving && 2 * voters.filter(works).length <= voters.length) return voters.map(({ id }) => id);
  const candidates = [...working, ...voters.filter((one) => !works(one))];
  const most = Math.min(MANAGERS_MAX, candidates.length, 2 * working.length - 1);
  if (most < 1) return null;
  const chosen = candidates.slice(0, most % 2 === 1 ? most : most - 1);
  return chosen.map(({ id }) => id).sort((a, b) => a - b);
}
