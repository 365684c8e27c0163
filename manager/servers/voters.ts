/**
 * [pure] Chooses the voters among the Managers of a site's servers (decision 102). Their number is 1, 3 or 5: an even
 * number survives no more than the odd one below it, and of two voters neither could remove the other after its death.
 */
import type { NodeId } from "../../lib/core/brands.js";
import type { RaftStatus } from "../raft/index.js";
import { MANAGERS_MAX } from "../state/servers/server-table.js";

/** Time in ms within which a replica that works has answered. Heartbeats come every 30 to 400 ms. */
export const ANSWERS_MS = 1_000;

type Cluster = Pick<RaftStatus, "id" | "members" | "peers">;

export interface VoterChoice {
  /** Members that are about to be removed. */
  readonly leaving: ReadonlySet<number>;
  /** Silence in ms up to which a voter counts as working. */
  readonly voterSilenceMs: number;
}

/**
 * Returns the largest odd set of which a majority works, ascending; null: no member that stays works. `cluster` is the
 * status of the leader. A silent voter keeps its vote unless a learner can take it.
 */
export function chooseVoters(cluster: Cluster, { leaving, voterSilenceMs }: VoterChoice): readonly NodeId[] | null {
  const works = ({ id, role }: Cluster["members"][number]): boolean => {
    const peer = cluster.peers.find((one) => one.id === id);
    const silenceMs = peer?.lastHeardMsAgo ?? Infinity;
    if (role === "voter") return id === cluster.id || silenceMs <= voterSilenceMs;
    return silenceMs <= ANSWERS_MS && peer?.state === "replicate";
  };
  const staying = cluster.members.filter(({ id }) => !leaving.has(id));
  const voters = staying.filter(({ role }) => role === "voter");
  const working = [
    ...voters.filter(({ id }) => id === cluster.id),
    ...voters.filter((one) => one.id !== cluster.id && works(one)),
    ...staying.filter((one) => one.role !== "voter" && works(one)),
  ];
  const candidates = [...working, ...voters.filter((one) => !works(one))];
  const most = Math.min(MANAGERS_MAX, candidates.length, 2 * working.length - 1);
  if (most < 1) return null;
  const chosen = candidates.slice(0, most % 2 === 1 ? most : most - 1);
  return chosen.map(({ id }) => id).sort((a, b) => a - b);
}
